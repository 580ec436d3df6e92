//! `status` names a fault while it lasts, and no longer when it is corrected.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::session::Session;
use std::fs;

/// Waits until one of the nodes reports this code with these words.
pub fn await_finding(cluster: &Cluster, nodes: &[&Node], code: &str, words: &str) -> Result<()> {
    let is_reported = |_: &Cluster| {
        nodes
            .iter()
            .map(|it| it.tells(code, words))
            .reduce(Result::or)
            .unwrap_or(Ok(()))
    };
    cluster
        .eventually(seconds(120), code, is_reported)
        .map(drop)
}

/// Waits until none of the nodes reports this code.
pub fn await_no_finding(cluster: &Cluster, nodes: &[&Node], code: &str) -> Result<()> {
    let has_ended = |node: &&Node| {
        let findings = node.status()?.findings;
        ensure!(findings.iter().all(|it| it.code != code), "{findings:?}");
        Ok(())
    };
    cluster
        .eventually(seconds(120), &format!("{code} ends"), |_| {
            nodes.iter().try_for_each(has_ended)
        })
        .map(drop)
}

#[test]
fn status_follows_faults_of_the_schema() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table t (id int primary key, v int);
             create function pass() returns trigger language plpgsql as 'begin return new; end';
             create trigger pass before insert on t for each row execute function pass();
             alter table t enable always trigger pass",
        )?;
        await_finding(cluster, &[b], "replica_trigger", "pass ON public.t")?;
        cluster.change_schema("alter table t enable trigger pass")?;
        await_no_finding(cluster, &all, "replica_trigger")?;

        // A concurrent build waits for older snapshots.
        let reader = Session::open(b)?;
        reader.query("begin isolation level repeatable read; select")?;
        a.application_sql("create index concurrently by_v on t (v)")?;
        await_finding(cluster, &[b], "index_progress", "index on public.t")?;
        reader.query("commit")?;
        await_no_finding(cluster, &all, "index_progress")?;

        b.sql_here("alter table t alter v set default 1")?;
        await_finding(cluster, &all, "schema_differs", "public.t")?;
        b.sql_here("alter table t alter v drop default")?;
        await_no_finding(cluster, &all, "schema_differs")?;

        b.kill9_all()?;
        await_finding(cluster, &[a], "schema_refused", "the schema can't change")?;
        cluster.boot(&[b])?;
        await_no_finding(cluster, &[a], "schema_refused")
    })
}

#[test]
fn status_follows_faults_of_the_server() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.provision(&all)?;
        all.iter().try_for_each(|it| it.start_postgres())?;
        cluster.eventually(seconds(30), "the server has started", |_| {
            a.sql_in("postgres", "select").map(drop)
        })?;
        a.sql_in(
            "postgres",
            "select pg_create_physical_replication_slot('other_' || n)
             from generate_series(1, current_setting('max_replication_slots')::int) n",
        )?;
        all.iter().try_for_each(|it| it.start_agent())?;
        await_finding(
            cluster,
            &[a],
            "action_failed",
            "replication slots are in use",
        )?;
        a.sql("select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name like 'other%'")?;
        cluster.await_assembly(RECOVERY_MAX)?;
        await_no_finding(cluster, &all, "action_failed")?;

        let original = fs::read_to_string(b.config_file())?;
        let restart_with = |settings: &str| {
            b.stop_agent()?;
            fs::write(
                b.config_file(),
                original.replace("[postgres]\n", &format!("[postgres]\n{settings}\n")),
            )?;
            b.start_agent()
        };
        b.stop_postgres()?;
        restart_with(&format!("config_dir = {:?}", b.file("missing/main")))?;
        await_finding(cluster, &[b], "data_unusable", "without its configuration")?;
        restart_with("")?;
        b.start_postgres()?;
        await_no_finding(cluster, &all, "data_unusable")
    })
}
