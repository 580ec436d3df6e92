//! No two nodes share a range of a sequence, however often machines were replaced.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

/// The range from which the node gives its next value.
fn range(node: &Node) -> Result<String> {
    node.application_sql("select nextval('t_id_seq') >> 24")
}

#[test]
fn a_range_is_never_that_of_another_member() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        all.iter()
            .try_for_each(|node| node.configure_agent(&cluster.config(1)))?;
        let join = |nodes: &[&Node]| {
            cluster.boot(&nodes[nodes.len() - 1..])?;
            cluster.eventually(ASSEMBLY_MAX, "the node is ready", |c| {
                c.assembled_among(nodes)
            })
        };
        let await_range = |node: &Node, expected: &str| {
            cluster.eventually(seconds(60), "the node has a range", |_| {
                range(node).map(drop)
            })?;
            let found = range(node)?;
            ensure!(found == expected, "{} has the range {found}", node.name());
            Ok(())
        };
        join(&[a])?;
        a.application_sql("create table t (id serial primary key)")?;
        // As if 63 machines had come and gone since: the ordinals of a, b and c lead to the ranges 63, 64 and 65.
        a.sql("update pgaa.sequence_range set base = base - 63")?;
        join(&[a, b])?;
        await_range(b, "64")?;
        a.application_sql("select setval('t_id_seq'::regclass, 16777215)")?;
        await_range(a, "65")?;
        join(&all)?;
        await_range(c, "62")
    })
}
