//! What locks across nodes cost, with 20 ms between two sites. The control is the same mesh with `pgaa.row_locks = off`.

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

/// A load in which each site uses its own rows: its name, its tables, their rows, and its script.
type Load = [&'static str; 4];

const UPDATES: Load = [
    "updates of own rows",
    "drop table if exists account; create table account (site int, id int, balance int, primary key (site, id))",
    "insert into account select site, generate_series(1, 100000), 0 from generate_series(0, 1) site",
    UPDATE,
];

const TPCC: Load = [
    "TPC-C, a warehouse for each site",
    include_str!("tpcc_schema.sql"),
    include_str!("tpcc_rows.sql"),
    include_str!("tpcc.pgbench"),
];

/// Measures and reports.
pub fn compare() -> Result<()> {
    let all = |cluster: &Cluster| {
        cluster.await_assembly(NEVER)?;
        [UPDATES, TPCC]
            .into_iter()
            .try_for_each(|it| own_rows(cluster, it))?;
        [single_rows, queue, bulk_update, bulk_load]
            .iter()
            .try_for_each(|part| part(cluster))
    };
    with_row_locks(|| over(LINE, || across(&[0, 1], || play(2, all))))
}

/// Runs statements, and waits until both nodes have all rows.
fn load(cluster: &Cluster, node: &Node, statements: &str) -> Result<()> {
    node.sql_patiently(&format!("set role app; {statements}"))?;
    for author in cluster.nodes() {
        let wait = format!(
            "select pgaa.wait_for('{}', '10 min')",
            author.sql("select pgaa.current_position()")?
        );
        cluster
            .nodes()
            .iter()
            .try_for_each(|it| it.sql_patiently(&wait).map(drop))?;
    }
    Ok(())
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

/// The first site's node loads all rows, so the second one writes another node's.
fn own_rows(cluster: &Cluster, [name, tables, rows, script]: Load) -> Result<()> {
    let [a, _] = cluster.each()?;
    load(cluster, a, tables)?;
    load(cluster, a, rows)?;
    rates(cluster, script, "on", &["-T10"])?;
    let mut ratios = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        let [on, off, off_again, on_again] =
            ["on", "off", "off", "on"].map(|locks| rates(cluster, script, locks, &["-T2"]));
        let (on, off) = ([on?, on_again?], [off?, off_again?]);
        (0..2).for_each(|site| {
            ratios[site].push((on[0][site] + on[1][site]) / (off[0][site] + off[1][site]))
        });
    }
    let [own, loaded] = ratios.map(|mut it| median(&mut it));
    report(
        &format!("{name}, to the rate without locks"),
        &format!("{own:.2}"),
        "0.97",
    );
    report(
        "the same, 10 s after another node has loaded the rows",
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
        "create table single (id int primary key, v int); create table person (id serial primary key, mail text unique, name text unique)",
    )?;
    load(
        cluster,
        a,
        "insert into single select generate_series(1, 21), 0",
    )?;
    let (near, far) = (
        Session::open(b)?,
        Session::open_at(&Entrance {
            address: (a.address(), 5432).into(),
            ..Entrance::of(b)
        })?,
    );
    for (name, statement, goal) in [
        (
            "an update of another node's row, in round trips",
            "update single set v = 1 where id = NUMBER",
            "1.2",
        ),
        (
            "a sign-up with two unique values, in round trips",
            "insert into person (mail, name) values ('NUMBER', 'NUMBER')",
            "1",
        ),
    ] {
        let ratio = |id: i32| {
            Ok(
                seconds_of(&near, &statement.replace("NUMBER", &id.to_string()))?
                    / seconds_of(&far, "select")?,
            )
        };
        let mut ratios = (1..=21).map(ratio).collect::<Result<Vec<_>>>()?;
        report(name, &format!("{:.2}", median(&mut ratios)), goal);
    }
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

/// Reports how much longer a statement of the second site takes with the locks. The first site prepares it each time.
fn bulk(cluster: &Cluster, name: &str, preparation: &[&str], statement: &str) -> Result<()> {
    let [a, b] = cluster.each()?;
    let time = |locks: &str| {
        preparation.iter().try_for_each(|it| load(cluster, a, it))?;
        let session = Session::open_as_admin(b)?.for_long_statements();
        session.query(&format!("set pgaa.row_locks = {locks}"))?;
        let seconds = seconds_of(&session, statement)?;
        load(cluster, b, "select")?;
        anyhow::Ok(seconds)
    };
    let (on, off) = (time("on")?, time("off")?);
    report(
        name,
        &format!("{:.2} ({on:.1} s, {off:.1} s)", on / off),
        "1.2",
    );
    Ok(())
}

fn bulk_update(cluster: &Cluster) -> Result<()> {
    let preparation = [
        "drop table if exists large; create table large (id int primary key, v int)",
        "insert into large select generate_series(1, 1000000), 0",
    ];
    bulk(
        cluster,
        "an update of a million rows of another node",
        &preparation,
        "update public.large set v = 1",
    )
}

fn bulk_load(cluster: &Cluster) -> Result<()> {
    let [_, b] = cluster.each()?;
    let (file, lines) = (
        b.file("mails"),
        (0..1_000_000_u64).map(|it| format!("{:x}@example.org\n", it * 2_654_435_761 % (1 << 32))),
    );
    server_file(&file, &lines.collect::<String>(), 0o644)?;
    let preparation = [
        "drop table if exists large; create table large (id bigserial primary key, mail text unique)",
    ];
    bulk(
        cluster,
        "COPY of a million rows with a unique text",
        &preparation,
        &format!("copy public.large (mail) from '{}'", file.display()),
    )
}
