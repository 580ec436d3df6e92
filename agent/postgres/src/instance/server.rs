//! Starts, stops and makes the local PostgreSQL server, through the programs it came with.
//!
//! Blocking: call it from a thread that may wait. Knows no SQL and no settings.

use super::layout::LayoutKind;
use super::owner::{ChildError, Owner, OwnerError, output_tail, run_to_end};
use nix::unistd::geteuid;
use pgaa_base::config::{PostgresSettings, Settings};
use pgaa_base::durable::{self, DurableError};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use thiserror::Error;

/// initdb syncs about 40 MB; slow disks take their time.
const CREATE_MAX: Duration = Duration::from_secs(300);
/// Questions that are answered at once.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
/// The first number PostgreSQL gives to an object of a user (`FirstNormalObjectId` in
/// access/transam.h); initdb stays below it.
const FIRST_NORMAL_OID: u32 = 16_384;
/// A restart waits for a checkpoint.
const RESTART_MAX: Duration = Duration::from_secs(180);
/// There when systemd runs the system (sd_booted(3)).
const SYSTEMD: &str = "/run/systemd/system";
/// The file in the run directory for which `pgaa-restart.path` and a container's supervisor wait.
pub const RESTART_REQUEST: &str = "restart-postgresql";
/// How much longer than pg_ctl itself we wait for pg_ctl.
const GRACE: Duration = Duration::from_secs(15);
/// pg_ctl's log of a start, until the server's own logging takes over.
pub const START_LOG: &str = "pgaa-start.log";

/// A command to the server has failed.
#[derive(Debug, Error)]
pub enum ServerError {
    /// We can't act for the owner of its files.
    #[error("PostgreSQL's files can't be used")]
    Owner(#[from] OwnerError),
    /// systemd can't be asked.
    #[error("the restart can't be requested")]
    Request(#[from] DurableError),
    /// A program failed.
    #[error("PostgreSQL's own program failed{}", log_suffix(log))]
    Program {
        /// The failed program and its error.
        source: ChildError,
        /// The end of the server's log, where it has one.
        log: String,
    },
}

fn log_suffix(log: &str) -> String {
    if log.is_empty() {
        String::new()
    } else {
        format!("; the server's log ends with:\n{log}")
    }
}

impl From<ChildError> for ServerError {
    fn from(source: ChildError) -> ServerError {
        ServerError::Program {
            source,
            log: String::new(),
        }
    }
}

/// Does the server run?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// There is no cluster.
    Missing,
    /// It doesn't run.
    Stopped,
    /// It runs.
    Running,
}

/// How a server is stopped (`pg_ctl stop --mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMode {
    /// Sessions are ended, then a checkpoint: the usual way.
    Fast,
    /// Like a crash.
    Immediate,
}

/// Is a new cluster flushed to the disk before it is called made?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitFlush {
    /// Yes.
    Now,
    /// When the system gets to it: for a demonstration, where seconds count and data don't.
    Later,
}

impl StopMode {
    fn label(self) -> &'static str {
        match self {
            StopMode::Fast => "fast",
            StopMode::Immediate => "immediate",
        }
    }
}

/// How far a restart has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// The server is up again.
    Done,
    /// systemd or the container's supervisor was asked and is about to do it.
    AskedFor,
}

/// Restarts the local server: by the configured command, by asking for it where only systemd
/// may (the agent has no rights of its own on a packaged system), else directly.
pub fn restart(settings: &Settings) -> Result<Restart, ServerError> {
    let postgres = &settings.postgres;
    if let Some((program, arguments)) = postgres.restart_command.split_first() {
        run_to_end(Command::new(program).args(arguments), RESTART_MAX)?;
        return Ok(Restart::Done);
    }
    let server = Server::new(postgres)?;
    let supervised =
        matches!(server.kind, LayoutKind::Debian { .. }) && Path::new(SYSTEMD).exists();
    if supervised && !geteuid().is_root() || settings.paths.is_container() {
        durable::write(&settings.paths.run_dir.join(RESTART_REQUEST), b"", 0o600)?;
        return Ok(Restart::AskedFor);
    }
    server.restart(RESTART_MAX).map(|()| Restart::Done)
}

/// One run of the server, as its lock file describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Postmaster {
    /// The process ID and the time of its start.
    pub identity: String,
    /// Does it accept connections?
    pub is_ready: bool,
}

impl Postmaster {
    /// `None` if no server runs or starts. One that was killed leaves its file.
    #[must_use]
    pub fn of(postgres: &PostgresSettings) -> Option<Postmaster> {
        let text = fs::read_to_string(postgres.data_dir.join("postmaster.pid")).ok()?;
        let line = |number: usize| text.lines().nth(number).unwrap_or_default().trim();
        Some(Postmaster {
            identity: format!("{} {}", line(0), line(2)),
            is_ready: line(7) == "ready",
        })
    }
}

