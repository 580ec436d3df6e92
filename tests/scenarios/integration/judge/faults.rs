//! The faults, each with the writes that happen during it. Each ends with all nodes running.
//!
//! Must not wait for commits to reach a node while a stream to it is late.
//! Must not kill a server during a transaction of the workload: every outcome has to be known.

use super::catalog::Step;
use super::tables::Table;
use super::trial::{Trial, poll};
use super::{checks, reads};
use crate::RECOVERY_MAX;
use anyhow::Result;
use pgaa_harness::session::Session;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::thread::sleep;
use std::time::Duration;

/// Transactions in one phase of a fault. Two phases write each key about twice.
const TRANSACTIONS: usize = 30;

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    LateStreams,
    Partition,
    BrokenLink,
    Truncate,
    Migration,
    AgentKill,
    ServerKill,
    Rename,
    DeadNode,
    ReplacedNode,
}

/// The first faults of consecutive seeds. Their number is odd, so each occurs in calm seeds and in others.
const FIRST_FAULTS: [Fault; 15] = [
    Fault::Migration,
    Fault::BrokenLink,
    Fault::DeadNode,
    Fault::LateStreams,
    Fault::ServerKill,
    Fault::DeadNode,
    Fault::LateStreams,
    Fault::Migration,
    Fault::LateStreams,
    Fault::Truncate,
    Fault::LateStreams,
    Fault::ReplacedNode,
    Fault::LateStreams,
    Fault::DeadNode,
    Fault::LateStreams,
];

/// Chooses three faults. Only the first can be an expensive one.
pub fn choose(trial: &mut Trial, seed: u64) -> Vec<Fault> {
    let mut faults = vec![FIRST_FAULTS[seed as usize % FIRST_FAULTS.len()]];
    // Database settings reach only the workers and agent sessions that start afterwards.
    if trial.odd_settings && matches!(faults[0], Fault::LateStreams) {
        faults[0] = Fault::ServerKill;
    }
    faults.extend((0..2).map(|_| match trial.random.random_range(0..100) {
        0..25 => Fault::LateStreams,
        25..60 => Fault::Partition,
        60..68 => Fault::BrokenLink,
        68..78 => Fault::Truncate,
        78..88 => Fault::AgentKill,
        _ => Fault::Rename,
    }));
    faults
}

pub fn inject(trial: &mut Trial, fault: Fault) -> Result<()> {
    let mut nodes = trial.running();
    nodes.shuffle(&mut trial.random);
    let (victim, other, third) = (nodes[0], nodes[1], nodes[2]);
    match fault {
        Fault::LateStreams => late_streams(trial),
        Fault::Partition => partition(trial, victim, other),
        Fault::BrokenLink => broken_link(trial, victim, other),
        Fault::Truncate => truncate(trial, [victim, other, third]),
        Fault::Migration => migration(trial, [victim, other, third]),
        Fault::AgentKill => {
            trial.note(victim, "loses its agent");
            trial.node(victim).kill9_agent()?;
            late_streams(trial)?;
            trial.note(victim, "starts its agent");
            trial.node(victim).start_agent()
        }
        Fault::ServerKill => server_kill(trial, victim, other),
        Fault::Rename => rename(trial, victim),
        Fault::DeadNode => dead_node(trial, victim, &nodes[1..], false),
        Fault::ReplacedNode => dead_node(trial, victim, &nodes[1..], true),
    }
}

/// Blocks a stream on a row lock until the returned session is dropped.
fn delay(trial: &mut Trial, sender: usize, receiver: usize) -> Result<Session> {
    trial.note(
        sender,
        &format!("-> {} is late", trial.node(receiver).name()),
    );
    let (marker, id) = (trial.tables.marker(), sender * trial.size() + receiver);
    let lock = Session::open(trial.node(receiver))?;
    lock.query(&format!(
        "begin; select id from {marker} where id = {id} for update"
    ))?;
    trial.query(
        sender,
        &format!("update {marker} set id = id where id = {id}"),
    )?;
    Ok(lock)
}

