//! The keys of `[restore]`.

use super::{ConfigKey, Default, KeyKind, key};

/// Every key of the section, in the order of the sample file.
pub(super) const KEYS: &[ConfigKey] = &[
    key(
        "restore.target_time",
        KeyKind::Text,
        Default::Unset("a new mesh is empty"),
        "\"2026-11-21T20:10:00Z\"",
        "New machines form the mesh from the backups in [backup], as of this time with its zone, or \"latest\". A \
         member ignores it, and so does a machine that finds a running mesh.",
    ),
    key(
        "restore.mesh",
        KeyKind::Text,
        Default::Unset("the only mesh in the repository, or its newest descendant"),
        "\"5d0c1b7e\"",
        "The ID of the mesh whose backups are restored, or its first digits, as pgaa-agent backup list shows it.",
    ),
    key(
        "restore.drill",
        KeyKind::Flag,
        Default::False,
        "true",
        "The restored mesh takes no backups, and only reads the repository.",
    ),
];
