//! The PL/pgSQL functions of the schema `pgaa` pass `plpgsql_check`. `make lint` runs it.

use crate::ASSEMBLY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play;

const ERRORS: &str = include_str!("checked.sql");

/// The beginnings of errors that can't occur when the function runs.
const FALSE_POSITIVES: [&str; 4] = [
    // The checker doesn't know the columns of these records.
    "affected_tables: record \"command\" is not assigned",
    "own_position: record \"state\" is not assigned",
    // Only an event trigger calls it.
    "note_rewrite: pg_event_trigger_table_rewrite_oid()",
    // Only PostgreSQL 16 and later reach that statement.
    "change_grantors: column m.inherit_option",
];

/// Shows that the check finds errors.
const FAULTY: &str = "create function pgaa.faulty() returns void language plpgsql as 'begin perform h.absent from pgaa.heartbeat as h; end'";

#[test]
fn plpgsql_check_finds_no_error() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        // Newer versions must be loaded before a PL/pgSQL function runs, such as an event trigger.
        a.sql("load 'plpgsql_check'; create extension plpgsql_check")?;
        let found = a.sql_here(&format!("load 'plpgsql_check'; {FAULTY}; {ERRORS}"))?;
        let is_real = |error: &&str| !FALSE_POSITIVES.iter().any(|it| error.starts_with(it));
        let errors: Vec<&str> = found.lines().filter(is_real).collect();
        ensure!(
            errors == ["faulty: column h.absent does not exist"],
            "{errors:#?}"
        );
        Ok(())
    })
}
