//! The demonstration of the locks: two nodes update one row, first while they reach each other, and then during a partition.

use super::directory::DemoDirectory;
use super::node::DemoNodePlan;
use super::processes::ProcessIdentity;
use super::rows;
use super::state::{DATABASE, DemoState, ROLE};
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use pgaa_postgres::instance::owner::Owner;
use std::process::Command;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The nodes agree within seconds. After this long something is wrong.
const WAIT_MAX: Duration = Duration::from_secs(60);

const ADD: &str = include_str!("sql/add_to_demo_account.sql");

/// Sessions on the first two nodes.
pub struct Race<'a> {
    state: &'a DemoState,
    directory: &'a DemoDirectory,
    owner: &'a Owner,
    clients: [Client; 2],
}

/// Dropping this resumes the agents, which then repair the links.
struct PausedAgents(Vec<ProcessIdentity>);

impl Drop for PausedAgents {
    fn drop(&mut self) {
        for agent in &self.0 {
            // Errors are ignored: the process belongs to this user, and has accepted `SIGSTOP`.
            let _ = agent.signal(Signal::SIGCONT);
        }
    }
}

async fn add(client: &Client, amount: i32) -> Result<i32> {
    Ok(client.query_one(ADD, &[&amount]).await?.try_get(0)?)
}

async fn await_success<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> Result<T> {
    let attempts = async {
        loop {
            match attempt().await {
                Some(result) => return result,
                None => sleep(POLL_PERIOD).await,
            }
        }
    };
    let result = timeout(WAIT_MAX, attempts).await;
    result.with_context(|| format!("not within {} s: {what}", WAIT_MAX.as_secs()))
}

impl<'a> Race<'a> {
    /// Creates an account with a balance of 100.
    pub async fn prepare(
        state: &'a DemoState,
        directory: &'a DemoDirectory,
        owner: &'a Owner,
    ) -> Result<Race<'a>> {
        let [first, second, ..] = &state.nodes[..] else {
            bail!("a race needs two nodes");
        };
        let clients = [
            rows::connect(state, first, ROLE).await?,
            rows::connect(state, second, ROLE).await?,
        ];
        clients[0]
            .batch_execute(include_str!("sql/create_demo_account.sql"))
            .await?;
        let race = Race {
            state,
            directory,
            owner,
            clients,
        };
        race.run_command(&["wait", "--for=converged"]).await?;
        Ok(race)
    }

    /// The second node's update begins while the first one's is open.
    pub async fn with_lock(&self) -> Result<String> {
        let [first, second] = &self.clients;
        first.batch_execute("BEGIN").await?;
        add(first, 10).await?;
        let commit = async {
            sleep(Duration::from_millis(500)).await;
            Ok(first.batch_execute("COMMIT").await?)
        };
        let (balance, ()) = tokio::try_join!(add(second, 1), commit)?;
        ensure!(
            balance == 111,
            "the lock has not held: the balance is {balance}"
        );
        Ok(format!(
            "n1 adds 10 to a balance of 100, and n2 adds 1: it waits for n1's lock, and gets {balance}"
        ))
    }

    /// Cuts all links while both write.
    pub async fn in_partition(&self) -> Result<String> {
        self.run_command(&["wait", "--for=converged"]).await?;
        let agents = PausedAgents(self.state.nodes.iter().filter_map(|it| it.agent).collect());
        agents
            .0
            .iter()
            .try_for_each(|it| it.signal(Signal::SIGSTOP))?;
        for node in &self.state.nodes {
            let plan = DemoNodePlan::new(self.state, node, self.directory, self.owner);
            spawn_blocking(move || {
                plan.run_as_superuser(DATABASE, include_str!("sql/cut_links.sql"))
            })
            .await??;
        }
        let [first, second] = &self.clients;
        // The writers pause until the nodes count each other as absent. A disabled stream first has ten seconds to resume.
        let timeouts = format!(
            "SET lock_timeout = 0; SET statement_timeout = {}",
            WAIT_MAX.as_millis()
        );
        for client in [first, second] {
            client.batch_execute(&timeouts).await?;
        }
        let (lost, kept) = (add(first, 10).await?, add(second, 1).await?);
        Ok(format!(
            "all links cut: both keep writing, and n1 gets {lost}, n2 gets {kept}"
        ))
    }

    /// Shows and accepts the incident.
    pub async fn after_partition(&self) -> Result<String> {
        let has_incident = async || {
            let shown = self.run_command(&["conflict", "show"]).await.ok()?;
            shown
                .lines()
                .find(|it| it.contains("demo_account"))
                .map(str::to_owned)
        };
        let incident = await_success("the conflict is reported", has_incident).await?;
        self.run_command(&["conflict", "accept", "--all"]).await?;
        self.run_command(&["wait", "--for=converged"]).await?;
        let balance = add(&self.clients[0], 0).await?;
        let is_healthy = async || self.run_command(&["status"]).await.ok().map(drop);
        // The demo goes on to show `status`, whatever that says.
        let _ = timeout(WAIT_MAX / 6, await_success("", is_healthy)).await;
        Ok(format!(
            "links restored: all nodes have {balance}, and this incident is accepted:\n{incident}"
        ))
    }

    /// Runs a command on the first node, and returns its output.
    async fn run_command(&self, arguments: &[&str]) -> Result<String> {
        let first = self.state.nodes.first().context("there is no node")?;
        let mut command = Command::new(&self.state.program);
        command
            .arg("--socket")
            .arg(self.directory.node(&first.name).agent_socket())
            .args(arguments);
        let output = spawn_blocking(move || command.output()).await??;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{} has failed: {}",
            arguments.join(" "),
            message.trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
