//! `config set`, `unset`, `edit` and `reload`.

use super::{AgentsServers, await_problems, await_value, fails, succeeds};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::command::{run, server_file};
use pgaa_harness::copies::DEFAULT_COPIES;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use std::fs;

const RULE: &str = "postgres.access_rules+=host shop reports 10.77.0.0/24 trust";

fn shown(node: &Node) -> Result<String> {
    run(&mut node.agent_command(&["config", "show"]))
}

fn admits_reports(node: &Node) -> Result<()> {
    run(node
        .application(node, "psql")
        .args(["-XU", "reports", "-c", "select"]))
    .map(drop)
}

#[test]
fn one_command_reaches_present_absent_and_later_nodes() -> Result<()> {
    play_unstarted(4, |cluster| {
        let _servers = AgentsServers(cluster);
        let all @ [a, b, c, d] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(3))?;
            node.amend_agent("[rows]\nhistory_days = 5\n[parameters]\nwork_mem = \"5MB\"\n")?;
        }
        cluster.boot(&[a, b, c])?;
        cluster.eventually(ASSEMBLY_MAX, "three are a mesh", |it| {
            it.assembled_among(&[a, b, c])
        })?;
        a.sql("create role reports login")?;
        a.application_sql("create table t (id int primary key); insert into t values (1)")?;
        ensure!(a.sql("show work_mem")? == "5MB" && admits_reports(a).is_err());

        // It needs a majority of the agents, and no server.
        c.stop_agent()?;
        a.stop_postgres()?;
        b.stop_postgres()?;
        let libraries = "shared_preload_libraries=auto_explain";
        let said = succeeds(
            a,
            &[
                "config",
                "set",
                "work_mem=9MB",
                "rows.history_days=9",
                RULE,
                libraries,
            ],
        )?;
        ensure!(
            said.contains("+ parameters.work_mem = \"9MB\"")
                && said.contains("reached a, b\nc will"),
            "{said}"
        );
        b.stop_agent()?;
        fails(a, &["config", "set", "work_mem=1MB"], "needs a majority")?;
        for node in [a, b] {
            node.start_postgres()?;
        }
        b.start_agent()?;
        c.start_agent()?;
        await_value(cluster, &[a, b, c], "work_mem", "9MB")?;
        cluster.eventually(RECOVERY_MAX, "only c needs a restart", |it| {
            it.assembled_among(&[a, b, c])?;
            c.tells("restart_pending", "shared_preload_libraries")
        })?;
        let said = succeeds(b, &["cluster", "restart"])?;
        ensure!(said.contains("[1/1] c: back"), "{said}");

        cluster.boot(&[d])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        for node in all {
            let libraries = node.sql("show shared_preload_libraries")?;
            ensure!(
                libraries.starts_with("auto_explain, pglogical, "),
                "{libraries}"
            );
            ensure!(node.sql("select current_setting('work_mem'), id from t")? == "9MB|1");
            admits_reports(node)?;
            let shown = shown(node)?;
            ensure!(
                shown.contains("# from config set\nhistory_days = 9\n"),
                "{shown}"
            );
            let events = node.order(&["events"])?;
            ensure!(events.contains("+ rows.history_days = 9"), "{events}");
        }
        await_problems(cluster, &all, &[])?;
        succeeds(d, &["config", "unset", "work_mem", "postgres.access_rules"])?;
        await_value(cluster, &all, "work_mem", "5MB")?;
        ensure!(admits_reports(a).is_err() && shown(a)?.contains("agent.toml:"));
        Ok(())
    })
}

