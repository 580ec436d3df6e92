//! The keys of `[writes]`.

use super::{ConfigKey, Default, KeyKind, define_key};

/// Every key of the section, in the order of the sample file.
pub(super) const KEYS: &[ConfigKey] = &[
    define_key(
        "writes.mode",
        KeyKind::Word(&["any", "home"]),
        Default::Text("any"),
        "\"home\"",
        "Where applications can write: on every node (any), or only on the one node that a majority has elected \
         (home). The same on all nodes.",
    ),
    define_key(
        "writes.home_roles",
        KeyKind::List,
        Default::EmptyList,
        "[\"worker\"]",
        "Roles that can write only on the home, even if `mode` is \"any\". This includes the members of these \
         roles. The same on all nodes.",
    ),
    define_key(
        "writes.site_failover",
        KeyKind::Word(&["auto", "manual"]),
        Default::Unset(
            "auto if a majority of the members survives the loss of any one site, else manual",
        ),
        "\"manual\"",
        "What the roles of a site do while it is cut off or down: write in another site (auto), or stay in their own \
         (manual). The same on all nodes.",
    ),
    define_key(
        super::ANY_SITE_ROLES,
        KeyKind::List,
        Default::EmptyList,
        "[\"shop_fra\"]",
        "Roles whose home is in the site SITE. They and their members write on one node at a time, if possible in \
         that site. The same on all nodes. A new mesh creates the role OWNER_SITE if it is listed. Its password is in the \
         file site-passwords.",
    ),
];
