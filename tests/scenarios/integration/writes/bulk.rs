//! A repair has no limit that data reaches.

use super::play_with;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;

#[test]
fn many_rows_and_many_large_ones_are_all_repaired() -> Result<()> {
    let schema = "create table small (id int primary key, n int); create table large (id int primary key, body text);
        insert into small select i, i from generate_series(1, 25000) as i;
        insert into large select i, repeat(md5(i::text), 640) from generate_series(1, 400) as i";
    play_with(schema, |cluster, all @ [a, _, c]| {
        c.sql_unsent("delete from small; delete from large")?;
        ensure!(a.ask(&["verify", "large"])?.status.code() == Some(2));
        cluster.eventually(crate::seconds(30), "status knows", |_| {
            a.tells("rows_differ", "public.large")
        })?;
        for (table, rows) in [("large", 400), ("small", 25_000)] {
            let repaired = a.ask_within(300, &["verify", "--repair", table])?;
            let said = String::from_utf8_lossy(&repaired.stdout);
            let expected = format!("{rows} rows differed and were repaired");
            ensure!(
                repaired.status.success() && said.contains(&expected),
                "{said:.600}"
            );
            eprintln!("{table}: {}", said.lines().next().unwrap_or_default());
        }
        let queued = "select count(*) < 15000 from pgaa.suspects where relation = 'public.small'";
        ensure!(a.sql(queued)? == "t", "each repaired row is queued");
        await_answer(
            cluster,
            &all,
            "select count(*) from small where n = id",
            "25000",
        )?;
        await_answer(
            cluster,
            &all,
            "select count(*) from large where body = repeat(md5(id::text), 640)",
            "400",
        )?;
        let times = "select distinct pg_xact_commit_timestamp(xmin) from small";
        ensure!(c.sql(times)? == a.sql(times)?, "the commit time is lost");
        let noted = "select count(*) from pgaa.repairs where after ->> 'n' = key[1]";
        ensure!(c.sql(noted)? == "25000");
        let waited = a.ask_within(300, &["wait", "--for=repaired", "--timeout=5m"])?;
        ensure!(waited.status.success(), "{waited:?}");
        // The sessions have the table's queries from before this change.
        cluster.change_schema("alter table small add note text default 'a'")?;
        a.application_sql("update small set note = 'b' where id <= 50")?;
        let changed = "select count(*) from small where note = 'b'";
        await_answer(cluster, &all, changed, "50")?;
        c.sql_unsent("delete from small where id <= 50")?;
        cluster.eventually(crate::seconds(60), "the new column is repaired", |_| {
            a.ask_within(60, &["verify", "--repair", "small"])?;
            ensure!(c.sql(changed)? == "50");
            Ok(())
        })?;
        Ok(())
    })
}

#[test]
fn a_delete_of_many_rows_is_not_undone_by_an_older_insert() -> Result<()> {
    let schema = "create table t (id int primary key); insert into t select generate_series(1, 100100); create table mark (id int primary key)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        let count = "select count(*) from t";
        cluster.net.isolate("b")?;
        b.application_sql("insert into t values (200000)")?;
        b.application_sql("insert into mark values (1)")?;
        a.application_sql("insert into t values (200000)")?;
        a.application_sql("delete from t")?;
        await_answer(cluster, &[c], count, "0")?;
        cluster.net.heal()?;
        b.ask_within(90, &["wait", "--for=converged", "--timeout=80s"])?;
        // The table is also empty before the older insert arrives.
        await_answer(cluster, &all, "table mark", "1")?;
        super::await_checked(cluster, &all)?;
        await_answer(cluster, &all, count, "0")
    })
}
