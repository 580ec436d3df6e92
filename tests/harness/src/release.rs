//! The agents and packages of released commits (`tests/releases/commits`).

use crate::node::Node;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The released commits, oldest first.
pub fn commits() -> impl DoubleEndedIterator<Item = &'static str> {
    let lines = include_str!("../../releases/commits").lines();
    lines.filter(|line| !line.starts_with('#'))
}

/// The newest of them.
pub fn newest() -> Result<&'static str> {
    commits().next_back().context("no release is listed")
}

/// The directory with `pgaa-agent` and `pgaa-agent.deb` of a release. Builds them unless they are cached.
pub fn built(commit: &str) -> Result<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.ci/release");
    let done = Command::new(script)
        .arg(commit)
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(done.status.success(), "the release {commit} can't be built");
    Ok(String::from_utf8(done.stdout)?.trim().into())
}

/// Replaces the agent's program on a node and adds its server modules, as a package does. A running agent stays the old one.
pub fn install(node: &Node, program: &Path) -> Result<()> {
    let next = node.file("pgaa-agent.new");
    fs::copy(program, &next)?;
    crate::module::copy_libraries(program, &node.file(""))?;
    Ok(fs::rename(next, node.agent_program())?)
}
