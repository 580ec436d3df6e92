//! The nodes that answer agree without the one that doesn't.

use super::{await_checked, play_with};
use crate::RECOVERY_MAX;
use anyhow::Result;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;

const SHOP: &str = "create table accounts (id int primary key, mail text unique);
    create table orders (id serial primary key);
    insert into accounts select i, 'm' || i from generate_series(1, 4) as i";
const ACCOUNTS: &str = "select id, mail from accounts order by id";

fn kill(node: &Node) -> Result<()> {
    node.kill9_agent()?;
    node.kill9_postmaster()
}

fn revive(cluster: &Cluster, node: &Node) -> Result<()> {
    node.start_postgres()?;
    node.start_agent()?;
    cluster.await_assembly(RECOVERY_MAX * 2).map(drop)
}

#[test]
fn skipped_transactions_are_settled_without_a_dead_node() -> Result<()> {
    play_with(SHOP, |cluster, all @ [a, b, c]| {
        kill(c)?;
        cluster.net.cut("a", "b")?;
        for (node, id) in [(a, 1), (b, 2)] {
            node.application_sql(&format!(
                "insert into orders select from generate_series(1, 50); update accounts set mail = 'same' where id = {id}"
            ))?;
        }
        cluster.net.heal()?;
        let are_right = |nodes: &[&Node]| {
            await_answer(cluster, nodes, "select count(*) from orders", "100")?;
            await_checked(cluster, nodes)?;
            await_answer(cluster, nodes, ACCOUNTS, "1|m1 2|same 3|m3 4|m4")
        };
        are_right(&[a, b])?;
        revive(cluster, c)?;
        are_right(&all)
    })
}

#[test]
fn what_a_dead_node_sent_to_one_reaches_the_other_and_the_rest_follows_on_its_return() -> Result<()>
{
    play_with(SHOP, |cluster, all @ [a, b, c]| {
        b.application_sql("update accounts set mail = 'of b' where id = 2")?;
        await_answer(cluster, &all, ACCOUNTS, "1|m1 2|of b 3|m3 4|m4")?;
        cluster.net.cut("b", "c")?;
        c.application_sql(
            "update accounts set mail = 'new' where id = 1; delete from accounts where id in (2, 3);
             insert into accounts values (3, 'again'), (5, 'm5')",
        )?;
        let sent = "1|new 3|again 4|m4 5|m5";
        await_answer(cluster, &[a], ACCOUNTS, sent)?;
        cluster.net.isolate("c")?;
        c.application_sql("update accounts set mail = 'unsent' where id = 4")?;
        kill(c)?;
        // Not healed yet: the kernel would deliver what the dead server had written to its sockets.
        await_answer(cluster, &[a, b], ACCOUNTS, sent)?;
        // When c is back, b must not apply the insert of this row again.
        a.application_sql("delete from accounts where id = 5")?;
        await_checked(cluster, &[a, b])?;
        cluster.net.heal()?;
        revive(cluster, c)?;
        await_answer(cluster, &all, ACCOUNTS, "1|new 3|again 4|unsent")
    })
}
