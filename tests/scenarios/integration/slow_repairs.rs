//! `status` is not "ok" while a row keeps waiting for its repair, even if nothing fails.

use crate::keyless::await_ok;
use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;
use std::time::Duration;

/// A bound for "never".
const WARNING_MAX: Duration = Duration::from_secs(120);

/// Leaves a isolated, and without a row that only a repair brings back.
fn diverge(cluster: &Cluster) -> Result<()> {
    let [a, b] = cluster.each()?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    cluster.change_schema(
        "create table item (id int primary key, v text); insert into item values (1, 'old')",
    )?;
    cluster.net.isolate(a.name())?;
    a.application_sql("delete from item")?;
    b.application_sql("update item set v = 'new'").map(drop)
}

fn await_repair(cluster: &Cluster) -> Result<()> {
    let nodes = cluster.each::<2>()?;
    await_rows(cluster, &nodes, &[("item", "(1,new)")])?;
    await_ok(cluster, &nodes)
}

#[test]
fn a_queue_that_does_not_advance_is_reported() -> Result<()> {
    play(2, |cluster| {
        let [a, _] = cluster.each()?;
        diverge(cluster)?;
        a.hold("repair_requested")?;
        cluster.net.heal()?;
        cluster.eventually(WARNING_MAX, "status names the table", |_| {
            a.tells("rows_unchecked", "rows of public.item")
        })?;
        a.let_go("repair_requested")?;
        await_repair(cluster)
    })
}

#[test]
fn a_repair_that_a_transaction_blocks_is_reported() -> Result<()> {
    play(2, |cluster| {
        let [a, _] = cluster.each()?;
        diverge(cluster)?;
        a.hold("repair_requested")?;
        cluster.net.heal()?;
        // An earlier lock would block the apply worker instead.
        cluster.eventually(seconds(60), "a is about to insert the row", |_| {
            ensure!(a.is_held("repair_requested"));
            Ok(())
        })?;
        let open = Session::open(a)?;
        open.query("begin; insert into item values (1, 'uncommitted')")?;
        a.let_go("repair_requested")?;
        cluster.eventually(WARNING_MAX, "status names the row", |_| {
            a.tells("row_not_repaired", "public.item 1")?;
            a.tells("row_not_repaired", "public.item 1")
        })?;
        open.query("rollback")?;
        await_repair(cluster)
    })
}

#[test]
fn a_row_is_repaired_although_each_repair_arrives_after_seven_seconds() -> Result<()> {
    play(2, |cluster| {
        let [a, _] = cluster.each()?;
        diverge(cluster)?;
        a.hold("repair_requested")?;
        cluster.net.heal()?;
        cluster.eventually(WARNING_MAX, "a has the row", |_| {
            if a.is_held("repair_requested") {
                std::thread::sleep(seconds(7));
                a.let_go("repair_requested")?;
                // Shorter than the pause between two rounds.
                std::thread::sleep(Duration::from_millis(100));
                a.hold("repair_requested")?;
            }
            ensure!(a.application_sql("table item")? == "1|new");
            Ok(())
        })?;
        a.let_go("repair_requested")?;
        await_repair(cluster)
    })
}
