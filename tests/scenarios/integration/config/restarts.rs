//! `cluster restart`, and what is checked before a restart.

use super::{AgentsServers, await_problems, await_value, fails, problems, succeeds};
use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::command::{as_server, run};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;
use pgaa_harness::session::Session;
use std::fs;

/// Passes every check, but no kernel has pages of this size.
const NO_START: [&str; 2] = ["huge_pages=on", "huge_page_size=64kB"];

fn started(node: &Node) -> Result<String> {
    node.sql("select extract(epoch from pg_postmaster_start_time())")
}

#[test]
fn a_value_that_prevents_the_start_takes_down_one_node_which_recovers() -> Result<()> {
    play(3, |cluster| {
        let _servers = AgentsServers(cluster);
        let all @ [a, ..] = cluster.each::<3>()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let before = all.map(|node| started(node).unwrap_or_default());
        succeeds(
            a,
            &[
                &[
                    "config",
                    "set",
                    "max_files_per_process=900",
                    "work_mem=9MB",
                    "timezone=Asia/Tokyo",
                    "app.color=red",
                ][..],
                &NO_START,
            ]
            .concat(),
        )?;
        for _ in 0..2 {
            let said = fails(
                a,
                &["cluster", "restart"],
                "did not start: could not map anonymous shared memory",
            )?;
            ensure!(
                said.contains("It runs again") && said.contains("Not restarted"),
                "{said}"
            );
            cluster.await_assembly(RECOVERY_MAX)?;
        }
        let restarted: Vec<&Node> = all
            .iter()
            .zip(&before)
            .filter(|(node, at)| started(node).ok().as_ref() != Some(at))
            .map(|it| *it.0)
            .collect();
        let [victim] = restarted[..] else {
            anyhow::bail!("{} servers were restarted", restarted.len())
        };
        victim.tells(
            "start_failed",
            "huge_page_size, huge_pages, max_files_per_process,",
        )?;
        ensure!(
            victim.sql("select current_setting('huge_pages'), current_setting('work_mem')")?
                == "try|9MB"
        );
        ensure!(
            victim.application_sql(
                "select current_setting('timezone'), current_setting('app.color')"
            )? == "Asia/Tokyo|red"
        );

        succeeds(a, &["config", "unset", "huge_pages", "huge_page_size"])?;
        let report = a.status()?;
        let home = report
            .members
            .iter()
            .find(|it| Some(it.node) == report.home.mesh)
            .context("no home")?;
        let said = succeeds(a, &["cluster", "restart"])?;
        ensure!(
            said.contains(&format!("[3/3] {}: back", home.name)),
            "{said}"
        );
        await_value(cluster, &all, "max_files_per_process", "900")?;
        await_problems(cluster, &all, &[])?;
        ensure!(succeeds(a, &["cluster", "restart"])? == "no server needs a restart\n");

        // The operator's own line is kept as a comment.
        a.sql("alter system set logging_collector = on")?;
        a.sql("alter system set log_directory = '/proc/nowhere'")?;
        fails(
            a,
            &["node", "restart"],
            "It runs again with the earlier log_directory in ",
        )?;
        let kept = fs::read_to_string(a.data_directory().join("postgresql.auto.conf"))?;
        ensure!(
            kept.contains("did not start with: log_directory = '/proc/nowhere'"),
            "{kept}"
        );
        cluster.await_assembly(RECOVERY_MAX).map(drop)
    })
}

#[test]
fn no_restart_is_advised_or_made_that_would_break_replication() -> Result<()> {
    play(2, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let (auto, since) = (b.data_directory().join("postgresql.auto.conf"), started(b)?);
        for (line, words) in [
            // First, because a new member has not yet stored that it requires the module.
            (
                "shared_preload_libraries = 'pglogical'",
                "the server module",
            ),
            (
                "shared_preload_libraries = 'auto_explain'",
                "config set shared_preload_libraries+=auto_explain",
            ),
            ("max_worker_processes = 2", "needs at least 44"),
            ("wal_level = replica", "needs logical"),
            (
                "listen_addresses = 'localhost'",
                "other nodes can't connect",
            ),
            ("max_connections = 2", "it would not start: "),
        ] {
            fs::write(&auto, format!("{line}\n"))?;
            await_problems(cluster, &[b], &["restart_unsafe"])?;
            fails(b, &["node", "restart"], words)?;
        }
        fails(
            a,
            &["cluster", "restart"],
            "b: PostgreSQL was not restarted",
        )?;
        fs::write(&auto, "")?;
        let hba = b.data_directory().join("pg_hba.conf");
        let rules = fs::read_to_string(&hba)?;
        fs::write(&hba, format!("{rules}host all all nowhere/99 md5\n"))?;
        fails(b, &["node", "restart"], "it would not start: pg_hba.conf:")?;
        fs::write(&hba, rules)?;
        ensure!(started(b)? == since);

        // Where PostgreSQL's manual says to add a library, it works.
        let main = b.data_directory().join("postgresql.conf");
        let text = fs::read_to_string(&main)?;
        fs::write(
            &main,
            text.replace(
                "#shared_preload_libraries = ''",
                "shared_preload_libraries = 'auto_explain'",
            ),
        )?;
        await_problems(cluster, &[b], &["restart_pending"])?;
        succeeds(b, &["node", "restart"])?;
        ensure!(
            b.sql("show shared_preload_libraries")?
                .starts_with("auto_explain, pglogical, ")
        );
        await_problems(cluster, &[a, b], &[])
    })
}

