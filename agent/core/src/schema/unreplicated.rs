//! Objects that aren't replicated: each node has its own. `status` names it, and `verify` never calls it equal.
//!
//! Must not know how it is found.

use crate::text::abbreviate_names;
use serde::{Deserialize, Serialize};

/// Large objects are counted up to here.
pub const LARGE_OBJECTS_MAX: u64 = 1_000;

/// Why something isn't replicated. What may hold rows that people miss on the other nodes comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnreplicatedKind {
    /// Tables without a primary key.
    NoPrimaryKey,
    /// Unlogged tables.
    Unlogged,
    /// Tables whose replica identity is none that pglogical can use.
    ReplicaIdentity,
    /// Large objects that a release of 0.1 has created.
    LargeObject,
    /// Subscriptions to other servers, while a module of 0.1 keeps what they bring on this node.
    Subscription,
    /// Materialized views that were never refreshed here: they can't be queried.
    EmptyView,
    /// Materialized views.
    MaterializedView,
    /// Foreign tables.
    ForeignTable,
    /// Sequences that don't have a range of values for each node.
    Sequence,
    /// Tables of schemas that the operator has excluded.
    Excluded,
    /// Tables of extensions whose rows `pg_dump` leaves out too.
    ExtensionTable,
    /// Other databases of the server.
    Database,
}

/// All things of one kind that one node has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreplicated {
    /// Why they aren't replicated.
    pub kind: UnreplicatedKind,
    /// How many there are.
    pub count: u64,
    /// The names of the first of them: schema.name, quoted where needed. Large objects have none.
    pub names: Vec<String>,
}

impl UnreplicatedKind {
    /// All kinds.
    pub const ALL: [UnreplicatedKind; 12] = [
        UnreplicatedKind::NoPrimaryKey,
        UnreplicatedKind::Unlogged,
        UnreplicatedKind::ReplicaIdentity,
        UnreplicatedKind::LargeObject,
        UnreplicatedKind::Subscription,
        UnreplicatedKind::EmptyView,
        UnreplicatedKind::MaterializedView,
        UnreplicatedKind::ForeignTable,
        UnreplicatedKind::Sequence,
        UnreplicatedKind::Excluded,
        UnreplicatedKind::ExtensionTable,
        UnreplicatedKind::Database,
    ];

