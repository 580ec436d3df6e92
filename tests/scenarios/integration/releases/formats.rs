//! An agent meets a database of another version.

use super::{
    FIRST_RELEASE, await_health, has_schema_of, install, own_schema, refuses_to_start, set_up,
    upgrade_stopped,
};
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::command::server_file;
use pgaa_harness::scenario::{play, play_unstarted};
use std::fs;

#[test]
fn functions_are_reinstalled_when_they_differ_and_only_then() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let restart = || {
            a.stop_agent()?;
            a.start_agent()?;
            cluster.await_assembly(ASSEMBLY_MAX)
        };
        let writers = "select distinct xmin::text from pg_proc
            where pronamespace = 'pgaa'::regnamespace and proname <> 'changes_before_lease'";
        let (fresh, installed_by) = (own_schema(a)?, a.sql(writers)?);
        restart()?;
        ensure!(a.sql(writers)? == installed_by, "they were written again");
        a.sql_here(
            "create or replace function pgaa.range_width(type oid) returns int8 language sql as 'select 1'",
        )?;
        restart()?;
        ensure!(own_schema(a)? == fresh, "the function is still wrong");
        ensure!(
            a.sql(writers)?.lines().count() == 1,
            "a function has no file"
        );
        Ok(())
    })
}

#[test]
fn an_agent_that_is_too_old_changes_nothing() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.stop_agent()?;
        a.sql_here(
            "insert into pgaa.migration values (999, 'later');
             alter function pgaa.range_width stable;
             grant execute on function pgaa.range_width to public",
        )?;
        let contents = || anyhow::Ok((own_schema(a)?, a.sql("table pgaa.heartbeat")?));
        let before = contents()?;
        refuses_to_start(cluster, a, &["too old"])?;
        // The server starts after the agent.
        a.stop_postgres()?;
        a.start_agent()?;
        cluster.eventually(seconds(30), "the agent answers", |_| a.status().map(drop))?;
        a.start_postgres()?;
        cluster.eventually(seconds(30), "status says why nothing happens", |_| {
            let report = serde_json::to_string(&a.status()?)?;
            ensure!(report.contains("too old"), "{report}");
            Ok(())
        })?;
        a.stop_agent()?;
        ensure!(contents()? == before, "the database was changed");
        a.stop_postgres()?;
        server_file(&a.file("state/format.json"), "999", 0o600)?;
        refuses_to_start(cluster, a, &["too old"])
    })
}

/// The second release fails in migration 12 on a database of the first.
#[test]
fn an_upgrade_that_has_failed_in_an_earlier_release_continues() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        set_up(cluster, a, FIRST_RELEASE, 1)?;
        b.configure_agent(&cluster.config(1))?;
        cluster.boot(&[a])?;
        cluster.eventually(ASSEMBLY_MAX, "a is ready", |c| c.assembled_among(&[a]))?;
        a.stop_agent()?;
        install(a, "e6dc4b3")?;
        let text = fs::read_to_string(a.config_file())?.replace("\nexpect", "\nbootstrap_expect");
        server_file(&a.config_file(), &text, 0o644)?;
        a.start_agent()?;
        cluster.eventually(seconds(60), "migration 12 fails", |_| {
            ensure!(a.agent_log().contains("refused 0012"));
            Ok(())
        })?;
        upgrade_stopped(cluster, &[a])?;
        a.order(&["config", "set", "cluster.wanted_nodes=2"])?;
        cluster.boot(&[b])?;
        await_health(cluster, &[a, b])?;
        cluster
            .eventually(seconds(30), "both have one schema", |_| has_schema_of(a, b))
            .map(drop)
    })
}
