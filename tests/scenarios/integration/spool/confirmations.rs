//! What a commit waits for.

use super::{COUNT, STORED, block_workers, fill, play_with};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use std::thread;

#[test]
fn a_commit_waits_for_no_lock_on_its_copy_and_needs_no_agent() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        let locks = block_workers(a, &[b])?;
        fill(a, 100, 1)?;
        cluster.eventually(RECOVERY_MAX, "status tells received from applied", |_| {
            let report = b.status()?;
            ensure!(
                report.edges.iter().any(|it| it.is_applying()),
                "{:?}",
                report.edges
            );
            Ok(())
        })?;
        for node in [a, b] {
            ensure!(
                node.tells("edge_down", "").is_err() && node.tells("copies_missing", "").is_err()
            );
            node.stop_agent()?;
        }
        let session = Session::open(a)?;
        session.query("set synchronous_commit = on; insert into item values (101)")?;
        ensure!(b.sql("select pg_terminate_backend(pid, 30000) from pg_stat_activity where backend_type ~ '^pgaa receiver'")? == "t");
        session.query("insert into item values (102)")?;
        ensure!(b.sql(COUNT)? == "0|");
        drop(locks);
        await_answer(cluster, &[a, b], COUNT, "102|5253")
    })
}

#[test]
fn by_default_a_commit_is_visible_if_all_servers_are_its_copies() -> Result<()> {
    play_with(
        "[durability]\ncopies = 2\nstrict = true\n",
        |cluster, [a, b]| {
            ensure_wait_for_visibility(cluster, [a, b], "", 1)?;
            ensure_wait_for_visibility(cluster, [a, b], "set synchronous_commit = on", 2)?;
            a.order(&["config", "set", "durability.confirm=stored"])?;
            await_admin_answer(cluster, &[a, b], "show pgaa.confirm", "stored")?;
            ensure_wait_for_visibility(
                cluster,
                [a, b],
                "set synchronous_commit = remote_apply",
                3,
            )?;
            let _locks = block_workers(a, &[b])?;
            Session::open(a)?
                .query("insert into item values (4)")
                .map(drop)
        },
    )
}

fn ensure_wait_for_visibility(
    cluster: &Cluster,
    [a, b]: [&Node; 2],
    setting: &str,
    id: u32,
) -> Result<()> {
    let locks = block_workers(a, &[b])?;
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let reader = Session::open(b)?;
            Session::open(a)?.query(&format!("{setting}; insert into item values ({id})"))?;
            reader.text("select max(id) from item")
        });
        await_admin_answer(
            cluster,
            &[a],
            "select count(*) from pg_stat_activity where wait_event = 'SyncRep'",
            "1",
        )?;
        thread::sleep(seconds(1));
        drop(locks);
        ensure!(writer.join().ok().context("the writer has panicked")?? == id.to_string());
        Ok(())
    })
}

/// A sender that has just started must describe the table.
#[test]
fn a_commit_waits_for_no_lock_on_another_table_of_its_own_node() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        b.stop_postgres()?;
        a.application_sql("set synchronous_commit = local; insert into blocker default values")?;
        let maintenance = Session::open(a)?;
        maintenance.query("begin; reindex table blocker")?;
        b.start_postgres()?;
        await_answer(cluster, &[b], COUNT, &fill(a, 3, 1)?)
    })
}
