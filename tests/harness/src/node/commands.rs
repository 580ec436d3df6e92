//! Commands to a node's agent, and its status.

use super::{Node, lock};
use crate::command::{as_server, output};
use crate::deadline::{scaled, scaled_seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::status::StatusReport;
use pgaa_network::control::client::{Client, Sockets};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};

/// How long an agent may take for a report that it has in memory.
const STATUS_MAX: Duration = Duration::from_secs(5);

/// Serves the kept connections between two polls too. An agent that stops waits until they are closed.
static RUNTIME: LazyLock<Option<Handle>> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build().ok()?;
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Some(handle)
});

fn report_from(request: impl Future<Output = Result<String>>) -> Result<StatusReport> {
    let runtime = RUNTIME.as_ref();
    let json = runtime
        .context("no runtime for the agents' sockets")?
        .block_on(request)?;
    serde_json::from_str(&json).context("status is not what the core calls a report")
}

/// What the agent at this socket reports.
pub fn status_at(socket: PathBuf) -> Result<StatusReport> {
    report_from(async {
        let client = Client::connect(&Sockets::One(socket)).await?;
        Ok(client.with_timeout(scaled(STATUS_MAX)).status().await?)
    })
}

impl Node {
    /// `pgaa-agent --socket PATH <arguments>`, as the server's account.
    pub fn ask(&self, arguments: &[&str]) -> Result<Output> {
        self.ask_within(30, arguments)
    }

    /// Like [`Node::ask`], with so many seconds for the answer: a comparison rests most of the time
    /// where the processors are busy.
    pub fn ask_within(&self, seconds: u32, arguments: &[&str]) -> Result<Output> {
        let mut command = as_server("timeout");
        command.arg(scaled_seconds(seconds)).arg(&self.agent_binary);
        command
            .arg("--socket")
            .arg(self.agent_socket())
            .args(arguments);
        output(&mut command)
    }

    /// The agent's program.
    #[must_use]
    pub fn agent_program(&self) -> &Path {
        &self.agent_binary
    }

    /// The socket that can do everything.
    #[must_use]
    pub fn agent_socket(&self) -> PathBuf {
        self.directory.join("run/agent.sock")
    }

    /// Like [`Node::ask`], where only success will do.
    pub fn order(&self, arguments: &[&str]) -> Result<String> {
        let output = self.ask(arguments)?;
        let said = String::from_utf8_lossy(&output.stdout)
            .trim_end()
            .to_owned();
        ensure!(
            output.status.success(),
            "{}: pgaa-agent {} ended with {}\n{said}\n{}",
            self.name,
            arguments.join(" "),
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(said)
    }

    /// What the agent reports. Scenarios poll it, so the connection is kept.
    pub fn status(&self) -> Result<StatusReport> {
        report_from(self.read_status()).with_context(|| format!("{}: no status", self.name))
    }

    async fn read_status(&self) -> Result<String> {
        let ask = async |mut client: Client| {
            let json = client.status().await?;
            *lock(&self.control) = Some(client);
            anyhow::Ok(json)
        };
        let kept = lock(&self.control).take();
        if let Some(client) = kept
            && let Ok(json) = ask(client).await
        {
            return Ok(json);
        }
        let client = Client::connect(&Sockets::One(self.agent_socket())).await?;
        ask(client.with_timeout(scaled(STATUS_MAX))).await
    }

    /// Fails unless status has a finding with this code and these words.
    pub fn tells(&self, code: &str, words: &str) -> Result<()> {
        let found = self.status()?.findings;
        let mut named = found.iter().filter(|f| f.code == code);
        ensure!(
            named.any(|f| f.text.contains(words)),
            "{}: no {code} with {words:?}: {found:?}",
            self.name
        );
        Ok(())
    }
}
