//! A committed write stays, or its loss is on record and `status` says so.

mod bulk;
mod collisions;
mod dead_node;
mod flow;
mod incidents;
mod ranges;
mod settled;
mod spellings;

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

/// Plays a scenario on three nodes that have this schema and its rows.
pub fn play_with(
    schema: &str,
    scenario: impl FnOnce(&Cluster, [&Node; 3]) -> Result<()>,
) -> Result<()> {
    play(3, |cluster| {
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(schema)?;
        let nodes = cluster.each()?;
        nodes[0].order(&["wait", "--for=converged"])?;
        scenario(cluster, nodes)
    })
}

/// Waits until these nodes have compared all queued rows.
pub fn await_checked(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let checked = |node: &&Node| {
        let rows = node.status()?.rows;
        ensure!(rows.is_clean(), "{}: {rows:?}", node.name());
        Ok(())
    };
    cluster
        .eventually(seconds(120), "no row is queued", |_| {
            nodes.iter().try_for_each(checked)
        })
        .map(drop)
}

#[test]
fn an_update_does_not_overtake_the_large_value_that_it_keeps() -> Result<()> {
    let schema = "create table pages (id int primary key, title text, body text);
        alter table pages alter body set storage external;
        insert into pages values (1, 'old', repeat('o', 10000))";
    play_with(schema, |cluster, all @ [a, b, c]| {
        let page = "select title, left(body, 1) from pages";
        cluster.net.cut("a", "c")?;
        a.application_sql("update pages set body = repeat('n', 10000)")?;
        await_answer(cluster, &[b], page, "old|n")?;
        b.application_sql("update pages set title = 'new'")?;
        await_answer(cluster, &[c], "select title from pages", "new")?;
        ensure!(c.application_sql(page)? == "new|n", "c has the old value");
        cluster.net.heal()?;
        await_answer(cluster, &all, page, "new|n")
    })
}

/// The worker applies such a change as the table's owner, and looks up an origin that it doesn't know.
#[test]
fn rows_with_a_full_replica_identity_are_updated_whatever_their_origin() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table whole (id int primary key, v text); alter table whole replica identity full",
        )?;
        for node in all {
            node.sql_unsent("insert into public.whole values (1, 'old')")?;
        }
        // For a second after a lookup the worker makes no other one.
        std::thread::sleep(seconds(2));
        a.application_sql("update whole set v = 'new'")?;
        crate::last_write::await_rows(cluster, &all, &[("whole", "(1,new)")])?;
        let errors = b.sql("select string_agg(error_message, '; ') from pgaa.conflict_history")?;
        ensure!(errors.is_empty(), "{errors}");
        Ok(())
    })
}