fn late_streams(trial: &mut Trial) -> Result<()> {
    let running = trial.running();
    let mut streams = Vec::new();
    for &sender in &running {
        streams.extend(
            running
                .iter()
                .filter(|to| **to != sender)
                .map(|to| (sender, *to)),
        );
    }
    streams.shuffle(&mut trial.random);
    streams.truncate(trial.random.random_range(1..=4));
    let mut locks = Vec::new();
    for &(sender, receiver) in &streams {
        locks.push(delay(trial, sender, receiver)?);
    }
    trial.write(2 * TRANSACTIONS)?;
    vacuum(trial)?;
    for ((sender, receiver), lock) in streams.into_iter().zip(locks) {
        trial.note(
            sender,
            &format!("-> {} continues", trial.node(receiver).name()),
        );
        drop(lock);
        trial.write(3)?;
    }
    Ok(())
}

fn cut(trial: &mut Trial, one: usize, other: usize) -> Result<()> {
    let other = trial.node(other).name();
    trial.note(one, &format!("is cut off from {other}"));
    trial.cluster.net.cut(trial.node(one).name(), other)
}

/// Unlike a late stream this keeps no transaction open, so vacuum can freeze the newest rows.
fn partition(trial: &mut Trial, victim: usize, other: usize) -> Result<()> {
    if trial.random.random_bool(0.5) {
        cut(trial, victim, other)?;
    } else {
        trial.note(victim, "is isolated");
        trial.cluster.net.isolate(trial.node(victim).name())?;
    }
    trial.write(TRANSACTIONS)?;
    if trial.random.random_bool(0.1) {
        // Long enough for the agents to notice it.
        sleep(Duration::from_secs(8));
    }
    trial.write(TRANSACTIONS)?;
    vacuum(trial)?;
    trial.note(victim, "is reachable again");
    trial.cluster.net.heal()
}

/// Two living nodes can't reach each other. Their commits must arrive through a third.
fn broken_link(trial: &mut Trial, victim: usize, other: usize) -> Result<()> {
    cut(trial, victim, other)?;
    for _ in 0..2 {
        trial.write(TRANSACTIONS)?;
        trial.await_streams()?;
    }
    trial.note(victim, "is reachable again");
    trial.cluster.net.heal()?;
    trial.write(TRANSACTIONS)
}

/// The writer inserts, the author runs these steps on those rows, and the writer inserts again.
fn change_catalog(trial: &mut Trial, writer: usize, author: usize, steps: &[Step]) -> Result<()> {
    trial.write(TRANSACTIONS / 2)?;
    trial.change_catalog(writer, Step::Insert)?;
    trial.await_commits(&[writer], &[author])?;
    for step in steps {
        trial.change_catalog(author, *step)?;
    }
    trial.await_commits(&[author], &[writer])?;
    trial.change_catalog(writer, Step::Insert)?;
    trial.write(TRANSACTIONS / 2)
}

/// The victim is offered a `TRUNCATE` before the rows that it removes, or after the next ones.
fn truncate(trial: &mut Trial, [victim, writer, author]: [usize; 3]) -> Result<()> {
    let sender = if trial.random.random_bool(0.5) {
        writer
    } else {
        author
    };
    let _lock = delay(trial, sender, victim)?;
    change_catalog(trial, writer, author, &[Step::Truncate])?;
    trial.note(victim, "has no late stream any more");
    Ok(())
}

/// The victim is down across a migration. It returns to the author's stream before the writer's.
fn migration(trial: &mut Trial, [victim, writer, author]: [usize; 3]) -> Result<()> {
    kill_server(trial, victim)?;
    change_catalog(trial, writer, author, &[Step::Migrate, Step::Truncate])?;
    cut(trial, victim, writer)?;
    trial.note(victim, "starts its server");
    trial.node(victim).start_postgres()?;
    trial.connect(victim)?;
    trial.await_commits(&[author], &[victim])?;
    trial.write(TRANSACTIONS)?;
    trial.note(victim, "is reachable again");
    trial.cluster.net.heal()
}

/// Vacuums a random table on each running node.
fn vacuum(trial: &mut Trial) -> Result<()> {
    const COMMANDS: [&str; 4] = ["vacuum", "vacuum analyze", "vacuum freeze", "vacuum full"];
    for node in trial.running() {
        let command = COMMANDS[trial.random.random_range(0..COMMANDS.len())];
        let table = Table::ALL[trial.random.random_range(0..Table::ALL.len())];
        trial.note(node, &format!("runs {command} on {table:?}"));
        trial.query(node, &format!("{command} {}", trial.tables.name(table)))?;
    }
    Ok(())
}

fn kill_server(trial: &mut Trial, victim: usize) -> Result<()> {
    trial.note(victim, "loses its server");
    trial.sessions.remove(&victim);
    trial.node(victim).kill9_postmaster()
}

