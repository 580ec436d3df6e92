//! Row locks hold across nodes, as on one server.

mod absences;
mod judge;
mod statements;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::replication::locks::LocksReport;
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::{Session, sqlstate};
use std::thread;

/// Plays a scenario on a mesh whose servers all count each other as present.
fn play_with_locks(
    count: usize,
    settings: &str,
    scenario: impl FnOnce(&Cluster) -> Result<()>,
) -> Result<()> {
    with_row_locks(|| {
        play_unstarted(count, |cluster| {
            cluster
                .nodes()
                .iter()
                .try_for_each(|it| it.amend("postgresql.conf", settings))?;
            cluster.boot(&cluster.all())?;
            cluster.await_assembly(ASSEMBLY_MAX)?;
            await_presence(cluster)?;
            scenario(cluster)
        })
    })
}

fn locks_of(node: &Node) -> Result<LocksReport> {
    node.status()?.locks.context("no lock worker runs")
}

fn await_presence(cluster: &Cluster) -> Result<()> {
    let present = "select count(*) from jsonb_to_recordset(pgaa.lock_report(false) -> 'peers') as p(state text) where state = 'present'";
    await_admin_answer(
        cluster,
        &cluster.all(),
        present,
        &(cluster.nodes().len() - 1).to_string(),
    )
}

/// Runs statements on one node, and waits until all have their rows.
fn write_everywhere(cluster: &Cluster, author: &Node, statements: &str) -> Result<()> {
    author.application_sql(statements)?;
    let position = author.application_sql("select pgaa.current_position()")?;
    let wait = format!(
        "select pgaa.wait_for('{position}', '{} s')",
        RECOVERY_MAX.as_secs()
    );
    cluster
        .nodes()
        .iter()
        .try_for_each(|it| it.application_sql(&wait).map(drop))
}

/// The rows of an answer, or the code of its error.
fn outcome(answer: Result<String>) -> Result<String> {
    answer.or_else(|error| sqlstate(&error).map(str::to_owned).ok_or(error))
}

/// Runs `waiting` on a node, and `meanwhile` once that waits for a row. Returns its [`outcome`].
fn while_waiting(
    cluster: &Cluster,
    (node, waiting): (&Node, &str),
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<String> {
    thread::scope(|scope| {
        let waiter = scope.spawn(|| outcome(Session::open(node)?.text(waiting)));
        let is_blocked = "select count(*) > 0 from pgaa.lock_waits() where blocking_pid <> 0";
        cluster.eventually(seconds(30), &format!("it waits: {waiting}"), |_| {
            ensure!(waiter.is_finished() || node.sql(is_blocked)? == "t");
            Ok(())
        })?;
        let has_waited = !waiter.is_finished();
        meanwhile()?;
        let answer = waiter.join().ok().context("panicked")??;
        ensure!(
            has_waited,
            "it has not waited, and has got {answer:?}: {waiting}"
        );
        Ok(answer)
    })
}

fn ensure_no_conflict(cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes() {
        let found = node.sql("select object_name, conflict_type, local_tuple, remote_tuple from pgaa.conflict_history limit 5")?;
        ensure!(
            found.is_empty(),
            "{} has met conflicts:\n{found}",
            node.name()
        );
    }
    Ok(())
}
