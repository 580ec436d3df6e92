//! A table without a key finds its row by the index that is most selective for that row.

use super::play_with;
use anyhow::Result;
use pgaa_harness::answers::await_answer;

/// Each of two indexes is useless for half of the rows, and the widest one for all.
const SCHEMA: &str = "create table event (tenant int, kind text, sale int, visit int, done bool);
    create index on event (sale); create index on event (visit, lower(kind)); create index on event (tenant, kind);
    insert into event select 1, 'view', i * (i % 2), i * (1 - i % 2), false from generate_series(1, 20000) as i";

#[test]
fn few_rows_are_read_whatever_the_statistics() -> Result<()> {
    play_with(SCHEMA, |cluster, [a, b]| {
        for number in 19_990..20_000 {
            a.application_sql(&format!(
                "update event set done = true where {number} in (sale, visit)"
            ))?;
        }
        await_answer(
            cluster,
            &[b],
            "select sum(sale + visit) from event where done",
            "199945",
        )?;
        await_answer(
            cluster,
            &[b],
            "select n_tup_upd, idx_tup_fetch between 10 and 30 from pg_stat_user_tables where relname = 'event'",
            "10|t",
        )
    })
}
