//! A node dies after its transfers have reached only one of its two peers.

use super::{
    BALANCED, BANK, TRANSFERS, all_transfer, await_direct, ensure_nothing_recorded, play_with,
    transfer, watch,
};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;

/// The node stays isolated: the kernel would deliver what its server has written to its sockets.
fn kill(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.net.isolate(node.name())?;
    node.kill9_postmaster()?;
    node.kill9_agent()
}

/// All rows of the bank, each with its commit time.
fn rows_and_times(node: &Node) -> Result<String> {
    node.application_sql(
        "select md5(string_agg(line, ' ' order by line))
           from (select a::text || pg_xact_commit_timestamp(xmin) from account as a union all
                 select j::text || pg_xact_commit_timestamp(xmin) from journal as j) as rows (line)",
    )
}

#[test]
fn its_transactions_reach_the_other_survivor_whole_and_not_again_on_its_return() -> Result<()> {
    play_with(BANK, |cluster, all @ [a, b, c]| {
        cluster.net.cut("a", "c")?;
        transfer(a, 1000, 0.0)?;
        await_answer(cluster, &[b], TRANSFERS, "1000")?;
        kill(cluster, a)?;
        transfer(b, 100, 0.0)?;
        watch(c, BALANCED, TRANSFERS, "1100")?;
        ensure!(
            rows_and_times(c)? == rows_and_times(b)?,
            "commit times differ"
        );
        cluster.net.heal()?;
        a.start_postgres()?;
        a.start_agent()?;
        await_direct(cluster)?;
        all_transfer(cluster, &all, 1100)?;
        ensure_nothing_recorded(cluster, &all)
    })
}

/// Nothing depends on the last transfers, and the removal comes as early as it is allowed.
#[test]
fn after_its_removal_the_survivors_are_equal_without_a_comparison() -> Result<()> {
    play_with(BANK, |cluster, [a, b, c]| {
        c.stop_postgres()?;
        transfer(a, 1000, 0.0)?;
        await_answer(cluster, &[b], TRANSFERS, "1000")?;
        let written = rows_and_times(a)?;
        kill(cluster, a)?;
        cluster.eventually(seconds(30), "a is removed", |_| {
            b.order(&["node", "remove", "a"]).map(drop)
        })?;
        c.start_postgres()?;
        watch(c, BALANCED, TRANSFERS, "1000")?;
        ensure!(rows_and_times(c)? == written, "commit times differ");
        cluster.eventually(RECOVERY_MAX, "b and c are a mesh", |cluster| {
            cluster.assembled_among(&[b, c])
        })?;
        all_transfer(cluster, &[b, c], 1000)?;
        b.order(&["wait", "--for=converged"])?;
        ensure_nothing_recorded(cluster, &[b, c])?;
        for node in [b, c] {
            let events = node.order(&["events"])?;
            ensure!(!events.contains("compared_without"), "{events}");
        }
        Ok(())
    })
}
