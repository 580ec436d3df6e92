//! A change of `writes.mode` on three nodes with many sequences, and the way back. `SEQUENCES` sets their number.

use crate::tables::{SETTINGS, converge};
use crate::{NEVER, number_or, report, seconds_of};
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play_unstarted;

const PER_TABLE: u32 = 10;

/// Measures and reports.
pub fn measure() -> Result<()> {
    let tables = number_or("SEQUENCES", 5_000)? / PER_TABLE;
    play_unstarted(3, |cluster| {
        let all @ [a, ..] = cluster.each::<3>()?;
        for node in all {
            node.configure_agent(&cluster.config(3))?;
            node.amend("postgresql.conf", SETTINGS)?;
        }
        cluster.boot(&all)?;
        cluster.await_assembly(NEVER)?;
        let columns = String::from_iter((1..PER_TABLE).map(|n| format!(", n{n} bigserial")));
        let create = |n: &u32| {
            format!(
                "create table t{n} (id bigserial primary key{columns}); insert into t{n} default values;"
            )
        };
        for batch in Vec::from_iter(0..tables).chunks(10) {
            a.application_sql(&String::from_iter(batch.iter().map(create)))?;
        }
        converge(a)?;
        for mode in ["home", "any"] {
            let took = seconds_of(|| {
                let said =
                    a.ask_within(1800, &["config", "set", &format!("writes.mode={mode}")])?;
                ensure!(said.status.success(), "{said:?}");
                Ok(())
            })?;
            let what = format!("{} sequences: to the mode {mode}", tables * PER_TABLE);
            report(&what, &format!("{took:.1} s"), "10 s");
            converge(a)?;
        }
        for node in cluster.nodes() {
            node.application_sql("insert into t0 default values")?;
        }
        converge(a)?;
        ensure!(a.application_sql("select count(*) from t0")? == "4");
        Ok(())
    })
}
