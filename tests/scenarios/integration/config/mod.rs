//! One configuration for the mesh, restarts for it, and what a first boot sets up.

mod certificates;
mod changes;
mod first_boot;
pub mod new_machine;
mod restarts;
mod trials;

use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, output};
use pgaa_harness::node::Node;
use pgaa_harness::server::SERVER_BIN;

/// Runs a command that may restart servers. Returns whether it has succeeded, and all that it has printed.
fn command(node: &Node, arguments: &[&str]) -> Result<(bool, String)> {
    let output = node.ask_within(240, arguments)?;
    let said = [output.stdout, output.stderr].concat();
    Ok((output.status.success(), String::from_utf8(said)?))
}

pub fn succeeds(node: &Node, arguments: &[&str]) -> Result<String> {
    let (is_done, said) = command(node, arguments)?;
    ensure!(is_done, "{arguments:?}: {said}");
    Ok(said)
}

fn fails(node: &Node, arguments: &[&str], words: &str) -> Result<String> {
    let (is_done, said) = command(node, arguments)?;
    ensure!(!is_done && said.contains(words), "{arguments:?}: {said}");
    Ok(said)
}

fn await_value(cluster: &Cluster, nodes: &[&Node], name: &str, value: &str) -> Result<()> {
    let has = |node: &&Node| {
        let found = node.sql(&format!("show {name}"))?;
        ensure!(found == value, "{}: {found}", node.name());
        Ok(())
    };
    let what = format!("{name} is {value}");
    cluster
        .eventually(seconds(40), &what, |_| nodes.iter().try_for_each(has))
        .map(drop)
}

/// The codes of a node's problems. The tests' machine may have no time source.
fn problems(node: &Node) -> Result<Vec<String>> {
    let findings = node.status()?.findings.into_iter();
    let problems = findings.filter(|it| it.severity > Health::Ok && !it.code.starts_with("clock"));
    Ok(problems.map(|it| it.code.to_string()).collect())
}

pub fn await_problems(cluster: &Cluster, nodes: &[&Node], codes: &[&str]) -> Result<()> {
    let has = |node: &&Node| {
        let found = problems(node)?;
        ensure!(found == codes, "{}: {found:?}", node.name());
        Ok(())
    };
    let what = format!("the problems are {codes:?}");
    cluster
        .eventually(seconds(60), &what, |_| nodes.iter().try_for_each(has))
        .map(drop)
}

/// Stops the servers that the agents have started, which are no children of the test.
pub struct AgentsServers<'a>(pub &'a Cluster);

impl Drop for AgentsServers<'_> {
    fn drop(&mut self) {
        for node in self
            .0
            .nodes()
            .iter()
            .filter(|it| it.data_directory().join("pgaa-start.log").exists())
        {
            let mut stop = as_server(format!("{SERVER_BIN}/pg_ctl"));
            let _ = output(
                stop.args(["stop", "--mode=immediate", "-D"])
                    .arg(node.data_directory()),
            );
        }
    }
}
