//! What `[restore]` makes of a new machine. Each node here is a mesh of its own, and all share one repository.

use super::{AgentsServers, succeeds};
use crate::backup::{BACKUP_MAX, covered, posix, report, shared};
use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, run, server_directory, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use std::fs;

const NOTES: &str = "select string_agg(text, ' ' order by text) from note";

pub fn boot(cluster: &Cluster, node: &Node, time: &str, more: &str) -> Result<()> {
    node.configure_agent(&cluster.config(1))?;
    let own = fs::read_to_string(node.config_file())?.replace(
        &cluster.nodes()[0].address().to_string(),
        &node.address().to_string(),
    );
    let text = format!(
        "{own}\n{}[restore]\ntarget_time = \"{time}\"\n{more}",
        posix(&shared(node))
    );
    server_file(&node.config_file(), &text, 0o644)?;
    cluster.boot(&[node])
}

pub fn await_mesh(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster
        .eventually(BACKUP_MAX, "it is a mesh with a backup", |it| {
            it.assembled_among(&[node]).and_then(|()| covered(node))
        })
        .map(drop)
}

/// Returns a time after the commit, once that can be restored.
pub fn write(cluster: &Cluster, node: &Node, text: &str) -> Result<String> {
    node.application_sql(&format!("create table if not exists note (text text primary key); insert into note values ('{text}')"))?;
    let at: jiff::Timestamp = node.sql("select now() + '1 s'")?.parse()?;
    cluster.eventually(seconds(60), "it can be restored", |_| {
        ensure!(
            report(node)?
                .windows
                .iter()
                .any(|it| it.until.0 > at.as_millisecond())
        );
        Ok(())
    })?;
    Ok(at.to_string())
}

pub fn destroy(node: &Node) -> Result<()> {
    node.kill9_agent()?;
    let mut stop = as_server(format!("{}/pg_ctl", pgaa_harness::server::SERVER_BIN));
    run(stop
        .args(["stop", "--no-wait", "--mode=immediate", "-D"])
        .arg(node.data_directory()))
    .map(drop)
}

#[test]
fn auto_waits_for_the_repository_and_for_a_running_mesh_and_keeps_the_settings() -> Result<()> {
    const FIRST_DAY: &str = "[parameters]\ntemp_buffers = \"5MB\"\n";
    play_unstarted(2, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a, b] = cluster.each()?;
        boot(cluster, a, "auto", FIRST_DAY)?;
        cluster.eventually(seconds(60), "it doesn't start empty", |_| {
            a.tells("restore_failed", "mount or create it")
        })?;
        server_directory(&shared(a), 0o700)?;
        await_mesh(cluster, a)?;
        succeeds(
            a,
            &[
                "config",
                "set",
                "work_mem=9MB",
                "temp_buffers=9MB",
                "backup.keep_days=35",
            ],
        )?;

        boot(
            cluster,
            b,
            "auto",
            &format!("{FIRST_DAY}work_mem = \"7MB\"\n"),
        )?;
        let waits = |_: &Cluster| {
            ensure!(b.status()?.node.reason == "another mesh may still be running");
            Ok(())
        };
        cluster.eventually(seconds(60), "it founds no second mesh", waits)?;
        write(cluster, a, "late")?;
        waits(cluster)?;
        destroy(a)?;
        await_mesh(cluster, b)?;
        ensure!(b.application_sql(NOTES)? == "late");
        ensure!(
            b.application_sql(
                "select current_setting('work_mem'), current_setting('temp_buffers')"
            )? == "7MB|9MB"
        );
        ensure!(run(&mut b.agent_command(&["config", "show"]))?.contains("keep_days = 35"));
        let log = b.agent_log();
        ensure!(
            log.contains("its last commit is of 20")
                && log.contains("work_mem is \"7MB\" instead of \"9MB\""),
            "{log}"
        );
        Ok(())
    })
}

#[test]
fn after_a_second_loss_a_used_time_keeps_what_was_written_since() -> Result<()> {
    play_unstarted(3, |cluster| {
        let _servers = AgentsServers(cluster);
        let [a, b, c] = cluster.each()?;
        server_directory(&shared(a), 0o700)?;
        boot(cluster, a, "auto", "")?;
        await_mesh(cluster, a)?;
        let time = write(cluster, a, "before")?;
        write(cluster, a, "mistake")?;
        destroy(a)?;
        boot(cluster, b, &time, "")?;
        await_mesh(cluster, b)?;
        write(cluster, b, "since")?;
        destroy(b)?;
        boot(cluster, c, &time, "")?;
        await_mesh(cluster, c)?;
        ensure!(c.application_sql(NOTES)? == "before since");
        Ok(())
    })
}
