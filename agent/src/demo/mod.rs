//! `pgaa-agent demo`: a whole mesh on this machine, to try out.
//!
//! Real servers, real agents, real certificates, on the loopback address and in a directory of
//! its own. It does by hand what systemd and cloud-init do on a machine, and nothing else: how
//! nodes become a mesh is the agents' affair.

mod directory;
mod failure;
mod interrupt;
mod launch;
mod locks;
mod node;
mod ports;
mod processes;
mod progress;
mod render;
mod rows;
pub mod self_test;
mod server_programs;
mod sites;
mod state;
mod teardown;
mod watch;

pub use interrupt::Interrupted;

use anyhow::{Context, Error, Result, anyhow, ensure};
use directory::DemoDirectory;
use interrupt::Interrupt;
use launch::{LaunchContext, launch_nodes};
use pgaa_base::trust::token::JoinToken;
use pgaa_postgres::instance::owner::Owner;
use ports::{reserve_for, reserve_ports};
use progress::{DemoProgress, Stream};
use state::DemoState;
use std::fs;
use std::io::{self, IsTerminal, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use watch::{DemoGoal, LastReport, await_goal, table_is_replicated};

/// How many nodes a demo can start with.
pub const NODES: RangeInclusive<u16> = 1..=9;
/// How long a table may take into the replication set, on all nodes.
const TABLE_MAX: Duration = Duration::from_secs(60);

/// What a demo starts with.
struct Shape {
    nodes: u16,
    has_sites: bool,
    has_copies: bool,
    /// The directory of PostgreSQL's programs. By default that of the newest installed version.
    bin_dir: Option<PathBuf>,
}

impl Shape {
    fn of(nodes: u16, has_sites: bool) -> Shape {
        Shape {
            nodes,
            has_sites,
            has_copies: false,
            bin_dir: None,
        }
    }
}

/// One demo under way.
struct Demo {
    directory: DemoDirectory,
    state: DemoState,
    owner: Owner,
    interrupt: Interrupt,
    progress: DemoProgress,
}

/// `demo`: starts nodes, shows that they replicate, stays until somebody interrupts it (or ends
/// by itself when nobody watches), and removes everything.
pub async fn run_interactive(nodes: u16, has_sites: bool) -> Result<()> {
    let mut demo = Demo::start(Shape::of(nodes, has_sites), None, Stream::Out).await?;
    if let Err(error) = demo.show().await {
        return Err(demo.clean_up_after(error).await);
    }
    if io::stdout().is_terminal() {
        demo.progress
            .print_line("\nCtrl-C ends the demo and removes everything.");
        demo.interrupt.wait().await;
        demo.progress.print_line("");
    }
    let Demo {
        directory: demo_dir,
        mut progress,
        ..
    } = demo;
    let summary = format!(
        "everything removed, {} included",
        demo_dir.directory().display()
    );
    progress
        .phase(
            "removing everything",
            String::new,
            teardown::remove_demo(&demo_dir),
            |()| summary,
        )
        .await
}

/// `demo up`: starts nodes and leaves them running.
pub async fn run_up(
    nodes: u16,
    has_sites: bool,
    directory: Option<&Path>,
    json: bool,
) -> Result<()> {
    Demo::start(
        Shape::of(nodes, has_sites),
        directory,
        progress_stream(json),
    )
    .await?
    .print_summary(json)
}

/// `demo add`: starts one more node, which joins the others.
pub async fn run_add(directory: &Path, json: bool) -> Result<()> {
    let demo_dir = DemoDirectory::open(directory)?;
    let _lock = demo_dir.lock()?;
    let state = DemoState::of(&demo_dir)?;
    let mut demo = Demo {
        owner: servers_owner()?,
        interrupt: Interrupt::listen()?,
        progress: DemoProgress::new(progress_stream(json)),
        directory: demo_dir,
        state,
    };
    demo.renew_token().await?;
    let held = reserve_ports()?;
    let index = demo.state.append(held.ports);
    demo.state.write(&demo.directory)?;
    let name = demo.state.nodes[index].name.clone();
    demo.progress.print_line(&format!(
        "{name} joins the nodes in {}",
        demo.directory.directory().display()
    ));
    if let Err(error) = demo.launch(index, vec![held]).await {
        return Err(demo.clean_up_failed_join(index, error).await);
    }
    demo.print_summary(json)
}

/// `demo down`: ends and removes everything.
pub async fn run_down(directory: &Path) -> Result<()> {
    let demo_dir = DemoDirectory::open(directory)?;
    let _lock = demo_dir.lock()?;
    teardown::remove_demo(&demo_dir).await?;
    DemoProgress::new(Stream::Out)
        .print_line(&format!("{} is removed", demo_dir.directory().display()));
    Ok(())
}

fn progress_stream(json: bool) -> Stream {
    if json { Stream::Err } else { Stream::Out }
}

/// The user that runs the servers: `postgres` for root, else the current one.
fn servers_owner() -> Result<Owner> {
    // The owner of a data directory that isn't there yet is whoever is going to make it.
    Ok(Owner::of(Path::new("/nonexistent/pgaa-demo"))?)
}

impl Demo {
    async fn start(shape: Shape, directory: Option<&Path>, stream: Stream) -> Result<Demo> {
        let Shape {
            nodes,
            has_sites,
            has_copies,
            bin_dir,
        } = shape;
        let (least, most) = NODES.into_inner();
        ensure!(
            NODES.contains(&nodes),
            "a demo has {least} to {most} nodes, not {nodes}"
        );
        ensure!(nodes > 1 || !has_sites, "two sites need two nodes or more");
        let interrupt = Interrupt::listen()?;
        let bin_dir = bin_dir.map_or_else(server_programs::find_bin_dir, Ok)?;
        let owner = servers_owner()?;
        let held = reserve_for(nodes)?;
        let demo_dir = DemoDirectory::create(directory, &owner)?;
        let _lock = demo_dir.lock()?;
        let program = node::program_for(&owner, &demo_dir)?;
        let ports: Vec<_> = held.iter().map(|held| held.ports).collect();
        let mut state = DemoState::new(bin_dir, program, &ports);
        state.has_copies = has_copies;
        if has_sites {
            state.spread_over_sites();
        }
        let progress = DemoProgress::new(stream);
        let mut demo = Demo {
            directory: demo_dir,
            state,
            owner,
            interrupt,
            progress,
        };
        let several = if nodes == 1 {
            "1 node".to_owned()
        } else {
            format!("{nodes} nodes")
        };
        demo.progress.print_line(&format!(
            "{several} in {}",
            demo.directory.directory().display()
        ));
        let started = match demo.prepare() {
            Ok(()) => demo.launch(0, held).await,
            Err(error) => Err(error),
        };
        match started {
            Ok(()) => Ok(demo),
            Err(error) => Err(demo.clean_up_after(error).await),
        }
    }

    /// Writes what all nodes share.
    fn prepare(&self) -> Result<()> {
        self.state.write(&self.directory)?;
        let token = JoinToken::mint()?.reveal();
        self.directory
            .write_secret(&self.directory.token_file(), &token, &self.owner)
    }

    /// A new node needs a token of its own: the first one is for the nodes of the founding.
    async fn renew_token(&self) -> Result<()> {
        let file = self.directory.token_file();
        let token = watch::new_token(&self.state, &self.directory).await?;
        fs::remove_file(&file)?;
        self.directory.write_secret(&file, &token, &self.owner)
    }

    async fn launch(&mut self, first: usize, held: Vec<ports::Reserved>) -> Result<()> {
        let Demo {
            directory,
            state,
            owner,
            interrupt,
            progress,
        } = self;
        launch_nodes(
            state,
            first,
            held,
            LaunchContext {
                directory,
                owner,
                interrupt,
            },
            progress,
        )
        .await
    }

    /// The demonstration itself.
    async fn show(&mut self) -> Result<()> {
        let Demo {
            directory,
            state,
            owner,
            interrupt,
            progress,
        } = self;
        let clients = rows::connect_all(state).await?;
        let goal = DemoGoal {
            what: "the table demo_rows is replicated",
            reached: table_is_replicated,
            timeout: TABLE_MAX,
        };
        let seen = LastReport::default();
        let table = async {
            rows::create_table(state, &clients).await?;
            await_goal(&goal, state, directory, &seen, interrupt).await
        };
        let made = |_: &()| "table demo_rows made and replicated on every node".to_owned();
        progress
            .phase("making the table demo_rows", String::new, table, made)
            .await?;
        let count = clients.len();
        let rows = rows::write_and_wait(clients);
        let arrived = |arrivals: &rows::Arrivals| match count {
            1 => "a row written".to_owned(),
            _ => format!(
                "a row written on each node; every node has all {count}, the last after {} ms",
                arrivals.last_ms()
            ),
        };
        let arrivals = progress
            .phase("writing a row on each node", String::new, rows, arrived)
            .await?;
        print_text(&format!("\n{}\n\n", arrivals.table()))?;
        let attempts = sites::try_writes(state).await?;
        if !attempts.is_empty() {
            print_text(&format!("{attempts}\n"))?;
        } else if count > 1 {
            let show_locks = async {
                let race = locks::Race::prepare(state, directory, owner).await?;
                progress
                    .phase(
                        "updating one row on two nodes",
                        String::new,
                        race.with_lock(),
                        String::clone,
                    )
                    .await?;
                progress
                    .phase(
                        "doing that in a partition",
                        String::new,
                        race.in_partition(),
                        String::clone,
                    )
                    .await?;
                progress
                    .phase(
                        "restoring the links",
                        String::new,
                        race.after_partition(),
                        String::clone,
                    )
                    .await
            };
            tokio::select! {
                shown = show_locks => drop(shown?),
                () = interrupt.wait() => interrupt.check()?,
            }
            print_text("\n")?;
        }
        self.status()?;
        print_text(&self.next_steps())
    }

    /// The output of `status` on the first node.
    fn status(&self) -> Result<()> {
        let Some(node) = self.state.nodes.first() else {
            return Ok(());
        };
        let socket = self.directory.node(&node.name).agent_socket();
        let mut command = Command::new(&self.state.program);
        // Its exit code says how healthy the mesh is, which is no matter here: the page is shown.
        command
            .arg("--socket")
            .arg(socket)
            .arg("status")
            .status()
            .context("status can't be shown")?;
        Ok(())
    }

    /// How to go on from here.
    fn next_steps(&self) -> String {
        let mut text = String::from("\n");
        for node in &self.state.nodes {
            text.push_str(&format!("{}  psql '{}'\n", node.name, self.state.dsn(node)));
        }
        for (site, role) in self.state.site_roles() {
            text.push_str(&format!(
                "the home of {site}:  psql '{}'\n",
                self.state.home_dsn(&role)
            ));
        }
        if let Some(node) = self.state.nodes.first() {
            let socket = self.directory.node(&node.name).agent_socket();
            text.push_str(&format!(
                "status of {}:  pgaa-agent --socket {} status\n",
                node.name,
                socket.display()
            ));
            text.push_str(&format!(
                "in a browser:  http://{}/\n",
                ports::DemoPorts::local(node.ports.http)
            ));
        }
        text
    }

    /// Prints the running nodes.
    fn print_summary(&self, json: bool) -> Result<()> {
        if json {
            let text = serde_json::to_string_pretty(&self.state.document(&self.directory))?;
            return print_text(&format!("{text}\n"));
        }
        let directory = self.directory.directory().display();
        let text = format!(
            "{}one more node:  pgaa-agent demo add --dir {directory}\n\
             remove it all:  pgaa-agent demo down --dir {directory}\n",
            self.next_steps()
        );
        print_text(&text)
    }

    /// Cleans up after a failure, and names the files that are kept.
    async fn clean_up_after(&self, error: Error) -> Error {
        let directory = self.directory.directory().display();
        if error.is::<Interrupted>() || nobody_reads(&error) {
            return match teardown::remove_demo(&self.directory).await {
                Ok(()) => error,
                Err(left) => left.context(format!("{error}, and not everything could be removed")),
            };
        }
        self.print_logs(&error);
        let stopped =
            match teardown::stop_nodes(&self.state, &self.state.nodes, &self.directory).await {
                Ok(()) => "its processes were stopped".to_owned(),
                Err(left) => format!("{left:#}"),
            };
        anyhow!(
            "{error:#}\nthe demo failed: {stopped}; everything else is kept in {directory}\n\
             remove it:  pgaa-agent demo down --dir {directory}"
        )
    }

    /// Removes a node whose join has failed. The others keep running.
    async fn clean_up_failed_join(&mut self, index: usize, error: Error) -> Error {
        let name = self.state.nodes[index].name.clone();
        if !error.is::<Interrupted>() {
            self.print_logs(&error);
        }
        let stopped = match teardown::drop_node(&mut self.state, index, &self.directory).await {
            Ok(()) => "its processes were stopped".to_owned(),
            Err(left) => format!("{left:#}"),
        };
        let membership = watch::remove_member(&self.state, &self.directory, &name).await;
        let directory = self.directory.directory().display();
        anyhow!(
            "{error:#}\n{name} was not added: {stopped}{membership}; its files are kept in \
             {directory}/{name}"
        )
    }

    fn print_logs(&self, error: &Error) {
        let logs = failure::log_tails(error, &self.state, &self.directory, &self.owner);
        // Standard error may be closed; the error itself is returned all the same.
        let _ = io::stderr().write_all(logs.as_bytes());
    }
}

/// Has the one who read standard output gone (`demo | head`)? Nothing is wrong with the nodes.
fn nobody_reads(error: &Error) -> bool {
    let cause = error.root_cause().downcast_ref::<io::Error>();
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::BrokenPipe)
}

fn print_text(text: &str) -> Result<()> {
    let mut out = io::stdout();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .context("standard output is closed")
}
