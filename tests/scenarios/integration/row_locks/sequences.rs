//! Nodes take blocks of one sequence: its values stay small, roughly rise, and never repeat.

use super::{
    await_presence, ensure_no_conflict, outcome, play_with_locks, requests_of, write_everywhere,
};
use crate::findings::await_no_finding;
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use std::collections::BTreeSet;
use std::thread;

fn draw(node: &Node, sequence: &str, count: usize) -> Result<Vec<i64>> {
    let values = node.application_sql(&format!(
        "select nextval('{sequence}') from generate_series(1, {count})"
    ))?;
    Ok(values.lines().map(str::parse).collect::<Result<_, _>>()?)
}

/// Several sessions of each node draw at once.
fn draw_everywhere(nodes: &[&Node], sequence: &str, count: usize) -> Result<Vec<i64>> {
    thread::scope(|scope| {
        let sessions = nodes.iter().cycle().take(nodes.len() * 3);
        let drawing: Vec<_> = sessions
            .map(|it| scope.spawn(move || draw(it, sequence, count)))
            .collect();
        let drawn = drawing
            .into_iter()
            .map(|it| it.join().ok().context("panicked")?);
        Ok(drawn.collect::<Result<Vec<_>>>()?.concat())
    })
}

fn ensure_distinct(what: &str, values: &[i64]) -> Result<()> {
    let mut seen = BTreeSet::new();
    let repeated: Vec<_> = values
        .iter()
        .filter(|it| !seen.insert(**it))
        .take(5)
        .collect();
    ensure!(repeated.is_empty(), "{what} has repeated {repeated:?}");
    Ok(())
}

fn await_lanes(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let holders = "select count(distinct node), every(node in (select pgaa.member_numbers())) from pgaa.sequence_lane";
    await_admin_answer(cluster, nodes, holders, &format!("{}|t", nodes.len()))
}

#[test]
fn the_only_user_of_a_sequence_gets_the_values_of_one_server() -> Result<()> {
    play_with_locks(3, "", |cluster| {
        let [a, b, _] = cluster.each()?;
        cluster.change_schema(
            "create table other (id smallint generated always as identity primary key, v int)",
        )?;
        let copy = "copy other (v) from program 'seq 100'";
        let (own, admin) = (Session::open(a)?, Session::open_as_admin(b)?);
        for (session, statements, expected) in [
            (
                &own,
                "create table t (id serial primary key); insert into t default values returning id",
                "1",
            ),
            (
                &own,
                "insert into t select from generate_series(2, 20000); select count(*), max(id) from t",
                "20000|20000",
            ),
            (
                &own,
                "select currval('t_id_seq'), lastval(), last_value from t_id_seq",
                "20000|20000|20000",
            ),
            (
                &own,
                "truncate t restart identity; insert into t default values returning id",
                "1",
            ),
            (
                &own,
                "do 'begin perform setval(''t_id_seq'', 70000); end'; select nextval('t_id_seq')",
                "70001",
            ),
            (
                &own,
                "alter sequence t_id_seq increment 10; select nextval('t_id_seq'), nextval('t_id_seq')",
                "70011|70021",
            ),
            (
                &own,
                "alter sequence t_id_seq restart with 5; select nextval('t_id_seq')",
                "5",
            ),
            (
                &own,
                "create sequence few maxvalue 3; select nextval('few') from generate_series(1, 3)",
                "1 2 3",
            ),
            (&own, "select nextval('few')", "2200H"),
            (
                &own,
                "create sequence round start 2 maxvalue 3 cycle; select nextval('round') from generate_series(1, 6)",
                "2 3 1 2 3 1",
            ),
            (
                &own,
                "create sequence down increment -2; select nextval('down') from generate_series(1, 3)",
                "-1 -3 -5",
            ),
            (
                &admin,
                &format!("{copy}; insert into other default values returning id"),
                "101",
            ),
        ] {
            let found = outcome(session.text(statements))?
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ");
            ensure!(found == expected, "{statements}: {found}");
        }
        b.stop_postgres().and_then(|()| b.start_postgres())?;
        cluster.await_assembly(RECOVERY_MAX)?;
        ensure!(b.application_sql("insert into other default values returning id")? == "102");
        Ok(())
    })
}

