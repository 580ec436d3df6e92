//! The rows of a table that says `UNLOGGED` reach all nodes.

use super::grow;
use crate::keyless::await_ok;
use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::{play, play_unstarted};

const UNLOGGED: &str = "select count(*) from pg_class where relpersistence = 'u' and relnamespace::regnamespace::text in ('public', 'extra')";

/// Creates the application's objects on each node, as a superuser who wants its tables unlogged.
pub fn create_on_each(cluster: &Cluster, statements: &str) -> Result<()> {
    let mut all = cluster.all();
    all.retain(|node| node.has_started_postgres());
    await_admin_answer(cluster, &all, "select keeps_unlogged from pgaa.local", "t")?;
    all.iter().try_for_each(|node| {
        node.sql_here(&format!("set role app; {statements}"))
            .map(drop)
    })
}

const EVERY_FORM: &str = "
    create unlogged table cart (id serial primary key, unlogged text); insert into cart (unlogged) values ('book');
    create unlogged table copied as select 2 as n;
    select 3 as n into unlogged selected;
    create table later (n int); alter table later set unlogged, add m int; insert into later values (4, 4);
    create table parted (n int) partition by list (n); create unlogged table part partition of parted default;
    insert into parted values (5);
    create unlogged sequence counter; create sequence other; alter sequence other set unlogged;
    create schema extra create unlogged table inside (n int); insert into extra.inside values (6);
    create function stage() returns void language plpgsql as $$ begin
        drop table if exists staged; create unlogged table staged (n int); insert into staged values (7);
    end $$;
    select stage(); select stage()";

#[test]
fn every_form_of_unlogged_is_replicated() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(EVERY_FORM)?;
        let rows = "select * from cart, copied, selected, later, parted, extra.inside, staged";
        await_answer(cluster, &all, rows, "1|book|2|3|4|4|5|6|7")?;
        await_answer(cluster, &all, UNLOGGED, "0")?;
        let mut psql = b.application(b, "psql");
        let told = psql
            .args(["-Xc", "create unlogged table told ()"])
            .output()?;
        let said = String::from_utf8_lossy(&told.stderr);
        ensure!(said.contains("NOTICE:  UNLOGGED is ignored"), "{said}");
        a.refuses("create unlogged view v as select", "cannot be unlogged")?;
        await_ok(cluster, &all)
    })
}

/// If both nodes send their rows at once, that is an ordinary conflict, which is an incident only with row locks.
#[test]
fn older_unlogged_tables_get_the_rows_of_all_nodes() -> Result<()> {
    with_row_locks(|| play(2, share_older_tables))
}

fn share_older_tables(cluster: &Cluster) -> Result<()> {
    let all @ [a, b] = cluster.each()?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    create_on_each(
            cluster,
            "create unlogged table item (cart int); create unlogged table cart (id int primary key, owner text);
             alter table item add foreign key (cart) references cart;
             create unlogged table team (id int primary key, captain int); create unlogged table fan (team int references team);
             create unlogged table player (id int primary key, team int references team);
             alter table team add foreign key (captain) references player",
        )?;
    for (node, id) in [(a, 1), (b, 2)] {
        node.application_sql(&format!(
                "with t as (insert into team values ({id}, {id})) insert into player values ({id}, {id}); insert into fan values ({id})"
            ))?;
    }
    a.application_sql(
        "insert into cart values (1, 'a'), (3, 'cart of a'); insert into item values (1)",
    )?;
    b.application_sql(
        "insert into cart values (2, 'b'), (3, 'cart of b'); insert into item values (2), (2)",
    )?;
    // As the upgrade leaves it.
    for node in all {
        node.sql("update pgaa.local set keeps_unlogged = false")?;
    }
    await_rows(
        cluster,
        &all,
        &[
            ("item", "(1) (2) (2)"),
            ("(select id from cart)", "(1) (2) (3)"),
            ("team", "(1,1) (2,2)"),
            ("player", "(1,1) (2,2)"),
            ("fan", "(1) (2)"),
        ],
    )?;
    a.refuses("insert into team values (3, 1), (4, 3)", "table \"player\"")?;
    b.refuses("insert into player values (3, 1), (4, 3)", "table \"team\"")?;
    await_answer(cluster, &all, UNLOGGED, "0")?;
    cluster.eventually(RECOVERY_MAX, "the row that has lost is an incident", |_| {
        let kept = a.sql("select owner from public.cart where id = 3")?;
        ensure!(kept == b.sql("select owner from public.cart where id = 3")?);
        let lost = if kept == "cart of a" { "b" } else { "a" };
        let mut incidents =
            a.sql("select string_agg(lost_row::jsonb::text, ' ') from pgaa.incident")?;
        for id in a
            .sql("select id from pgaa.incident where kind = 'conflict'")?
            .lines()
        {
            incidents += &a.order(&["conflict", "show", id])?;
        }
        ensure!(
            incidents.contains(&format!("cart of {lost}")),
            "{incidents}"
        );
        Ok(())
    })?;
    Ok(())
}

#[test]
fn a_founder_with_unlogged_data_shares_it() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        a.configure_agent(&cluster.config(1))?;
        cluster.provision(&[a])?;
        a.start_postgres()?;
        cluster.eventually(seconds(30), "a has a database", |_| {
            a.sql_in("postgres", "create database shop").map(drop)
        })?;
        a.sql(
            "create unlogged table public.visit (n int); insert into public.visit values (1), (1)",
        )?;
        a.start_agent()?;
        cluster.eventually(ASSEMBLY_MAX, "a is ready", |it| it.assembled_among(&[a]))?;
        grow(cluster, 1, &[b], &all)?;
        await_admin_answer(cluster, &all, "select count(*) from public.visit", "2")?;
        await_ok(cluster, &all)
    })
}
