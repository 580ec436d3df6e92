//! The container's supervisor, without an image. `tests/containers/` has the tests with one.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::call;
use std::fs;

#[test]
fn the_supervisor_restarts_what_fails_and_drains_before_it_stops() -> Result<()> {
    let cluster = Cluster::prepare(1)?;
    let [a] = cluster.each()?;
    a.start_supervisor()?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    cluster.change_schema("create table kept (id int primary key); insert into kept values (7)")?;
    let lock_file = a.data_directory().join("postmaster.pid");
    let server = fs::read_to_string(&lock_file)?;
    let agent = a.status()?.answered_by.pid;
    call(
        "kill",
        &["-KILL", server.lines().next().unwrap_or_default()],
    )?;
    call("kill", &["-STOP", &agent.to_string()])?;
    cluster.eventually(seconds(90), "both are back", |_| {
        ensure!(a.status()?.answered_by.pid != agent && a.application_sql("table kept")? == "7");
        Ok(())
    })?;

    a.refuses("select no_such_column", "does not exist")?;
    a.order(&["config", "set", "max_files_per_process=999"])?;
    a.order(&["node", "restart"])?;
    ensure!(a.sql("show max_files_per_process")? == "999");

    a.stop_agent()?;
    let log = a.agent_log();
    let last = |words| log.rfind(words);
    ensure!(
        log.contains("no_such_column") && !lock_file.exists(),
        "{log}"
    );
    ensure!(
        last("ready to accept") < last("draining the node")
            && last("draining the node") < last("fast shutdown"),
        "{log}"
    );
    Ok(())
}

#[test]
fn the_supervisor_leaves_a_running_server_alone() -> Result<()> {
    let cluster = Cluster::prepare(1)?;
    let [a] = cluster.each()?;
    cluster.boot(&[a])?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    a.stop_agent()?;
    let lock_file = a.data_directory().join("postmaster.pid");
    let server = fs::read_to_string(&lock_file)?;
    let config = a.config_file().display().to_string();
    let output = a.ask_within(20, &["--config", &config, "container"])?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        !output.status.success() && error.contains("PostgreSQL already runs"),
        "{error}"
    );
    ensure!(fs::read_to_string(&lock_file)? == server && a.sql("select 7")? == "7");
    Ok(())
}
