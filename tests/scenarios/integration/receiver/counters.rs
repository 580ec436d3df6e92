//! An increment or a row stays, or `status` reports its loss.

use super::play_with;
use crate::RECOVERY_MAX;
use crate::keyless::await_ok;
use crate::last_write::{apart, await_rows};
use crate::verify::verify;
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::answers::{await_admin_answer, await_answer};
use std::thread;

#[test]
fn rows_that_a_merge_moves_add_their_counters() -> Result<()> {
    let schema = "create table tag (id bigserial primary key, name text unique); comment on constraint tag_name_key on tag is '@merge(rows)';
        create table usage (tag bigint primary key references tag, n int not null); comment on column usage.n is '@merge(add)';
        create table daily (day int, tag bigint references tag, n int not null, primary key (day, tag)); comment on column daily.n is '@merge(add)'";
    play_with(schema, |cluster, all @ [a, b]| {
        apart(cluster, all, || {
            for (node, name, n) in [
                (a, "red", 10),
                (b, "red", 1),
                (b, "blue", 10),
                (a, "blue", 1),
            ] {
                node.application_sql(&format!(
                    "insert into tag (name) values ('{name}'); insert into usage values (lastval(), {n});
                     insert into daily values (0, lastval(), {n}), ({n}, lastval(), {n})"))?;
                node.application_sql(&format!(
                    "update usage set n = n + 100 from tag where tag = id and name = '{name}'"
                ))?;
            }
            Ok(())
        })?;
        await_answer(
            cluster,
            &all,
            "select name, n from usage left join tag on tag = id order by 1",
            "blue|211 red|211",
        )?;
        await_answer(
            cluster,
            &all,
            "select day, n, count(name) from daily left join tag on tag = id group by 1, 2 order by 1",
            "0|11|2 1|1|2 10|10|2",
        )?;
        await_ok(cluster, &all)
    })
}

#[test]
fn a_repair_that_replaces_a_sum_is_an_incident() -> Result<()> {
    let schema = "create table account (id int primary key, name text, balance int not null); comment on column account.balance is '@merge(add)';
        insert into account values (1, 'one', 10), (2, 'two', 20)";
    play_with(schema, |cluster, all @ [a, b]| {
        b.sql_unsent("update account set balance = 15 where id = 1; update account set name = 'wrong' where id = 2")?;
        verify(a, &["--repair"])?;
        await_rows(cluster, &all, &[("account", "(1,one,10) (2,two,20)")])?;
        cluster.eventually(RECOVERY_MAX, "both report the sum", |_| {
            all.iter()
                .try_for_each(|node| node.tells("counter_unproven", ": 1"))
        })?;
        let shown = a.order(&["conflict", "show"])?;
        ensure!(shown.contains("balance was 15, and is 10"), "{shown}");
        a.order(&["conflict", "accept", "--all"])?;
        await_ok(cluster, &all)
    })
}

#[test]
fn status_reports_rows_that_a_repair_has_removed_for_a_moment() -> Result<()> {
    const POINT: &str = "rows_removed_temporarily";
    let schema = "create table seat (id int primary key, place int unique); insert into seat values (1, 1), (2, 2)";
    play_with(schema, |cluster, all @ [a, b]| {
        b.hold(POINT)?;
        b.sql_unsent("update seat set place = -place; update seat set place = 3 + place")?;
        thread::scope(|scope| {
            let repairing = scope.spawn(|| verify(a, &["--repair"]));
            let reported = cluster.eventually(RECOVERY_MAX, "b reports the row", |_| {
                ensure!(
                    b.is_held(POINT) && b.application_sql("select count(*) < 2 from seat")? == "t"
                );
                let findings = b.status()?.findings;
                ensure!(
                    findings
                        .iter()
                        .any(|it| it.code == "rows_missing" && it.severity != Health::Ok),
                    "{findings:?}"
                );
                Ok(())
            });
            b.let_go(POINT)?;
            let report = repairing.join().unwrap()?;
            reported.with_context(|| format!("{report:?}"))
        })?;
        await_rows(cluster, &all, &[("seat", "(1,1) (2,2)")])?;
        await_ok(cluster, &all)
    })
}

#[test]
fn a_row_without_a_key_that_loses_a_collision_is_an_incident() -> Result<()> {
    let schema =
        "create table booking (guest text, nights int4range, exclude using gist (nights with &&));
        create table badge (guest text, code text); create unique index on badge (lower(code))";
    play_with(schema, |cluster, all @ [a, b]| {
        apart(cluster, all, || {
            a.application_sql("insert into booking values ('first', '[1,3)'), ('second', '[3,5)'); insert into badge values ('third', 'x')")?;
            b.application_sql("insert into booking values ('last', '[2,4)'); insert into badge values ('last', 'X')")
        })?;
        await_answer(
            cluster,
            &all,
            "select guest from booking union all select guest from badge",
            "last last",
        )?;
        await_admin_answer(
            cluster,
            &all,
            "select lost_row ->> 'guest' from pgaa.incident order by 1",
            "first second third",
        )?;
        let shown = b.order(&["conflict", "show"])?;
        ensure!(shown.matches("lost a row").count() == 3, "{shown}");
        b.order(&["conflict", "accept", "--all"])?;
        await_ok(cluster, &all)
    })
}