    /// The word for programs.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            UnreplicatedKind::NoPrimaryKey => "no_primary_key",
            UnreplicatedKind::Unlogged => "unlogged",
            UnreplicatedKind::ReplicaIdentity => "replica_identity",
            UnreplicatedKind::LargeObject => "large_object",
            UnreplicatedKind::Subscription => "subscription",
            UnreplicatedKind::EmptyView => "empty_view",
            UnreplicatedKind::MaterializedView => "materialized_view",
            UnreplicatedKind::ForeignTable => "foreign_table",
            UnreplicatedKind::Sequence => "sequence",
            UnreplicatedKind::Excluded => "excluded",
            UnreplicatedKind::ExtensionTable => "extension_table",
            UnreplicatedKind::Database => "database",
        }
    }

    /// The kind for a word.
    #[must_use]
    pub fn from_word(word: &str) -> Option<UnreplicatedKind> {
        Self::ALL.into_iter().find(|kind| kind.label() == word)
    }

    /// Does it hold data that nobody compares, and that somebody may take for replicated? Objects that each node
    /// derives itself, reads elsewhere, or is configured to exclude don't count.
    #[must_use]
    pub fn holds_data(self) -> bool {
        match self {
            UnreplicatedKind::NoPrimaryKey
            | UnreplicatedKind::Unlogged
            | UnreplicatedKind::ReplicaIdentity
            | UnreplicatedKind::LargeObject
            | UnreplicatedKind::Subscription => true,
            UnreplicatedKind::EmptyView
            | UnreplicatedKind::MaterializedView
            | UnreplicatedKind::ForeignTable
            | UnreplicatedKind::Sequence
            | UnreplicatedKind::Excluded
            | UnreplicatedKind::ExtensionTable
            | UnreplicatedKind::Database => false,
        }
    }

    /// The kind's name in the singular and the plural.
    fn nouns(self) -> (&'static str, &'static str) {
        match self {
            UnreplicatedKind::NoPrimaryKey => (
                "table without a primary key",
                "tables without a primary key",
            ),
            UnreplicatedKind::Unlogged => ("unlogged table", "unlogged tables"),
            UnreplicatedKind::ReplicaIdentity => (
                "table with REPLICA IDENTITY FULL or NOTHING",
                "tables with REPLICA IDENTITY FULL or NOTHING",
            ),
            UnreplicatedKind::LargeObject => ("large object", "large objects"),
            UnreplicatedKind::Subscription => (
                "subscription, whose rows stay on this node",
                "subscriptions, whose rows stay on this node",
            ),
            UnreplicatedKind::EmptyView => (
                "materialized view that was never refreshed here",
                "materialized views that were never refreshed here",
            ),
            UnreplicatedKind::MaterializedView => ("materialized view", "materialized views"),
            UnreplicatedKind::ForeignTable => ("foreign table", "foreign tables"),
            UnreplicatedKind::Sequence => (
                "sequence without a range of values for each node",
                "sequences without a range of values for each node",
            ),
            UnreplicatedKind::Excluded => (
                "table in schemas of postgres.excluded_schemas",
                "tables in schemas of postgres.excluded_schemas",
            ),
            UnreplicatedKind::ExtensionTable => (
                "table that an extension keeps out of dumps",
                "tables that extensions keep out of dumps",
            ),
            UnreplicatedKind::Database => ("other database", "other databases"),
        }
    }

    /// "2 tables without a primary key"
    #[must_use]
    pub fn counted(self, count: u64) -> String {
        let (one, more) = self.nouns();
        match (self, count) {
            (_, 1) => format!("1 {one}"),
            (UnreplicatedKind::LargeObject, count) if count > LARGE_OBJECTS_MAX => {
                format!("more than {LARGE_OBJECTS_MAX} {more}")
            }
            (_, count) => format!("{count} {more}"),
        }
    }

    /// The command that replicates the named object, if there is one.
    #[must_use]
    pub fn command(self, name: &str) -> Option<String> {
        match self {
            UnreplicatedKind::NoPrimaryKey => {
                Some(format!("ALTER TABLE {name} ADD PRIMARY KEY (...)"))
            }
            UnreplicatedKind::Unlogged => Some(format!("ALTER TABLE {name} SET LOGGED")),
            UnreplicatedKind::ReplicaIdentity => {
                Some(format!("ALTER TABLE {name} REPLICA IDENTITY DEFAULT"))
            }
            UnreplicatedKind::LargeObject => Some("SELECT pgaa.send_large_objects()".to_owned()),
            UnreplicatedKind::Subscription => Some(format!("DROP SUBSCRIPTION {name}")),
            UnreplicatedKind::EmptyView => Some(format!("REFRESH MATERIALIZED VIEW {name}")),
            UnreplicatedKind::MaterializedView
            | UnreplicatedKind::ForeignTable
            | UnreplicatedKind::Sequence
            | UnreplicatedKind::Excluded
            | UnreplicatedKind::ExtensionTable
            | UnreplicatedKind::Database => None,
        }
    }
}

impl Unreplicated {
    /// "2 unlogged tables: public.a, public.b"
    #[must_use]
    pub fn in_words(&self, shown_max: usize) -> String {
        let names = abbreviate_names(&self.names, self.count, shown_max);
        let colon = if names.is_empty() { "" } else { ": " };
        format!("{}{colon}{names}", self.kind.counted(self.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_one_word() {
        for kind in UnreplicatedKind::ALL {
            assert_eq!(UnreplicatedKind::from_word(kind.label()), Some(kind));
            let json = serde_json::to_string(&kind).unwrap();
            assert_eq!(json, format!("\"{}\"", kind.label()));
        }
        assert_eq!(UnreplicatedKind::from_word("nothing"), None);
    }

    #[test]
    fn of_many_only_some_are_named() {
        let names = ["a", "b", "c"].map(str::to_owned);
        assert_eq!(abbreviate_names(&names, 3, 3), "a, b, c");
        assert_eq!(abbreviate_names(&names, 3, 2), "a, b and 1 more");
        assert_eq!(abbreviate_names(&names, 40, 3), "a, b, c and 37 more");
        assert_eq!(abbreviate_names(&[], 40, 3), "");
        let objects = UnreplicatedKind::LargeObject;
        assert_eq!(objects.counted(1_001), "more than 1000 large objects");
        assert_eq!(objects.counted(1), "1 large object");
    }
}
