//! The table of names that an earlier release used, each with its current name.
//!
//! Rows are never removed. This module only looks names up; its callers translate input and output.

use NameKind::Setting;

/// What a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameKind {
    /// "section.key", in a file or as an environment variable.
    Setting,
}

/// The kind, the old name, and the current name.
pub const RENAMED: &[(NameKind, &str, &str)] = &[
    (Setting, "cluster.expect", "cluster.bootstrap_expect"),
    (Setting, "backup.hand_over_s", "backup.failover_after_s"),
    (Setting, "backup.prove", "backup.verify_schedule"),
];

impl NameKind {
    /// The old and the current name of each row of this kind, in the order of the table.
    pub fn rows(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let rows = RENAMED.iter().filter(move |(kind, ..)| *kind == self);
        rows.map(|(_, old, current)| (*old, *current))
    }

    /// The current name, if `name` is an old one.
    #[must_use]
    pub fn current(self, name: &str) -> Option<&'static str> {
        self.rows()
            .find_map(|(old, current)| (old == name).then_some(current))
    }
}
