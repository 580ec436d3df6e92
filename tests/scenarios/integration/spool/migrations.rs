//! Long schema changes.

use super::{COUNT, STORED, await_finding, fill, play_with};
use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::session::Session;

/// Stands for a large table: it takes as long as the lock [`HOLD`] is held on its node.
const SLOW: &str = "create function slow(int) returns int immutable language plpgsql as $$ begin
    while exists (select from pg_locks where locktype = 'advisory' and objid = 77000) loop perform pg_sleep(0.2); end loop;
    return $1; end $$";
const HOLD: &str = "select pg_advisory_lock(77000)";

/// `MIGRATION_S` sets its length.
#[test]
fn a_long_one_arrives_at_the_first_attempt_and_status_names_it() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        cluster.change_schema(&format!("{SLOW}; insert into item values (0)"))?;
        let (hold, writer) = (Session::open(b)?, Session::open(a)?);
        hold.query(HOLD)?;
        let processes = || {
            [a, b].map(|it| it.sql("select pid from pg_stat_activity where backend_type ~ 'walsender|pglogical apply' order by 1").ok())
        };
        let before = processes();
        writer.query("create index on item (slow(id)); insert into item select generate_series(1, 10000), repeat('x', 1000)")?;
        await_finding(cluster, b, "large_transaction", "CREATE INDEX")?;
        // By default it outlasts `wal_sender_timeout`.
        let time_s = std::env::var("MIGRATION_S").map_or(Ok(65), |it| it.parse())?;
        for _ in 0..time_s {
            writer.query("insert into blocker default values")?;
            std::thread::sleep(seconds(1));
            ensure!([a, b].iter().all(|it| it.tells("edge_down", "").is_err()));
        }
        eprintln!("{}", String::from_utf8_lossy(&b.ask(&["status"])?.stdout));
        drop(hold);
        await_answer(
            cluster,
            &[b],
            "select count(*) from blocker",
            &time_s.to_string(),
        )?;
        ensure!(b.sql(COUNT)? == "10001|50005000" && processes() == before);
        Ok(())
    })
}

#[test]
fn validating_a_constraint_delays_no_row() -> Result<()> {
    play_with("", |cluster, [a, b]| {
        cluster.change_schema(&format!(
            "{SLOW}; create table part (id int primary key) partition by range (id); create table part_0 partition of part default;
             insert into part values (1); insert into item values (1);
             alter table part add constraint positive check (slow(id) > 0) not valid;
             alter table item add constraint known foreign key (id) references part not valid"))?;
        b.application_sql("insert into blocker default values")?;
        await_answer(cluster, &[a], "select count(*) from blocker", "1")?;
        let hold = Session::open(b)?;
        hold.query(HOLD)?;
        a.application_sql("alter table part validate constraint positive; alter table item validate constraint known")?;
        a.application_sql("insert into blocker default values")?;
        await_answer(cluster, &[b], "select count(*) from blocker", "2")?;
        await_answer(
            cluster,
            &[a, b],
            "select count(*) from pg_constraint where conname in ('positive', 'known') and convalidated",
            "3",
        )?;
        drop(hold);
        b.refuses("insert into part values (0)", "positive")?;
        crate::keyless::await_ok(cluster, &[a, b])
    })
}

#[test]
fn senders_decode_no_row_of_a_rewrite() -> Result<()> {
    play_with("", |cluster, [a, b]| {
        let expected = fill(a, 20, 500)?;
        let decoded = "select sum(total_bytes)::int8 / 10000000 from pg_stat_replication_slots where slot_name in (
            select slot_name from pg_replication_slots join pg_stat_replication on pid = active_pid)";
        await_admin_answer(cluster, &[a], decoded, "1")?;
        cluster.change_schema("alter table item alter id type int8")?;
        cluster.change_schema("create table later ()")?;
        ensure!(a.sql(decoded)? == "1" && b.sql(COUNT)? == expected);
        Ok(())
    })
}
