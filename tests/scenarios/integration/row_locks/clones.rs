//! A clone of a node's disk has that node's number and certificate, but no say in its locks.

use super::absences::TABLES;
use super::{hold, while_waiting};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::administrator::tool;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::play_unstarted;
use std::fs;

/// No agent runs beside it, so it is never quarantined.
fn start_clone(cluster: &Cluster, original: &Node, clone: &Node) -> Result<()> {
    fs::remove_dir_all(clone.data_directory())?;
    run(tool(original, "pg_basebackup")
        .args(["-N", "-c", "fast", "-D"])
        .arg(clone.data_directory()))?;
    let settings = format!(
        "unix_socket_directories = '{}'\nsynchronous_standby_names = ''",
        clone.socket_directory().display()
    );
    clone.amend("postgresql.auto.conf", &settings)?;
    clone.start_postgres()?;
    // Unlike this copy, a disk's clone has the path and the file times of its original.
    cluster.eventually(RECOVERY_MAX, "the clone has started", |_| {
        clone.sql("update pgaa.local set server = pgaa.server_identity()")?;
        Ok(())
    })?;
    Ok(())
}

#[test]
fn a_running_clone_grants_no_lock_that_its_original_holds() -> Result<()> {
    with_row_locks(|| {
        play_unstarted(3, |cluster| {
            let [a, b, clone] = cluster.each()?;
            let mut members = [a, b];
            members
                .iter()
                .try_for_each(|it| it.configure_agent(&cluster.config(2)))?;
            cluster.boot(&members)?;
            cluster.eventually(ASSEMBLY_MAX, "two are a mesh", |it| {
                it.assembled_among(&members)
            })?;
            a.application_sql(TABLES)?;
            cluster.await_schema_on(a, &members)?;
            // A connection from the lower number replaces any other.
            let number = |it: &Node| anyhow::Ok(it.sql("select pgaa.lock_node()")?.parse::<u32>()?);
            if number(a)? > number(b)? {
                members.reverse();
            }
            let [original, peer] = members;
            original.application_sql("insert into t values (1, 0)")?;
            await_answer(cluster, &members, "select v from t", "0")?;

            start_clone(cluster, original, clone)?;
            let has_dialed = format!(
                "select count(*) > 0 from pg_stat_activity where application_name = 'pgaa locks' and client_addr = '{}'",
                clone.address()
            );
            cluster.eventually(RECOVERY_MAX, "the clone has dialed the peer", |_| {
                clone.sql("select pgaa.lock_report(true)")?;
                ensure!(peer.sql(&has_dialed)? == "t");
                Ok(())
            })?;
            for round in 1..=20 {
                let holder = hold(original, "update t set v = v + 1")?;
                let add = "update t set v = v + 10 returning v";
                let sum = while_waiting(cluster, (peer, add), || holder.query("commit").map(drop))?;
                ensure!(sum == (round * 11).to_string(), "{sum} in round {round}");
            }
            await_answer(cluster, &members, "select v from t", "220")
        })
    })
}
