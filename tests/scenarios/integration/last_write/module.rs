//! Applications don't notice the server module, and a node works without it.

use super::await_rows;
use crate::findings::{await_finding, await_no_finding};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::command::run;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_postgres::instance::library::shipped_with;

const TABLE: &str =
    "create table t (id int primary key, v int); insert into t values (1, 1), (2, 2)";

const KEYLESS: &str = "create table own (v int); create table theirs (v int);
    insert into own values (1); insert into theirs values (1)";

const OWN_TRIGGER: &str = "
    create function negate() returns trigger language plpgsql as 'begin new.v := -new.v; return new; end';
    create trigger negate before update on t for each row execute function negate()";

#[test]
fn a_table_with_a_primary_key_has_no_trigger_of_ours() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let triggers =
            "select count(*) from pg_trigger where tgrelid = 't'::regclass and tgname ~ 'pgaa'";
        ensure!(a.application_sql(&format!("{TABLE}; {triggers}"))? == "0");
        // A row that was locked for a trigger passes the lock on to its new version.
        ensure!(a.application_sql("update t set v = 3 where id = 1 returning xmax")? == "0");
        a.application_sql(OWN_TRIGGER)?;
        ensure!(a.application_sql("update t set v = 3 where id = 1 returning v")? == "-3");
        // ExecutorStart raises this error.
        a.refuses(
            "do 'begin perform from pg_authid; end'",
            "denied for table pg_authid\nCONTEXT:  SQL statement",
        )?;
        let dump = run(a
            .application(a, "pg_dump")
            .args(["--schema-only", "--table=t"]))?;
        ensure!(dump.contains("negate") && !dump.contains("pgaa"), "{dump}");
        Ok(())
    })
}

#[test]
fn a_server_that_never_had_the_module_refuses_schema_changes() -> Result<()> {
    play_unstarted(1, |cluster| {
        let [a] = cluster.each()?;
        shipped_with(a.agent_program())
            .iter()
            .try_for_each(std::fs::remove_file)?;
        a.configure_agent(&cluster.config(1))?;
        cluster.boot(&[a])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.tells("module_missing", "server module")?;
        a.refuses(TABLE, "server module")?;
        ensure!(a.sql("select to_regclass('t')")?.is_empty());
        Ok(())
    })
}

#[test]
fn a_node_that_loses_the_module_replicates_rows_and_says_so() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(TABLE)?;
        cluster.change_schema(KEYLESS)?;
        cluster.eventually(seconds(20), "b requires the module", |_| {
            ensure!(b.sql("show session_preload_libraries")?.contains("pgaa.so"));
            Ok(())
        })?;
        b.sql("alter system set shared_preload_libraries = pglogical")?;
        b.stop_postgres()?;
        b.start_postgres()?;
        cluster.eventually(RECOVERY_MAX, "b reports it", |_| {
            b.tells("module_missing", "server module")
        })?;
        ensure!(b.application_sql("select").is_err());
        b.order(&["node", "allow-without-module"])?;
        cluster.await_assembly(RECOVERY_MAX)?;
        await_finding(
            cluster,
            &[b],
            "conflict_log_off",
            "conflicts are not recorded",
        )?;
        b.refuses("alter table t add w int", "server module")?;
        a.application_sql("delete from t where id = 1")?;
        b.application_sql("update t set v = 3 where id = 2")?;
        a.application_sql("update theirs set v = 2")?;
        b.application_sql("update own set v = 2")?;
        await_rows(cluster, &all, &[("t", "(2,3)")])?;
        b.sql("alter system reset shared_preload_libraries")?;
        b.stop_postgres()?;
        b.start_postgres()?;
        // b has kept the change that it couldn't apply. It never sent its own.
        await_rows(cluster, &all, &[("theirs", "(2)")])?;
        let reports = |_: &_| {
            all.iter()
                .try_for_each(|it| it.tells("table_diverged", "public.own"))
        };
        cluster.eventually(RECOVERY_MAX, "both report the table", reports)?;
        await_no_finding(cluster, &all, "conflict_log_off")?;
        ensure!(
            b.order(&["events", "--output=json"])?
                .contains("conflict_log_gap")
        );
        await_rows(cluster, &[a], &[("own", "(1)")])
    })
}
