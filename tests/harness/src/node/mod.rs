//! One node: a namespace, a PostgreSQL server, an agent, and the files both need.
//!
//! Speaks to the server with psql and to the agent with its own command line, as an operator
//! does; polls use connections instead. Must not look into the agent's files.

mod commands;
mod sql;

pub use commands::status_at;

use crate::command::{
    as_server, as_server_in, clean, failure, output, server_directory, server_file, tail,
};
use crate::process::Daemon;
use crate::server::SERVER_BIN;
use anyhow::{Context, Result, ensure};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::signal::Signal;
use pgaa_base::clock::Clocks;
use pgaa_base::trust::{JoinToken, TokenEntry};
use pgaa_network::control::client::Client;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The database every cluster of the tests replicates.
pub const DATABASE: &str = "shop";

/// The role of an application: an ordinary one, which owns the database. The agent creates it, and the
/// gate keeps it out until a node is ready.
pub const APPLICATION: &str = "app";

/// Roles for the sites `site0` and so on, which can log in like that one. A mesh creates them if its settings list them.
pub const SITE_ROLES: [&str; 4] = ["app_site0", "app_site1", "app_site2", "app_site3"];

/// What the sessions of the tests themselves are called in `pg_stat_activity`.
pub const HARNESS: &str = "harness";

/// `fsync = off` loses nothing here: kill -9 leaves the kernel's page cache alone.
const SMALL_SERVER: &str = "fsync = off\nshared_buffers = 32MB\nmax_wal_size = 1GB\n";

/// What the configuration file of a node says.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// `cluster.name`
    pub cluster: String,
    /// `cluster.bootstrap_expect`
    pub expect: usize,
    /// `cluster.seeds`
    pub seeds: Vec<String>,
    /// Content of the token file.
    pub token: String,
    /// `cluster.late_joins_h`
    pub late_joins_h: u32,
    /// `node.replaces`
    pub replaces: Option<String>,
}

/// One node.
#[derive(Debug)]
pub struct Node {
    name: String,
    namespace: String,
    address: Mutex<Ipv4Addr>,
    site: String,
    directory: PathBuf,
    agent_binary: PathBuf,
    agent: Mutex<Option<Daemon>>,
    postgres: Mutex<Option<Daemon>>,
    /// The connection of the last [`Node::status`].
    control: Mutex<Option<Client>>,
}

/// The directories of a node besides the data directory, and their modes.
const PARTS: [(&str, u32); 4] = [
    ("sock", 0o755),
    ("state", 0o700),
    ("run", 0o755),
    ("failpoints", 0o755),
];

impl Node {
    /// Makes the directories of a node. `initdb` follows with [`Node::begin_initdb`].
    pub fn create(
        name: &str,
        namespace: String,
        address: Ipv4Addr,
        run_directory: &Path,
        agent_binary: PathBuf,
    ) -> Result<Node> {
        let directory = run_directory.join(name);
        server_directory(&directory, 0o755)?;
        for (part, mode) in PARTS {
            server_directory(&directory.join(part), mode)?;
        }
        let link = directory.join("pgaa-agent");
        fs::hard_link(agent_binary, &link)?;
        crate::module::ship(&directory)?;
        Ok(Node {
            name: name.to_owned(),
            namespace,
            address: Mutex::new(address),
            site: String::new(),
            directory,
            agent_binary: link,
            agent: Mutex::new(None),
            postgres: Mutex::new(None),
            control: Mutex::new(None),
        })
    }

    pub(crate) fn in_site(mut self, site: Option<u8>) -> Node {
        self.site = site
            .map(|number| format!("site{number}"))
            .unwrap_or_default();
        self
    }

    /// Makes a configured node a witness, which has no data directory.
    pub fn make_witness(&self) -> Result<()> {
        fs::remove_dir_all(self.data_directory())?;
        let text = fs::read_to_string(self.config_file())?;
        server_file(
            &self.config_file(),
            &text.replace("[node]\n", "[node]\nrole = \"witness\"\n"),
            0o644,
        )
    }

