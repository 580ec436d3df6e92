//! Random transactions, and the writes that they have committed.
//!
//! Random choices must not depend on a server's answers: a seed always draws the same statements.

use super::model::order::{self, Claim, Commit};
use super::model::{Key, Row, Version, Write};
use super::tables::{ROW_JSON, Table, Tables, spellings};
use anyhow::{Context, Result};
use pgaa_harness::session::Session;
use rand::RngExt;
use rand::rngs::StdRng;

/// Each fault gets new keys in each table, so that later writes don't hide the damage it did.
const KEYS_PER_FAULT: usize = 12;

/// So many of them exist on all nodes at the start.
const INITIAL_KEYS: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Insert,
    Upsert,
    /// Changes all columns.
    Update,
    /// Leaves the large value, the unique value and the reference unchanged.
    Touch,
    Delete,
}

/// A statement that writes at most one row, and returns it.
pub struct Statement {
    key: Key,
    version: Version,
    operation: Operation,
    sql: String,
    pub claims: Vec<Claim>,
}

#[derive(Default)]
pub struct Transaction {
    pub statements: Vec<Statement>,
    /// The entry of the table without a key that it changes, and the statement.
    pub entry: Option<(Version, String)>,
    /// Statements that change the catalog, and its text afterwards.
    pub catalog: Option<(String, String)>,
    /// Statements for the merged tables.
    pub merges: String,
}

/// Each seed omits some features, because the repair that one causes can hide a bug in another.
pub struct Workload {
    random: StdRng,
    large_values: bool,
    deletes: bool,
    collisions: bool,
    first_index: usize,
    version: Version,
}

impl Workload {
    pub fn new(mut random: StdRng) -> Workload {
        Workload {
            large_values: random.random_bool(0.75),
            deletes: random.random_bool(0.7),
            collisions: random.random_bool(0.5),
            random,
            first_index: 0,
            version: 0,
        }
    }

    pub fn last_version(&self) -> Version {
        self.version
    }

    pub fn use_keys_of(&mut self, fault: usize) {
        self.first_index = fault * KEYS_PER_FAULT;
    }

    pub fn initial_rows(&mut self, tables: &Tables, faults: usize) -> Vec<Statement> {
        let mut statements = Vec::new();
        for fault in 0..faults {
            self.use_keys_of(fault);
            for table in Table::ALL {
                for index in 0..INITIAL_KEYS {
                    let key = table.key(self.first_index + index);
                    statements.push(self.statement(tables, key, Operation::Insert, false));
                }
            }
        }
        statements
    }

    /// Up to three statements, each for a different key.
    pub fn transaction(&mut self, tables: &Tables) -> Vec<Statement> {
        let mut statements: Vec<Statement> = Vec::new();
        for _ in 0..self.random.random_range(1..=3) {
            let key = self.key();
            let operation = match self.random.random_range(0..100) {
                0..10 => Operation::Insert,
                10..25 => Operation::Upsert,
                25..55 => Operation::Update,
                55..70 if self.deletes => Operation::Delete,
                _ => Operation::Touch,
            };
            let contested = self.collisions && self.random.random_bool(0.5);
            if statements.iter().all(|other| other.key != key) {
                statements.push(self.statement(tables, key, operation, contested));
            }
        }
        statements
    }

    fn key(&mut self) -> Key {
        let table = Table::ALL[self.random.random_range(0..Table::ALL.len())];
        // A few writes meet the repairs that follow earlier faults.
        let first = if self.random.random_bool(0.15) {
            0
        } else {
            self.first_index
        };
        table.key(
            self.random
                .random_range(first..self.first_index + KEYS_PER_FAULT),
        )
    }

    /// The values of `mail`, `account` and `body`. Other rows compete for a contested address.
    fn values(&mut self, table: Table, contested: bool) -> (String, Option<Claim>) {
        let (version, first) = (self.version, self.first_index);
        match table {
            Table::Document | Table::Draft | Table::Captured if self.large_values => {
                (format!("null, null, repeat('{version:>10}', 1000)"), None)
            }
            Table::Document | Table::Draft | Table::Calendar | Table::Member | Table::Captured => {
                (format!("null, null, '{version}'"), None)
            }
            Table::Account if contested => {
                let mail = first + self.random.random_range(0..3_usize);
                (
                    format!("'shared{mail}', null, null"),
                    Some(Claim::Mail(mail)),
                )
            }
            Table::Account => (format!("'own{version}', null, null"), None),
            Table::Purchase => {
                let account = Table::Account.key(first + self.random.random_range(0..INITIAL_KEYS));
                (format!("null, {account}, null"), Some(Claim::Row(account)))
            }
        }
    }

