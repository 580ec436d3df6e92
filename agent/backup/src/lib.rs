//! pgBackRest: its configuration file, its commands, and their answers with types.
//!
//! Secrets are read from files and written to one, mode 0600; never to a command line. It must not
//! know who owns the backups, nor when one is due.

mod conf;
mod coverage;
mod error;
mod former;
mod info;
mod listing;
pub mod restore;
mod run;
mod trial;
mod version;

pub use conf::{BackupConfError, passphrase};
pub use error::{BackupError, Cause};
pub use info::BackupNotes;
pub use listing::{ListedMesh, Listing};
pub use run::Priority;
pub use version::{PgBackRestVersion, Unfit};

use log::debug;
use pgaa_base::config::Settings;
use pgaa_base::durable::{self, DurableError};
use pgaa_core::backup::meshes::MeshLabel;
use pgaa_core::backup::repository::StanzaContents;
use pgaa_core::backup::{BackupKind, Stanza};
use pgaa_core::time::Wall;
use run::{Invocation, ProgramOutput};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Asking the repository; it may be slow, or at the other end of the world.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);

/// Making a stanza asks the server as well, and waits for its locks.
const MAKE_MAX: Duration = Duration::from_secs(180);

/// Archiving one segment by hand: what pgBackRest itself waits for at most, and some.
const PUSH_MAX: Duration = Duration::from_secs(150);

/// A backup takes hours, and nobody can say how many; this says "it hangs".
const BACKUP_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Keeps `archive-push` from delaying a shutdown.
const ARCHIVE_SCRIPT: &str = include_str!("archive_command.sh");

/// The pgBackRest of this machine, with the configuration that was generated for it. Cheap to
/// clone.
#[derive(Debug, Clone)]
pub struct PgBackRest {
    program: PathBuf,
    directory: PathBuf,
    config: PathBuf,
    settings: Settings,
}

/// How a running backup goes.
pub type OnProgress<'a> = &'a mut (dyn FnMut(run::CopyProgress) + Send);
pub use run::CopyProgress;

/// The configuration file for restores, beside the one that the server archives with.
const RESTORE_CONFIG: &str = "restore.conf";

impl PgBackRest {
    /// The one that the settings name; `None` when backups are off. Nothing is written or run.
    #[must_use]
    pub fn new(settings: &Settings) -> Option<PgBackRest> {
        settings
            .backup
            .repository
            .as_ref()
            .map(|_| PgBackRest::of_node(settings))
    }

    fn of_node(settings: &Settings) -> PgBackRest {
        let directory = settings.paths.state_dir.join("backup");
        PgBackRest {
            program: settings.backup.program.clone(),
            config: directory.join("pgbackrest.conf"),
            directory,
            settings: settings.clone(),
        }
    }

    /// The generated configuration file. `[global]` names the repository, so that every stanza in
    /// it can be asked for and restored; this node's own stanza has its section.
    #[must_use]
    pub fn config_file(&self) -> PathBuf {
        self.config.clone()
    }

    /// Configures pgBackRest for restores. They follow the present settings, without changing the file that the live
    /// server archives with. Only a service sees systemd's credentials, so a command that lacks a secret uses the
    /// agent's file instead.
    pub fn for_restores(self) -> Result<PgBackRest, BackupConfError> {
        if !self.config.exists() {
            return self.write_config(None).map(|_| self);
        }
        if !conf::has_all_secrets(&self.settings, &self.config) {
            return Ok(self);
        }
        let config = self.directory.join(RESTORE_CONFIG);
        conf::write_if_changed(&self.settings, None, &self.directory, &config)?;
        Ok(self.with_config(config))
    }

    /// Writes the configuration file, for this node's stanza where it is known. Says whether it changed. Secrets are
    /// read each time, so a new one takes effect without a restart.
    pub fn write_config(&self, own: Option<&Stanza>) -> Result<bool, BackupConfError> {
        self.keep_former(conf::render_config(&self.settings, own, &self.directory)?.as_bytes())?;
        let has_changed =
            conf::write_if_changed(&self.settings, own, &self.directory, &self.config_file())?;
        self.write_archive_script()?;
        Ok(has_changed)
    }

    /// Writes the script that [`PgBackRest::archive_command`] runs, unless it is there.
    pub fn write_archive_script(&self) -> Result<(), DurableError> {
        let file = self.archive_script();
        if durable::read(&file)?.as_deref() == Some(ARCHIVE_SCRIPT.as_bytes()) {
            return Ok(());
        }
        durable::write(&file, ARCHIVE_SCRIPT.as_bytes(), 0o600)
    }

    fn archive_script(&self) -> PathBuf {
        self.directory.join("archive.sh")
    }

