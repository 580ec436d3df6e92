//! Tries new settings on the repository before they apply. It leaves nothing there.

use super::{Cause, PgBackRest, Priority, REQUEST_TIME_MAX};
use anyhow::{Context, bail};
use pgaa_base::config::Repository;
use std::time::Duration;
use uuid::Uuid;

/// The timeout applies to each request, so a silent repository fails soon and a slow one passes.
const SILENCE_MAX: Duration = Duration::from_secs(22);

async fn await_step<T>(request: impl Future<Output = T>) -> anyhow::Result<T> {
    let answer = tokio::time::timeout(SILENCE_MAX, request).await.ok();
    answer.context("the repository doesn't answer: check backup.endpoint and backup.port")
}

impl PgBackRest {
    /// Fails unless pgBackRest accepts the options, and can read and write the repository. The configuration must be written.
    pub async fn try_repository(&self) -> anyhow::Result<()> {
        self.try_options().await?;
        await_step(self.info(None)).await??;
        if self.settings.restore.is_drill {
            return Ok(());
        }
        let backup = &self.settings.backup;
        if backup.repository == Some(Repository::Posix) {
            // pgBackRest would create the path.
            let existing = backup
                .path
                .ancestors()
                .find(|it| it.exists())
                .unwrap_or(&backup.path);
            let failed = || {
                format!(
                    "{} is not writable: give it to postgres, and add it to ReadWritePaths= of pgaa-agent.service",
                    existing.display()
                )
            };
            return tempfile::tempfile_in(existing)
                .map(drop)
                .with_context(failed);
        }
        self.try_writing().await
    }

    /// Creates and deletes a stanza, in a path of its own so that no listing shows it. That needs a cluster, but no running server.
    async fn try_writing(&self) -> anyhow::Result<()> {
        let data_dir = &self.settings.postgres.data_dir;
        if !data_dir.join("global/pg_control").exists() {
            return Ok(());
        }
        let stanza = format!("--stanza=trial-{}", Uuid::new_v4());
        let path = self.settings.backup.path.join("trial");
        let path = format!("--repo1-path={}", path.display());
        let cluster = format!("--pg1-path={}", data_dir.display());
        for arguments in [
            &["stanza-create", &stanza, &path, &cluster, "--no-online"][..],
            &["stop", &stanza],
            &["stanza-delete", &stanza, &path, "--pg1-path=/nonexistent"],
        ] {
            await_step(self.run(arguments, &[], REQUEST_TIME_MAX, Priority::Usual)).await??;
        }
        Ok(())
    }

    /// Each command parses only its own options, and then fails on a stanza that doesn't exist. A misspelt name only gets a warning.
    async fn try_options(&self) -> anyhow::Result<()> {
        let options = ["--stanza=pgaa-trial", "--pg1-path=/nonexistent"].map(str::to_owned);
        for command in [&["backup"][..], &["archive-push", "/nonexistent/segment"]] {
            match await_step(self.run(command, &options, REQUEST_TIME_MAX, Priority::Usual)).await?
            {
                Err(error) if error.cause() == Some(Cause::Configuration) => {
                    return Err(error.into());
                }
                Ok(_) | Err(_) => {}
            }
        }
        let list = self.run(
            &["repo-ls", "pgaa-trial"],
            &[],
            REQUEST_TIME_MAX,
            Priority::Usual,
        );
        let listed = await_step(list).await??;
        if let Some(warning) = listed.config_warning {
            bail!("pgbackrest: {warning}; correct backup.options");
        }
        Ok(())
    }
}
