//! Ends everything the demo has started, and removes what it has made.
//!
//! Works from the state file and from what runs, so that a start that broke off anywhere, or a
//! demo that was killed, is cleared away as well.

use super::directory::DemoDirectory;
use super::processes::{
    DemoProcesses, ProcessCriteria, ProcessIdentity, await_end, find_processes,
};
use super::state::{DemoNode, DemoState};
use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

/// How long an agent has to end by itself.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server has: it only has to end its children.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Nothing outlives SIGKILL, but the kernel needs a moment.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Ends all processes of these nodes.
pub async fn stop_nodes(
    state: &DemoState,
    nodes: &[DemoNode],
    directory: &DemoDirectory,
) -> Result<()> {
    let signs = process_signs(state, nodes, directory);
    let marked = |pick: fn(&DemoNode) -> Option<ProcessIdentity>| {
        nodes
            .iter()
            .filter_map(pick)
            .filter(ProcessIdentity::is_alive)
            .collect::<BTreeSet<ProcessIdentity>>()
    };
    let starters = || {
        let mut starters = find_processes(&signs).starters;
        starters.extend(marked(|node| node.agent));
        starters
    };
    terminate_processes(starters, starters, Signal::SIGTERM, AGENT_TIMEOUT).await?;
    let found = || {
        let DemoProcesses {
            mut servers,
            mut server_processes,
            ..
        } = find_processes(&signs);
        servers.extend(marked(|node| node.server));
        server_processes.extend(marked(|node| node.server));
        (servers, server_processes)
    };
    // The data is thrown away, so no checkpoint: an immediate shutdown.
    terminate_processes(|| found().0, || found().1, Signal::SIGQUIT, SERVER_TIMEOUT).await
}

/// Sends `signal` to what `signalled` finds, waits for all that `gone` finds, and kills the rest.
async fn terminate_processes(
    signalled: impl Fn() -> BTreeSet<ProcessIdentity>,
    gone: impl Fn() -> BTreeSet<ProcessIdentity>,
    signal: Signal,
    time_limit: Duration,
) -> Result<()> {
    for mark in signalled() {
        mark.signal(signal)?;
    }
    for mark in await_end(&gone, time_limit).await {
        mark.signal(Signal::SIGKILL)?;
    }
    let left = await_end(&gone, KILL_TIMEOUT).await;
    let pids: Vec<String> = left.iter().map(|mark| mark.pid.to_string()).collect();
    ensure!(
        pids.is_empty(),
        "these processes don't end: {}",
        pids.join(", ")
    );
    Ok(())
}

/// The criteria by which a process belongs to these nodes.
pub fn process_signs(
    state: &DemoState,
    nodes: &[DemoNode],
    directory: &DemoDirectory,
) -> ProcessCriteria {
    ProcessCriteria {
        bin_dir: fs::canonicalize(&state.bin_dir).unwrap_or_else(|_| state.bin_dir.clone()),
        agent_program: state.program.clone(),
        data_dirs: nodes
            .iter()
            .map(|node| directory.node(&node.name).data())
            .collect(),
        configs: nodes
            .iter()
            .map(|node| directory.node(&node.name).config)
            .collect(),
    }
}

/// Ends everything and removes the directory.
pub async fn remove_demo(directory: &DemoDirectory) -> Result<()> {
    if let Some(state) = DemoState::read(directory)? {
        stop_nodes(&state, &state.nodes, directory).await?;
    }
    directory.remove().await
}

/// Stops and removes a node that has failed to join the demo. Its files stay until the whole directory goes.
pub async fn drop_node(
    state: &mut DemoState,
    index: usize,
    directory: &DemoDirectory,
) -> Result<()> {
    let node = state.nodes.remove(index);
    stop_nodes(state, std::slice::from_ref(&node), directory).await?;
    state.write(directory)
}
