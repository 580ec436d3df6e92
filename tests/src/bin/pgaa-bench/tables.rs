//! `verify` on many tables that are nearly empty.

use crate::{NEVER, report};
use anyhow::{Result, ensure};
use pgaa_agent::clock::Clocks;
use pgaa_core::verify::{ComparisonReport, ComparisonResult};
use pgaa_tests::scenario::play;

const STEP: usize = 250;

/// Measures and reports, with one step of tables and with two. Every fifth has a foreign key.
pub fn measure() -> Result<()> {
    play(3, |cluster| {
        cluster.await_assembly(NEVER)?;
        let node = &cluster.nodes()[0];
        for count in [STEP, 2 * STEP] {
            let table = |n: usize| {
                let reference = if n % 5 == 4 { "references t0" } else { "" };
                format!(
                    "create table t{n} (id int primary key, note text, other int {reference}); insert into t{n} values (1);"
                )
            };
            cluster.change_schema(&(count - STEP..count).map(table).collect::<String>())?;
            cluster.eventually(NEVER, "the tables are replicated", |it| {
                it.replicates(&[&format!("public.t{}", count - 1)])
            })?;
            node.ask_within(300, &["wait", "--for=converged"])?;
            let clocks = Clocks::start();
            let said = node.ask_within(300, &["verify", "-o", "json"])?;
            let took = clocks.mono().0 as f64 / 1000.0;
            let found: ComparisonReport = serde_json::from_slice(&said.stdout)?;
            ensure!(
                found.tables.len() == count && found.finding() == ComparisonResult::Equal,
                "{found:?}"
            );
            report(
                &format!("verify, {count} tables of one row"),
                &format!("{took:.1} s"),
                "3 s for 500",
            );
        }
        Ok(())
    })
}