    /// Asks the program which version it is, and whether it will do for this repository.
    pub async fn version(&self) -> Result<PgBackRestVersion, BackupError> {
        let answer = self
            .run(&["version"], &[], REQUEST_TIME_MAX, Priority::Usual)
            .await?;
        let version = PgBackRestVersion::read(&answer.stdout).ok_or_else(|| {
            BackupError::InvalidOutput(format!("{:?} as its version", answer.stdout))
        })?;
        version.check_supports(self.settings.backup.repository.as_ref())?;
        Ok(version)
    }

    /// Lists the backups of all nodes, or of one stanza. Stanzas that aren't ours are left out. `archived_at` isn't
    /// looked up: see [`PgBackRest::archived_at`].
    pub async fn info(&self, stanza: Option<&Stanza>) -> Result<Vec<StanzaContents>, BackupError> {
        let mut options = vec!["--output=json".to_owned()];
        options.extend(stanza.map(stanza_option));
        let answer = self
            .run(&["info"], &options, REQUEST_TIME_MAX, Priority::Usual)
            .await?;
        info::parse_info(&answer.stdout)
    }

    /// Lists the repository, with each stanza's last archived time and its coverage.
    pub async fn contents(&self) -> Result<Vec<StanzaContents>, BackupError> {
        let mut all = self.info(None).await?;
        for contents in &mut all {
            // Without it a window ends with its last backup: less is promised than there is.
            contents.archived_at = match self.archived_at(contents).await {
                Ok(at) => at,
                Err(error) => {
                    debug!("how far {} goes is not known: {error}", contents.stanza);
                    None
                }
            };
            contents.coverage = self.coverage(&contents.stanza).await;
        }
        Ok(all)
    }

    /// When the newest segment of a stanza's WAL came into the repository.
    pub async fn archived_at(
        &self,
        contents: &StanzaContents,
    ) -> Result<Option<Wall>, BackupError> {
        let Some(last) = contents.wal_last.as_deref().filter(|last| last.len() == 24) else {
            return Ok(None);
        };
        // Segments lie in directories named by timeline and the upper half of their number.
        let directory = format!("archive/{}", contents.stanza);
        let listed = self.list(&directory).await?;
        let mut newest = None;
        for id in info::parse_directories(&listed)? {
            let upper = last.get(..16).unwrap_or_default();
            let listed = self.list(&format!("{directory}/{id}/{upper}")).await?;
            newest = newest.max(info::time_of(&listed, last)?);
        }
        Ok(newest)
    }

    async fn list(&self, path: &str) -> Result<String, BackupError> {
        let options = ["--output=json".to_owned()];
        let arguments = ["repo-ls", path];
        let answer = self
            .run(&arguments, &options, REQUEST_TIME_MAX, Priority::Usual)
            .await?;
        Ok(answer.stdout)
    }

    /// Makes a stanza where there is none; changes nothing where there is.
    pub async fn make_stanza(&self, own: &Stanza) -> Result<(), BackupError> {
        let options = [stanza_option(own)];
        self.run(&["stanza-create"], &options, MAKE_MAX, Priority::Usual)
            .await
            .map(drop)
    }

    /// Takes a backup of this node, at low priority. Returns when it is complete. It expires nothing.
    /// Dropping it asks pgBackRest to stop: what it has copied is taken up by the next backup.
    pub async fn backup(
        &self,
        own: &Stanza,
        kind: BackupKind,
        notes: &BackupNotes,
        progress: OnProgress<'_>,
    ) -> Result<(), BackupError> {
        let mut options = vec![
            stanza_option(own),
            format!("--type={}", type_option(kind)),
            "--start-fast".to_owned(),
            "--no-expire-auto".to_owned(),
            // A restored server has no subscriptions.
            "--exclude=pgaa_spool".to_owned(),
            // This logs each copied file, with the percentage that is done.
            "--log-level-stderr=detail".to_owned(),
        ];
        options.extend(notes.options());
        let config = self.config_file();
        let invocation = self.invocation(&config, &["backup"], &options, Priority::Low);
        run::run_pgbackrest(invocation, BACKUP_MAX, progress)
            .await
            .map(drop)
    }

    /// Labels a backup of a release before 0.3.0 with its mesh.
    pub async fn label(
        &self,
        stanza: &Stanza,
        backup: &str,
        mesh: &MeshLabel,
    ) -> Result<(), BackupError> {
        let mut options = vec![stanza_option(stanza), format!("--set={backup}")];
        options.extend(info::mesh_options(mesh));
        self.run(&["annotate"], &options, REQUEST_TIME_MAX, Priority::Usual)
            .await
            .map(drop)
    }

