//! Each stanza's [`Coverage`] and the mesh's heartbeat, in files of the repository.
//!
//! The files lie beside a stanza's WAL. `archive-push` stores a file that is no segment under its own name, encrypted, and replaces
//! an earlier one. Releases up to 0.6.0 kept them unencrypted in `coverage/`, with a command that pgBackRest 2.60 has removed.

use super::error::BackupError;
use super::info::parse_directories;
use super::run::Priority;
use super::{PgBackRest, REQUEST_TIME_MAX};
use log::debug;
use pgaa_core::backup::Stanza;
use pgaa_core::backup::coverage::Coverage;
use pgaa_core::backup::repository::StanzaContents;
use pgaa_core::time::Wall;
use serde::Serialize;
use serde::de::DeserializeOwned;

const COVERAGE: &str = "coverage.json";
const HEARTBEAT: &str = "heartbeat.json";

fn unencrypted_path(stanza: &Stanza) -> String {
    format!("coverage/{stanza}.json")
}

impl PgBackRest {
    /// Stores the coverage of this node's stanza.
    pub async fn store_coverage(
        &self,
        own: &Stanza,
        coverage: &Coverage,
    ) -> Result<(), BackupError> {
        let coverage = Coverage {
            archive_timeout_s: Some(self.settings.backup.archive_timeout_s),
            ..coverage.clone()
        };
        self.put_coverage(own, &coverage).await
    }

    pub(super) async fn put_coverage(
        &self,
        stanza: &Stanza,
        coverage: &Coverage,
    ) -> Result<(), BackupError> {
        self.put(stanza, COVERAGE, coverage).await
    }

    /// Shows new machines that the mesh is running. They read all stanzas, so it is enough to store the file in one.
    pub async fn store_heartbeat(&self, now: Wall) -> Result<(), BackupError> {
        let names = parse_directories(&self.list("archive").await?)?;
        let mut outcome = Ok(());
        for stanza in names.iter().filter_map(|name| Stanza::read(name)) {
            outcome = self.put(&stanza, HEARTBEAT, &now).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// The last heartbeats, each by its writer's clock.
    pub async fn heartbeats(&self, contents: &[StanzaContents]) -> Vec<Wall> {
        let mut found = Vec::from_iter(
            self.get_unencrypted::<Wall>("coverage/heartbeat.json")
                .await,
        );
        for it in contents {
            found.extend(self.get::<Wall>(&it.stanza, HEARTBEAT).await);
        }
        found
    }

    /// Reads a stanza's coverage, which releases up to 0.2.0 didn't store. During an upgrade, either location may have the newer file.
    pub(super) async fn coverage(&self, stanza: &Stanza) -> Option<Coverage> {
        let former = self
            .get_unencrypted::<Coverage>(&unencrypted_path(stanza))
            .await;
        let both = former.into_iter().chain(self.get(stanza, COVERAGE).await);
        both.max_by_key(|it| (it.until, it.moved_to.is_some()))
    }

    /// Nothing reads the file of a removed stanza, so a failure only leaves some bytes.
    pub(super) async fn remove_former_coverage(&self, stanza: &Stanza) {
        let arguments = ["repo-rm", &unencrypted_path(stanza)];
        let removal = self.run(&arguments, &[], REQUEST_TIME_MAX, Priority::Usual);
        if let Err(error) = removal.await {
            debug!("the coverage of {stanza} can't be removed: {error}");
        }
    }

    /// Fails unless the stanza exists, so it writes nothing to an empty mount point.
    async fn put(
        &self,
        stanza: &Stanza,
        name: &str,
        content: &impl Serialize,
    ) -> Result<(), BackupError> {
        let directory = tempfile::tempdir_in(&self.settings.paths.run_dir)
            .map_err(BackupError::TemporaryFile)?;
        let file = directory.path().join(name);
        let write = || std::fs::write(&file, serde_json::to_vec(content)?);
        write().map_err(BackupError::TemporaryFile)?;
        self.push(stanza, &file).await
    }

    async fn get<T: DeserializeOwned>(&self, stanza: &Stanza, name: &str) -> Option<T> {
        // A stanza is never upgraded, so it has one directory, which is named after the major version.
        let listed = self.list(&format!("archive/{stanza}")).await.ok()?;
        let directory = parse_directories(&listed).ok()?.pop()?;
        self.read_json(&format!("archive/{stanza}/{directory}/{name}"), &[])
            .await
    }

    async fn get_unencrypted<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        self.read_json(path, &["--raw".to_owned()]).await
    }

    async fn read_json<T: DeserializeOwned>(&self, path: &str, options: &[String]) -> Option<T> {
        let arguments = ["repo-get", path];
        let stored = self.run(&arguments, options, REQUEST_TIME_MAX, Priority::Usual);
        serde_json::from_str(&stored.await.ok()?.stdout).ok()
    }
}
