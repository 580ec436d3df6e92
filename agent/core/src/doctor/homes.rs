//! Checks that the roles of different sites can't write the same rows.

use super::database::NAMED_MAX;
use super::{Check, CheckLine};
use crate::finding::Health;
use crate::status::HomeReport;

/// The facts about the database's roles and privileges that concern `writes.site_roles`.
#[derive(Debug, Clone, Default)]
pub struct HomeFacts {
    /// The roles that belong to several homes, each with the settings that name those homes.
    pub shared_roles: Vec<(String, String)>,
    /// The tables that the roles of several sites can write.
    pub shared_tables: Vec<String>,
}

fn list_some(names: &[String]) -> String {
    let named = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        rest => format!("{named} and {rest} more"),
    }
}

/// No line unless a site has roles.
pub(super) fn check_homes(home: &HomeReport, facts: &HomeFacts) -> Vec<CheckLine> {
    if home.site_roles.is_empty() {
        return Vec::new();
    }
    let mut check = Check::new("homes");
    for (role, homes) in facts.shared_roles.iter().take(NAMED_MAX) {
        check.add(
            Health::Critical,
            format!("the role {role} belongs to {homes}, so it can write nowhere"),
            "revoke one of its memberships",
        );
    }
    if !facts.shared_tables.is_empty() {
        check.warn(
            format!(
                "the roles of several sites can write these tables, and their writes can conflict: {}",
                list_some(&facts.shared_tables)
            ),
            "unless they are meant to be shared, let one site's roles write each, or use a policy that names current_user",
        );
    }
    check.or_ok("privileges or row security keep the roles of each site to their own rows")
}