#[test]
fn bad_values_reach_no_node() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        succeeds(
            a,
            &["config", "set", "shared_preload_libraries", "auto_explain"],
        )?;
        let ours = || {
            Ok::<_, anyhow::Error>(
                fs::read_to_string(b.data_directory().join("conf.d/90-pgaa.conf"))? + &shown(b)?,
            )
        };
        let before = ours()?;
        for (assignment, words) in [
            (
                "wurk_mem=4MB",
                "unrecognized configuration parameter \"wurk_mem\"",
            ),
            ("work_mem=lots", "invalid value for parameter \"work_mem\""),
            ("work_mem=1kB", "outside the valid range"),
            (
                "shared_buffers=4TB",
                "of shared memory, and the machine has",
            ),
            (
                "shared_preload_libraries=no_such",
                "could not access file \"no_such\"",
            ),
            (
                "session_preload_libraries=no_such",
                "could not access file \"no_such\"",
            ),
            (
                "auto_explain.log_min_duration=soon",
                "invalid value for parameter",
            ),
            (
                "auto_explain.log_min_duraton=1s",
                "invalid configuration parameter name",
            ),
            ("max_worker_processes=2", "must be at least 44"),
            ("max_connections=10", "the agents may need"),
            ("wal_level=replica", "replication depends on it"),
            ("application_name=x'\nfsync=off", "must be one line"),
            (
                "postgres.access_rules=host all all 10.0.0.1 md5",
                "is neither a network",
            ),
            ("slots.warn_percent=99", "would never be reached"),
            ("durability.sites=2", "set node.site"),
            ("network.probes=192.0.2.1:7434", "can't be bound"),
            ("backup.repository=s3", "must be set for s3"),
            ("paths.state_dir=/tmp", "belongs to one node"),
        ] {
            fails(a, &["config", "set", "lock_timeout=7s", assignment], words)?;
        }
        let said = succeeds(a, &["config", "set", "--dry-run", "lock_timeout=7s"])?;
        ensure!(
            said == "+ parameters.lock_timeout = \"7s\"\n" && ours()? == before,
            "{said}"
        );

        // Text stays text, and a node's own override is no secret.
        let odd = r"it's 100% a \ # b";
        succeeds(a, &["config", "set", &format!("shop.motto={odd}")])?;
        await_value(cluster, &all, "shop.motto", odd)?;
        b.sql("alter system set work_mem = '3MB'")?;
        fails(
            a,
            &["config", "set", "work_mem=7MB"],
            "b: ALTER SYSTEM sets work_mem to '3MB' here",
        )?;
        cluster
            .eventually(seconds(30), "status names it", |_| {
                b.tells("setting_drift", "overrides the mesh's '7MB'")
            })
            .map(drop)
    })
}

#[test]
fn changes_at_the_same_moment_all_count() -> Result<()> {
    play(3, |cluster| {
        let all = cluster.each::<3>()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        std::thread::scope(|scope| {
            let set = |node: &Node| {
                succeeds(
                    node,
                    &["config", "set", &format!("shop.{0}={0}", node.name())],
                )
            };
            let running = all.map(|node| scope.spawn(move || set(node)));
            running
                .into_iter()
                .try_for_each(|it| it.join().expect("the command's thread ends").map(drop))
        })?;
        ["a", "b", "c"]
            .into_iter()
            .try_for_each(|name| await_value(cluster, &all, &format!("shop.{name}"), name))
    })
}

#[test]
fn an_editor_changes_the_mesh_and_a_reload_one_node() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        succeeds(a, &["config", "set", "work_mem=7MB", "shop.old=1"])?;
        let edit = |script: &str| {
            run(a
                .agent_command(&["config", "edit"])
                .env("EDITOR", format!("sed -i '{script}'")))
        };
        let refusal = format!("{:#}", edit("s/7MB/seven/").expect_err("a bad value"));
        let kept = refusal
            .split("Your text is in ")
            .nth(1)
            .and_then(|it| it.lines().next())
            .unwrap_or_default();
        ensure!(fs::read_to_string(kept)?.contains("seven"), "{refusal}");
        fs::remove_file(kept)?;
        let said = edit("s/7MB/8MB/; /shop.old/d")?;
        ensure!(
            said.contains("- parameters.shop.old") && said.contains("+ parameters.work_mem"),
            "{said}"
        );
        await_value(cluster, &all, "work_mem", "8MB")?;

        b.amend_agent(DEFAULT_COPIES)?;
        b.stop_agent()?;
        b.start_agent()?;
        cluster.eventually(RECOVERY_MAX, "commits wait for a", |_| {
            ensure!(b.status()?.durability.is_some_and(|it| it.copies == 2));
            Ok(())
        })?;
        let (files, pid) = (fs::read_to_string(b.config_file())?, b.agent_pid()?);
        b.amend_agent("[parameters]\ntemp_buffers = \"9MB\"\n[durability]\ncopies = \"two\"\n")?;
        fails(
            b,
            &["config", "reload"],
            "durability.copies: must be a whole number",
        )?;
        ensure!(b.sql("show temp_buffers")? == "8MB");
        server_file(&b.config_file(), &files, 0o644)?;
        b.amend_agent("[parameters]\ntemp_buffers = \"9MB\"\n[durability]\ncopies = 1\n")?;
        succeeds(b, &["config", "reload"])?;
        await_value(cluster, &[b], "temp_buffers", "9MB")?;
        cluster.eventually(RECOVERY_MAX, "commits wait for no copy", |_| {
            let status = b.status()?;
            ensure!(status.node.state == NodeState::Ready && status.durability.is_none());
            Ok(())
        })?;
        ensure!(a.sql("show temp_buffers")? == "8MB" && b.status()?.answered_by.pid == pid);

        // An agent that can't start with its files keeps running as it was.
        b.amend_agent("[network]\nhttp = \"192.0.2.1:7433\"\n")?;
        fails(b, &["config", "reload"], "can't be bound")?;
        cluster
            .eventually(RECOVERY_MAX, "b says so", |it| {
                it.assembled().and(b.tells("config_refused", "192.0.2.1"))
            })
            .map(drop)
    })
}