    fn statement(
        &mut self,
        tables: &Tables,
        key: Key,
        operation: Operation,
        contested: bool,
    ) -> Statement {
        self.version += 1;
        let version = self.version;
        let (name, id) = (tables.name(Table::of(key)), spellings(key).remove(0));
        let (values, claim) = self.values(Table::of(key), contested);
        let insert = format!("insert into {name} as t values ('{id}', {version}, null, {values})");
        let touch = format!("set version = {version}, previous = t.version");
        let update = format!("{touch}, (mail, account, body) = ({values})");
        let change = match operation {
            Operation::Insert => format!("{insert} on conflict do nothing"),
            Operation::Upsert => format!("{insert} on conflict (id) do update {update}"),
            Operation::Update => format!("update {name} as t {update} where id = '{id}'"),
            Operation::Touch => format!("update {name} as t {touch} where id = '{id}'"),
            Operation::Delete => format!("delete from {name} as t where id = '{id}'"),
        };
        Statement {
            key,
            version,
            operation,
            sql: format!("{change} returning {ROW_JSON};"),
            claims: claim.into_iter().chain([Claim::Row(key)]).collect(),
        }
    }
}

impl Transaction {
    /// Returns the receipts that it sees, then the rows that it writes, then its transaction ID.
    fn sql(&self, tables: &Tables, commit: &Commit) -> String {
        let (receipts, receipt) = (tables.receipts(), commit.receipt);
        let mut sql = format!(
            "select to_json(array(select id from {receipts})); insert into {receipts} values ({receipt});"
        );
        sql.extend(self.statements.iter().map(|one| one.sql.as_str()));
        sql.extend(self.entry.iter().map(|(_, sql)| sql.as_str()));
        sql.extend(self.catalog.iter().map(|(sql, _)| sql.as_str()));
        sql += &self.merges;
        if commit.traced {
            sql += &format!("insert into {} values ({receipt});", tables.traces());
        }
        sql + "select pg_current_xact_id()::xid"
    }

    /// Runs it, and completes `commit`. Returns its writes, or `None` if the server has rejected it.
    pub fn run(
        self,
        session: &Session,
        tables: &Tables,
        commit: &mut Commit,
    ) -> Result<Option<Vec<Write>>> {
        let mut rows = match session.query(&self.sql(tables, commit)) {
            Err(error) if is_rejection(&error) => return Ok(None),
            answer => answer?,
        };
        let xid = rows.pop().context("no transaction ID")?;
        let time =
            format!("select (extract(epoch from pg_xact_commit_timestamp('{xid}')) * 1e6)::int8");
        commit.committed_us = session.query(&time)?.concat().parse()?;
        commit.saw = serde_json::from_str(&rows.remove(0))?;
        let mut writes = Vec::new();
        for text in rows {
            if text.starts_with('[') {
                commit.journal.push(serde_json::from_str(&text)?);
            } else {
                writes.push(self.write(serde_json::from_str(&text)?, commit)?);
            }
        }
        commit.versions = order::versions(&writes);
        let claims = self.statements.into_iter().flat_map(|one| one.claims);
        let entry = self.entry.map(|(id, _)| Claim::Entry(id));
        commit.claims = claims.chain(entry).collect();
        commit.catalog = self.catalog.map(|(_, text)| text);
        Ok(Some(writes))
    }

    fn write(&self, row: Row, commit: &Commit) -> Result<Write> {
        let statement = self.statements.iter().find(|one| one.key == row.key);
        let statement = statement.with_context(|| format!("no statement has written {row:?}"))?;
        let deleted = statement.operation == Operation::Delete;
        Ok(Write {
            key: row.key,
            version: statement.version,
            node: commit.node,
            committed_us: commit.committed_us,
            replaced: if deleted {
                Some(row.version)
            } else {
                row.previous
            },
            row: (!deleted).then_some(row),
        })
    }
}

/// Applications expect constraint violations (class 23), deadlocks and serialization failures (40).
fn is_rejection(error: &anyhow::Error) -> bool {
    let state = error
        .downcast_ref::<tokio_postgres::Error>()
        .and_then(|error| error.code());
    state.is_some_and(|state| matches!(state.code().get(..2), Some("23" | "40")))
}
