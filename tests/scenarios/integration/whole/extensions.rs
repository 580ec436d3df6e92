//! Debian's PostGIS, pg_partman and pg_cron work as on one server.

use crate::home::{HOME_MODE, await_home};
use crate::keyless::await_ok;
use crate::verify::verify;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

const SCHEDULERS: &str = "
    shared_preload_libraries = 'pg_cron, pg_partman_bgw'
    cron.database_name = 'shop'
    cron.use_background_workers = on
    cron.max_running_jobs = 2
    pg_partman_bgw.dbname = 'shop'
    pg_partman_bgw.role = 'postgres'
    pg_partman_bgw.interval = 2";

const EXTENSIONS: &str = "
    create extension postgis; create extension postgis_topology; create extension pg_cron;
    create schema partman; create extension pg_partman schema partman;
    grant all on schema partman, cron to app; grant all on all tables in schema partman to app;
    insert into public.spatial_ref_sys (srid, proj4text) values (990001, '+proj=tmerc +lon_0=9 +x_0=500000 +ellps=GRS80 +units=m')";

/// pg_partman 5 has other parameters than 4.
const TABLES: &str = "
    create table parcel (id int primary key, g geometry(point, 990001));
    insert into parcel values (1, 'SRID=990001;POINT(500000 0)');
    create index on parcel using gist (st_transform(g, 4326));
    create table tick (node text default current_setting('cluster_name'), at timestamptz default now());
    create table event (id bigint primary key) partition by range (id);
    select partman.create_parent('public.event', 'id', p_interval => '100', p_premake => 1,
               p_type => case when extversion < '5' then 'native' else 'range' end) from pg_extension where extname = 'pg_partman'";

const STATE: &str = "
    select (select round(st_x(st_transform(g, 4326))) from parcel), (select count(*) from partman.part_config),
           (select string_agg(name, ' ' order by name) from topology.topology), (select count(*) from cron.job)";

fn boot(cluster: &Cluster, settings: &str, new: &[&Node], all: &[&Node]) -> Result<()> {
    for node in new {
        node.configure_agent(&cluster.config(2))?;
        node.amend_agent(settings)?;
        node.amend(
            "postgresql.conf",
            &format!("{SCHEDULERS}\ncluster_name = '{}'", node.name()),
        )?;
    }
    cluster.boot(new)?;
    cluster.eventually(ASSEMBLY_MAX, "they are a mesh", |it| {
        it.assembled_among(all)
    })?;
    // pg_partman's launcher can pause for ten minutes if its database is missing when it starts.
    for node in new {
        node.stop_postgres()?;
        node.start_postgres()?;
    }
    cluster
        .eventually(ASSEMBLY_MAX, "they are a mesh", |it| {
            it.assembled_among(all)
        })
        .map(drop)
}

fn used_on_all_nodes_through_a_join_and_a_failover(settings: &str) -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        boot(cluster, settings, &[a, b], &[a, b])?;
        let home = await_home(cluster, &[a, b])?;
        let other = if home.name() == a.name() { b } else { a };
        // With one writer the second node only reads.
        let writer = if settings.is_empty() { other } else { home };
        home.sql(EXTENSIONS)?;
        cluster.await_schema_on(home, &[a, b])?;
        let topology = |node: &Node, name: &str| {
            node.sql(&format!(
                "set search_path = public, topology; select createtopology('{name}', 990001);
                 select topogeo_addlinestring('{name}', 'SRID=990001;LINESTRING(0 0, 1 1)')"
            ))
        };
        topology(home, "roads")?;
        topology(writer, "rivers")?;
        writer.application_sql(TABLES)?;
        writer.application_sql(
            "select cron.schedule('* * * * *', 'insert into tick default values')",
        )?;
        await_answer(cluster, &[a, b], STATE, "9|1|rivers roads|1")?;
        writer.application_sql("insert into event values (150)")?;
        let partitions = "select count(*) from pg_inherits where inhparent = 'event'::regclass";
        await_answer(cluster, &[a, b], partitions, "4")?;

        boot(cluster, settings, &[c], &all)?;
        await_answer(cluster, &[c], STATE, "9|1|rivers roads|1")?;
        let await_tick = |of: &Node, nodes: &[&Node]| {
            let has_run = format!(
                "select count(*) > 0 from public.tick where node = '{}'",
                of.name()
            );
            cluster.eventually(RECOVERY_MAX * 2, "the job runs", |_| {
                ensure!(
                    nodes
                        .iter()
                        .all(|node| node.sql(&has_run).is_ok_and(|it| it == "t"))
                );
                Ok(())
            })
        };
        await_tick(home, &all)?;
        await_ok(cluster, &all)?;
        let report = verify(c, &["--no-throttle"])?;
        ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
        ensure!(
            report
                .tables
                .iter()
                .any(|it| it.table == "public.spatial_ref_sys" && it.rows == 1),
            "{report:?}"
        );

        home.kill9_agent()?;
        home.kill9_postmaster()?;
        let next = await_home(cluster, &[other, c])?;
        next.application_sql("insert into event values (250)")?;
        topology(if settings.is_empty() { c } else { next }, "walls")?;
        await_answer(cluster, &[other, c], partitions, "5")?;
        await_answer(cluster, &[other, c], STATE, "9|1|rivers roads walls|1")?;
        await_tick(next, &[other, c])?;
        let runs = c.sql("select count(distinct node), count(*) - count(distinct date_trunc('minute', at)) from public.tick")?;
        ensure!(runs == "2|0", "nodes and repeated runs: {runs}");
        Ok(())
    })
}

