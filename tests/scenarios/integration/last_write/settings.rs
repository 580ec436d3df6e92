//! The database's settings change how keys are printed, and rows are still repaired.

use super::await_rows;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play;

const SETTINGS: [&str; 6] = [
    "datestyle = 'SQL, DMY'",
    "timezone = 'Asia/Kathmandu'",
    "intervalstyle = sql_standard",
    "extra_float_digits = -10",
    "bytea_output = escape",
    "quote_all_identifiers = on",
];

/// Types and values. The log cuts the last two.
const KEYS: [(&str, &str); 6] = [
    ("date", "2026-04-03"),
    ("timestamptz", "2026-04-03 23:00+00"),
    ("interval", "-1 day -2 hours"),
    ("float8", "0.1234567890123"),
    ("bytea", "a key that is longer than the log can show it"),
    ("tstzrange", "[2026-04-03 23:00+00,2026-04-05 23:00+00)"),
];

fn for_each_key(statement: &str, separator: &str) -> String {
    KEYS.map(|(kind, key)| statement.replace("$type", kind).replace("$key", key))
        .join(separator)
}

#[test]
fn an_update_that_overtakes_its_insert_is_repaired_under_any_setting() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(&for_each_key(
            "create table by_$type (id $type primary key, v text)",
            ";",
        ))?;
        cluster.change_schema("create table marker (id int primary key)")?;
        for setting in SETTINGS {
            c.application_sql(&format!("alter database shop set {setting}"))?;
        }
        c.stop_postgres()?;
        c.start_postgres()?;
        cluster.await_assembly(RECOVERY_MAX)?;
        cluster.net.cut(a.name(), c.name())?;
        a.application_sql(&for_each_key(
            "insert into by_$type values ('$key', 'older')",
            ";",
        ))?;
        await_rows(cluster, &[b], &[("(select v from by_date)", "(older)")])?;
        b.application_sql(&for_each_key("update by_$type set v = 'newer'", ";"))?;
        b.application_sql("insert into marker values (1)")?;
        await_rows(cluster, &[c], &[("marker", "(1)")])?;
        cluster.net.heal()?;
        let newer = for_each_key("select '$type' from by_$type where v = 'newer'", " union ");
        let right = "(bytea) (date) (float8) (interval) (timestamptz) (tstzrange)";
        await_rows(cluster, &all, &[(&format!("({newer})"), right)])?;
        ensure!(
            c.sql("show datestyle")? == "SQL, DMY",
            "a superuser's session has changed"
        );
        Ok(())
    })
}