    /// The node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its network namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Its address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        *self.address.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the node has another address now; the network gives it.
    pub(crate) fn note_address(&self, address: Ipv4Addr) {
        *self.address.lock().unwrap_or_else(PoisonError::into_inner) = address;
    }

    /// The directory of the server's Unix socket.
    #[must_use]
    pub fn socket_directory(&self) -> PathBuf {
        self.directory.join("sock")
    }

    /// A file of the harness in this node's directory.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Has the agent stand still when it reaches a point of the protocol.
    pub fn hold(&self, point: &str) -> Result<()> {
        // That it stood still there before says nothing of this time.
        if self.is_held(point) {
            fs::remove_file(self.reached(point))?;
        }
        server_file(&self.file("failpoints").join(point), "", 0o644)
    }

    fn reached(&self, point: &str) -> PathBuf {
        self.file("failpoints").join(format!("{point}.reached"))
    }

    /// Does it stand still there?
    #[must_use]
    pub fn is_held(&self, point: &str) -> bool {
        self.reached(point).exists()
    }

    /// Lets it go on.
    pub fn let_go(&self, point: &str) -> Result<()> {
        Ok(fs::remove_file(self.file("failpoints").join(point))?)
    }

    /// The data directory.
    #[must_use]
    pub fn data_directory(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// The agent's configuration file.
    #[must_use]
    pub fn config_file(&self) -> PathBuf {
        self.directory.join("agent.toml")
    }

    /// Starts to make the server's data directory, as `initdb` leaves it.
    pub fn begin_initdb(&self) -> Result<Child> {
        crate::template::begin_copy(&self.data_directory(), &self.file("initdb.log"))
    }

    /// Throws the disk of a dead machine away. An empty one takes its place, with its name and address.
    pub fn replace_disk(&self, config: &NodeConfig) -> Result<()> {
        fs::remove_dir_all(self.data_directory())?;
        for (part, mode) in PARTS {
            fs::remove_dir_all(self.directory.join(part))?;
            server_directory(&self.directory.join(part), mode)?;
        }
        let made = self.begin_initdb()?.wait()?;
        ensure!(made.success(), "initdb ended with {made}");
        self.configure(config)
    }

    /// Writes what an operator would have in place before the agent comes: the server's own
    /// settings, a line for applications, the agent's configuration and the token.
    pub fn configure(&self, config: &NodeConfig) -> Result<()> {
        let settings = format!(
            "unix_socket_directories = '{}'\nport = 5432\n{SMALL_SERVER}",
            self.socket_directory().display()
        );
        self.amend("postgresql.conf", &settings)?;
        if !crate::row_locks::are_on() {
            self.amend("postgresql.conf", "pgaa.row_locks = off")?;
        }
        let line = format!(
            "host all {APPLICATION},{} 10.77.0.0/24 trust\n",
            SITE_ROLES.join(",")
        );
        self.amend("pg_hba.conf", &line)?;
        self.configure_agent(config)
    }

    /// Takes back the settings that make a test's server cheap. Call it before the first boot.
    pub fn use_packaged_settings(&self) -> Result<()> {
        let path = self.data_directory().join("postgresql.conf");
        server_file(
            &path,
            &fs::read_to_string(&path)?.replace(SMALL_SERVER, ""),
            0o600,
        )
    }

    /// Adds lines to a file of the data directory, as an operator does by hand.
    pub fn amend(&self, file: &str, lines: &str) -> Result<()> {
        let path = self.data_directory().join(file);
        let text = fs::read_to_string(&path)?;
        server_file(&path, &format!("{text}\n{lines}"), 0o600)
    }

    /// Removes the files of a stopped server from the kernel's cache.
    pub fn evict_files(&self) -> Result<()> {
        let mut pending = vec![self.data_directory()];
        while let Some(path) = pending.pop() {
            if let Ok(entries) = fs::read_dir(&path) {
                pending.extend(entries.flatten().map(|it| it.path()));
                continue;
            }
            let file = fs::File::open(&path)?;
            file.sync_data()?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        }
        Ok(())
    }

    /// Adds a section to the agent's configuration.
    pub fn amend_agent(&self, lines: &str) -> Result<()> {
        let path = self.config_file();
        let text = fs::read_to_string(&path)?;
        server_file(&path, &format!("{text}\n{lines}"), 0o644)
    }

    /// Shifts the clock of the agent and the server by so many seconds: of those that run, when
    /// it was shifted before they were started, and of those to be started.
    pub fn shift_clock(&self, seconds: f64) -> Result<()> {
        crate::time::shift(&self.file("clock"), seconds)
    }

    /// A program of this node, in its namespace, as the servers' account, with its clock.
    fn program(&self, program: &Path) -> Command {
        // The scheduler shares the processors among sessions, and each backend has its own. In the test's session, all
        // agents together would get the share of one backend.
        let mut command = as_server_in(&self.namespace, "setsid");
        let clock = self.file("clock");
        if clock.exists() {
            // Set by `env`, which is no longer root: what the library shares is the account's own.
            command.arg("env").args(crate::time::shifted_by(&clock));
        }
        command.arg(program);
        command
    }

    /// Does this server know a setting? Asks the program, not a running server.
    pub fn server_knows(&self, setting: &str) -> Result<bool> {
        let mut command = as_server(format!("{SERVER_BIN}/postgres"));
        command
            .args(["-C", setting, "-D"])
            .arg(self.data_directory());
        Ok(output(&mut command)?.status.success())
    }

    /// Writes the agent's configuration and the token alone.
    pub fn configure_agent(&self, config: &NodeConfig) -> Result<()> {
        server_file(
            &self.directory.join("token"),
            &format!("{}\n", config.token),
            0o600,
        )?;
        server_file(&self.config_file(), &self.render(config), 0o644)
    }

    fn render(&self, config: &NodeConfig) -> String {
        let at = |part: &str| self.directory.join(part).display().to_string();
        let seeds: Vec<String> = config
            .seeds
            .iter()
            .map(|seed| format!("{seed:?}"))
            .collect();
        let site = match self.site.as_str() {
            "" => String::new(),
            site => format!("site = {site:?}\n\n[network]\nprofile = \"wan\"\n"),
        };
        format!(
            "[cluster]\nname = {:?}\nbootstrap_expect = {}\nseeds = [{}]\ntoken_file = {:?}\n\
             late_joins_h = {}\n\n\
             [node]\nname = {:?}\nreplaces = {:?}\n{site}\n\
             [postgres]\ndatabase = {DATABASE:?}\nowner = {APPLICATION:?}\ndata_dir = {:?}\nbin_dir = {SERVER_BIN:?}\n\
             socket_dir = {:?}\nport = 5432\nexcluded_schemas = [\"harness\"]\n\n\
             [paths]\nstate_dir = {:?}\nrun_dir = {:?}\n",
            config.cluster,
            config.expect,
            seeds.join(", "),
            at("token"),
            config.late_joins_h,
            self.name,
            config.replaces.as_deref().unwrap_or_default(),
            at("data"),
            at("sock"),
            at("state"),
            at("run"),
        )
    }

    /// `pgaa-agent --config FILE <arguments>` inside the namespace, as the server's account.
    #[must_use]
    pub fn agent_command(&self, arguments: &[&str]) -> Command {
        let mut command = self.program(&self.agent_binary);
        command
            .env("FAILPOINTS_DIR", self.file("failpoints"))
            .envs(crate::timers::environment())
            .envs(crate::copies::environment(&self.config_file()))
            .envs(std::env::var("PGAA_TEST_LOG").map(|level| ("PGAA_LOG__LEVEL", level)))
            .arg("--config")
            .arg(self.config_file())
            .args(arguments);
        command
    }

    /// Starts the agent.
    pub fn start_agent(&self) -> Result<()> {
        self.start_daemon("run")
    }

    /// Starts the agent and PostgreSQL as a container does.
    pub fn start_supervisor(&self) -> Result<()> {
        self.start_daemon("container")
    }

    fn start_daemon(&self, command: &str) -> Result<()> {
        self.waive_vacancies()?;
        let log = self.directory.join("agent.log");
        let agent = Daemon::spawn("pgaa-agent", &mut self.agent_command(&[command]), &log)?;
        *lock(&self.agent) = Some(agent.with_share_of_a_service()?);
        Ok(())
    }

    /// Most scenarios add machines as they like. So with the usual `late_joins_h`, a new agent starts with its token stored like one from
    /// `token create --machines any`.
    fn waive_vacancies(&self) -> Result<()> {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let stored = self.file("state/tokens.json");
        let is_due = read(self.config_file()).contains("late_joins_h = 24\n") && !stored.exists();
        let token = JoinToken::parse(read(self.file("token")).trim()).ok();
        let Some(token) = token.filter(|_| is_due) else {
            return Ok(());
        };
        let entry = TokenEntry {
            secret: token.secret,
            created_at: Clocks::start().wall(),
            expires_at: None,
            revoked: false,
            uses: BTreeMap::new(),
            machines_max: Some(u32::MAX),
        };
        if !self.file("state").exists() {
            server_directory(&self.file("state"), 0o700)?;
        }
        let text = serde_json::to_string(&BTreeMap::from([(token.id, entry)]))?;
        server_file(&stored, &text, 0o600)
    }

    /// Starts PostgreSQL; returns at once.
    pub fn start_postgres(&self) -> Result<()> {
        self.start_postgres_by(&[])
    }

    /// The same through a program such as `env`, which replaces itself with the server.
    pub fn start_postgres_by(&self, launcher: &[&str]) -> Result<()> {
        let server = format!("{SERVER_BIN}/postgres");
        let words = [launcher, &[&server]].concat();
        let mut command = self.program(Path::new(words[0]));
        command
            .args(&words[1..])
            .arg("-D")
            .arg(self.data_directory());
        let log = self.directory.join("postgres.log");
        *lock(&self.postgres) = Some(Daemon::spawn("postgres", &mut command, &log)?);
        Ok(())
    }

    /// Has PostgreSQL been started, and neither stopped nor killed since?
    #[must_use]
    pub fn has_started_postgres(&self) -> bool {
        lock(&self.postgres).is_some()
    }

    /// `kill -9` of the agent.
    pub fn kill9_agent(&self) -> Result<()> {
        lock(&self.agent)
            .take()
            .context("the agent does not run")?
            .kill9()
    }

    /// `kill -9` of the postmaster; its children go as with a systemd unit.
    pub fn kill9_postmaster(&self) -> Result<()> {
        lock(&self.postgres)
            .take()
            .context("PostgreSQL does not run")?
            .kill9()
    }

    /// `kill -9` of all its processes.
    pub fn kill9_all(&self) -> Result<()> {
        let daemons = [&self.agent, &self.postgres].map(|it| lock(it).take());
        daemons
            .into_iter()
            .flatten()
            .try_for_each(|it| it.kill9_tree(std::time::Duration::ZERO))
    }

    /// Ends the agent with SIGTERM, as `systemctl stop` does. That is no leave.
    pub fn stop_agent(&self) -> Result<()> {
        lock(&self.agent)
            .take()
            .context("the agent does not run")?
            .stop(Signal::SIGTERM)
    }

    /// Ends PostgreSQL with a fast shutdown.
    pub fn stop_postgres(&self) -> Result<()> {
        lock(&self.postgres)
            .take()
            .context("PostgreSQL does not run")?
            .stop(Signal::SIGINT)
    }

    /// Was the agent started, and has it ended without being told to?
    #[must_use]
    pub fn agent_has_died(&self) -> bool {
        lock(&self.agent)
            .as_mut()
            .is_some_and(|agent| matches!(agent.is_running(), Ok(false)))
    }

    /// Process id of the agent.
    pub fn agent_pid(&self) -> Result<u32> {
        Ok(lock(&self.agent)
            .as_ref()
            .context("the agent does not run")?
            .pid())
    }

    /// Process id of the postmaster.
    pub fn postmaster_pid(&self) -> Result<u32> {
        Ok(lock(&self.postgres)
            .as_ref()
            .context("PostgreSQL does not run")?
            .pid())
    }

    /// Stops every process of the node where it is, as a hypervisor pauses a machine.
    pub fn freeze(&self) -> Result<()> {
        self.signal_all(Signal::SIGSTOP)
    }

    /// Lets them go on.
    pub fn thaw(&self) -> Result<()> {
        self.signal_all(Signal::SIGCONT)
    }

    fn signal_all(&self, signal: Signal) -> Result<()> {
        for daemon in [&self.agent, &self.postgres] {
            if let Some(daemon) = lock(daemon).as_ref() {
                daemon.signal_tree(signal)?;
            }
        }
        Ok(())
    }

    /// Everything the agent has logged.
    #[must_use]
    pub fn agent_log(&self) -> String {
        tail(&self.directory.join("agent.log"), usize::MAX)
    }

    /// What a person wants to see of this node when a scenario fails.
    #[must_use]
    pub fn portrait(&self) -> String {
        let status = match self.ask(&["status"]) {
            Ok(output) if output.stderr.is_empty() => {
                String::from_utf8_lossy(&output.stdout).into_owned()
            }
            Ok(output) => failure(&clean("pgaa-agent status"), &output),
            Err(error) => format!("{error:#}"),
        };
        let mut text = format!(
            "\n===== {} ({}) =====\n{status}\n----- agent log\n{}\n----- PostgreSQL log\n{}\n",
            self.name,
            self.address(),
            tail(&self.directory.join("agent.log"), 60),
            tail(&self.directory.join("postgres.log"), 25),
        );
        if let Some(path) = self.collected_log() {
            text.push_str(&format!("----- {}\n{}\n", path.display(), tail(&path, 25)));
        }
        if let Err(crash) = self.ensure_no_crash() {
            text.push_str(&format!("----- the first crash\n{crash}\n"));
        }
        text
    }

    /// Fails if a process of the server has failed an assertion or crashed. The mesh would heal that unnoticed.
    pub fn ensure_no_crash(&self) -> Result<()> {
        for path in self
            .collected_log()
            .into_iter()
            .chain([self.directory.join("postgres.log")])
        {
            let log = fs::read(path).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let crash = ["TRAP: ", "was terminated by signal 11"]
                .iter()
                .find_map(|sign| log.find(sign));
            let lines: Vec<&str> = crash
                .iter()
                .flat_map(|at| log[*at..].lines().take(30))
                .collect();
            anyhow::ensure!(lines.is_empty(), "{}: {}", self.name, lines.join("\n"));
        }
        Ok(())
    }

    /// The newest plain file of PostgreSQL's logging collector, where one runs.
    fn collected_log(&self) -> Option<PathBuf> {
        let entries = fs::read_dir(self.data_directory().join("log")).ok()?;
        let logs = entries.filter_map(|entry| Some(entry.ok()?.path()));
        logs.filter(|path| path.extension().is_some_and(|end| end == "log"))
            .max()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        for daemon in [&self.agent, &self.postgres] {
            if let Some(daemon) = lock(daemon).take()
                && let Err(error) = daemon.kill9()
            {
                eprintln!("{}: {error:#}", self.name);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
