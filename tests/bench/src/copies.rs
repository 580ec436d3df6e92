//! What `durability.copies = 2` costs and gains: rounds of pgbench whose commits wait for another node, and
//! rounds whose commits don't, in turns on one mesh.

use crate::overhead::{fill, mean};
use crate::{NEVER, report};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, run, server_file};
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::server::SERVER_BIN;
use std::path::Path;
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::Duration;

/// Blocks of four rounds: waiting, not, not, waiting.
const BLOCKS: usize = 4;

/// How long each round runs.
const SECONDS: &str = "5";

/// Changes one of a hundred rows, which two nodes do at the same time.
const HOT: &str = "\\set id random(1, 100)\nupdate public.hot set n = n + 1 where id = :id;\n";

/// Transactions per second of each of the two.
const HOT_RATE: &str = "200";

/// The agents read conflicts in the server's log, and count them, within this time.
const COUNTED: Duration = Duration::from_secs(8);

/// Measures and reports.
pub fn measure() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        for node in nodes {
            // Otherwise a commit that doesn't wait for another node would wait for nothing.
            node.amend("postgresql.conf", "fsync = on\n")?;
            node.amend_agent("[durability]\ncopies = 2\n")?;
        }
        cluster.boot(&nodes)?;
        cluster.await_assembly(NEVER)?;
        fill(cluster, nodes[0])?;
        cluster.change_schema(
            "create table public.hot (id int primary key, n int not null default 0);
             insert into public.hot select generate_series(1, 100)",
        )?;
        cluster.eventually(NEVER, "commits wait for another node", |_| {
            for node in nodes {
                let copies = node.status()?.durability.map(|report| report.copies);
                ensure!(copies == Some(2), "{} has {copies:?}", node.name());
            }
            Ok(())
        })?;
        for clients in ["1", "8"] {
            compare(nodes[0], clients)?;
        }
        conflicts(cluster, [nodes[0], nodes[1]])
    })
}

/// pgbench on a node.
fn pgbench(node: &Node, waits: bool) -> Command {
    let mut command = as_server(format!("{SERVER_BIN}/pgbench"));
    if !waits {
        command.env("PGOPTIONS", "-c synchronous_commit=local");
    }
    command.arg("-h").arg(node.socket_directory());
    command.args(["-p", "5432", "-U", "postgres", "-n", "-T", SECONDS]);
    command
}

/// The number behind `name = ` in what pgbench has said.
pub fn number(said: &str, name: &str) -> Result<f64> {
    let behind = |line: &str| {
        line.strip_prefix(name)?
            .strip_prefix(" = ")
            .map(str::to_owned)
    };
    let found = said
        .lines()
        .find_map(behind)
        .context("pgbench says something else")?;
    Ok(found
        .split_whitespace()
        .next()
        .context("no number")?
        .parse()?)
}

fn compare(node: &Node, clients: &str) -> Result<()> {
    let round = |waits: bool| -> Result<(f64, f64)> {
        let mut command = pgbench(node, waits);
        let said = run(command.args(["-N", "-j", "2", "-c", clients, DATABASE]))?;
        Ok((number(&said, "tps")?, number(&said, "latency average")?))
    };
    round(true)?;
    let (mut ratios, mut latencies) = (Vec::new(), [Vec::new(), Vec::new()]);
    for _ in 0..BLOCKS {
        let [first, second, third, last] =
            [round(true)?, round(false)?, round(false)?, round(true)?];
        ratios.push(((first.0 + last.0) / (second.0 + third.0)).ln());
        latencies[0].extend([first.1, last.1]);
        latencies[1].extend([second.1, third.1]);
    }
    let (ratio, error) = mean(&ratios);
    report(
        &format!("pgbench -c {clients}, copies = 2 / copies = 1"),
        &format!("{:.2} ± {:.2}", ratio.exp(), ratio.exp() * error),
        &format!(
            "- ({:.1} instead of {:.1} ms)",
            mean(&latencies[0]).0,
            mean(&latencies[1]).0
        ),
    );
    Ok(())
}

/// How many transactions of two nodes that change the same rows meet.
fn conflicts(cluster: &Cluster, writers: [&Node; 2]) -> Result<()> {
    let script = writers[0].file("hot.sql");
    server_file(&script, HOT, 0o644)?;
    let mut met = [0.0, 0.0];
    for waits in [true, false, false, true] {
        let before = counted(cluster)?;
        let done = change_hot_rows(&script, writers, waits)?;
        sleep(COUNTED);
        let share = (counted(cluster)? - before) / done;
        met[usize::from(waits)] += share / 2.0;
    }
    let [without, with] = met;
    report(
        "conflicts of two nodes that change 100 rows, the same",
        &format!("{:.2}", with / without),
        &format!(
            "- ({:.1} instead of {:.1} % of them)",
            100.0 * with,
            100.0 * without
        ),
    );
    Ok(())
}

/// Conflicts of the last day, on all nodes.
fn counted(cluster: &Cluster) -> Result<f64> {
    let nodes = cluster.nodes().iter();
    let counts = nodes.map(|node| Ok(node.status()?.conflicts.day.conflicts));
    Ok(counts.sum::<Result<u64>>()? as f64)
}

/// Returns how many transactions there were.
fn change_hot_rows(script: &Path, writers: [&Node; 2], waits: bool) -> Result<f64> {
    scope(|scope| {
        let running = writers.map(|node| {
            scope.spawn(move || {
                let mut command = pgbench(node, waits);
                command
                    .args(["-c", "8", "-j", "2", "-R", HOT_RATE, "-f"])
                    .arg(script);
                number(&run(command.arg(DATABASE))?, "tps")
            })
        });
        let mut rate = 0.0;
        for one in running {
            rate += one.join().map_err(|_| anyhow::anyhow!("it panicked"))??;
        }
        Ok(rate * SECONDS.parse::<f64>()?)
    })
}