/// Is this instance of systemd's template (15-main) the cluster of the mesh?
#[must_use]
pub fn is_instance(settings: &Settings, instance: &str) -> bool {
    let kind = LayoutKind::of(&settings.postgres.config_dir);
    kind.instance().as_deref() == Some(instance)
}

/// Has systemd start a cluster that was just made; false where that isn't systemd's business.
/// When systemd planned the boot there was none, and the plan of a boot is not made twice.
/// Returns at once: the start is ordered behind the unit that asks for it.
pub fn start_by_systemd(settings: &Settings) -> Result<bool, ServerError> {
    let instance = LayoutKind::of(&settings.postgres.config_dir).instance();
    let Some(instance) = instance.filter(|_| Path::new(SYSTEMD).exists() && geteuid().is_root())
    else {
        return Ok(false);
    };
    // From now on postgresql.service includes it (postgresql-generator).
    run_to_end(
        Command::new("systemctl").arg("daemon-reload"),
        REQUEST_TIME_MAX,
    )?;
    let unit = format!("postgresql@{instance}.service");
    run_to_end(
        Command::new("systemctl").args(["start", "--no-block", &unit]),
        REQUEST_TIME_MAX,
    )?;
    Ok(true)
}

/// The `initdb` options that choose the locale and the encoding, out of the variable that the official PostgreSQL image reads. pgaa decides
/// the other options.
fn locale_options(variable: &str) -> Vec<String> {
    let mut words = variable
        .split_whitespace()
        .map(|it| it.replace(['"', '\''], ""));
    let mut options = Vec::new();
    while let Some(word) = words.next() {
        if [
            "--locale",
            "--lc-",
            "--icu-",
            "--builtin-locale",
            "--encoding",
            "-E",
        ]
        .iter()
        .any(|it| word.starts_with(it))
        {
            let has_value = word.contains('=') || word.starts_with("-E") && word.len() > 2;
            options.push(word);
            options.extend((!has_value).then(|| words.next()).flatten());
        }
    }
    options
}

/// The local PostgreSQL cluster.
#[derive(Debug, Clone)]
pub struct Server {
    postgres: PostgresSettings,
    owner: Owner,
    kind: LayoutKind,
}

impl Server {
    /// The cluster that the settings mean; it need not exist yet.
    pub fn new(postgres: &PostgresSettings) -> Result<Server, ServerError> {
        Ok(Server {
            owner: Owner::of(&postgres.data_dir)?,
            kind: LayoutKind::of(&postgres.config_dir),
            postgres: postgres.clone(),
        })
    }

    /// The user who owns it.
    #[must_use]
    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    /// How it is laid out.
    #[must_use]
    pub fn kind(&self) -> &LayoutKind {
        &self.kind
    }

    fn program(&self, name: &str) -> Command {
        self.owner.command(&self.postgres.bin_dir.join(name))
    }

    /// Makes a new, empty cluster and doesn't start it. Its directory must be missing or empty.
    pub fn create(&self, flush: InitFlush) -> Result<(), ServerError> {
        let superuser = format!("--username={}", self.postgres.superuser);
        let options = [
            "--data-checksums",
            "--auth-local=peer",
            "--auth-host=scram-sha-256",
            superuser.as_str(),
        ];
        let config_file = self.postgres.config_dir.join("postgresql.conf");
        let is_configured = self.owner.run_as(|| config_file.exists())?;
        let mut command = match &self.kind {
            // pg_createcluster refuses if only the data directory is missing.
            LayoutKind::Debian { version, name } if !is_configured => {
                let mut command = self.owner.command(Path::new("pg_createcluster"));
                command
                    .args(["--locale=C.UTF-8", "--encoding=UTF8", "--datadir"])
                    .arg(&self.postgres.data_dir)
                    .arg(format!("--port={}", self.postgres.port))
                    .arg("--socketdir")
                    .arg(&self.postgres.socket_dir)
                    .args([version, name, "--"]);
                command
            }
            LayoutKind::Debian { .. } | LayoutKind::Bare => {
                let mut command = self.program("initdb");
                command.args(["--locale=C.UTF-8", "--encoding=UTF8", "--pgdata"]);
                command.arg(&self.postgres.data_dir);
                command
            }
        };
        command.args(options);
        command.args(locale_options(
            &std::env::var("POSTGRES_INITDB_ARGS").unwrap_or_default(),
        ));
        if flush == InitFlush::Later {
            command.arg("--no-sync");
        }
        run_to_end(&mut command, CREATE_MAX)?;
        if is_configured && self.kind != LayoutKind::Bare {
            // The server doesn't read these, and an administrator might edit them.
            let unused = ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"];
            let remove = |name: &&str| durable::remove(&self.postgres.data_dir.join(name));
            self.owner.run_as(|| unused.iter().try_for_each(remove))??;
        }
        Ok(())
    }

