//! One seed on a running mesh: its tables, connections and history. Must not decide what is right.

use super::faults::{self, Fault};
use super::journal::Journal;
use super::model::History;
use super::session::Session;
use super::tables::Tables;
use super::workload::{self, Workload};
use super::{NODES, checks};
use crate::RECOVERY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_agent::clock::Clocks;
use pgaa_tests::cluster::Cluster;
use pgaa_tests::node::{DATABASE, Node};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

/// Settings that the owner of a database may choose, and that the agent must not depend on.
const ODD_SETTINGS: [(&str, &str); 5] = [
    ("datestyle", "SQL, DMY"),
    ("timezone", "Asia/Kathmandu"),
    ("intervalstyle", "sql_standard"),
    ("extra_float_digits", "-3"),
    ("bytea_output", "escape"),
];

pub struct Trial<'a> {
    pub cluster: &'a Cluster,
    pub random: StdRng,
    pub tables: Tables,
    pub history: History,
    pub journal: Journal,
    /// The faults so far, in words.
    pub events: Vec<String>,
    /// One connection to each running node.
    pub sessions: BTreeMap<usize, Session>,
    pub odd_settings: bool,
    /// The node whose disk was destroyed, and its last commit time.
    pub destroyed: Option<(usize, i64)>,
    workload: Workload,
    last_marker: usize,
}

impl<'a> Trial<'a> {
    pub fn new(cluster: &'a Cluster, seed: u64) -> Trial<'a> {
        let mut random = StdRng::seed_from_u64(seed);
        Trial {
            cluster,
            workload: Workload::new(StdRng::seed_from_u64(random.random())),
            odd_settings: random.random_bool(0.2),
            random,
            tables: Tables::new(seed),
            history: History::default(),
            journal: Journal::default(),
            events: Vec::new(),
            sessions: BTreeMap::new(),
            destroyed: None,
            last_marker: NODES * NODES,
        }
    }

    pub fn run(&mut self, faults: &[Fault]) -> Result<()> {
        self.set_up(faults.len())?;
        for (number, fault) in faults.iter().enumerate() {
            self.workload.use_keys_of(number);
            faults::inject(self, *fault)?;
            self.await_streams()?;
        }
        checks::await_verdict(self)?;
        checks::decide_journal(self)?;
        checks::accept_incidents(self)?;
        if self.odd_settings {
            for (name, _) in ODD_SETTINGS {
                self.query(0, &format!("alter database {DATABASE} reset {name}"))?;
            }
        }
        self.query(0, &self.tables.drop_all()).map(drop)
    }

    fn set_up(&mut self, faults: usize) -> Result<()> {
        (0..NODES).try_for_each(|node| self.connect(node))?;
        if self.odd_settings {
            self.note(0, "sets odd database settings");
            for (name, value) in ODD_SETTINGS {
                self.query(
                    0,
                    &format!("alter database {DATABASE} set {name} = '{value}'"),
                )?;
            }
        }
        self.change_schema(0, &self.tables.create())?;
        // One row for each stream, by which it can be delayed.
        let (marker, last) = (self.tables.marker(), NODES * NODES - 1);
        self.query(
            0,
            &format!("insert into {marker} select generate_series(0, {last})"),
        )?;
        let rows = self.workload.initial_rows(&self.tables, faults);
        self.history.writes =
            workload::commit(&self.sessions[&0], 0, &rows, (&mut self.journal, ""))?;
        ensure!(
            self.history.writes.len() == rows.len(),
            "the initial rows were rejected"
        );
        self.await_streams()
    }

    pub fn node(&self, node: usize) -> &'a Node {
        &self.cluster.nodes()[node]
    }

    pub fn running(&self) -> Vec<usize> {
        self.sessions.keys().copied().collect()
    }

    pub fn note(&mut self, node: usize, event: &str) {
        let version = self.workload.last_version();
        let name = self.node(node).name();
        self.events
            .push(format!("after version {version}: {name} {event}"));
    }

    pub fn connect(&mut self, node: usize) -> Result<()> {
        let session = poll(RECOVERY_MAX, || Session::open(self.node(node)))?;
        self.sessions.insert(node, session);
        Ok(())
    }

    pub fn query(&self, node: usize, statements: &str) -> Result<Vec<String>> {
        let answer = self.sessions[&node].query(statements);
        answer.with_context(|| format!("on {}", self.node(node).name()))
    }

    pub fn change_schema(&mut self, node: usize, statements: &str) -> Result<()> {
        self.query(node, statements)?;
        self.await_stream(node, &self.running())
    }

    /// Runs random transactions on the running nodes.
    pub fn write(&mut self, transactions: usize) -> Result<()> {
        self.write_on(&self.running(), transactions)
    }

    pub fn write_on(&mut self, nodes: &[usize], transactions: usize) -> Result<()> {
        for _ in 0..transactions {
            let node = nodes[self.random.random_range(0..nodes.len())];
            let statements = self.workload.transaction(&self.tables);
            let entry = self
                .journal
                .statement(&self.tables.journal(), &mut self.random);
            let writes = workload::commit(
                &self.sessions[&node],
                node,
                &statements,
                (&mut self.journal, &entry),
            )?;
            self.history.writes.extend(writes);
            // About the lag of a healthy stream: the next author may or may not see this commit.
            sleep(Duration::from_millis(self.random.random_range(0..15)));
        }
        Ok(())
    }

    /// Waits until the receivers have applied or skipped all that the sender has committed.
    pub fn await_stream(&mut self, sender: usize, receivers: &[usize]) -> Result<()> {
        self.last_marker += 1;
        let (marker, id) = (self.tables.marker(), self.last_marker);
        self.query(sender, &format!("insert into {marker} values ({id})"))?;
        for &receiver in receivers {
            let (from, to) = (self.node(sender).name(), self.node(receiver).name());
            poll(RECOVERY_MAX, || {
                let found = self.query(
                    receiver,
                    &format!("select id from {marker} where id = {id}"),
                )?;
                ensure!(!found.is_empty(), "the stream from {from} to {to} is stuck");
                Ok(())
            })?;
        }
        Ok(())
    }

    fn await_streams(&mut self) -> Result<()> {
        let running = self.running();
        running
            .iter()
            .try_for_each(|sender| self.await_stream(*sender, &running))
    }
}

/// Like [`Cluster::eventually`], but silent, and with growing pauses that save processor time.
pub fn poll<T>(within: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let clocks = Clocks::start();
    let start = clocks.mono();
    let mut pause = Duration::from_millis(20);
    loop {
        let before = clocks.mono();
        let outcome = attempt();
        if outcome.is_ok() || clocks.mono().since(start) > within {
            return outcome;
        }
        pause = (pause * 3 / 2)
            .max(clocks.mono().since(before) * 4)
            .min(Duration::from_secs(1));
        sleep(pause);
    }
}
