//! One writer with two copies, against a primary with a synchronous standby: the rate of small transactions, and how long
//! they wait for a job on `JOB_ROWS` rows of another table. Both systems have two servers, and take turns.

use crate::overhead::mean;
use crate::processes::Times;
use crate::{NEVER, await_true, number_or, report, seconds_of};
use anyhow::{Context, Result};
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use pgaa_harness::twin::start_control;
use std::thread::{scope, sleep};
use std::time::Duration;

const SERVER: &str = "fsync = on\nshared_buffers = 512MB\nmax_wal_size = 8GB";
const MESH: &str = "[writes]\nmode = \"home\"\n[durability]\ncopies = 2\nconfirm = \"stored\"\n";

/// Blocks of four rounds: mesh, control, control, mesh.
const BLOCKS: usize = 3;
const ROUND_S: f64 = 4.0;

const JOBS: [(&str, &str); 5] = [
    (
        "load",
        "insert into big select g, g, md5(g::text) from generate_series(1, $rows) as g",
    ),
    ("index", "create index on big (body)"),
    ("backfill", "update big set n = n + 1"),
    ("rewrite", "alter table big alter n type bigint"),
    ("purge", "delete from big"),
];

/// The writer, and its copy.
type System<'a> = [&'a Node; 2];

pub fn compare() -> Result<()> {
    let rows = number_or("JOB_ROWS", 500_000)?.to_string();
    play_unstarted(4, |cluster| {
        let all @ [a, b, primary, standby] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(2))?;
            node.amend_agent(MESH)?;
            node.amend("postgresql.conf", SERVER)?;
        }
        cluster.boot(&[a, b])?;
        start_control(cluster, primary, standby)?;
        primary.sql("alter system set synchronous_standby_names = '*'")?;
        primary.sql("select pg_reload_conf()")?;
        cluster.eventually(NEVER, "a is the home", |it| {
            it.assembled_among(&[a, b])
                .and_then(|()| a.order(&["home", "move", "a"]).map(drop))
        })?;
        let systems = [[a, b], [primary, standby]];
        for system @ [writer, _] in systems {
            writer.application_sql("create table big (id int primary key, n int, body text); create table orders (id bigserial primary key)")?;
            run(writer
                .application(writer, "pgbench")
                .args(["-i", "-q", "-F", "50", "-I", "dtpgv"]))?;
            await_true(system[1], "to_regclass('orders') is not null")?;
            catch_up(system)?;
        }
        ["1", "8"]
            .into_iter()
            .try_for_each(|clients| compare_rates(systems, clients))?;
        for (name, job) in JOBS {
            let [ours, control] = systems.map(|it| longest_wait(it, &job.replace("$rows", &rows)));
            report(
                &format!("{name}: another table's longest commit"),
                &format!("{:.2} s, control {:.2} s", ours?, control?),
                "1 s",
            );
        }
        let [ours, control] = systems.map(wait_after_reconnect);
        report(
            "a commit after a reconnect beside an open import",
            &format!("{:.2} s, control {:.2} s", ours?, control?),
            "2 s",
        );
        Ok(())
    })
}

/// The copy has received 1.5 million rows of the import.
fn wait_after_reconnect(system @ [writer, _]: System) -> Result<f64> {
    let (job, small) = (
        Session::open(writer)?.for_long_statements(),
        Session::open(writer)?,
    );
    job.query("begin; insert into big select generate_series(1, 1500000)")?;
    catch_up(system)?;
    let admin = Session::open_as_admin(writer)?;
    seconds_of(|| {
        admin.query("select pg_terminate_backend(pid, 5000) from pg_stat_replication")?;
        small.query("insert into orders default values")
    })
}

fn catch_up([writer, copy]: System) -> Result<()> {
    let id = writer.application_sql("insert into orders default values returning id")?;
    await_true(
        copy,
        &format!("exists (select from orders where id = {id})"),
    )
}

fn rate(system @ [writer, _]: System, clients: &str) -> Result<f64> {
    let output = run(writer
        .application(writer, "pgbench")
        .env("PGSSLMODE", "disable")
        .args(["-n", "-N", "-c", clients, "-T", &ROUND_S.to_string()]))?;
    catch_up(system)?;
    crate::copies::number(&output, "tps")
}

fn compare_rates([mesh, control]: [System; 2], clients: &str) -> Result<()> {
    let (mut ratios, mut commits, before) = (Vec::new(), 0.0, Times::of(&mesh)?);
    for _ in 0..BLOCKS {
        let [first, second, third, last] =
            [mesh, control, control, mesh].map(|it| rate(it, clients));
        let ours = first? + last?;
        ratios.push(ours / (second? + third?));
        commits += ours * ROUND_S;
    }
    let (ratio, error) = mean(&ratios);
    let per_second = commits / ROUND_S / (2 * BLOCKS) as f64;
    report(
        &format!("pgbench -c {clients}, mesh / control"),
        &format!("{ratio:.2} ± {error:.2}, {per_second:.0}/s"),
        "0.9",
    );
    for (kind, seconds) in Times::of(&mesh)?.since(&before) {
        report(
            &format!("  for each commit: {kind}"),
            &format!("{:.0} µs", 1e6 * seconds / commits),
            "none",
        );
    }
    Ok(())
}

/// Until the copy has applied the job.
fn longest_wait(system @ [writer, _]: System, job: &str) -> Result<f64> {
    let (small, mut longest) = (Session::open(writer)?.for_long_statements(), 0.0_f64);
    scope(|threads| {
        let running = threads.spawn(|| writer.application_sql(job).and_then(|_| catch_up(system)));
        while !running.is_finished() {
            longest = longest.max(seconds_of(|| {
                small.query("insert into orders default values")
            })?);
            sleep(Duration::from_millis(20));
        }
        running
            .join()
            .ok()
            .context("the job has panicked")?
            .map(|()| longest)
    })
}
