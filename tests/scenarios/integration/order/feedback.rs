//! A subscriber confirms a transaction only after it has committed it.

use super::play_with;
use anyhow::{Result, anyhow};
use pgaa_harness::answers::await_answer;
use std::thread;

const SCHEMA: &str =
    "create table note (id bigint generated always as identity primary key, body text)";

/// Stops the worker at the sequence positions, the last message before `COMMIT`. Once its earlier commits are on disk, it
/// confirms every position that it has received.
const STOP_WORKER: &str = "do $$ declare worker int; begin
    lock table pgaa.stream_sequence;
    for attempt in 1..1200 loop
        select w.pid into worker from pg_locks as w join pg_locks as n using (pid)
         where w.relation = 'pgaa.stream_sequence'::regclass and not w.granted and n.relation = 'public.note'::regclass;
        exit when found;
        perform pg_sleep(0.02);
    end loop;
    assert worker is not null, 'the worker has not reached the sequence positions';
    perform pgaa.flush_wal();
    perform pg_terminate_backend(worker);
end $$";

const IS_LOCKED: &str = "select count(*) from pg_locks
    where relation = 'pgaa.stream_sequence'::regclass and mode = 'AccessExclusiveLock' and granted";

#[test]
fn a_worker_that_stops_just_before_a_commit_gets_the_transaction_again() -> Result<()> {
    play_with(SCHEMA, |cluster, [a, b, c]| {
        let bodies = "select string_agg(body, ' ' order by id) from note";
        a.application_sql("insert into note (body) values ('before')")?;
        await_answer(cluster, &[b], bodies, "before")?;
        // The first nextval() after a checkpoint is logged.
        a.sql("checkpoint")?;
        thread::scope(|scope| {
            let stop = scope.spawn(|| b.sql(STOP_WORKER));
            await_answer(cluster, &[b], IS_LOCKED, "1")?;
            a.application_sql("insert into note (body) values ('interrupted')")?;
            stop.join()
                .map_err(|_| anyhow!("the thread has panicked"))?
        })?;
        a.application_sql("insert into note (body) values ('after')")?;
        await_answer(cluster, &[a, b, c], bodies, "before interrupted after")
    })
}
