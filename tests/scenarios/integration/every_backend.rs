//! The module runs in every process of the server, and must do no harm there.

use crate::ASSEMBLY_MAX;
use crate::last_write::await_rows;
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play;

#[test]
fn a_bulk_delete_a_temporal_key_and_terminated_workers_do_no_harm() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table bulk as select generate_series(1, 50000) as v;
             create table booking (during int4range not null, v text, exclude using gist (during with &&));
             insert into booking values ('[1,5)', 'a')",
        )?;
        let used = a.sql(
            "begin; delete from public.bulk;
             select sum(total_bytes) from pg_backend_memory_contexts where name in ('Combo CIDs', 'TopTransactionContext'); rollback",
        )?;
        ensure!(used.parse::<u64>()? < 200_000, "{used} bytes");
        // With this setting the fence checks each query that a function starts.
        a.sql("alter system set pgaa.home_database = 'another'")?;
        a.sql("select pg_reload_conf()")?;
        let used = a.sql(
            "begin; create function pg_temp.again(int) returns int language sql stable as 'select $1 from public.booking';
             declare calls cursor for select pg_temp.again(v) from (select generate_series(1, 100000)) as s(v);
             move forward 99999 in calls;
             select max(total_bytes) from pg_backend_memory_contexts where name <> 'CacheMemoryContext'; rollback",
        )?;
        ensure!(used.parse::<u64>()? < 1_000_000, "{used} bytes");
        a.sql("alter system reset pgaa.home_database")?;
        // As PostgreSQL 18 defines UNIQUE (... WITHOUT OVERLAPS).
        a.sql(
            "update pg_index set indisunique = true where indrelid = 'public.booking'::regclass",
        )?;
        b.sql("select pg_terminate_backend(pid) from pg_stat_activity where backend_type ~ '^pglogical'")?;
        a.application_sql("update booking set v = 'b'")?;
        await_rows(cluster, &all, &[("(select v from booking)", "(b)")])
    })
}
