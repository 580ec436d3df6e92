//! What row locks across nodes cost, with 20 ms between two sites. The control is the same mesh with `pgaa.row_locks = off`.

use crate::{NEVER, median, report};
use anyhow::{Context, Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::play;
use pgaa_harness::session::{Entrance, Session};
use pgaa_harness::sites::{Line, across, over};
use std::thread;

const LINE: Line = Line {
    delay_ms: [10, 10],
    loss: 0.0,
};

/// Each figure is the median of so many.
const ROUNDS: usize = 5;

/// For pgbench, like the next one.
const UPDATE: &str = "\\set id random(1, 100000)\nupdate account set balance = balance + 1 where site = :site and id = :id;\n";

const WORK: &str = "with taken as (delete from job where id = (select id from job order by id limit 1 for update skip locked) returning id)
    insert into done select id, :site from taken;\n\\sleep 20 ms\n";

/// Measures and reports.
pub fn compare() -> Result<()> {
    let all = |cluster: &Cluster| {
        cluster.await_assembly(NEVER)?;
        [own_rows, single_rows, queue, bulk_update]
            .iter()
            .try_for_each(|part| part(cluster))
    };
    with_row_locks(|| over(LINE, || across(&[0, 1], || play(2, all))))
}

/// Runs statements, and waits until both nodes have all rows.
fn load(cluster: &Cluster, node: &Node, statements: &str) -> Result<()> {
    node.sql_patiently(&format!("set role app; {statements}"))?;
    cluster.nodes().iter().try_for_each(|it| {
        it.order(&["wait", "--for=converged", "--timeout=10m"])
            .map(drop)
    })
}

/// The rates of both sites, which work at once.
fn rates(cluster: &Cluster, script: &str, locks: &str, arguments: &[&str]) -> Result<Vec<f64>> {
    let rate = |site: usize| {
        let node = &cluster.nodes()[site];
        server_file(&node.file("script.sql"), script, 0o644)?;
        let mut pgbench = node.application(node, "pgbench");
        pgbench.env("PGOPTIONS", format!("-c pgaa.row_locks={locks}"));
        pgbench
            .args(["-n", "-Mprepared", &format!("-Dsite={site}")])
            .args(arguments)
            .arg("-f")
            .arg(node.file("script.sql"));
        let output = run(&mut pgbench)?;
        let rate = output
            .lines()
            .find_map(|it| it.strip_prefix("tps = ")?.split(' ').next());
        Ok(rate.context("pgbench has printed no rate")?.parse()?)
    };
    thread::scope(|scope| {
        [0, 1]
            .map(|site| scope.spawn(move || rate(site)))
            .map(|it| it.join().ok().context("panicked")?)
            .into_iter()
            .collect()
    })
}

/// The first site's node loads all rows, so the second one updates another node's.
fn own_rows(cluster: &Cluster) -> Result<()> {
    let [a, _] = cluster.each()?;
    let mut ratios = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        load(
            cluster,
            a,
            "drop table if exists account; create table account (site int, id int, balance int, primary key (site, id))",
        )?;
        load(
            cluster,
            a,
            "insert into account select site, generate_series(1, 100000), 0 from generate_series(0, 1) site",
        )?;
        rates(cluster, UPDATE, "on", &["-T2"])?;
        let [on, off, off_again, on_again] =
            ["on", "off", "off", "on"].map(|locks| rates(cluster, UPDATE, locks, &["-T2"]));
        let (on, off) = ([on?, on_again?], [off?, off_again?]);
        (0..2).for_each(|site| {
            ratios[site].push((on[0][site] + on[1][site]) / (off[0][site] + off[1][site]))
        });
    }
    let [own, loaded] = ratios.map(|mut it| median(&mut it));
    report(
        "updates of own rows, to the rate without locks",
        &format!("{own:.2}"),
        "0.97",
    );
    report(
        "the same, 2 s after another node has loaded them",
        &format!("{loaded:.2}"),
        "0.9",
    );
    Ok(())
}

fn seconds_of(session: &Session, statement: &str) -> Result<f64> {
    let clocks = Clocks::start();
    let begun = clocks.mono();
    session.query(statement)?;
    Ok(clocks.mono().since(begun).as_secs_f64())
}

fn single_rows(cluster: &Cluster) -> Result<()> {
    let [a, b] = cluster.each()?;
    load(
        cluster,
        a,
        "create table single (id int primary key, v int)",
    )?;
    load(
        cluster,
        a,
        "insert into single select generate_series(1, 41), 0",
    )?;
    let (near, far) = (
        Session::open(b)?,
        Session::open_at(&Entrance {
            address: (a.address(), 5432).into(),
            ..Entrance::of(b)
        })?,
    );
    let ratio = |id: i32| {
        Ok(
            seconds_of(&near, &format!("update single set v = 1 where id = {id}"))?
                / seconds_of(&far, "select")?,
        )
    };
    let mut ratios = (1..=41).map(ratio).collect::<Result<Vec<_>>>()?;
    report(
        "an update of another node's row, in round trips",
        &format!("{:.2}", median(&mut ratios)),
        "1.2",
    );
    Ok(())
}

fn queue(cluster: &Cluster) -> Result<()> {
    let [a, _] = cluster.each()?;
    load(
        cluster,
        a,
        "create table job (id int primary key); create table done (id int, site int)",
    )?;
    load(
        cluster,
        a,
        "insert into job select generate_series(1, 5000)",
    )?;
    rates(cluster, WORK, "on", &["-T10", "-c2"])?;
    load(cluster, a, "select")?;
    ensure!(
        a.sql("select count(*) - count(distinct id) from done")? == "0",
        "jobs have run twice"
    );
    let share =
        a.sql("select round(least(avg(site), 1 - avg(site)), 2) || ' of ' || count(*) from done")?;
    report(
        "the smaller share of a queue's jobs; none twice",
        &share,
        "0.33",
    );
    Ok(())
}

fn bulk_update(cluster: &Cluster) -> Result<()> {
    let [a, b] = cluster.each()?;
    let time = |locks: &str| {
        load(
            cluster,
            a,
            "drop table if exists large; create table large (id int primary key, v int)",
        )?;
        load(
            cluster,
            a,
            "insert into large select generate_series(1, 1000000), 0",
        )?;
        seconds_of(
            &Session::open(b)?.for_long_statements(),
            &format!("set pgaa.row_locks = {locks}; update large set v = 1"),
        )
    };
    let (on, off) = (time("on")?, time("off")?);
    report(
        "an update of a million rows of another node",
        &format!("{:.2} ({on:.1} s, {off:.1} s)", on / off),
        "1.2",
    );
    Ok(())
}
