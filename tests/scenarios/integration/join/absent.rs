//! A node joins while a member is down.

use super::{join, mesh};
use crate::RECOVERY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate, Workload, await_equality};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

fn await_notes(cluster: &Cluster, nodes: &[&Node], expected: &str) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, expected, |_| {
            for node in nodes {
                let found = node.sql("select string_agg(body, ',' order by body) from note")?;
                ensure!(found == expected, "{}: {found}", node.name());
            }
            Ok(())
        })
        .map(drop)
}

/// Without a key, a row that arrives twice shows.
fn lose_a_member(cluster: &Cluster) -> Result<[&Node; 4]> {
    let [a, b, absent, new] = cluster.each()?;
    mesh(cluster, 3)?;
    absent.application_sql("create table note (body text); insert into note values ('1 sent')")?;
    await_notes(cluster, &[a, b], "1 sent")?;
    cluster.net.isolate(absent.name())?;
    absent.application_sql("insert into note values ('2 stranded')")?;
    Ok([a, b, absent, new])
}

#[test]
fn the_absent_member_and_the_new_one_get_each_others_changes_once_and_in_order() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, absent, new] = lose_a_member(cluster)?;
        let mut load = Load::start(&[a, b, absent], Workload::Own, Rate::PerSecond(10))?;
        join(cluster, new)?;
        load.add(new, Workload::Own, Rate::PerSecond(10))?;
        new.application_sql("create table reply (id int primary key, body text); insert into reply values (1, 'new'); insert into note values ('3 new')")?;
        await_notes(cluster, &[a, b, new], "1 sent,3 new")?;
        a.application_sql("update reply set body = body || ' a'")?;
        cluster.net.heal()?;
        cluster.await_assembly(RECOVERY_MAX * 2)?;
        absent.application_sql("insert into note values ('4 back')")?;
        load.stop()?;
        let all = [a, b, absent, new];
        await_notes(cluster, &all, "1 sent,2 stranded,3 new,4 back")?;
        await_equality(cluster, &all)?;
        for node in all {
            let found =
                node.sql("select body, (select count(*) from pgaa.conflict_history) from reply")?;
            ensure!(found == "new a|0", "{}: {found}", node.name());
            ensure!(
                !node.agent_log().contains("resyncing"),
                "{} was resynchronised",
                node.name()
            );
        }
        Ok(())
    })
}

#[test]
fn the_absent_member_is_removed_instead() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, absent, new] = lose_a_member(cluster)?;
        join(cluster, new)?;
        new.application_sql("insert into note values ('3 new')")?;
        cluster.eventually(RECOVERY_MAX, "the absent member is removed", |_| {
            new.order(&["node", "remove", absent.name()]).map(drop)
        })?;
        cluster.eventually(RECOVERY_MAX, "three nodes are a mesh", |it| {
            it.assembled_among(&[a, b, new])
        })?;
        await_notes(cluster, &[a, b, new], "1 sent,3 new")
    })
}
