//! Expires the copies of people's rows, in the database and in files: by `rows.history_days`, or by `conflict purge`.

use crate::state::context::ConflictsContext;
use crate::state::periodic::Job;
use anyhow::Context;
use log::{debug, info};
use pgaa_base::durable;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::join::{EXPIRING_SUFFIX, UNSENT};
use pgaa_core::text::count_noun;
use pgaa_network::control::ActOutcome;
use pgaa_postgres::{Expired, Expiry};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const HISTORY: Job = Job::every(
    "expiring conflicts, repairs and incidents",
    Duration::from_secs(10),
)
.in_stages(|_| true);

/// The interval between two expiries of the history that succeed.
const HISTORY_PAUSE: Duration = Duration::from_secs(600);

/// How long `status` warns before a file is deleted, unless `rows.history_days` is less.
const WARNING: Duration = Duration::from_hours(7 * 24);

/// Runs until the agent stops.
pub async fn run(node: Arc<ConflictsContext>) {
    let history = || async {
        let expired = expire_history(&node).await?;
        debug!("expired: {expired:?}");
        node.postgres.ddl.expire_owners().await?;
        expire_files(&node).await?;
        Ok(HISTORY_PAUSE)
    };
    HISTORY.repeat_with_pauses(&node, history).await;
}

async fn expire_history(node: &ConflictsContext) -> anyhow::Result<Expired> {
    let (age, now) = (node.settings.history, node.clocks.wall());
    // Releases of 0.1 kept repairs and incidents for good, so an upgrade must not remove them at once.
    let since = node.store.expiry_began(now)?;
    let is_due =
        u128::try_from(now.0.saturating_sub(since.0)).is_ok_and(|ms| ms >= age.as_millis());
    let is_first = node.cluster.with_roster(Roster::first_ready).flatten() == Some(node.id());
    let expiry = Expiry {
        age,
        repairs: is_due,
        incidents: is_due && is_first,
        dry_run: false,
    };
    Ok(node.postgres.conflicts.expire(expiry).await?)
}

/// Marks the files that expire soon, so that `status` warns of them, and deletes those whose warning period is over.
async fn expire_files(node: &ConflictsContext) -> anyhow::Result<()> {
    let (age, paths) = (node.settings.history, &node.settings.paths);
    let notice = WARNING.min(age);
    let mut due = expirable_files(node, time_before(node, age.saturating_sub(notice)), false)?;
    let is_needed = must_keep_exports(node)? || node.cluster.lifecycle().quarantined.is_some();
    if is_needed || !due.is_empty() && node.postgres.conflicts.awaits_decision().await? {
        due.clear();
    }
    for directory in [paths.exports_dir(), paths.skipped_dir()] {
        let run_out = old_files(&directory, time_before(node, notice))?;
        for warning in old_files(&directory, i64::MAX)? {
            let Some(file) = warning
                .to_str()
                .and_then(|it| it.strip_suffix(EXPIRING_SUFFIX))
            else {
                continue;
            };
            let is_due = due.extract_if(.., |it| it == Path::new(file)).count() > 0;
            if !is_due {
                durable::remove(&warning)?;
            } else if run_out.contains(&warning) {
                durable::remove(Path::new(file))?;
                durable::remove(&warning)?;
                info!("{file} has expired, and is deleted");
            }
        }
    }
    for file in due {
        let warning = format!("{}{EXPIRING_SUFFIX}", file.display());
        fs::write(&warning, "").with_context(|| format!("{warning} can't be written"))?;
    }
    Ok(())
}

/// Must the dumps be kept? A list of unsent changes that waits for a person needs its dump, and so may a resynchronisation.
fn must_keep_exports(node: &ConflictsContext) -> anyhow::Result<bool> {
    let lifecycle = node.cluster.lifecycle();
    let files = old_files(&node.settings.paths.exports_dir(), i64::MAX)?;
    Ok(lifecycle.stage != Stage::Ready
        || files
            .iter()
            .any(|it| it.to_string_lossy().ends_with(UNSENT)))
}

/// The skipped transactions and dumps that were written at this Unix time or before.
fn expirable_files(
    node: &ConflictsContext,
    before_s: i64,
    keeps_exports: bool,
) -> anyhow::Result<Vec<PathBuf>> {
    let paths = &node.settings.paths;
    let mut files = old_files(&paths.skipped_dir(), before_s)?;
    files.retain(|file| !file.to_string_lossy().ends_with(EXPIRING_SUFFIX));
    // An administrator may have put other files beside them.
    let is_export = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        [".dump", "unfinished"].contains(&name.trim_start_matches(|c: char| c.is_ascii_digit()))
    };
    if !keeps_exports {
        let exports = old_files(&paths.exports_dir(), before_s)?;
        files.extend(exports.into_iter().filter(is_export));
    }
    Ok(files)
}

/// The Unix time `age` ago, in seconds.
fn time_before(node: &ConflictsContext, age: Duration) -> i64 {
    (node.clocks.wall().0 / 1000).saturating_sub_unsigned(age.as_secs())
}

/// `conflict purge`
pub async fn purge_history(
    node: &ConflictsContext,
    age: Duration,
    dry_run: bool,
) -> anyhow::Result<ActOutcome> {
    let incidents = node.cluster.lifecycle().stage == Stage::Ready;
    let rows = node
        .postgres
        .conflicts
        .expire(Expiry {
            age,
            repairs: true,
            incidents,
            dry_run,
        })
        .await?;
    let keeps_exports = must_keep_exports(node)?;
    let files = expirable_files(node, time_before(node, age), keeps_exports)?;
    let verb = if dry_run { "would remove" } else { "removed" };
    let Expired {
        conflicts,
        repairs,
        incidents,
    } = rows;
    let mut text = format!(
        "{verb} {}, {} and {}",
        count_noun(conflicts, "conflict", "conflicts"),
        count_noun(repairs, "repair", "repairs"),
        count_noun(incidents, "decided incident", "decided incidents")
    );
    for file in &files {
        if !dry_run {
            fs::remove_file(file)
                .with_context(|| format!("{} can't be removed", file.display()))?;
        }
        text += &format!("\n{verb} {}", file.display());
    }
    if keeps_exports {
        text +=
            "\nexports stay while this node isn't ready or has unsent changes: pgaa-agent status";
    }
    let names: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
    Ok(ActOutcome::done(text)
        .with_json(json!({"schema_version": 1, "dry_run": dry_run, "rows": rows, "files": names})))
}

/// The files that were last written at this Unix time or before.
fn old_files(directory: &Path, before_s: i64) -> anyhow::Result<Vec<PathBuf>> {
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let mut files = Vec::new();
    for entry in
        fs::read_dir(directory).with_context(|| format!("{} can't be read", directory.display()))?
    {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_file() && metadata.mtime() <= before_s {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}
