//! Checks whether a standalone database is fit for a mesh.

use super::{Check, CheckLine, Checkup, DatabaseFacts};
use crate::finding::Health;
use crate::wal_guard::format_size;

/// PostgreSQL 15.8 is the first that the agent's sessions work with.
const VERSION_MIN: u32 = 150_008;

/// The major versions that the package has a module for.
const SUPPORTED: [u32; 4] = [15, 16, 17, 18];

/// The checklist.
#[must_use]
pub fn of_database(facts: &DatabaseFacts) -> Checkup {
    let checks = [
        check_server(facts),
        check_settings(facts),
        check_databases(facts),
        facts.check_keys(),
        check_constraints(facts),
        facts.large_objects(),
        facts.check_unreplicated(),
        facts.long_transactions(),
        check_machines(facts),
    ];
    Checkup::new(
        format!("database {} as the first node of a mesh", facts.name),
        checks.concat(),
    )
}

fn check_server(facts: &DatabaseFacts) -> Vec<CheckLine> {
    let mut check = Check::new("server");
    let (major, minor) = (facts.version_num / 10_000, facts.version_num % 10_000);
    let version = format!("PostgreSQL {major}.{minor}");
    if facts.version_num < VERSION_MIN {
        check.add(
            Health::Critical,
            format!("{version} is too old"),
            "upgrade it to 15.8 or newer",
        );
    } else if !SUPPORTED.contains(&major) {
        check.warn(
            format!("the package has no server module for {version}"),
            "move the database to PostgreSQL 15 to 18",
        );
    }
    if facts.is_standby {
        check.add(
            Health::Critical,
            "this server is a standby, and a node must take writes",
            "use its primary",
        );
    }
    if !facts.has_pglogical {
        check.warn(
            "pglogical is not installed",
            format!("apt install postgresql-{major}-pglogical"),
        );
    }
    check.or_ok(format!("{version} is a primary, and has pglogical"))
}

fn check_settings(facts: &DatabaseFacts) -> Vec<CheckLine> {
    let mut check = Check::new("settings");
    if facts.wrong_settings.count > 0 {
        let text = format!(
            "the agent will change {}, which needs one restart",
            facts.wrong_settings
        );
        check.warn(text, "pgaa-agent node restart, once the agent runs there");
    }
    check.or_ok(
        "logical decoding and commit times are on; loading the server module needs one restart",
    )
}

fn check_databases(facts: &DatabaseFacts) -> Vec<CheckLine> {
    let mut check = Check::new("databases");
    if facts.other_databases.count > 0 {
        let text = format!(
            "a mesh replicates one database, so these stay on this server: {}",
            facts.other_databases
        );
        check.warn(
            text,
            "move what the other nodes need into schemas of this database",
        );
    }
    check.or_ok("the server has no other database")
}

fn check_constraints(facts: &DatabaseFacts) -> Vec<CheckLine> {
    let mut check = Check::new("constraints");
    if facts.second_unique.count > 0 {
        let text = format!(
            "during a partition two nodes can accept the same unique value, and the older row then loses, in {}",
            facts.second_unique
        );
        check.warn(
            text,
            "write these tables on one node, or set writes.mode = \"home\"",
        );
    }
    check.or_ok("no table has a unique constraint other than its key")
}

fn check_machines(facts: &DatabaseFacts) -> Vec<CheckLine> {
    let extensions = match facts.extensions.count {
        0 => String::new(),
        _ => format!(", and the extensions {}", facts.extensions.names.join(", ")),
    };
    let space = format_size(facts.size_bytes.saturating_mul(6) / 5);
    Check::new("machines").or_ok(format!(
        "each further node needs {space} of free disk space{extensions}"
    ))
}
