//! The upgrade vacuums and analyzes the tables whose changes 0.3.0 has hidden from autovacuum.

use super::{await_health, set_up, upgrade_stopped};
use crate::ASSEMBLY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::scenario::play_unstarted;

const UPKEEP: &str = "select vacuum_count, (select count(*) from pg_stats where tablename = 'job'), pg_relation_size(relid) = 8192
    from pg_stat_user_tables where relname = 'job'";

#[test]
fn an_upgraded_receiver_vacuums_and_analyzes_its_tables() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        all.iter()
            .try_for_each(|node| set_up(cluster, node, "1b00b51", 2))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table job (id int primary key, twice int generated always as (id * 2) stored)",
        )?;
        a.application_sql(
            "insert into job select generate_series(1, 3000); delete from job where id > 1",
        )?;
        await_answer(cluster, &all, "table job", "1|2")?;
        ensure!(b.application_sql(UPKEEP)? == "0|0|f");
        upgrade_stopped(cluster, &all)?;
        await_answer(cluster, &[b], UPKEEP, "1|2|t")?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        b.application_sql("insert into job values (2)")?;
        a.application_sql("insert into job values (3)")?;
        await_answer(cluster, &all, "select twice from job order by id", "2 4 6")?;
        await_health(cluster, &all)
    })
}
