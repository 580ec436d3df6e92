//! `REFRESH MATERIALIZED VIEW` on one node gives the view its rows on all.

use crate::keyless::await_ok;
use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::server::SERVER_MAJOR;
use std::thread;

/// `doubled` is older than the view that it reads. `checked()` needs the search path of whoever refreshes.
const SCHEMA: &str = "
    create schema shop;
    create table shop.sale (id int primary key, amount int);
    create function shop.checked() returns bigint language plpgsql as $$ begin
        if current_user <> 'app' then raise 'runs as %', current_user; end if;
        return (select sum(amount) from sale);
    end $$;
    create view indirect as select 0::bigint as total;
    create materialized view doubled as select 2 * total as total from indirect with no data;
    create materialized view total as select 1 as id, sum(amount) as total from shop.sale with no data;
    create unique index on total (id);
    create or replace view indirect as select total from total;
    create materialized view session as select shop.checked(), to_char(to_timestamp(0), 'HH24') as hour with no data;
    create function refresh_all() returns void language plpgsql as $$ begin
        refresh materialized view total; refresh materialized view doubled;
    end $$";

fn await_idle(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let is_idle = |node: &&Node| {
        let left = node.sql("select count(*) from pgaa.view_refresh")?;
        ensure!(left == "0", "{} has {left} requests", node.name());
        Ok(())
    };
    cluster
        .eventually(seconds(60), "all requests are served", |_| {
            nodes.iter().try_for_each(is_idle)
        })
        .map(drop)
}

fn await_total(cluster: &Cluster, nodes: &[&Node], total: u32) -> Result<()> {
    let (once, twice) = (format!("(1,{total})"), format!("({})", 2 * total));
    await_rows(cluster, nodes, &[("total", &once), ("doubled", &twice)])
}

#[test]
fn a_refresh_reaches_all_nodes_also_from_one_that_is_cut_off() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(2))?;
        }
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two are ready", |c| {
            c.assembled_among(&[a, b])
        })?;
        a.application_sql(SCHEMA)?;
        // Since PostgreSQL 17 a refresh doesn't have the session's search path.
        if !matches!(&*SERVER_MAJOR, "15" | "16") {
            a.application_sql("alter function shop.checked() set search_path = shop")?;
        }
        a.application_sql("insert into shop.sale values (1, 1); select refresh_all()")?;
        await_total(cluster, &[a, b], 1)?;
        cluster.boot(&[c])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        await_total(cluster, &all, 1)?;
        b.application_sql("set search_path = shop; set timezone = 'Asia/Tokyo'; refresh materialized view public.session")?;
        await_rows(cluster, &all, &[("session", "(1,09)")])?;

        a.application_sql("insert into shop.sale values (2, 2)")?;
        a.application_sql("begin; select refresh_all(); rollback")?;
        a.application_sql("refresh materialized view session with no data")?;
        cluster.eventually(seconds(30), "the view is empty", |_| {
            c.refuses("table session", "has not been populated")
        })?;
        await_idle(cluster, &all)?;
        await_total(cluster, &all, 1)?;

        // The last request for `total` is later than that for the view that reads it.
        cluster.net.isolate(c.name())?;
        c.application_sql("insert into shop.sale values (3, 4); select refresh_all(); refresh materialized view total")?;
        await_total(cluster, &[c], 7)?;
        cluster.net.heal()?;
        await_total(cluster, &all, 7)?;

        // The others rename a view while its request can't reach them.
        await_idle(cluster, &all)?;
        cluster.net.isolate(c.name())?;
        c.application_sql("insert into shop.sale values (4, 8); select refresh_all()")?;
        a.application_sql("alter materialized view doubled rename to twice")?;
        cluster.net.heal()?;
        await_rows(cluster, &all, &[("twice", "(30)")])?;
        cluster.change_schema("alter materialized view twice rename to doubled")?;

        // The request waits for a row that its author had.
        cluster.net.cut(b.name(), c.name())?;
        b.application_sql("insert into shop.sale values (5, 16)")?;
        await_rows(
            cluster,
            &[a],
            &[("(select count(*) from shop.sale)", "(5)")],
        )?;
        a.application_sql("insert into shop.sale values (6, 32); select refresh_all()")?;
        await_total(cluster, &[c], 63)?;
        cluster.net.heal()?;
        await_total(cluster, &all, 63)?;

        // A new view reads one whose refresh is still queued. Another one is dropped.
        a.application_sql(
            "insert into shop.sale values (7, 64); select refresh_all();
             create materialized view copied as table total; drop materialized view doubled",
        )?;
        await_rows(cluster, &all, &[("copied", "(1,127)")])?;
        await_idle(cluster, &all)?;
        await_ok(cluster, &all)
    })
}

/// Waits for an advisory lock, so a test decides how long a refresh takes.
const SLOW: &str = "
    create table item (id int primary key);
    create unlogged table divisor as select 1 as value;
    create materialized view share as
        select 1 as id, pg_advisory_xact_lock_shared(7)::text as waited,
               (select count(*) from item) / coalesce((select min(value) from divisor), 1) as items;
    create unique index on share (id)";

fn await_advisory(cluster: &Cluster, node: &Node, granted: bool) -> Result<()> {
    let query = format!(
        "select count(*) from pg_locks where locktype = 'advisory' and objid = 7 and granted = {granted}"
    );
    cluster
        .eventually(seconds(30), "the lock is requested", |_| {
            ensure!(node.sql(&query)? != "0");
            Ok(())
        })
        .map(drop)
}

#[test]
fn a_slow_or_failing_refresh_holds_up_neither_readers_nor_the_stream() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SLOW)?;
        let await_items = |rows| await_rows(cluster, &all, &[("(select items from share)", rows)]);
        thread::scope(|scope| {
            scope.spawn(|| b.application_sql("select pg_advisory_lock(7), pg_sleep(100)"));
            let meanwhile = || {
                await_advisory(cluster, b, true)?;
                a.application_sql("insert into item values (1); refresh materialized view share")?;
                await_advisory(cluster, b, false)?;
                ensure!(
                    b.application_sql("set lock_timeout = 100; select items from share")? == "0"
                );
                a.application_sql("truncate item; insert into item values (2)")?;
                await_rows(cluster, &[b], &[("item", "(2)")])
            };
            let outcome = meanwhile();
            b.sql("select pg_terminate_backend(pid) from pg_stat_activity where query like 'select pg_advisory_lock(7)%'")?;
            outcome
        })?;
        await_items("(1)")?;

        b.application_sql("insert into divisor values (0)")?;
        a.application_sql("insert into item values (3); refresh materialized view share")?;
        cluster.eventually(seconds(60), "status tells of it", |_| {
            b.tells("refresh_failed", "public.share")?;
            b.tells("refresh_failed", "division by zero")
        })?;
        b.application_sql("delete from divisor")?;
        await_items("(2)")?;

        // The other node refuses a row of the transaction.
        b.sql_here("alter table item add check (id < 4)")?;
        a.application_sql(
            "refresh materialized view share with no data; insert into item values (4)",
        )?;
        cluster.eventually(seconds(60), "the view is empty", |_| {
            ensure!(
                b.agent_log()
                    .contains("can't be written here: 1, in public.item"),
                "no row was refused"
            );
            b.refuses("table share", "has not been populated")
        })?;
        await_idle(cluster, &all)
    })
}
