//! A mesh with many sequences changes to one writer, and back.

use super::await_home;
use crate::ASSEMBLY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::scenario::play;

#[test]
fn ranges_are_lifted_in_small_transactions() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let create: Vec<_> = (0..210).map(|n| format!("create sequence s{n};")).collect();
        a.application_sql(&create.concat())?;
        cluster.await_schema(a)?;
        let used: i64 = b.application_sql("select nextval('s209')")?.parse()?;
        a.order(&["config", "set", "writes.mode=home"])?;
        let home = await_home(cluster, &all)?;
        let next: i64 = home.application_sql("select nextval('s209')")?.parse()?;
        ensure!(next > used, "{next} follows {used}");
        let lifted = "select count(*), count(distinct xmin::text) >= 3 from pg_sequence
                       where seqrelid::regclass::text ~ '^s[0-9]+$' and seqmax = 9223372036854775807";
        await_answer(cluster, &all, lifted, "210|t")?;
        a.order(&["config", "set", "writes.mode=any"])?;
        let keys = [a, b].map(|node| node.application_sql("select nextval('s209')").ok());
        ensure!(keys[0] != keys[1] && !keys.contains(&None), "{keys:?}");
        await_answer(cluster, &all, lifted, "0|f")
    })
}