#[test]
fn keys_of_all_nodes_stay_small_and_never_repeat_whatever_the_limits() -> Result<()> {
    play_with_locks(3, "", |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        for (name, options, values) in [
            ("usual", "", 1..=40_000),
            ("high", "minvalue 1000 start 1000", 1_000..=41_000),
            ("narrow", "as smallint", 1..=32_767),
            ("cycling", "maxvalue 999999 cycle", 1..=40_000),
            ("falling", "increment -1", -40_000..=-1),
            ("cached", "cache 20", 1..=60_000),
            ("pooled", "increment 50", 1..=2_000_000),
        ] {
            cluster.change_schema(&format!("create sequence {name} {options}"))?;
            let drawn = draw_everywhere(&all, name, 500)?;
            ensure_distinct(name, &drawn)?;
            ensure!(
                drawn.iter().all(|it| values.contains(it)),
                "{name}: {:?}",
                drawn.iter().map(|it| it.abs()).max()
            );
            ensure!(name != "pooled" || drawn.iter().all(|it| it % 50 == 1));
        }

        cluster.change_schema(
            "create table t (id bigint generated always as identity primary key, v int) partition by range (id);
             create table t_low partition of t for values from (1) to (100000); create table small (id int references t)",
        )?;
        a.sql("create role clerk; grant insert, select on t to clerk")?;
        await_admin_answer(
            cluster,
            &all,
            "select has_table_privilege('clerk', 't', 'insert')",
            "t",
        )?;
        for node in [a, b, c, a, b, c] {
            let asked = requests_of(node)?;
            node.sql("set role clerk; insert into t (v) values (1), (2); with more as (insert into t default values) select")?;
            node.sql("copy t (v) from program 'seq 1500'")?;
            ensure!(
                requests_of(node)? == asked,
                "{} has asked for its own keys",
                node.name()
            );
            ensure!(
                node.sql("set role clerk; select nextval('t_id_seq')")
                    .is_err()
            );
        }
        all.iter().try_for_each(|it| {
            write_everywhere(cluster, it, "insert into small select max(id) from t")
        })?;
        await_answer(cluster, &all, "select count(*) from t", "9018")?;
        for node in all {
            let highest: i64 = node.sql("select max(id) from t")?.parse()?;
            let dumped = node.sql("SELECT last_value, is_called FROM public.t_id_seq")?;
            ensure!(
                dumped
                    .strip_suffix("|t")
                    .context("unused")?
                    .parse::<i64>()?
                    >= highest,
                "{dumped} < {highest}"
            );
        }
        await_no_finding(cluster, &all, "plain_sequence")?;
        ensure_no_conflict(cluster)
    })
}

#[test]
fn keys_roughly_rise_and_continue_above_loaded_ones() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let [a, b] = cluster.each()?;
        cluster.change_schema("create table t (id serial primary key)")?;
        draw(b, "t_id_seq", 1)?;
        write_everywhere(
            cluster,
            a,
            "insert into t select generate_series(1, 500); select setval('t_id_seq', 500)",
        )?;
        ensure!(
            draw_everywhere(&[a, b], "t_id_seq", 1)?
                .iter()
                .all(|it| *it > 500)
        );
        // Only time makes a block old.
        thread::sleep(seconds(11));
        let ahead = draw(a, "t_id_seq", 5000)?;
        ensure!(draw(b, "t_id_seq", 1)?.last() > ahead.last());
        Ok(())
    })
}

#[test]
fn a_node_that_is_cut_off_continues_and_so_do_those_that_join_or_remain() -> Result<()> {
    play_with_locks(3, "", |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.change_schema("create sequence used; create sequence unused as int")?;
        await_lanes(cluster, &all)?;
        let (mut used, mut unused) = (draw_everywhere(&all, "used", 10)?, Vec::new());
        let mut draw_both = |nodes: &[&Node]| {
            used.extend(draw_everywhere(nodes, "used", 3000)?);
            unused.extend(draw_everywhere(nodes, "unused", 3000)?);
            ensure_distinct("used", &used).and_then(|()| ensure_distinct("unused", &unused))?;
            ensure!(
                used.iter().all(|it| *it < 30 * used.len() as i64),
                "{:?}",
                used.iter().max()
            );
            anyhow::Ok(())
        };
        cluster.net.isolate("c")?;
        draw_both(&all)?;
        c.kill9_all()?;
        c.start_postgres().and_then(|()| c.start_agent())?;
        cluster.eventually(RECOVERY_MAX, "it takes writes", |_| {
            draw(c, "used", 1).map(drop)
        })?;
        draw_both(&[c])?;
        draw_both(&[c])?;
        cluster.net.heal()?;
        cluster.await_assembly(RECOVERY_MAX)?;
        await_presence(cluster)?;
        write_everywhere(cluster, c, "create table mark ()")?;

        // Nobody has asked for a block since, so only its positions tell how far it has gone.
        c.kill9_all()?;
        cluster.eventually(RECOVERY_MAX, "it is removed", |_| {
            a.order(&["node", "remove", "c"]).map(drop)
        })?;
        await_lanes(cluster, &[a, b])?;
        draw_both(&[a, b])?;
        c.replace_disk(&cluster.config(3))?;
        cluster.boot(&[c])?;
        cluster.await_assembly(RECOVERY_MAX)?;
        await_lanes(cluster, &all)?;
        cluster.net.isolate("c")?;
        draw_both(&all)
    })
}

#[test]
fn a_sequence_without_blocks_or_ranges_is_shared_by_itself() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, _] = cluster.each()?;
        write_everywhere(
            cluster,
            a,
            "set pgaa.row_locks = off; create sequence number maxvalue 999999; create table t (id int primary key default nextval('number'));
             insert into t select generate_series(1, 700)",
        )?;
        await_admin_answer(
            cluster,
            &all,
            "select pgaa.is_shared('number'::regclass)",
            "t",
        )?;
        let drawn = draw_everywhere(&[all[1], a], "number", 50)?;
        ensure!(drawn.iter().all(|it| *it > 700));
        ensure_distinct("number", &drawn)
    })
}
