//! Rows under a foreign replication origin reach all nodes, so `docs/move-in.md` works as written.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::{as_server_in, run, server_file};
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::server::SERVER_BIN;

const GUIDE: &str = include_str!("../../../../docs/move-in.md");

const SUMS: &str = "
    select (select sum(abalance) from pgbench_accounts), (select sum(bbalance) from pgbench_branches), count(*), sum(delta)
      from pgbench_history";

/// Runs the commands of these steps on a member.
fn follow(node: &Node, source: &Node, steps: std::ops::RangeInclusive<usize>) -> Result<()> {
    let mut script = format!(
        "pgaa-agent() {{ '{}' --socket '{}' \"$@\"; }}\n",
        node.agent_program().display(),
        node.agent_socket().display()
    );
    for step in steps {
        let section = GUIDE.split("\n## ").nth(step).context("no such step")?;
        script += section
            .split("```")
            .nth(1)
            .and_then(|it| it.strip_prefix("sh"))
            .context("no commands")?;
    }
    server_file(&node.file("steps.sh"), &script, 0o644)?;
    let mut shell = as_server_in(node.namespace(), "timeout");
    shell
        .args(["200", "bash", "-euo", "pipefail"])
        .arg(node.file("steps.sh"));
    shell
        .env("PATH", format!("{SERVER_BIN}:/usr/bin:/bin"))
        .env(
            "SOURCE",
            format!("host={} user=postgres dbname={DATABASE}", source.address()),
        )
        .env(
            "MESH",
            format!("host={} dbname={DATABASE}", node.file("sock").display()),
        );
    run(&mut shell).map(drop)
}

#[test]
fn a_running_database_moves_in_while_the_mesh_grows() -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, joiner, source] = cluster.each()?;
        for node in [a, b, joiner] {
            node.configure_agent(&cluster.config(2))?;
        }
        source.amend(
            "postgresql.conf",
            "listen_addresses = '*'\nwal_level = logical\n",
        )?;
        source.amend("pg_hba.conf", "host all all 10.77.0.0/24 trust\n")?;
        source.start_postgres()?;
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two nodes are ready", |it| {
            it.assembled_among(&[a, b])
        })?;
        source.sql_in("postgres", &format!("create role {APPLICATION} login"))?;
        source.sql_in(
            "postgres",
            &format!("create database {DATABASE} owner {APPLICATION}"),
        )?;
        run(source
            .application(source, "pgbench")
            .args(["--initialize", "--quiet"]))?;
        source.application_sql(
            "create table note (id serial primary key); insert into note select from generate_series(1, 50);
             create table tag (name text); alter table tag replica identity full; insert into tag values ('a'), ('b')",
        )?;
        let mut pgbench = source.application(source, "pgbench");
        pgbench.args(["--time=600", "--rate=50", "--no-vacuum"]);
        let load = Daemon::spawn("pgbench", &mut pgbench, &source.file("pgbench.log"))?;

        follow(a, source, 1..=3)?;
        cluster.boot(&[joiner])?;
        follow(a, source, 4..=4)?;
        source.application_sql(
            "update tag set name = 'c' where name = 'a'; delete from note where id = 1",
        )?;
        let members = [a, b, joiner];
        cluster.eventually(ASSEMBLY_MAX, "a node has joined", |it| {
            it.assembled_among(&members)
        })?;
        // The subscription resumes exactly where it was.
        a.kill9_postmaster()?;
        a.start_postgres()?;
        cluster.eventually(RECOVERY_MAX, "it is back", |it| {
            it.assembled_among(&members)
        })?;
        load.signal(Signal::SIGKILL)?;
        await_answer(
            cluster,
            &[source],
            "select count(*) from pg_stat_activity where application_name = 'pgbench'",
            "0",
        )?;
        follow(a, source, 5..=7)?;

        let written = source.application_sql("select count(*) from pgbench_history")?;
        ensure!(written != "0", "the load has written nothing");
        await_answer(cluster, &members, SUMS, &source.application_sql(SUMS)?)?;
        await_answer(
            cluster,
            &members,
            "select string_agg(name, '' order by name) from tag",
            "bc",
        )?;
        for node in members {
            node.application_sql("insert into note default values")?;
        }
        await_answer(
            cluster,
            &members,
            "select count(*), min(id) from note",
            "52|2",
        )?;
        for node in members {
            let repairs = node.sql("select count(*) from pgaa.repairs")?;
            ensure!(repairs == "0", "{}: {repairs} repairs", node.name());
        }
        Ok(())
    })
}

#[test]
fn rows_arrive_although_their_origin_is_gone_before_they_are_sent() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.application_sql("create table item (id int primary key, name text)")?;
        cluster.await_schema(a)?;
        b.application_sql("insert into item values (1, 'first')")?;
        await_answer(cluster, &[a], "select count(*) from item", "1")?;
        b.stop_postgres()?;
        a.sql("select pg_replication_origin_create('importer')")?;
        a.sql(
            "select pg_replication_origin_session_setup('importer'), pg_replication_origin_xact_setup('0/7', '2020-01-01');
             insert into item select generate_series(2, 100); update item set name = 'imported' where id = 1",
        )?;
        // A join would give its number to an origin of the mesh.
        cluster.eventually(RECOVERY_MAX, "the origin is dropped", |_| {
            a.sql("select pg_replication_origin_drop('importer'), pg_replication_origin_create('pgaa_next')").map(drop)
        })?;
        b.start_postgres()?;
        await_answer(
            cluster,
            &[a, b],
            "select count(*), min(name) from item",
            "100|imported",
        )?;
        ensure!(b.sql("select count(*) from pgaa.repairs")? == "0");
        Ok(())
    })
}
