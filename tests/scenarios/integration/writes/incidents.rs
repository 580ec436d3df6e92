//! Conflicts whose outcome a person has to judge are recorded in full, and shown on every node.

use super::{await_checked, play_with};
use crate::seconds;
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::Health;
use pgaa_core::rows::incident::IncidentCounts;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use serde_json::Value;

/// Neither writer knows of the other; the second is later.
fn concurrently(cluster: &Cluster, on_a: &str, on_b: &str) -> Result<()> {
    let [a, b, _] = cluster.each()?;
    cluster.net.isolate("a")?;
    a.application_sql(on_a)?;
    b.application_sql(on_b)?;
    cluster.net.heal()
}

/// Waits until every node reports so many removed, undone, orphaned and split rows.
fn await_incidents(cluster: &Cluster, [removed, undone, orphan, split]: [u64; 4]) -> Result<()> {
    let expected = IncidentCounts {
        restored: 0,
        conflict: 0,
        counter: 0,
        removed,
        undone,
        orphan,
        split,
        late: 0,
        set_aside: 0,
        merged: 0,
    };
    cluster
        .eventually(seconds(90), &format!("{expected:?}"), |cluster| {
            for node in cluster.nodes() {
                let report = node.status()?;
                ensure!(
                    report.rows.incidents == expected,
                    "{}: {:?}",
                    node.name(),
                    report.rows
                );
                let warns = report
                    .findings
                    .iter()
                    .any(|f| f.severity == Health::Degraded && f.code.starts_with("rows_"));
                ensure!(
                    warns == (removed + orphan + split > 0),
                    "{:?}",
                    report.findings
                );
            }
            Ok(())
        })
        .map(drop)
}

/// The number of the incident of this kind and row.
fn incident(node: &Node, kind: &str, key: &str) -> Result<String> {
    let listed: Value = serde_json::from_str(&node.order(&["conflict", "show", "-o", "json"])?)?;
    let mut all = listed["incidents"].as_array().into_iter().flatten();
    let found = all.find(|one| one["kind"] == kind && one["key"][0] == key);
    Ok(found.with_context(|| listed.to_string())?["id"].to_string())
}

#[test]
fn an_update_that_loses_a_unique_value_is_undone_and_can_be_restored() -> Result<()> {
    let schema =
        "create table accounts (id int primary key, mail text unique, name text, city text);
        insert into accounts values (1, 'one'), (2, 'two')";
    play_with(schema, |cluster, all @ [a, _, c]| {
        concurrently(
            cluster,
            "update accounts set mail = 'same', name = 'O''Hara %s' where id = 1",
            "update accounts set mail = 'same' where id = 2",
        )?;
        let accounts = "select * from accounts order by id";
        await_answer(cluster, &all, accounts, "1|one|| 2|same||")?;
        await_incidents(cluster, [0, 1, 0, 0])?;
        let id = incident(c, "undone", "1")?;
        let refused = c.ask(&["conflict", "restore", &id])?;
        ensure!(
            !refused.status.success() && format!("{refused:?}").contains("--value"),
            "{refused:?}"
        );
        a.application_sql("update accounts set city = 'Cork' where id = 1")?;
        a.order(&["conflict", "restore", &id, "--value", "mail=other"])?;
        await_answer(cluster, &all, accounts, "1|other|O'Hara %s|Cork 2|same||")?;
        await_incidents(cluster, [0; 4])
    })
}

#[test]
fn a_removed_row_is_kept_in_full_until_it_is_merged_restored_or_accepted() -> Result<()> {
    let schema = "create table tags (id int primary key, name text unique, about text);
        create table posts (id int primary key, tag int references tags on delete cascade)";
    play_with(schema, |cluster, all @ [a, b, c]| {
        concurrently(
            cluster,
            "insert into tags values (1, 'rust', repeat('x', 200000)), (2, 'go', 'a game'), (3, 'c', '');
             insert into posts values (1, 1), (2, 2)",
            "insert into tags values (11, 'rust', 'a language'), (12, 'go', ''), (13, 'c', ''); insert into posts values (11, 11)",
        )?;
        await_answer(cluster, &all, "select id from tags order by id", "11 12 13")?;
        await_incidents(cluster, [3, 0, 2, 0])?;
        let rust = incident(b, "removed", "1")?;
        let shown = b.order(&["conflict", "show", &rust])?;
        ensure!(
            shown.matches('x').count() >= 200_000 && shown.contains("a language"),
            "{shown:.500}"
        );
        b.order(&["conflict", "merge", &rust])?;
        c.order(&[
            "conflict",
            "restore",
            &incident(c, "removed", "2")?,
            "--value",
            "name=baduk",
        ])?;
        await_incidents(cluster, [1, 0, 0, 0])?;
        a.order(&["conflict", "accept", &incident(a, "removed", "3")?])?;
        await_incidents(cluster, [0; 4])?;
        await_checked(cluster, &all)?;
        let posts =
            "select p.id, t.name, t.about from posts p join tags t on t.id = p.tag order by 1";
        await_answer(
            cluster,
            &all,
            posts,
            "1|rust|a language 2|baduk|a game 11|rust|a language",
        )
    })
}

#[test]
fn a_row_that_two_nodes_move_apart_is_recorded_with_both_keys() -> Result<()> {
    let schema = "create table items (id int primary key, note text); insert into items values (1), (2), (3), (4);
        create table jobs (id int, state text, primary key (id, state)) partition by list (state);
        create table new partition of jobs for values in ('new');
        create table done partition of jobs for values in ('done');
        create table failed partition of jobs for values in ('failed');
        insert into jobs values (7, 'new')";
    play_with(schema, |cluster, all @ [_, _, c]| {
        concurrently(
            cluster,
            "update items set id = id + 10; update jobs set state = 'done'",
            "update items set id = 21 where id = 1; update items set note = 'later' where id = 2;
             update items set id = 13 where id = 3; update jobs set state = 'failed'",
        )?;
        await_answer(
            cluster,
            &all,
            "select id from items order by id",
            "2 11 12 13 14 21",
        )?;
        await_incidents(cluster, [0, 0, 0, 3])?;
        let listed = c.order(&["conflict", "show"])?;
        for pair in [
            "(11) and public.items (21)",
            "(12) and public.items (2)",
            "(7, done) and public.failed (7, failed)",
        ] {
            ensure!(listed.contains(pair), "{listed}");
        }
        c.order(&["conflict", "accept", "--all"])?;
        await_incidents(cluster, [0; 4])
    })
}
