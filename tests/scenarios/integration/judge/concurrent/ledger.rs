//! The model: what the clients were told about each transaction, and the rows that follow from it.

use crate::RECOVERY_MAX;
use crate::keyless::await_ok;
use crate::receiver::ensure_stream_sufficed;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub const ACCOUNTS: usize = 1000;

#[derive(Debug, Clone, Copy)]
pub enum Transaction {
    Transfer { from: usize, to: usize, amount: i64 },
    Credit,
    Migration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Acknowledged,
    /// `COMMIT` was sent, and not confirmed.
    Unknown,
    Aborted,
}

pub struct Ledger {
    pub schema: String,
    /// The index is the key in the table `entry`.
    transactions: Mutex<Vec<(Transaction, Outcome)>>,
}

impl Ledger {
    pub fn new(schema: String) -> Ledger {
        Ledger {
            schema,
            transactions: Mutex::default(),
        }
    }

    fn all(&self) -> MutexGuard<'_, Vec<(Transaction, Outcome)>> {
        self.transactions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns its key. It counts as aborted until something else is recorded.
    pub fn begin(&self, transaction: Transaction) -> usize {
        let mut all = self.all();
        all.push((transaction, Outcome::Aborted));
        all.len() - 1
    }

    pub fn record(&self, id: usize, outcome: Outcome) {
        self.all()[id].1 = outcome;
    }

    pub fn counts(&self) -> BTreeMap<Outcome, usize> {
        let mut counts = BTreeMap::new();
        for (_, outcome) in self.all().iter() {
            *counts.entry(*outcome).or_default() += 1;
        }
        counts
    }

    fn read(&self, node: &Node, query: &str) -> Result<String> {
        node.application_sql(&format!("set search_path = {}; {query}", self.schema))
    }

    fn keys_on(&self, node: &Node) -> Result<BTreeSet<usize>> {
        self.read(node, "select id from entry")?
            .lines()
            .map(|id| Ok(id.parse()?))
            .collect()
    }

    pub fn has_large_transactions(&self, node: &Node) -> Result<()> {
        let present = self.keys_on(node)?;
        for (id, it) in self.all().iter().enumerate() {
            let is_due = matches!(
                it,
                (
                    Transaction::Credit | Transaction::Migration,
                    Outcome::Acknowledged
                )
            );
            ensure!(
                !is_due || present.contains(&id),
                "{} lacks {it:?}",
                node.name()
            );
        }
        Ok(())
    }

    /// Call it after the clients have stopped. It allows no time for repairs: the streams alone must be right.
    pub fn check(&self, cluster: &Cluster, consumer: &Node) -> Result<()> {
        cluster.await_assembly(RECOVERY_MAX)?;
        let nodes = cluster.all();
        for (number, node) in nodes.iter().enumerate() {
            self.read(node, &format!("insert into list values ({number})"))?;
        }
        await_answer(
            cluster,
            &nodes,
            &format!("select count(*) from {}.list", self.schema),
            &nodes.len().to_string(),
        )?;
        let committed = self.keys_on(consumer)?;
        for (id, (transaction, outcome)) in self.all().iter().enumerate() {
            let impossible = if committed.contains(&id) {
                Outcome::Aborted
            } else {
                Outcome::Acknowledged
            };
            ensure!(
                *outcome != impossible,
                "the rows contradict {outcome:?} {transaction:?}, key {id}"
            );
        }
        nodes
            .iter()
            .try_for_each(|node| self.check_rows(node, &committed))?;
        check_messages(consumer, &committed)?;
        await_ok(cluster, &nodes)?;
        ensure_stream_sufficed(&nodes)
    }

    fn check_rows(&self, node: &Node, committed: &BTreeSet<usize>) -> Result<()> {
        let name = node.name();
        ensure!(
            self.keys_on(node)? == *committed,
            "{name} has other transactions"
        );
        let (mut balances, mut migrations) = ([0; ACCOUNTS], 0);
        for id in committed {
            match self.all()[*id].0 {
                Transaction::Transfer { from, to, amount } => {
                    balances[from] -= amount;
                    balances[to] += amount;
                }
                Transaction::Credit => balances = balances.map(|it| it + 1),
                Transaction::Migration => migrations += 1,
            }
        }
        let accounts = self.read(node, "select * from account order by id")?;
        let mut accounts = accounts.lines();
        for (id, balance) in balances.iter().enumerate() {
            let (found, expected) = (accounts.next(), format!("{id}|{balance}|{}", balance * 100));
            ensure!(
                found == Some(&expected),
                "{name} has {found:?}, not {expected}"
            );
        }
        let items = self.read(node, "select place - id, count(*) from item group by 1")?;
        ensure!(
            items == format!("{migrations}|600"),
            "{name} has renumbered {items:?}"
        );
        let hours = self.read(node, "select distinct hour from entry")?;
        ensure!(hours == "9", "{name} has generated {hours:?}");
        Ok(())
    }
}

fn check_messages(consumer: &Node, committed: &BTreeSet<usize>) -> Result<()> {
    let found = consumer.sql(
        "select split_part(data, 'content:', 2)::int from pg_logical_slot_get_changes('consumer', null, null)
          where data like 'message: transactional: 1 prefix: entry,%' order by 1")?;
    ensure!(
        found.lines().eq(committed.iter().map(usize::to_string)),
        "{} messages for {} transactions",
        found.lines().count(),
        committed.len()
    );
    Ok(())
}
