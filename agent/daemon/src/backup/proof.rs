//! Proves the backups by schedule, where this node's WAL is archived, and keeps what is known of
//! proofs for the report: one that was made by hand is in the same file.
//!
//! The module `restore` performs the verification.

use crate::state::agent::AgentState;
use crate::state::context::BackupContext;
use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use log::{info, warn};
use pgaa_backup::restore::{proof, scratch_root};
use pgaa_base::durable;
use pgaa_base::events::EventKind;
use pgaa_core::restore::proof::Proofs;
use pgaa_core::time::{Mono, Wall};
use pgaa_core::timer::LongTimer;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The interval of the check whether a verification is due, or another process has run one.
const POLL_EVERY: Duration = Duration::from_secs(5);

/// The minimum interval between two test restores, whatever the schedule or the result.
const PROVE_AGAIN: Duration = Duration::from_secs(600);

/// The delay before a repository is asked again that was empty or didn't answer.
const REQUEST_RETRY: LongTimer = LongTimer::seconds(30, 10);

/// Keeps at it for as long as the task lives.
pub async fn run(node: Arc<BackupContext>) {
    let schedules = &node.settings.backup.schedules;
    let enabled = node.settings.backup.repository.is_some();
    let file = proof::outcome_file(&node.settings);
    let since = node.clocks.wall();
    let (mut seen, mut request_at) = (None, Mono(0));
    loop {
        seen = reload_if_changed(&node, &file, seen);
        let last = node
            .backups
            .proofs()
            .as_ref()
            .and_then(Proofs::last_attempt_at);
        let due = schedules.prove.as_ref().is_some_and(|schedule| {
            next_scheduled(schedule, last.unwrap_or(since))
                .is_some_and(|at| at <= node.clocks.wall())
        });
        let now = node.clocks.mono();
        if enabled
            && due
            && now >= request_at
            && node.postgres.archive.archives().await.unwrap_or(false)
        {
            let provable = proof::has_own_backup(&node.settings).await;
            if provable {
                verify_backups(&node.agent).await;
            }
            request_at = now.plus(if provable {
                PROVE_AGAIN
            } else {
                REQUEST_RETRY.get()
            });
        }
        node.clocks.pulse(POLL_EVERY).await;
    }
}

/// Reads the file when it isn't the one that was seen.
fn reload_if_changed(
    node: &BackupContext,
    file: &Path,
    seen: Option<SystemTime>,
) -> Option<SystemTime> {
    let changed = std::fs::metadata(file)
        .and_then(|found| found.modified())
        .ok();
    if changed != seen {
        match durable::read_json(file) {
            Ok(proofs) => node.backups.set_proofs(proofs),
            Err(error) => {
                warn!("the results of earlier backup verifications can't be read: {error}")
            }
        }
    }
    changed
}

/// The first time after `after` that the schedule names, by the machine's time zone.
fn next_scheduled(schedule: &Cron, after: Wall) -> Option<Wall> {
    let after = Timestamp::from_millisecond(after.0).ok()?;
    let after = after.to_zoned_datetime(TimeZone::system());
    let next = schedule.find_next_occurrence(&after, false).ok()?;
    Some(Wall(next.timestamp().as_millisecond()))
}

async fn verify_backups(node: &Arc<AgentState>) {
    let above = scratch_root(&node.settings);
    let mut on_progress = |text: &str| info!("verifying the backups: {text}");
    match proof::prove_backups(&node.settings, &above, &mut on_progress).await {
        Ok(proof) => match proof.flaw() {
            None => {
                let text = format!(
                    "backup {} was restored, and all of its {} rows are right",
                    proof.backup,
                    proof.rows()
                );
                node.record_event(EventKind::BackupVerified, text);
            }
            Some(flaw) => report_failure(node, &flaw),
        },
        Err(error) if error.is::<proof::NothingLeft>() => info!("verifying the backups: {error}"),
        Err(error) => report_failure(node, &format!("{error:#}")),
    }
}

fn report_failure(node: &AgentState, why: &str) {
    let text = format!("the backups could not be verified: {why}; pgaa-agent backup verify");
    node.record_event(EventKind::BackupUnproven, text);
}