    /// Does it run?
    pub fn status(&self) -> Result<Status, ServerError> {
        let data_dir = &self.postgres.data_dir;
        let exists = self.owner.run_as(|| data_dir.join("PG_VERSION").exists())?;
        if !exists {
            return Ok(Status::Missing);
        }
        let mut command = self.program("pg_ctl");
        command.arg("status").arg("--pgdata").arg(data_dir);
        match run_to_end(&mut command, REQUEST_TIME_MAX) {
            Ok(_) => Ok(Status::Running),
            // pg_ctl(1): 3 when no server runs.
            Err(ChildError::Failed { code: Some(3), .. }) => Ok(Status::Stopped),
            Err(error) => Err(error.into()),
        }
    }

    /// Is it certain that nothing was ever created in the cluster? False while it runs, because
    /// its control file lags behind then.
    pub fn is_pristine(&self) -> Result<bool, ServerError> {
        let next_oid = self.control_value("Latest checkpoint's NextOID:")?;
        let is_unused = next_oid
            .parse()
            .is_ok_and(|oid: u32| oid < FIRST_NORMAL_OID);
        Ok(is_unused && self.is_shut_down()?)
    }

    /// Has the server written its shutdown checkpoint?
    fn is_shut_down(&self) -> Result<bool, ServerError> {
        Ok(self.control_value("Database cluster state:")? == "shut down")
    }

    fn control_value(&self, label: &str) -> Result<String, ServerError> {
        let mut command = self.program("pg_controldata");
        command.env("LC_ALL", "C").arg(&self.postgres.data_dir);
        let printed = run_to_end(&mut command, REQUEST_TIME_MAX)?;
        let value = printed.lines().find_map(|line| line.strip_prefix(label));
        Ok(value.unwrap_or_default().trim().to_owned())
    }

    /// The command that runs it until it is stopped.
    #[must_use]
    pub fn foreground_command(&self) -> Command {
        let mut command = self.program("postgres");
        let file = self.postgres.config_dir.join("postgresql.conf");
        command
            .arg("-D")
            .arg(&self.postgres.data_dir)
            .arg(format!("--config-file={}", file.display()));
        command
    }

    /// Starts it and waits until it takes connections.
    pub fn start(&self, time_max: Duration) -> Result<(), ServerError> {
        let mut options = Vec::new();
        // Debian's wrapper knows both by itself.
        if self.kind == LayoutKind::Bare {
            options.push(OsString::from("--log"));
            options.push(self.postgres.data_dir.join(START_LOG).into());
            if self.postgres.config_dir != self.postgres.data_dir {
                let file = self.postgres.config_dir.join("postgresql.conf");
                options.push(OsString::from("--options"));
                options.push(OsString::from(format!("-c config_file={}", file.display())));
            }
        }
        self.control("start", &options, time_max)
    }

    /// Stops it and waits until it is gone.
    pub fn stop(&self, mode: StopMode, time_max: Duration) -> Result<(), ServerError> {
        let options = match (mode, &self.kind) {
            // The wrapper's own mode; with an option it would pass systemd by.
            (StopMode::Fast, LayoutKind::Debian { .. }) => Vec::new(),
            (StopMode::Fast | StopMode::Immediate, _) => {
                vec![OsString::from("--mode"), OsString::from(mode.label())]
            }
        };
        self.control("stop", &options, time_max)
    }

    /// Stops it if it runs, by a signal: that needs no privilege, even where systemd has started it.
    pub fn shut_down(&self) -> Result<(), ServerError> {
        if self.status()? == Status::Running {
            let mut command = self.program("pg_ctl");
            command.args(["stop", "--wait", "--mode", "fast", "--pgdata"]);
            run_to_end(command.arg(&self.postgres.data_dir), RESTART_MAX)?;
        }
        Ok(())
    }

    /// Stops it if it runs, and starts it.
    pub fn restart(&self, time_max: Duration) -> Result<(), ServerError> {
        if self.status()? == Status::Running
            && let Err(error) = self.stop(StopMode::Fast, time_max)
        {
            if !self.is_shut_down()? {
                return Err(error);
            }
            // The shutdown checkpoint is written, so only a process such as an operator's archive command is left. Killing it loses
            // nothing.
            if self.status()? == Status::Running {
                self.stop(StopMode::Immediate, time_max)?;
            }
        }
        self.start(time_max)
    }