#[test]
fn extensions_work_where_every_node_writes() -> Result<()> {
    used_on_all_nodes_through_a_join_and_a_failover("")
}

#[test]
fn extensions_work_with_one_writer() -> Result<()> {
    used_on_all_nodes_through_a_join_and_a_failover(HOME_MODE)
}

/// The home dies just before a minute begins, and its successor hands over within that minute.
#[test]
fn a_job_that_is_due_while_the_home_moves_runs_once() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all: [&Node; 3] = cluster.each()?;
        for node in all {
            node.amend("postgresql.conf", SCHEDULERS)?;
        }
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let home = await_home(cluster, &all)?;
        home.sql("create extension pg_cron; grant usage on schema cron to app")?;
        cluster.await_schema(home)?;
        cluster.change_schema("create table tick (job text)")?;
        // Job -2 was due before it existed, job 0 is due next, and job 1 a minute later.
        let due = home.application_sql("select date_trunc('minute', now() + '65 s')")?;
        home.application_sql(&format!(
            "select cron.schedule(to_char(('{due}'::timestamptz + g * interval '1 min') at time zone 'UTC', 'MI HH24 * * *'),
                                  format('insert into tick values (%s)', g)) from generate_series(-2, 1) g where g <> -1"
        ))?;
        await_answer(cluster, &all, "select count(*) from cron.job", "3")?;
        let until_due = format!("select pg_sleep_until('{due}'::timestamptz - interval '1 s')");
        home.sql_patiently(&until_due)?;
        home.kill9_all()?;
        let rest = Vec::from_iter(all.into_iter().filter(|it| it.name() != home.name()));
        let ticks = "select string_agg(job, ' ' order by job) from tick";
        await_answer(cluster, &rest, ticks, "0")?;
        let next = await_home(cluster, &rest)?;
        let last = rest.iter().find(|it| it.name() != next.name());
        next.order(&["home", "move", last.context("no third node")?.name()])?;
        next.sql_patiently(&format!(
            "select pg_sleep_until('{due}'::timestamptz + interval '1 min')"
        ))?;
        await_answer(cluster, &rest, ticks, "0 1")
    })
}

#[test]
fn a_job_that_is_created_while_the_scheduler_catches_up_does_not_run_early() -> Result<()> {
    play_unstarted(1, |cluster| {
        let all @ [a] = cluster.each()?;
        a.amend("postgresql.conf", SCHEDULERS)?;
        cluster.boot(&all)?;
        await_home(cluster, &all)?;
        a.sql("create extension pg_cron; create table public.tick (job text)")?;
        a.stop_postgres()?;
        a.start_postgres()?;
        await_home(cluster, &all)?;
        let has_started =
            "select count(*) from pg_stat_activity where application_name = 'pg_cron scheduler'";
        await_admin_answer(cluster, &all, has_started, "1")?;
        // Without a job or a run on record, it goes through the last five minutes, at one minute per second.
        a.sql(
            "select cron.schedule(to_char(now() at time zone 'UTC', 'MI HH24 * * *'), 'insert into public.tick values (0)');
             select cron.schedule('* * * * *', 'insert into public.tick values (1)')",
        )?;
        await_admin_answer(cluster, &all, "select count(*) > 0 from public.tick", "t")?;
        a.sql("select pg_sleep(5)")?;
        let ticks = a.sql("select job from public.tick")?;
        ensure!(ticks == "1", "{ticks}");
        Ok(())
    })
}

#[test]
fn each_node_runs_a_script_itself_and_only_dumped_rows_are_compared() -> Result<()> {
    pgaa_harness::scenario::play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        // Its script fills three tables from their sequences.
        a.sql("create extension address_standardizer_data_us")?;
        cluster.await_schema(a)?;
        let words = "select count(*) filter (where is_custom), md5(string_agg(id || word, '' order by id) filter (where not is_custom)) from us_gaz";
        let shipped = a.sql(&words.replace("us_gaz", "public.us_gaz"))?;
        for node in all {
            node.sql(&format!(
                "insert into public.us_gaz (seq, word, stdword, token) values (1, '{0}', '{0}', 1)",
                node.name()
            ))?;
        }
        a.sql("grant select on public.us_gaz to app")?;
        await_answer(cluster, &all, words, &shipped.replacen('0', "2", 1))?;
        b.sql_unsent("delete from public.us_gaz where id = 1 or word = 'a'")?;
        let report = verify(a, &["--repair", "--from", "a", "us_gaz"])?;
        ensure!(
            report.tables.iter().map(|it| it.different.len()).eq([1]),
            "{report:?}"
        );
        await_answer(
            cluster,
            &all,
            "select count(*) from us_gaz where is_custom",
            "2",
        )?;
        ensure!(a.sql("select count(*) from pgaa.conflict_history")? == "0");

        a.create_database("second")?;
        cluster.eventually(
            RECOVERY_MAX * 2,
            "all commands name the second database",
            |_| {
                for command in ["status", "verify", "doctor"] {
                    let text = String::from_utf8_lossy(&a.ask(&[command])?.stdout).into_owned();
                    ensure!(
                        text.contains("1 other database") && text.contains("second"),
                        "{text}"
                    );
                }
                Ok(())
            },
        )?;
        a.sql("drop extension address_standardizer_data_us")?;
        cluster.await_schema(a)?;
        await_ok(cluster, &all)
    })
}
