//! Sixteen nodes form a mesh, rest, take a migration and writes, and lose and replace a node. `NODES` asks for fewer.

use crate::processes::report_rest;
use crate::{NEVER, report};
use anyhow::{Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use std::time::Duration;

/// The agents slow down when their node has been idle for some seconds.
const SETTLING: Duration = Duration::from_secs(10);
const REST: Duration = Duration::from_secs(20);

/// Each node writes so many rows at a time.
const ROWS: usize = 100;

/// Measures and reports.
pub fn measure() -> Result<()> {
    let count: usize = std::env::var("NODES").map_or(Ok(16), |count| count.parse())?;
    play_unstarted(count + 1, |cluster| {
        let mut members: Vec<&Node> = cluster.nodes()[..count].iter().collect();
        let timed = |what: &str, step: &dyn Fn() -> Result<()>| {
            let clocks = Clocks::start();
            step().inspect(|()| {
                report(
                    &format!("{count} nodes: {what}"),
                    &format!("{} s", clocks.mono().0 / 1000),
                    "none",
                )
            })
        };
        members
            .iter()
            .try_for_each(|node| node.configure_agent(&cluster.config(count)))?;
        timed("form a mesh", &|| {
            cluster
                .boot(&members)
                .and_then(|()| await_mesh(cluster, &members))
        })?;
        std::thread::sleep(SETTLING);
        report_rest(&members, REST)?;
        timed("a migration, and writes on all", &|| {
            members[0]
                .application_sql("create table note (id bigserial primary key, node text)")?;
            cluster.await_schema_on(members[0], &members)?;
            members[1].application_sql(
                "alter table note add number int not null default 0; create index on note (node)",
            )?;
            cluster.await_schema_on(members[1], &members)?;
            write(cluster, &members, count)
        })?;
        let (lost, spare) = (members.swap_remove(0), &cluster.nodes()[count]);
        lost.kill9_agent()?;
        lost.kill9_postmaster()?;
        timed("writes while one is down", &|| {
            write(cluster, &members, 2 * count - 1)
        })?;
        let mut config = cluster.config(count);
        config.replaces = Some(lost.name().to_owned());
        spare.configure_agent(&config)?;
        members.push(spare);
        timed("replace it", &|| {
            cluster
                .boot(&[spare])
                .and_then(|()| await_mesh(cluster, &members))
        })?;
        timed("writes on all again", &|| {
            write(cluster, &members, 3 * count - 1)
        })?;
        timed("verify", &|| {
            let said = spare.ask_within(300, &["verify"])?;
            ensure!(
                said.status.success(),
                "{}",
                String::from_utf8_lossy(&said.stdout)
            );
            Ok(())
        })
    })
}

fn await_mesh(cluster: &Cluster, members: &[&Node]) -> Result<()> {
    cluster
        .eventually(3 * NEVER, "all edges replicate", |it| {
            it.assembled_among(members)
        })
        .map(drop)
}

/// Each member writes its rows. Then all must have the rows of `batches` such statements.
fn write(cluster: &Cluster, members: &[&Node], batches: usize) -> Result<()> {
    for node in members {
        node.application_sql(&format!(
            "insert into note (node, number) select '{}', generate_series(1, {ROWS})",
            node.name()
        ))?;
    }
    let expected = format!("{}|{}", batches * ROWS, batches * ROWS * (ROWS + 1) / 2);
    let has_all = |node: &&Node| {
        let found = node.application_sql("select count(*), sum(number) from note")?;
        ensure!(found == expected, "{}: {found}", node.name());
        Ok(())
    };
    cluster
        .eventually(NEVER, "all have the rows", |_| {
            members.iter().try_for_each(has_all)
        })
        .map(drop)
}
