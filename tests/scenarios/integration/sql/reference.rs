//! The SQL that the manual documents is in every database, with these signatures, columns and parameters.

use crate::ASSEMBLY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_harness::scenario::play;

const PAGE: &str = include_str!("../../../../docs/sql.md");

/// The first two cells of each table row that begins with a name, without backticks.
fn rows(section: &str) -> impl Iterator<Item = (&str, &str)> {
    section.lines().filter_map(|line| {
        let mut cells = line
            .strip_prefix("| `")?
            .split(" | ")
            .map(|cell| cell.trim_matches('`'));
        cells.next().zip(cells.next())
    })
}

#[test]
fn documented_functions_tables_and_parameters_exist() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let (objects, parameters) = PAGE
            .split_once("\n## Parameters")
            .context("no parameters")?;
        let sections: Vec<&str> = objects.split("\n### `").skip(1).collect();
        ensure!(
            sections.len() >= 8,
            "only {} objects are documented",
            sections.len()
        );
        for section in sections {
            let (name, text) = section.split_once('`').context("no name")?;
            if name.contains('(') {
                let result = a.sql(&format!(
                    "select pg_get_function_result('{name}'::regprocedure)"
                ))?;
                ensure!(
                    text.contains(&format!("RETURNS {result}\n")),
                    "{name} returns {result}"
                );
                continue;
            }
            let columns = a.sql(&format!(
                "select attname, format_type(atttypid, atttypmod) from pg_attribute where attrelid = '{name}'::regclass and attnum > 0"
            ))?;
            let listed = text
                .split_once("| column | type |")
                .context("no columns")?
                .1;
            for (column, kind) in rows(listed.split("\n\n").next().unwrap_or(listed)) {
                ensure!(
                    columns.lines().any(|it| it == format!("{column}|{kind}")),
                    "{name} has no {column} of type {kind}"
                );
            }
        }
        let defined = rows(parameters)
            .filter(|(name, _)| name.starts_with("pgaa.") && *name != "pgaa.replicate_schema");
        for (name, _) in defined {
            a.application_sql(&format!("show {name}"))?;
        }
        Ok(())
    })
}
