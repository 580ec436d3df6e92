//! The keys of `[writes]`.

use super::{ConfigKey, Default, KeyKind, key};

/// Every key of the section, in the order of the sample file.
pub(super) const KEYS: &[ConfigKey] = &[
    key(
        "writes.mode",
        KeyKind::Word(&["any", "home"]),
        Default::Text("any"),
        "\"home\"",
        "Where applications can write: on every node, or only on the home, which needs a majority of the nodes. The \
         same on all nodes.",
    ),
    key(
        "writes.home_roles",
        KeyKind::List,
        Default::EmptyList,
        "[\"worker\"]",
        "Roles that can write only on the home, also where `mode` is \"any\". It applies to their members too. The \
         same on all nodes.",
    ),
];
