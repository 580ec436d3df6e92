//! Functions that replication would run as superuser although ordinary roles have defined their use: how
//! they are reported, to an operator and to a node that would join.
//!
//! Must not know how they are found.

use crate::text::abbreviate_names;

/// How many are named; the command's output shows the next ones when these are corrected.
const NAMED_MAX: usize = 3;

/// The remedy for untrusted code.
pub const REMEDY: &str = "pgaa-agent node restart where the server module is outdated; else call it from \
                          a function of the table's owner; or \
                          security.trust_table_owners = true on every node";

/// The places in one sentence; `None` where there are none.
#[must_use]
pub fn summarize_untrusted(places: &[String]) -> Option<String> {
    let count = u64::try_from(places.len()).unwrap_or(u64::MAX);
    (!places.is_empty()).then(|| abbreviate_names(places, count, NAMED_MAX))
}
