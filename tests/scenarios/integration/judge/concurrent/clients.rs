//! The clients, each in a thread of its own. They retry what any application would retry, and nothing else.

use super::ledger::{ACCOUNTS, Ledger, Outcome, Transaction};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::{Session, sqlstate};
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::sleep;
use std::time::Duration;

/// Every so many accounts, one is slow to change.
const SLOW_EVERY: usize = 50;

#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// Transfers between two accounts, in any order.
    Teller,
    /// Credits all accounts, once.
    Creditor,
    /// Alters a table and renumbers another, once.
    Migrator,
    /// Checks the total in a long transaction.
    Auditor,
}

pub struct Bank {
    pub ledger: Ledger,
    may_lose_sessions: bool,
    is_closed: AtomicBool,
}

impl Bank {
    pub fn create(cluster: &Cluster, seed: u64, may_lose_sessions: bool) -> Result<Bank> {
        let schema = format!("bank_{seed}");
        let script = include_str!("bank.sql")
            .replace("$accounts", &ACCOUNTS.to_string())
            .replace("$slow", &SLOW_EVERY.to_string());
        cluster.change_schema(&script.replace("$s", &schema))?;
        Ok(Bank {
            ledger: Ledger::new(schema),
            may_lose_sessions,
            is_closed: AtomicBool::new(false),
        })
    }

    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
    }

    /// Runs one client until its job is done, or the bank closes.
    pub fn serve(&self, node: &Node, role: Role, mut random: StdRng) -> Result<()> {
        let is_job = matches!(role, Role::Creditor | Role::Migrator);
        let mut kept = None;
        while !self.is_closed.load(SeqCst) {
            sleep(Duration::from_millis(
                random.random_range(0..if is_job { 2000 } else { 250 }),
            ));
            let outcome = kept
                .take()
                .map_or_else(|| self.connect(node), Ok)
                .and_then(|session| {
                    let outcome = self.act(&session, role, &mut random);
                    kept = session
                        .query(if outcome.is_ok() { "" } else { "rollback" })
                        .is_ok()
                        .then_some(session);
                    outcome
                });
            match outcome {
                Ok(()) if is_job => break,
                Err(error) if !self.may_retry(role, &error) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn connect(&self, node: &Node) -> Result<Session> {
        let session = Session::open(node)?;
        session.query(&format!(
            "set search_path = {}; set timezone = 'Asia/Tokyo'",
            self.ledger.schema
        ))?;
        Ok(session)
    }

    fn may_retry(&self, role: Role, error: &anyhow::Error) -> bool {
        match sqlstate(error) {
            Some("40P01" | "40001") => true,
            // The schema lease needs the agents.
            Some("55000" | "55P03") => matches!(role, Role::Migrator),
            // The server is stopping or starting, or its gate is closed.
            Some(code) => self.may_lose_sessions && (code.starts_with("57P") || code == "28000"),
            None => {
                self.may_lose_sessions
                    && (error.is::<tokio_postgres::Error>() || error.is::<std::io::Error>())
            }
        }
    }

    fn act(&self, session: &Session, role: Role, random: &mut StdRng) -> Result<()> {
        let transaction = match role {
            Role::Auditor => return audit(session, random),
            Role::Creditor => Transaction::Credit,
            Role::Migrator => Transaction::Migration,
            Role::Teller => {
                // Odd accounts are fast.
                let [from, to] = [(); 2].map(|()| random.random_range(0..ACCOUNTS) | 1);
                Transaction::Transfer {
                    from,
                    to,
                    amount: random.random_range(1..1000),
                }
            }
        };
        let id = self.ledger.begin(transaction);
        session.query(&statements(transaction, id))?;
        self.ledger.record(id, Outcome::Unknown);
        session.query("commit")?;
        self.ledger.record(id, Outcome::Acknowledged);
        Ok(())
    }
}

fn statements(transaction: Transaction, id: usize) -> String {
    let (work, credited) = match transaction {
        Transaction::Transfer { from, to, amount } => (format!(
            "update account set balance = balance - {amount} where id = {from}; select pg_sleep(0.01);
             update account set balance = balance + {amount} where id = {to}"), 0),
        // Without the lock it would deadlock with the tellers on a single server too.
        Transaction::Credit => ("lock table account in exclusive mode; update account set balance = balance + 1".to_owned(), ACCOUNTS),
        Transaction::Migration => (format!("alter table list add title_{id} text; update item set place = place + 1"), 0),
    };
    format!(
        "begin; {work}; insert into entry values ({id}, {credited}); select pg_logical_emit_message(true, 'entry', '{id}')"
    )
}

/// No snapshot has a part of a transaction.
fn audit(session: &Session, random: &mut StdRng) -> Result<()> {
    let credited = session.text("begin isolation level repeatable read; table list; select coalesce(sum(credited), 0) from entry")?;
    sleep(Duration::from_millis(random.random_range(200..2000)));
    let total = session.text("select sum(balance) from account; commit")?;
    ensure!(total == credited, "the accounts have {total} of {credited}");
    Ok(())
}