fn server_kill(trial: &mut Trial, victim: usize, other: usize) -> Result<()> {
    let lock = delay(trial, other, victim)?;
    trial.write(TRANSACTIONS)?;
    kill_server(trial, victim)?;
    drop(lock);
    trial.write(TRANSACTIONS / 2)?;
    trial.note(victim, "starts its server");
    trial.node(victim).start_postgres()?;
    trial.connect(victim)?;
    trial.write(TRANSACTIONS / 2)
}

fn rename(trial: &mut Trial, author: usize) -> Result<()> {
    poll(RECOVERY_MAX, || trial.cluster.assembled())?;
    trial.write(TRANSACTIONS)?;
    let statements = if trial.random.random_bool(0.5) {
        trial.note(author, "swaps the names of the schemas");
        trial.tables.swap_schemas()
    } else {
        trial.note(author, "renames Purchase");
        trial.tables.rename_table()
    };
    trial.change_schema(author, &statements)?;
    // This invalidates the apply workers' cached tables.
    let names = Table::ALL.map(|table| trial.tables.name(table)).join(", ");
    for node in trial.running() {
        trial.query(node, &format!("analyze {names}"))?;
    }
    trial.write(TRANSACTIONS)
}

/// The victim sends some commits to one node and some to none. The survivors are judged without it.
fn dead_node(trial: &mut Trial, victim: usize, survivors: &[usize], destroy: bool) -> Result<()> {
    if trial.random.random_bool(0.8) {
        let (ahead, behind) = survivors.split_at(1);
        behind
            .iter()
            .try_for_each(|node| cut(trial, victim, *node))?;
        trial.write_on(&[victim], TRANSACTIONS / 2)?;
        trial.await_commits(&[victim], ahead)?;
    }
    trial.note(victim, "is isolated");
    trial.cluster.net.isolate(trial.node(victim).name())?;
    let (sent, sent_commits) = (trial.history.writes.len(), trial.commits.0.len());
    trial.write_on(&[victim], TRANSACTIONS / 3)?;
    kill_server(trial, victim)?;
    trial.node(victim).kill9_agent()?;
    let unsent = trial.history.writes.split_off(sent);
    trial.commits.0[sent_commits..]
        .iter_mut()
        .for_each(|one| one.unsent = true);
    late_streams(trial)?;
    trial.await_streams()?;
    // This is the first fault, so the victim has had nothing to skip.
    reads::check(trial)?;
    checks::await_verdict(trial)?;
    if destroy {
        trial.commits.0.retain(|one| !one.unsent);
        trial.destroyed = Some((victim, trial.history.writes[sent - 1].committed_us));
        return replace(trial, victim, survivors);
    }
    trial.note(victim, "returns");
    trial
        .commits
        .0
        .iter_mut()
        .for_each(|one| one.unsent = false);
    trial.history.writes.extend(unsent);
    trial.history.writes.sort_by_key(|write| write.version);
    trial.cluster.net.heal()?;
    trial.node(victim).start_postgres()?;
    trial.node(victim).start_agent()?;
    trial.connect(victim)
}

/// Removes a dead node. An empty one joins in its place while the others write.
fn replace(trial: &mut Trial, victim: usize, survivors: &[usize]) -> Result<()> {
    let (cluster, dead) = (trial.cluster, trial.node(victim));
    let survivors: Vec<_> = survivors.iter().map(|node| trial.node(*node)).collect();
    let subscriptions = (survivors.len() - 1).to_string();
    trial.note(victim, "is removed, and joins with an empty disk");
    poll(RECOVERY_MAX, || {
        survivors[0].order(&["node", "remove", dead.name()])
    })?;
    // The kernel still has the dead server's last packets, and would deliver them to a subscriber.
    for node in survivors {
        poll(RECOVERY_MAX, || {
            let count = node.sql("select count(*) from pglogical.subscription")?;
            anyhow::ensure!(
                count == subscriptions,
                "{} has {count} subscriptions",
                node.name()
            );
            Ok(())
        })?;
    }
    cluster.net.heal()?;
    dead.replace_disk(&cluster.config(trial.size()))?;
    cluster.boot(&[dead])?;
    for _ in 0..TRANSACTIONS {
        trial.write(2)?;
        // Spreads the writes over the steps of the join.
        sleep(Duration::from_millis(250));
    }
    poll(RECOVERY_MAX, || cluster.assembled())?;
    trial.connect(victim)
}
