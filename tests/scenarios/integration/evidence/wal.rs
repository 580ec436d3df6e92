//! Transactions that retain WAL cost no healthy peer its slot.

use crate::home::HOME_MODE;
use crate::keyless::await_ok;
use crate::slots::small_disk;
use crate::{seconds, spool};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::thread::sleep;

/// Four megabytes of WAL.
const FILLER: &str = "select pg_logical_emit_message(true, 'filler', repeat('x', 4000000))";

fn ensure_intact(cluster: &Cluster, [writer, peer]: [&Node; 2], rows: &str) -> Result<()> {
    writer.application_sql("insert into item values (0)")?;
    await_answer(cluster, &[writer, peer], "select count(*) from item", rows)?;
    await_ok(cluster, &[writer, peer])?;
    let events =
        writer.order(&["events", "-o", "json"])? + &peer.order(&["events", "-o", "json"])?;
    ensure!(
        !events.contains("slot_dropped") && !events.contains("exported"),
        "{events}"
    );
    Ok(())
}

#[test]
fn a_forgotten_transaction_is_named_and_then_ended_before_the_disk_fills() -> Result<()> {
    play_unstarted(2, |cluster| {
        let _disk = small_disk(&cluster.nodes()[0])?;
        let nodes @ [a, _] = spool::start(cluster, "")?;
        let (forgotten, reader) = (Session::open(a)?, Session::open(a)?);
        let pid = forgotten.text("begin; insert into item values (1); select pg_backend_pid()")?;
        reader.query("begin; table item")?;
        let mut is_named = false;
        // More than the disk holds.
        for _ in 0..90 {
            a.sql(FILLER)?;
            is_named |= [&format!("session {pid} "), "at this rate"]
                .iter()
                .all(|it| a.tells("transaction_retains_wal", it).is_ok());
            sleep(seconds(1));
        }
        ensure!(
            is_named
                && a.order(&["events", "-o", "json"])?
                    .contains("wal_holder_ended")
        );
        ensure!(forgotten.query("commit").is_err());
        reader.query("commit")?;
        ensure_intact(cluster, nodes, "1")
    })
}

#[test]
fn a_job_may_outgrow_the_budget() -> Result<()> {
    play_unstarted(2, |cluster| {
        let nodes @ [a, _] =
            spool::start(cluster, &format!("{HOME_MODE}[slots]\nbudget_mb = 64\n"))?;
        a.application_sql("alter table item alter body set storage external")?;
        let job = Session::open(a)?.for_long_statements();
        job.query("begin; insert into item select n, repeat('x', 1000000) from generate_series(1, 150) as n")?;
        cluster.eventually(seconds(60), "status names the job", |_| {
            a.tells("transaction_retains_wal", "idle in transaction")
        })?;
        job.query("commit")?;
        ensure_intact(cluster, nodes, "151")
    })
}

#[test]
fn a_prepared_transaction_is_left_to_the_operator() -> Result<()> {
    play_unstarted(2, |cluster| {
        cluster.nodes()[0].amend("postgresql.conf", "max_prepared_transactions = 1\n")?;
        let nodes @ [a, _] = spool::start(cluster, "[slots]\nbudget_mb = 64\n")?;
        a.application_sql("begin; insert into item values (1); prepare transaction 'it''s'")?;
        a.sql(&format!("{FILLER} from generate_series(1, 25)"))?;
        cluster.eventually(seconds(60), "status names it", |_| {
            a.tells("transaction_retains_wal", "prepared transaction 'it''s'")
        })?;
        a.application_sql("commit prepared 'it''s'")?;
        ensure_intact(cluster, nodes, "2")
    })
}
