//! The repositories that the backups have moved away from. Each keeps its configuration file, with its secrets, in `backup/former/`.

use super::{BackupError, PgBackRest, RESTORE_CONFIG};
use pgaa_base::config::Settings;
use pgaa_base::durable::{self, DurableError};
use pgaa_core::backup::coverage::Coverage;
use pgaa_core::backup::meshes::{Meshes, OwnMesh};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// How the options end that locate a repository.
const LOCATING: [&str; 7] = [
    "repo1-path",
    "repo1-type",
    "-bucket",
    "-container",
    "-account",
    "-endpoint",
    "-sftp-host",
];

/// The extension of an empty file beside a configuration, once the move is recorded in that repository.
const RECORDED: &str = "recorded";

/// The file for the repository that a configuration names.
fn file_for(directory: &Path, config: &[u8]) -> PathBuf {
    let locates = |line: &&str| {
        line.split_once('=')
            .is_some_and(|(name, _)| LOCATING.iter().any(|it| name.ends_with(it)))
    };
    let location: String = std::str::from_utf8(config)
        .unwrap_or_default()
        .lines()
        .filter(locates)
        .collect();
    let [a, b, c, d, ..] = pgaa_base::trust::sha256(location.as_bytes());
    directory.join(format!(
        "former/{:08x}.conf",
        u32::from_be_bytes([a, b, c, d])
    ))
}

impl PgBackRest {
    /// Keeps the present configuration if the `next` one names another repository, or none.
    pub(super) fn keep_former(&self, next: &[u8]) -> Result<(), DurableError> {
        let current = file_for(&self.directory, next);
        if current.exists() {
            durable::remove(&current.with_extension(RECORDED))?;
            durable::remove(&current)?;
        }
        let Some(before) = durable::read(&self.config)?.map(Zeroizing::new) else {
            return Ok(());
        };
        let former = file_for(&self.directory, &before);
        if former == current || former.exists() {
            return Ok(());
        }
        durable::make_directory(&self.directory.join("former"), 0o700)?;
        durable::write(&former, &before, 0o600)
    }

    /// Makes the last repository a former one, when backups are off.
    pub fn note_ended(settings: &Settings) -> Result<(), DurableError> {
        PgBackRest::of_node(settings).keep_former(&[])
    }

    /// Deletes the configuration files of the present and the former repositories.
    pub fn erase_configs(settings: &Settings) -> Result<(), DurableError> {
        let own = PgBackRest::of_node(settings);
        let former = PgBackRest::former(settings).into_iter().map(|it| it.config);
        let mut files = former.chain([own.directory.join(RESTORE_CONFIG), own.config]);
        files.try_for_each(|it| durable::remove(&it))
    }

    /// The former repositories.
    #[must_use]
    pub fn former(settings: &Settings) -> Vec<PgBackRest> {
        let own = PgBackRest::of_node(settings);
        let files = std::fs::read_dir(own.directory.join("former"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path());
        let configs = files.filter(|it| it.extension().is_some_and(|it| it == "conf"));
        configs.map(|config| own.with_config(config)).collect()
    }

    /// The same program, for the repository of another configuration file.
    #[must_use]
    pub fn with_config(&self, config: PathBuf) -> PgBackRest {
        PgBackRest {
            config,
            ..self.clone()
        }
    }

    /// Records in this former repository where the mesh has continued, unless that is done.
    pub async fn record_move(&self, mesh: &OwnMesh, place: &str) -> anyhow::Result<()> {
        let done = self.config.with_extension(RECORDED);
        if !done.exists() {
            self.mark_stanzas(mesh, place).await?;
            durable::write(&done, &[], 0o600)?;
        }
        Ok(())
    }

    async fn mark_stanzas(&self, mesh: &OwnMesh, place: &str) -> Result<(), BackupError> {
        // A mesh without a backup of its own there supersedes those that it was restored from.
        for contents in Meshes::new(self.contents().await?, Some(mesh))
            .history(None)
            .unwrap_or_default()
        {
            let until = contents.archived_at.unwrap_or_default();
            let coverage = Coverage {
                moved_to: Some(place.to_owned()),
                ..contents.coverage.unwrap_or(Coverage {
                    until,
                    ..Coverage::default()
                })
            };
            self.put_coverage(&contents.stanza, &coverage).await?;
        }
        Ok(())
    }
}
