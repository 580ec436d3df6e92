//! Prefetchers read the pages of the next rows while the worker waits for the disk, and do nothing else.

use super::play_with;
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;

/// Each row has a page of its own. `step` is its place in [`UPDATE`], which jumps so that the kernel can't read ahead.
const SCHEMA: &str = "
    create function trace(int) returns bool language plpgsql immutable as $$ begin
        raise warning 'user code in %', (select backend_type from pg_catalog.pg_stat_activity where pid = pg_catalog.pg_backend_pid() and backend_type ~ 'prefetcher');
        return true; end $$;
    create domain traced as int check (value <> 7 or public.trace(value));
    create table item (id int primary key, step int, n int default 0, tags traced[], pad char(700) default '') with (fillfactor = 10, autovacuum_enabled = off);
    create index item_n on item (n); create index on item (tags); create index on item ((id <> 7 or public.trace(id)));
    create table other (id int primary key);
    insert into item (id, step) select i, i * 1237 % 3000 from generate_series(0, 2999) as i";

/// The rows of the steps around 700 have a value that would run the user's function.
const UPDATE: &str = "do $$ declare one record; begin for one in select id, step from item order by step loop
        update item set n = n + 1, tags = case when one.step / 10 = 70 then '{7}'::traced[] end where id = one.id;
        if one.step = 650 then insert into other values (1) on conflict (id) do update set id = 1; end if;
    end loop; end $$";

const PREFETCHERS: &str = "pg_stat_activity where backend_type = 'pgaa prefetcher'";

/// Starts a node's server with empty caches, which can hold the whole table.
fn restart_cold(cluster: &Cluster, node: &Node) -> Result<()> {
    node.sql("alter system set shared_buffers = '128MB'")?;
    node.stop_postgres()?;
    node.evict_files()?;
    node.start_postgres()?;
    await_answer(cluster, &[node], "select 1", "1")
}

/// How many of the rows with these steps have their page in the server's buffers. It doesn't read the table.
fn cached(steps: &str) -> String {
    format!(
        "select count(*) from pg_buffercache where relfilenode = pg_relation_filenode('item') and relforknumber = 0
            and reldatabase = (select oid from pg_database where datname = current_database()) and relblocknumber * 1237 % 3000 between {steps}"
    )
}

fn log_lines(node: &Node, words: &str) -> Result<usize> {
    let mut count = 0;
    for entry in std::fs::read_dir(node.data_directory().join("log"))? {
        count += String::from_utf8_lossy(&std::fs::read(entry?.path())?)
            .matches(words)
            .count();
    }
    Ok(count)
}

#[test]
fn pages_are_read_a_bounded_distance_ahead_without_a_trace() -> Result<()> {
    play_with(SCHEMA, |cluster, [a, b]| {
        a.sql("create extension pg_buffercache")?;
        cluster.await_schema_on(a, &[a, b])?;
        restart_cold(cluster, b)?;
        // The worker stops after 650 rows, and a prefetcher that waited for this lock would stay.
        let holder = Session::open(b)?;
        holder.query("begin; lock table other")?;
        a.application_sql(UPDATE)?;
        let blocked = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and backend_type ~ 'apply'";
        await_admin_answer(cluster, &[b], blocked, "1")?;
        await_admin_answer(cluster, &[b], &cached("651 and 850"), "200")?;
        await_admin_answer(
            cluster,
            &[b],
            &format!("select count(*) from {PREFETCHERS}"),
            "0",
        )?;
        ensure!(b.sql(&cached("920 and 2999"))? == "0");

        holder.query("commit")?;
        await_answer(
            cluster,
            &[b],
            "select sum(n), count(tags) from item",
            "3000|10",
        )?;
        await_admin_answer(
            cluster,
            &[b],
            &format!("select count(*) from {PREFETCHERS}"),
            "0",
        )?;
        ensure!(
            b.sql("select idx_scan from pg_stat_user_indexes where indexrelname = 'item_n'")?
                == "0"
        );
        ensure!(
            log_lines(b, "user code in <NULL>")? > 0 && log_lines(b, "user code in pgaa")? == 0
        );
        Ok(())
    })
}

#[test]
fn cached_pages_need_no_prefetcher_and_a_killed_one_costs_no_row() -> Result<()> {
    play_with(SCHEMA, |cluster, [a, b]| {
        restart_cold(cluster, b)?;
        let holder = Session::open(b)?;
        holder.query("begin; lock table other")?;
        a.application_sql(UPDATE)?;
        let killed = format!("select count(pg_terminate_backend(pid)) > 0 from {PREFETCHERS}");
        await_admin_answer(cluster, &[b], &killed, "t")?;
        holder.query("commit")?;
        await_answer(cluster, &[b], "select sum(n) from item", "3000")?;

        // The first of these rounds spends what is left of the stalls.
        for sum in ["6000", "9000"] {
            await_admin_answer(
                cluster,
                &[b],
                &format!("select count(*) from {PREFETCHERS}"),
                "0",
            )?;
            a.application_sql(UPDATE)?;
            await_answer(cluster, &[b], "select sum(n) from item", sum)?;
        }
        ensure!(b.sql(&format!("select count(*) from {PREFETCHERS}"))? == "0");

        let setting = "parameters.pgaa.max_prefetch_workers=24";
        run(&mut a.agent_command(&["config", "set", setting]))?;
        await_answer(cluster, &[a, b], "show pgaa.max_prefetch_workers", "24")
    })
}
