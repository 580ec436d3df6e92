//! Locks and constraints hold across nodes, as on one server.

mod absences;
mod clocks;
mod clones;
mod constraints;
mod judge;
mod restarts;
mod sequences;
mod statements;
mod tables;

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
    let session = Session::open(author)?.for_long_statements();
    session.query(statements)?;
    let position = session.text("select pgaa.current_position()")?;
    let wait = format!(
        "select pgaa.wait_for('{position}', '{} s')",
        RECOVERY_MAX.as_secs()
    );
    let mut others = cluster
        .nodes()
        .iter()
        .filter(|it| it.name() != author.name());
    others.try_for_each(|it| {
        Session::open(it)?
            .for_long_statements()
            .query(&wait)
            .map(drop)
    })
}

/// The rows of an answer, or the code of its error.
fn outcome(answer: Result<String>) -> Result<String> {
    answer.or_else(|error| sqlstate(&error).map(str::to_owned).ok_or(error))
}

/// Runs `waiting` on a node, and `meanwhile` once that waits for a lock. Returns its [`outcome`].
fn while_waiting(
    cluster: &Cluster,
    (node, waiting): (&Node, &str),
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<String> {
    thread::scope(|scope| {
        let waiter = scope.spawn(|| outcome(Session::open(node)?.text(waiting)));
        let is_blocked = "select exists (select from pgaa.lock_waits() where blocking_pid <> 0)
                              or exists (select from pg_stat_activity where usename = 'app' and pg_blocking_pids(pid) <> '{}')";
        let observer = Session::open_as_admin(node)?;
        cluster.eventually(seconds(30), &format!("it waits: {waiting}"), |_| {
            ensure!(waiter.is_finished() || observer.text(is_blocked)? == "t");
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

/// Leaves a transaction open.
fn hold(node: &Node, statements: &str) -> Result<Session> {
    let session = Session::open(node)?;
    session.query(&format!("begin; {statements}"))?;
    Ok(session)
}

/// Locks a table on this node alone.
fn block_stream(node: &Node, table: &str) -> Result<Session> {
    hold(
        node,
        &format!(
            "set pgaa.row_locks = off; lock table {table} in share mode; reset pgaa.row_locks"
        ),
    )
}

/// How often it has asked other nodes.
fn requests_of(node: &Node) -> Result<u64> {
    Ok(node
        .sql("select pgaa.lock_report(false) ->> 'requests'")?
        .parse()?)
}

/// Pairs of sessions, and their results on one server.
struct Cases {
    /// Restores the rows before each.
    rows: &'static str,
    /// What the holder does, how it ends, what the waiter does, and what that gets.
    waiting: &'static [[&'static str; 4]],
    /// What the holder does, what the other session does without a wait, and what that gets.
    at_once: &'static [[&'static str; 3]],
}

impl Cases {
    /// Reports all that fail.
    fn check(&self, cluster: &Cluster, author: &Node, [one, other]: [&Node; 2]) -> Result<()> {
        let mut failures = Vec::new();
        let mut run = |[held, second, expected]: [&str; 3],
                       beside: &dyn Fn(&Session) -> Result<String>| {
            write_everywhere(cluster, author, self.rows)?;
            let holder = hold(one, held).with_context(|| held.to_owned())?;
            let found = beside(&holder).unwrap_or_else(|error| format!("{error:#}"));
            holder.query("rollback; select pg_advisory_unlock_all()")?;
            failures.extend(
                (found != expected).then(|| format!("beside {held}: {second} has got {found:?}")),
            );
            [one, other]
                .iter()
                .try_for_each(|it| write_everywhere(cluster, it, "select"))
        };
        for [held, ending, waiting, expected] in self.waiting {
            run([held, waiting, expected], &|holder| {
                while_waiting(cluster, (other, waiting), || holder.query(ending).map(drop))
            })?;
        }
        for case @ [_, second, _] in self.at_once {
            run(*case, &|_| outcome(Session::open(other)?.text(second)))?;
        }
        let names = [author, one, other].map(Node::name);
        ensure!(
            failures.is_empty(),
            "with the author, holder and waiter {names:?}:\n{}",
            failures.join("\n")
        );
        Ok(())
    }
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
