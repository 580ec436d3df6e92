//! The SQL functions of the schema `pgaa`: one file for each function or small family.
//!
//! All are installed again when a file or a definition in the database has changed. `CREATE OR REPLACE` can't remove
//! a function or change its signature: `upgrade/retired.sql` drops it for that.
//!
//! Many of them run in the sessions of ordinary roles. So they set what they depend on, qualify every name, and
//! contain no backslash, whose meaning depends on `standard_conforming_strings`.

use crate::client::error::SqlError;
use crate::client::session::{Session, Sql, sql};
use ring::digest::{Context, SHA256};

macro_rules! files {
    ($($name:literal,)*) => {
        &[$(Sql { name: $name, text: include_str!(concat!("functions/", $name, ".sql")) }),*]
    };
}

/// The files, in the order of installation: a function in the language SQL follows those that it calls.
const FILES: &[Sql] = files![
    "capture/name_of",
    "heartbeat/stamp_arrival",
    "order/streams",
    "order/positions",
    "order/receivers",
    "locks/row_locks",
    "repack/work_objects",
    "repack/row_times",
    "keys/key_index",
    "keyless/row_changes",
    "keyless/unapplied",
    "extensions/tables",
    "merge/same_rows",
    "merge/rules",
    "merge/states",
    "keys/triggers",
    "conflicts/record",
    "conflicts/suspects",
    "security/run_as",
    "security/applied_code",
    "security/why_refused",
    "security/require_grant",
    "apply/deferrable",
    "security/transaction_state",
    "lease/known_changes",
    "lease/acquire",
    "lease/confirm",
    "sequences/width",
    "sequences/highest_value",
    "upkeep/module_state",
    "home/lease",
    "home/probe",
    "home/mode",
    "home/terms",
    "home/roles",
    "sequences/blocks",
    "sequences/positions",
    "sequences/lanes",
    "home/sequences",
    "sequences/range_sequence",
    "sequences/next_range",
    "sequences/stepped",
    "sequences/spread",
    "sequences/restored",
    "sequences/setval",
    "sequences/partitions",
    "capture/classify",
    "capture/refusals",
    "capture/unreplicable",
    "capture/drops",
    "capture/change_log",
    "capture/replication_sets",
    "capture/follow_change",
    "capture/servers",
    "late/settle",
    "apply/renamed_tables",
    "apply/way_out",
    "apply/truncate",
    "incidents/record",
    "incidents/statements",
    "roles/items",
    "roles/statements",
    "roles/author_rights",
    "roles/apply",
    "roles/publish",
    "roles/owners",
    "roles/revocations",
    "messages/notifications",
    "messages/large_objects",
    "extensions/jobs",
    "apply/resources",
    "views/requests",
    "views/queue",
    "views/rows",
    "capture/unlogged",
    "capture/dropped_objects",
    "upkeep/invalid_indexes",
    "upkeep/index_states",
    "upkeep/analyze",
    "feeds/cuts",
    "feeds/slots",
    "feeds/rows",
    "feeds/streams",
    "upkeep/subscriptions",
    "upkeep/freezing",
    "conflicts/repairs",
];

/// The files whose functions need the server module, and refuse schema changes without it. While the server runs the module
/// of the previous release, a database keeps that release's set. `end_change()` fires during the
/// installation, so it is replaced before its old helpers are dropped.
const MODULE_FILES: &[Sql] = files![
    "statement/module",
    "capture/end_change",
    "upgrade/retired",
    "statement/facts",
    "security/refuse_untrusted",
    "apply/column_order",
    "apply/domains",
    "apply/indexes",
    "capture/table_steps",
    "capture/portable",
    "sequences/restart",
    "capture/begin_change",
    "capture/unsent_rows",
    "capture/column_values",
    "capture/publish_change",
    "capture/first_commit",
    "capture/event_triggers",
    "capture/nested_types",
    "late/nested_values",
    "late/route",
    "late/carry",
    "late/misfits",
    "merge/references",
    "withdrawal/changes",
    "withdrawal/undo",
    "withdrawal/references",
    "withdrawal/replay",
    "apply/adapt_statement",
    "apply/failed_statements",
    "apply/validation",
    "apply/run_statement",
    "apply/run_change",
    "apply/order",
    "upkeep/expected_objects",
    "upkeep/own_objects",
];

/// Installs the functions unless the database has exactly these. Must run in a transaction.
pub(super) async fn install(session: &Session, keeps_earlier_set: bool) -> Result<(), SqlError> {
    let files = [FILES, if keeps_earlier_set { &[] } else { MODULE_FILES }].concat();
    let mut source = Context::new(&SHA256);
    for file in &files {
        source.update(file.text.as_bytes());
    }
    let source = source.finish().as_ref().to_vec();
    let store = sql!("functions_checksum");
    if session.optional_row(&store, &[&source]).await?.is_some() {
        // Its process would keep all of them compiled, in about 20 MB.
        session.mark_dirty();
        for file in &files {
            session.script(file.name, file.text).await?;
        }
        session.rows(&store, &[&source]).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::read_dir;
    use std::path::Path;

    #[test]
    fn every_file_is_installed() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/schema/functions");
        let folders = read_dir(&root).unwrap().map(|entry| entry.unwrap().path());
        for file in folders.flat_map(|folder| read_dir(folder).unwrap()) {
            let path = file.unwrap().path().with_extension("");
            let listed = FILES
                .iter()
                .chain(MODULE_FILES)
                .any(|file| root.join(file.name) == path);
            assert!(listed, "add {} to FILES", path.display());
        }
    }

    /// PostgreSQL would choose between two of one name by the types of the arguments, without an error.
    #[test]
    fn no_function_is_overloaded() {
        let mut names = std::collections::BTreeSet::new();
        for file in FILES.iter().chain(MODULE_FILES) {
            for rest in file.text.split("CREATE OR REPLACE FUNCTION pgaa.").skip(1) {
                let name = rest.split('(').next().unwrap();
                assert!(names.insert(name), "{}: pgaa.{name}", file.name);
            }
        }
    }

    /// Otherwise a fix to it would reach no existing database.
    #[test]
    fn every_function_of_a_migration_has_a_file() {
        let files: String = FILES
            .iter()
            .chain(MODULE_FILES)
            .map(|file| file.text)
            .collect();
        for migration in super::super::MIGRATIONS {
            for rest in migration.script.text.split("CREATE FUNCTION pgaa.").skip(1) {
                let name = rest.split('(').next().unwrap();
                let has_file = files.contains(&format!("CREATE OR REPLACE FUNCTION pgaa.{name}("));
                let retired = include_str!("functions/upgrade/retired.sql");
                assert!(
                    has_file || retired.contains(&format!(" {name},")),
                    "pgaa.{name}"
                );
            }
        }
    }
}
