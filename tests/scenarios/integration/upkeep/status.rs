//! A server that runs, but reaches nobody or admits nobody.

use super::{NOTE, NOTES, play_on};
use crate::home::{HOME_MODE, await_home};
use crate::keyless::await_ok;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::call;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

fn await_critical(cluster: &Cluster, words: &str) -> Result<()> {
    let reports = |node: &Node| {
        let findings = node.status()?.findings;
        ensure!(
            findings
                .iter()
                .any(|it| it.severity == Health::Critical && it.text.contains(words)),
            "{}: {findings:?}",
            node.name()
        );
        Ok(())
    };
    cluster
        .eventually(RECOVERY_MAX, words, |it| {
            it.nodes().iter().try_for_each(reports)
        })
        .map(drop)
}

#[test]
fn a_node_whose_commits_reach_nobody_is_critical_on_all_nodes() -> Result<()> {
    play_on(3, NOTE, |cluster, all @ [a, _, _]| {
        a.application_sql("insert into note values (1)")?;
        cluster
            .net
            .block_port("a", 5432, Some("reject with tcp reset"))?;
        await_critical(cluster, "the commits of a reach no other node")?;
        cluster.net.block_port("a", 5432, None)?;
        await_answer(cluster, &all, NOTES, "1")?;
        await_ok(cluster, &all)
    })
}

#[test]
fn a_home_that_admits_nobody_is_critical_and_gives_way() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all: [&Node; 3] = cluster.each()?;
        all.iter()
            .try_for_each(|node| node.amend_agent(HOME_MODE))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let hung = await_home(cluster, &all)?;
        hung.application_sql(NOTE)?;
        let pid = std::fs::read_to_string(hung.data_directory().join("postmaster.pid"))?;
        let signal = |name| call("kill", &[name, pid.lines().next().context("no pid")?]);
        let await_successor = |former: &Node, id: u32| {
            await_critical(cluster, "accepts no new connections")?;
            let others: Vec<_> = all
                .into_iter()
                .filter(|it| it.name() != former.name())
                .collect();
            let home = await_home(cluster, &others)?;
            home.application_sql(&format!("insert into note values ({id})"))
                .map(|_| home)
        };
        // By then the agent has closed its idle sessions, and can't open one for the hand-over.
        std::thread::sleep(seconds(35));
        signal("-STOP")?;
        let closed = await_successor(hung, 1)?;
        signal("-CONT")?;
        await_ok(cluster, &all)?;
        closed.sql_in("postgres", "alter database shop allow_connections false")?;
        await_successor(closed, 2)?;
        closed.sql_in("postgres", "alter database shop allow_connections true")?;
        await_answer(cluster, &all, NOTES, "1 2")?;
        await_ok(cluster, &all)
    })
}