    /// Archives one segment of this node's WAL, as the server would: the proof that the
    /// repository takes WAL again.
    pub async fn push(&self, own: &Stanza, segment: &Path) -> Result<(), BackupError> {
        let options = [stanza_option(own)];
        let segment = segment.to_string_lossy();
        self.run(
            &["archive-push", &segment],
            &options,
            PUSH_MAX,
            Priority::Usual,
        )
        .await
        .map(drop)
    }

    /// Removes from a stanza what the retention doesn't keep. Its last full backup always stays.
    /// `full` overrides `backup.keep_full`.
    pub async fn expire(&self, stanza: &Stanza, full: Option<usize>) -> Result<(), BackupError> {
        let mut options = vec![stanza_option(stanza)];
        options.extend(full.map(|count| format!("--repo1-retention-full={count}")));
        options.extend(self.version().await?.tolerate_damage_option());
        self.run(&["expire"], &options, BACKUP_MAX, Priority::Low)
            .await
            .map(drop)
    }

    /// Removes a stanza with all it holds. Never this node's own.
    pub async fn remove_stanza(&self, former: &Stanza) -> Result<(), BackupError> {
        // pgBackRest wants to be told first that nobody archives there any more, and to see that
        // no server runs in the stanza's data directory: there is none on this machine.
        let stanza = stanza_option(former);
        let stop = std::slice::from_ref(&stanza);
        self.run(&["stop"], stop, REQUEST_TIME_MAX, Priority::Usual)
            .await?;
        let nowhere = self.directory.join("no-cluster");
        let options = [stanza, format!("--pg1-path={}", nowhere.display())];
        self.run(&["stanza-delete"], &options, MAKE_MAX, Priority::Low)
            .await?;
        self.remove_former_coverage(former).await;
        Ok(())
    }

    /// The owner's `archive_command`.
    #[must_use]
    pub fn archive_command(&self, own: &Stanza) -> String {
        let (script, command) = (quoted(&self.archive_script()), self.command_prefix(own));
        format!("exec bash {script} {command} archive-push %p")
    }

    /// The `restore_command` that replays this stanza's WAL.
    #[must_use]
    pub fn restore_command(&self, stanza: &Stanza) -> String {
        format!("{} archive-get %f %p", self.command_prefix(stanza))
    }

    /// Restores a stanza's backup into `directory`, with these further options ("--type=time",
    /// "--target=..."). pgBackRest refuses a directory that isn't empty. It has
    /// `held` open for as long as it runs, even when it outlives this process.
    pub async fn restore(
        &self,
        stanza: &Stanza,
        directory: &Path,
        (further, priority): (&[String], Priority),
        held: File,
        progress: OnProgress<'_>,
    ) -> Result<(), BackupError> {
        let mut options = vec![
            stanza_option(stanza),
            format!("--pg1-path={}", directory.display()),
            "--log-level-stderr=detail".to_owned(),
        ];
        // A backup with damaged pages is chosen only if there is no other.
        options.extend(self.version().await?.tolerate_damage_option());
        options.extend(further.iter().cloned());
        let config = self.config_file();
        let invocation = Invocation {
            held: Some(held),
            ..self.invocation(&config, &["restore"], &options, priority)
        };
        run::run_pgbackrest(invocation, BACKUP_MAX, progress)
            .await
            .map(drop)
    }

    /// The start of a command line for the server's shell: everything before pgBackRest's command.
    ///
    /// The agent recognises its stored `archive_command` by the exact text, so the quoting must not change.
    fn command_prefix(&self, stanza: &Stanza) -> String {
        format!(
            "{} --config={} {}",
            quoted(&self.program),
            quoted(&self.config_file()),
            stanza_option(stanza)
        )
    }

    async fn run(
        &self,
        arguments: &[&str],
        options: &[String],
        within: Duration,
        priority: Priority,
    ) -> Result<ProgramOutput, BackupError> {
        let config = self.config_file();
        let invocation = self.invocation(&config, arguments, options, priority);
        run::run_pgbackrest(invocation, within, &mut |_| {}).await
    }

    fn invocation<'a>(
        &'a self,
        config: &'a Path,
        arguments: &'a [&'a str],
        options: &'a [String],
        priority: Priority,
    ) -> Invocation<'a> {
        Invocation {
            program: &self.program,
            config,
            arguments,
            options,
            priority,
            held: None,
        }
    }
}

/// A path for the server's shell. There `%` stands for itself when it is doubled (PostgreSQL's manual, archive_command).
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy().replace('%', "%%");
    format!("'{}'", text.replace('\'', "'\\''"))
}

fn stanza_option(stanza: &Stanza) -> String {
    format!("--stanza={stanza}")
}

fn type_option(kind: BackupKind) -> &'static str {
    match kind {
        BackupKind::Full => "full",
        BackupKind::Differential => "diff",
        BackupKind::Incremental => "incr",
    }
}