#[test]
fn a_member_that_starts_without_its_module_loses_no_increment() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table account (id int primary key, balance int not null);
             comment on column account.balance is '@merge(add)'; insert into account values (1, 0)",
        )?;
        cluster.eventually(seconds(20), "b requires the module", |_| {
            ensure!(b.sql("show session_preload_libraries")?.contains("pgaa.so"));
            Ok(())
        })?;
        b.sql("alter system set shared_preload_libraries = 'auto_explain'")?;
        b.stop_agent()?;
        b.stop_postgres()?;
        b.start_postgres()?;
        cluster.eventually(seconds(30), "b runs", |_| b.sql("select").map(drop))?;
        a.application_sql("update account set balance = balance + 1")?;
        b.refuses(
            "update account set balance = balance + 100",
            "admits no applications",
        )?;

        b.start_agent()?;
        cluster.eventually(seconds(40), "b has one cause", |_| {
            let text = String::from_utf8(b.ask(&["status"])?.stdout)?;
            ensure!(
                text.matches("  CRITICAL  ").count() == 1
                    && text.contains("consequences: module_missing"),
                "{text}"
            );
            ensure!(
                text.contains("ALTER SYSTEM RESET shared_preload_libraries")
                    && !text.contains("not known"),
                "{text}"
            );
            ensure!(problems(b)?[0] == "setting_drift" && !b.status()?.node.gate_open);
            Ok(())
        })?;
        b.sql("alter system reset shared_preload_libraries")?;
        b.stop_postgres()?;
        b.start_postgres()?;
        cluster.await_assembly(RECOVERY_MAX)?;
        b.application_sql("update account set balance = balance + 100")?;
        await_rows(cluster, &all, &[("account", "(1,101)")])
    })
}

#[test]
fn a_full_server_is_restarted_and_one_that_cannot_be_checked_fails_the_command() -> Result<()> {
    play(2, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let held: Vec<Session> = (0..300)
            .map_while(|_| Session::open_as_admin(a).ok())
            .collect();
        ensure!(held.len() < 300, "the server is not full");
        b.stop_postgres()?;
        succeeds(b, &["config", "set", "max_files_per_process=900"])?;
        fails(
            b,
            &["cluster", "restart"],
            "b (it may need a restart, but can't be checked",
        )?;
        await_value(cluster, &[a], "max_files_per_process", "900")
    })
}

#[test]
fn a_consumer_that_confirms_nothing_does_not_hold_up_a_restart() -> Result<()> {
    play(1, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("select pg_create_logical_replication_slot('consumer', 'test_decoding')")?;
        // It blocks as soon as it opens its file, and the sender never times out.
        run(as_server("mkfifo").arg(a.file("fifo")))?;
        let mut consumer = pgaa_harness::administrator::tool(a, "pg_recvlogical");
        consumer
            .args([
                "--start",
                "--no-loop",
                "--slot=consumer",
                "--dbname=shop",
                "-f",
            ])
            .arg(a.file("fifo"));
        let mut consumer = consumer
            .env("PGOPTIONS", "-c wal_sender_timeout=0")
            .spawn()?;
        let restarted = (|| {
            pgaa_harness::answers::await_admin_answer(
                cluster,
                &[a],
                "select count(*) from pg_stat_replication where state = 'streaming'",
                "1",
            )?;
            a.application_sql(
                "create table note (id int primary key); insert into note values (1)",
            )?;
            succeeds(a, &["node", "restart"])
        })();
        consumer.kill()?;
        consumer.wait()?;
        restarted?;
        ensure!(a.sql("select count(*) from pg_logical_slot_get_changes('consumer', null, null) where data ~ 'note: INSERT'")? == "1");
        Ok(())
    })
}
