//! The row check rests after what the streams settle by themselves, and only then.

use super::{await_checked, play_with};
use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_harness::administrator::tool;
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::command::run;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;

/// Each node's count of the events after which the agents decode their WAL and compare rows.
fn anomalies(nodes: &[&Node]) -> Result<Vec<String>> {
    nodes
        .iter()
        .map(|node| node.sql("show pgaa.anomalies"))
        .collect()
}

/// Runs both statements before either commits. The second commits last.
fn race(writes: [(&Node, &str); 2]) -> Result<()> {
    let begin = |(node, statement): (&Node, &str)| {
        let session = Session::open(node)?;
        session
            .query(&format!("begin; {statement}"))
            .map(|_| session)
    };
    let [first, second] = writes.map(begin);
    [first?, second?]
        .iter()
        .try_for_each(|it| it.query("commit").map(drop))
}

#[test]
fn an_update_conflict_is_compared_only_if_the_loser_may_have_left_something() -> Result<()> {
    let schema = "create table page (id int primary key, title text, body text); alter table page alter body set storage external;
        insert into page values (1, '', 'small'), (2, '', repeat('o', 10000))";
    play_with(schema, |cluster, all @ [a, b, _]| {
        let before = anomalies(&all)?;
        race([
            (a, "update page set body = 'lost' where id = 1"),
            (b, "update page set title = 'won' where id = 1"),
        ])?;
        await_admin_answer(
            cluster,
            &all,
            "select count(*) from pgaa.conflict_history",
            "1",
        )?;
        await_answer(
            cluster,
            &all,
            "select title, body from page where id = 1",
            "won|small",
        )?;
        ensure!(anomalies(&all)? == before);

        race([
            (a, "update page set body = repeat('n', 10000) where id = 2"),
            (b, "update page set title = 'won' where id = 2"),
        ])?;
        await_answer(
            cluster,
            &all,
            "select title, left(body, 1) from page where id = 2",
            "won|o",
        )?;
        await_checked(cluster, &all)
    })
}

#[test]
fn a_delete_is_an_anomaly_only_beside_a_referring_row_that_its_author_had_not_seen() -> Result<()> {
    let schema = "create table parent (id int primary key) partition by range (id);
        create table parent_all partition of parent default;
        create table child (id int primary key, parent int references parent on delete cascade) partition by range (id);
        create table child_all partition of child default;
        create table other (id int primary key); insert into parent select generate_series(1, 4)";
    play_with(schema, |cluster, all @ [a, b, _]| {
        b.application_sql("insert into child values (1, 1)")?;
        await_answer(cluster, &all, "select count(*) from child", "1")?;
        let before = anomalies(&all)?;
        a.application_sql("delete from parent where id = 1")?;
        race([
            (b, "insert into other values (1)"),
            (a, "delete from parent where id = 2"),
        ])?;
        await_answer(
            cluster,
            &all,
            "select (select sum(id) from parent), (select count(*) from child)",
            "7|0",
        )?;
        ensure!(anomalies(&all)? == before);

        // The delete waits on b for the transaction that refers to its row.
        race([
            (a, "delete from parent where id = 3"),
            (b, "insert into child values (3, 3)"),
        ])?;
        await_admin_answer(
            cluster,
            &all,
            "select distinct kind, key from pgaa.incident",
            "orphan|{3}",
        )
    })
}

#[test]
fn a_truncate_is_an_anomaly_only_beside_a_write_that_its_author_had_not_seen() -> Result<()> {
    play_with(
        "create table job (id int primary key)",
        |cluster, all @ [a, b, _]| {
            b.application_sql("insert into job values (1)")?;
            await_answer(cluster, &all, "select sum(id) from job", "1")?;
            let before = anomalies(&all)?;
            a.application_sql("truncate job; insert into job values (2)")?;
            await_answer(cluster, &all, "select sum(id) from job", "2")?;
            ensure!(anomalies(&all)? == before);

            race([(a, "truncate job"), (b, "insert into job values (3)")])?;
            await_admin_answer(
                cluster,
                &[b],
                &format!(
                    "select current_setting('pgaa.anomalies') <> '{}'",
                    before[1]
                ),
                "t",
            )?;
            await_answer(cluster, &all, "select sum(id) from job", "3")?;
            await_checked(cluster, &all)
        },
    )
}

#[test]
fn the_check_that_a_migration_starts_ends_although_deletes_go_on() -> Result<()> {
    let job = r"insert into job values (gen_random_uuid()) returning id \gset
        update job set id = gen_random_uuid() where id = ':id' returning id \gset
        delete from job where id = ':id';";
    let queued = "select count(*) > 0 from pgaa.suspects";
    play_with(
        "create table job (id uuid primary key)",
        |cluster, [a, b, _]| {
            let mut load = Load::default();
            for node in [a, b] {
                load.repeat(node, ("job", job), Rate::PerSecond(30))?;
            }
            cluster.change_schema("alter table job add column note text")?;
            let sessions = [Session::open_as_admin(a)?, Session::open_as_admin(b)?];
            let is_checking = || -> Result<bool> {
                let answers = sessions.iter().map(|it| it.text(queued));
                Ok(answers.collect::<Result<String>>()?.contains('t'))
            };
            cluster.eventually(seconds(60), "deletes are checked", |_| {
                ensure!(is_checking()?);
                Ok(())
            })?;
            cluster.eventually(seconds(90), "the check rests", |_| {
                (0..500).try_for_each(|_| {
                    std::thread::sleep(seconds(1) / 50);
                    ensure!(!is_checking()?, "deletes are still queued");
                    Ok(())
                })
            })?;
            let deletes = "select n_tup_del from pg_stat_user_tables where relname = 'job'";
            let goes_on = format!("select ({deletes}) > {}", a.sql(deletes)?);
            await_admin_answer(cluster, &[a], &goes_on, "t")
        },
    )
}

#[test]
fn the_agent_decodes_only_the_changes_that_free_a_key() -> Result<()> {
    play_with(
        "create table item (id int primary key, price int)",
        |_, [a, ..]| {
            a.stop_agent()?;
            a.application_sql(
                "insert into item select generate_series(1, 100); update item set price = 1;
             update item set id = -1 where id = 1; delete from item where id = 2",
            )?;
            let peek = "select split_part(data, ' new-tuple', 1) from pg_logical_slot_peek_changes('pgaa_deletes', null, null) where data ~ '^table public'";
            let printed = run(tool(a, "psql")
                .args(["-XAt", "-d", "shop", "-c", peek])
                .env("PGOPTIONS", "-c pgaa.agent_session=on"))?;
            ensure!(
                printed.trim()
                    == "table public.item: UPDATE: old-key: id[integer]:1\ntable public.item: DELETE: id[integer]:2",
                "{printed}"
            );
            Ok(())
        },
    )
}