    /// Runs pg_ctl, or Debian's wrapper around it, which also tells systemd.
    fn control(
        &self,
        verb: &str,
        options: &[OsString],
        time_max: Duration,
    ) -> Result<(), ServerError> {
        let mut command = match &self.kind {
            LayoutKind::Debian { version, name } => {
                let wrapper = Path::new("pg_ctlcluster");
                // As root it hands over to systemd, or becomes the owner by itself.
                let mut command = if geteuid().is_root() {
                    Command::new(wrapper)
                } else {
                    self.owner.command(wrapper)
                };
                command.args([version, name, verb]).args(options);
                command
            }
            LayoutKind::Bare => {
                let mut command = self.program("pg_ctl");
                command.args([verb, "--wait", "--timeout"]);
                command.arg(time_max.as_secs().to_string()).arg("--pgdata");
                command.arg(&self.postgres.data_dir).args(options);
                command
            }
        };
        match run_to_end(&mut command, time_max.saturating_add(GRACE)) {
            Ok(_) => Ok(()),
            Err(source) => Err(ServerError::Program {
                source,
                log: self.log_tails().join("\n"),
            }),
        }
    }

    /// Has it read its files again, by a signal: that needs no session.
    pub fn reload(&self) -> Result<(), ServerError> {
        if self.status()? == Status::Running {
            let mut command = self.program("pg_ctl");
            run_to_end(
                command
                    .args(["reload", "--pgdata"])
                    .arg(&self.postgres.data_dir),
                REQUEST_TIME_MAX,
            )?;
        }
        Ok(())
    }

    /// The last error in its log that has ended a process.
    #[must_use]
    pub fn last_fatal_error(&self) -> String {
        let log = self.log_tails().into_iter().next().unwrap_or_default();
        let is_of_a_client = |text: &&str| {
            text.starts_with("terminating") || text.starts_with("the database system is")
        };
        let mut errors = log
            .lines()
            .filter_map(|line| Some(line.split_once("FATAL:  ")?.1));
        errors
            .rfind(|text| !is_of_a_client(text))
            .unwrap_or("its log has the reason")
            .to_owned()
    }

    /// The ends of the log of the server's start and of its newest log, as far as they can be found.
    fn log_tails(&self) -> Vec<String> {
        let data_dir = &self.postgres.data_dir;
        let read = self.owner.run_as(|| {
            // "stderr log/postgresql-Fri.log", written by the logging collector.
            let current = fs::read_to_string(data_dir.join("current_logfiles")).unwrap_or_default();
            let stderr = current
                .lines()
                .find_map(|line| line.strip_prefix("stderr "));
            let start = match &self.kind {
                LayoutKind::Debian { version, name } => {
                    format!("/var/log/postgresql/postgresql-{version}-{name}.log")
                }
                LayoutKind::Bare => START_LOG.to_owned(),
            };
            let files = [Some(start), stderr.map(str::to_owned)];
            let texts = files.into_iter().flatten().filter_map(|file| {
                let bytes = fs::read(data_dir.join(file)).ok()?;
                Some(output_tail(&String::from_utf8_lossy(&bytes)))
            });
            texts.filter(|text| !text.is_empty()).collect::<Vec<_>>()
        });
        read.unwrap_or_default()
    }

    /// The parameters that this version knows, with their defaults. Any other is fatal in a configuration file.
    pub fn defaults(&self) -> Result<BTreeMap<String, String>, ServerError> {
        self.describe(4)
    }

    /// Lists the parameters with the context of each, such as "postmaster".
    pub fn contexts(&self) -> Result<BTreeMap<String, String>, ServerError> {
        self.describe(1)
    }

    fn describe(&self, column: usize) -> Result<BTreeMap<String, String>, ServerError> {
        // Needs no cluster, unlike `postgres -C`, and so works before there is one.
        let printed = run_to_end(
            self.program("postgres").arg("--describe-config"),
            REQUEST_TIME_MAX,
        )?;
        let parameter = |line: &str| {
            let mut fields = line.split('\t').map(str::to_owned);
            Some((fields.next()?, fields.nth(column - 1)?))
        };
        Ok(printed.lines().filter_map(parameter).collect())
    }

    /// Is pglogical installed for this server?
    pub fn has_pglogical(&self) -> Result<bool, ServerError> {
        let beside = self.postgres.bin_dir.join("../lib/pglogical.so");
        if beside.exists() {
            return Ok(true);
        }
        let printed = run_to_end(
            self.program("pg_config").arg("--pkglibdir"),
            REQUEST_TIME_MAX,
        )?;
        Ok(Path::new(printed.trim()).join("pglogical.so").exists())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_locale_is_taken_from_the_images_variable() {
        let given = "--data-checksums --locale='en_US.utf8' --auth trust -E UTF8 --lc-collate C";
        assert_eq!(
            locale_options(given),
            ["--locale=en_US.utf8", "-E", "UTF8", "--lc-collate", "C"]
        );
    }
}
