//! Schemas, tables, columns and enum labels swap their names.

use super::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::scenario::play;
use std::thread;

const SCHEMA: &str = "
    create schema live create table t (id int primary key);
    create schema next create table t (id int primary key);
    create table blue (id int primary key); create table green (id int primary key);
    create table pair (id int primary key, x text, y text);
    create type side as enum ('left', 'right'); create domain sides as side[];
    create table hand (id int primary key, v sides)";

const SWAP_RELATIONS: &str = "
    alter schema live rename to spare; alter schema next rename to live; alter schema spare rename to next;
    alter table blue rename to spare; alter table green rename to blue; alter table spare rename to green";

const SWAP_CONTENTS: &str = "
    alter table pair rename x to spare; alter table pair rename y to x; alter table pair rename spare to y;
    alter type side rename value 'left' to 'spare'; alter type side rename value 'right' to 'left';
    alter type side rename value 'spare' to 'right'";

#[test]
fn rows_follow_schemas_and_tables_that_swap_names() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        let insert =
            |id| format!("insert into live.t values ({id}); insert into blue values ({id})");
        // A WAL sender caches the name of each table that it has sent a row of.
        a.application_sql("insert into next.t values (6)")?;
        b.application_sql("insert into next.t values (7)")?;
        a.application_sql(&insert(1))?;
        b.application_sql(&insert(2))?;
        await_rows(cluster, &all, &[("live.t", "(1) (2)")])?;
        thread::scope(|scope| {
            let open = scope
                .spawn(|| a.application_sql("insert into live.t values (3); select pg_sleep(3)"));
            cluster.eventually(seconds(10), "a transaction spans the swap", |_| {
                ensure!(a.sql("select count(*) from pg_stat_activity where wait_event = 'PgSleep' and usename = 'app'")? == "1");
                Ok(())
            })?;
            cluster.change_schema(SWAP_RELATIONS)?;
            open.join().expect("it does not panic")
        })?;
        // Without the agents no repair hides a row that went astray.
        all.iter().try_for_each(|node| node.stop_agent())?;
        // ANALYZE makes the receiver look the names up again.
        b.application_sql("analyze live.t, next.t")?;
        a.application_sql(&insert(4))?;
        b.application_sql(&insert(5))?;
        await_rows(
            cluster,
            &all,
            &[
                ("live.t", "(4) (5) (6) (7)"),
                ("next.t", "(1) (2) (3)"),
                ("blue", "(4) (5)"),
                ("green", "(1) (2)"),
            ],
        )
    })
}

/// Row 1 reaches the swap's author after the swap. Row 2 is written after it, and reaches `b` before it.
#[test]
fn late_and_early_rows_keep_their_meaning_when_names_swap() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        let insert = |id| {
            format!(
                "insert into pair values ({id}, 'first', 'second'); insert into hand values ({id}, '{{left}}')"
            )
        };
        cluster.net.cut(a.name(), b.name())?;
        b.application_sql(&insert(1))?;
        b.application_sql("insert into live.t values (1); insert into blue values (1)")?;
        a.application_sql(&format!("{SWAP_CONTENTS}; {SWAP_RELATIONS}"))?;
        cluster.await_schema_on(a, &[c])?;
        c.application_sql(&insert(2))?;
        await_rows(cluster, &[b], &[("(select id from pair)", "(1) (2)")])?;
        cluster.net.heal()?;
        // A late row stays in its table.
        await_rows(
            cluster,
            &all,
            &[
                ("pair", "(1,first,second) (2,first,second)"),
                ("hand", "(1,{right}) (2,{left})"),
                ("next.t", "(1)"),
                ("live.t", ""),
                ("green", "(1)"),
                ("blue", ""),
            ],
        )
    })
}
