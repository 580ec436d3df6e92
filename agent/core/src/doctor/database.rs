//! Checks of what a database holds, in a mesh or not.

use super::{Check, CheckLine};
use crate::finding::Health;
use crate::schema::unreplicated::UnreplicatedKind;
use crate::text::abbreviate_names;
use serde::Deserialize;
use std::fmt;

/// A transaction is long from this age on, and critical from twelve times that.
const LONG_S: u64 = 300;

/// How many names a line shows.
pub(super) const NAMED_MAX: usize = 5;

/// Objects of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct Names {
    /// How many there are.
    pub count: u64,
    /// The first of them, quoted for SQL.
    pub names: Vec<String>,
}

impl Names {
    pub(super) fn first(&self) -> Option<&String> {
        self.names.first()
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&abbreviate_names(&self.names, self.count, NAMED_MAX))
    }
}

/// An open transaction of an application.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct OpenTransaction {
    /// The session's role.
    pub role: String,
    /// The age in seconds.
    pub age_s: u64,
    /// The statement that ends it.
    pub end: String,
}

/// The facts of a database that any role can read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct DatabaseFacts {
    /// The database's name.
    pub name: String,
    /// The database's size.
    pub size_bytes: u64,
    /// `server_version_num`.
    pub version_num: u32,
    /// Is the server a standby?
    pub is_standby: bool,
    /// Can pglogical be installed there?
    pub has_pglogical: bool,
    /// Settings that a mesh needs to change.
    pub wrong_settings: Names,
    /// Other databases of the server.
    pub other_databases: Names,
    /// Extensions, except those that every node has.
    pub extensions: Names,
    /// Tables with neither a primary key nor a unique index that can stand in for one.
    pub keyless: Names,
    /// Tables with a unique index or an exclusion constraint beside their key.
    pub second_unique: Names,
    /// Unlogged tables.
    pub unlogged: Names,
    /// Counted up to one more than [`crate::schema::unreplicated::LARGE_OBJECTS_MAX`].
    pub large_objects: u64,
    /// Does the role see the sessions of other roles?
    pub sees_sessions: bool,
    /// The oldest ones, also prepared ones.
    pub transactions: Vec<OpenTransaction>,
}

impl DatabaseFacts {
    pub(super) fn check_keys(&self) -> Vec<CheckLine> {
        let mut check = Check::new("keys");
        if let Some(table) = self.keyless.first() {
            check.warn(
                format!(
                    "you have to decide when two nodes change one row of a table without a key: {}",
                    self.keyless
                ),
                format!("ALTER TABLE {table} ADD PRIMARY KEY (...)"),
            );
        }
        check.or_ok("every table has a key")
    }

    pub(super) fn large_objects(&self) -> Vec<CheckLine> {
        let check = Check::new("large_objects");
        check.or_ok(format!(
            "joining nodes will copy {}",
            UnreplicatedKind::LargeObject.counted(self.large_objects)
        ))
    }

    pub(super) fn check_unreplicated(&self) -> Vec<CheckLine> {
        let mut check = Check::new("unreplicated");
        if let Some(table) = self.unlogged.first() {
            let text = format!(
                "each node has its own rows of unlogged tables: {}",
                self.unlogged
            );
            check.warn(text, format!("ALTER TABLE {table} SET LOGGED"));
        }
        check.or_ok("there are no unlogged tables")
    }

    pub(super) fn long_transactions(&self) -> Vec<CheckLine> {
        let mut check = Check::new("long_transactions");
        for one in self.transactions.iter().filter(|one| one.age_s >= LONG_S) {
            let severity = if one.age_s >= 12 * LONG_S {
                Health::Critical
            } else {
                Health::Degraded
            };
            let text = format!(
                "a transaction of {} has been open for {} min. It can retain WAL, and delay joins and schema changes",
                one.role,
                one.age_s / 60
            );
            check.add(severity, text, &one.end);
        }
        if !self.sees_sessions {
            check.warn(
                "this role can't see the sessions of other roles",
                "check again as a member of pg_monitor",
            );
        }
        check.or_ok(format!("none is older than {} min", LONG_S / 60))
    }
}
