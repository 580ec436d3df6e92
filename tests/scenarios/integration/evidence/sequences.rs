//! No generated value repeats, whichever way a node has become the writer.

use crate::home::await_home;
use crate::{RECOVERY_MAX, spool};
use anyhow::Result;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

pub const INVOICES: &str = "create sequence number; create sequence credit increment -1; create sequence tens increment 10;
    create table invoice (id int generated always as identity primary key, number text unique, credit bigint unique, ten bigint unique)";
pub const ISSUE: &str = "insert into invoice (number, credit, ten) select 'INV-' || nextval('number'), nextval('credit'), nextval('tens') from generate_series(1, 100)";
const COUNT: &str = "select count(*) from invoice";

/// The survivor learns of the last values only from the transactions, because its agent is stopped.
fn lose_writer(cluster: &Cluster, [lost, survivor]: [&Node; 2]) -> Result<()> {
    lost.application_sql(INVOICES)?;
    cluster.await_schema(lost)?;
    survivor.stop_agent()?;
    lost.application_sql(ISSUE)?;
    await_answer(cluster, &[survivor], COUNT, "100")?;
    lost.kill9_all()?;
    survivor.start_agent()?;
    cluster
        .eventually(RECOVERY_MAX, "it is removed", |_| {
            survivor
                .order(&["node", "remove", lost.name(), "--force"])
                .map(drop)
        })
        .map(drop)
}

#[test]
fn the_survivor_of_a_lost_majority_repeats_no_value() -> Result<()> {
    play_unstarted(2, |cluster| {
        let nodes @ [_, survivor] = spool::start(cluster, "[writes]\nmode = \"home\"\n")?;
        lose_writer(cluster, nodes)?;
        await_home(cluster, &[survivor])?.application_sql(ISSUE)?;
        await_answer(
            cluster,
            &[survivor],
            &format!("{COUNT} where id > 100000"),
            "100",
        )
    })
}

#[test]
fn changes_of_the_mode_repeat_no_value_of_a_removed_node() -> Result<()> {
    play_unstarted(2, |cluster| {
        let nodes @ [_, survivor] = spool::start(cluster, "")?;
        lose_writer(cluster, nodes)?;
        survivor.order(&["config", "set", "writes.mode=home"])?;
        await_home(cluster, &[survivor])?.application_sql(ISSUE)?;
        survivor.order(&["config", "set", "writes.mode=any"])?;
        survivor.order(&["sequences", "fix"])?;
        survivor.application_sql(ISSUE)?;
        await_answer(cluster, &[survivor], COUNT, "300")
    })
}
