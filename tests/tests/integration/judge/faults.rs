//! The faults, each with the writes that happen during it. Each ends with all nodes running.
//!
//! Must not kill a server during a transaction of the workload: every outcome has to be known.

use super::session::Session;
use super::tables::Table;
use super::trial::{Trial, poll};
use super::{NODES, checks};
use crate::RECOVERY_MAX;
use anyhow::Result;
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
    AgentKill,
    ServerKill,
    Rename,
    DeadNode,
    ReplacedNode,
}

/// Chooses three faults. Only the first can be an expensive one.
pub fn choose(trial: &mut Trial) -> Vec<Fault> {
    let mut faults = vec![match trial.random.random_range(0..100) {
        0..5 => Fault::ReplacedNode,
        5..20 => Fault::DeadNode,
        20..25 => Fault::ServerKill,
        // Database settings reach only the workers and agent sessions that start afterwards.
        _ if trial.odd_settings => Fault::ServerKill,
        _ => Fault::LateStreams,
    }];
    faults.extend((0..2).map(|_| match trial.random.random_range(0..100) {
        0..30 => Fault::LateStreams,
        30..75 => Fault::Partition,
        75..85 => Fault::AgentKill,
        _ => Fault::Rename,
    }));
    faults
}

pub fn inject(trial: &mut Trial, fault: Fault) -> Result<()> {
    let mut nodes: [usize; NODES] = [0, 1, 2];
    nodes.shuffle(&mut trial.random);
    let [victim, other, _] = nodes;
    match fault {
        Fault::LateStreams => late_streams(trial),
        Fault::Partition => partition(trial, victim, other),
        Fault::AgentKill => {
            trial.note(victim, "loses its agent");
            trial.node(victim).kill9_agent()?;
            late_streams(trial)?;
            trial.note(victim, "starts its agent");
            trial.node(victim).start_agent()
        }
        Fault::ServerKill => server_kill(trial, victim, other),
        Fault::Rename => rename(trial, victim),
        Fault::DeadNode => dead_node(trial, nodes, false),
        Fault::ReplacedNode => dead_node(trial, nodes, true),
    }
}

/// Blocks a stream on a row lock until the returned session is dropped.
fn delay(trial: &mut Trial, sender: usize, receiver: usize) -> Result<Session> {
    trial.note(
        sender,
        &format!("-> {} is late", trial.node(receiver).name()),
    );
    let (marker, id) = (trial.tables.marker(), sender * NODES + receiver);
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
fn dead_node(
    trial: &mut Trial,
    [victim, ahead, behind]: [usize; NODES],
    destroy: bool,
) -> Result<()> {
    if trial.random.random_bool(0.6) {
        cut(trial, victim, behind)?;
        trial.write_on(&[victim], TRANSACTIONS / 2)?;
        trial.await_stream(victim, &[ahead])?;
    }
    trial.note(victim, "is isolated");
    trial.cluster.net.isolate(trial.node(victim).name())?;
    let sent = trial.history.writes.len();
    trial.write_on(&[victim], TRANSACTIONS / 3)?;
    kill_server(trial, victim)?;
    trial.node(victim).kill9_agent()?;
    let unsent = trial.history.writes.split_off(sent);
    late_streams(trial)?;
    trial.await_stream(ahead, &[behind])?;
    trial.await_stream(behind, &[ahead])?;
    checks::await_verdict(trial)?;
    if destroy {
        trial.destroyed = Some((victim, trial.history.writes[sent - 1].committed_us));
        return replace(trial, victim, [ahead, behind]);
    }
    trial.note(victim, "returns");
    trial.history.writes.extend(unsent);
    trial.history.writes.sort_by_key(|write| write.version);
    trial.cluster.net.heal()?;
    trial.node(victim).start_postgres()?;
    trial.node(victim).start_agent()?;
    trial.connect(victim)
}

/// Removes a dead node. An empty one joins in its place while the others write.
fn replace(trial: &mut Trial, victim: usize, survivors: [usize; 2]) -> Result<()> {
    let (cluster, dead) = (trial.cluster, trial.node(victim));
    let survivors = survivors.map(|node| trial.node(node));
    trial.note(victim, "is removed, and joins with an empty disk");
    poll(RECOVERY_MAX, || {
        survivors[0].order(&["node", "remove", dead.name()])
    })?;
    // The kernel still has the dead server's last packets, and would deliver them to a subscriber.
    for node in survivors {
        poll(RECOVERY_MAX, || {
            let count = node.sql("select count(*) from pglogical.subscription")?;
            anyhow::ensure!(count == "1", "{} has {count} subscriptions", node.name());
            Ok(())
        })?;
    }
    cluster.net.heal()?;
    dead.replace_disk(&cluster.config(NODES))?;
    cluster.boot(&[dead])?;
    for _ in 0..TRANSACTIONS {
        trial.write(2)?;
        // Spreads the writes over the steps of the join.
        sleep(Duration::from_millis(250));
    }
    poll(RECOVERY_MAX, || cluster.assembled())?;
    trial.connect(victim)
}
