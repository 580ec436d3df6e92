//! Runs pgBackRest's jobs, one at a time, beside the loop.

use super::BackupKeeper;
use super::archive::find_stanza;
use super::backoff::AGAIN_MAX;
use super::retention::{expire_stanzas, former_stanzas, label_stanzas, may_expire};
use crate::state::agent::AgentState;
use crate::state::backups::BackupMemory;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use log::{debug, info, warn};
use pgaa_backup::{
    BackupError, BackupNotes, CopyProgress as Copied, PgBackRest, PgBackRestVersion,
};
use pgaa_base::config::Schedules;
use pgaa_base::events::EventKind;
use pgaa_core::backup::archiving::{ArchiverFacts, ArchivingStep};
use pgaa_core::backup::due::{due_backup, has_full_backup_since};
use pgaa_core::backup::meshes::OwnMesh;
use pgaa_core::backup::repository::StanzaContents;
use pgaa_core::backup::{BackupKind, Stanza};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::finding::Health;
use pgaa_core::ids::NodeId;
use pgaa_core::time::{Mono, Now, Wall};
use pgaa_core::timer::LongTimer;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The interval between two questions whether the repository takes WAL again.
const PROBE: LongTimer = LongTimer::seconds(20, 4);

/// The interval at which the repository is listed: the owner sees retention at work, the others show what there is.
const LIST_OWNER: Duration = Duration::from_secs(600);
const LIST: Duration = Duration::from_secs(3_600);
const LIST_STRANGERS: LongTimer = LongTimer::seconds(60, 15);

/// A window begins a second after its backup, whose end pgBackRest rounds down.
const WINDOW_DELAY: Duration = Duration::from_secs(2);

/// An operation on the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BackupJob {
    /// Read pgBackRest's version, and list the repository.
    ProbeTool,
    /// Make this node's stanza.
    Prepare(Stanza),
    /// Archive one segment by hand: does the repository take WAL, and what does it say if not?
    Push(Stanza, PathBuf),
    /// Take a backup.
    Backup(BackupKind),
    /// List the repository.
    List,
}

/// How it came out.
pub(super) type JobOutcome = Result<JobResult, String>;

/// A job's result.
#[derive(Debug, Default)]
pub(super) struct JobResult {
    version: Option<PgBackRestVersion>,
    contents: Option<Vec<StanzaContents>>,
}

/// A job under way. Dropping it ends it.
pub(super) struct RunningJob {
    pub job: BackupJob,
    pub since: Now,
    /// Hundredths of a percent.
    pub done: Arc<AtomicU32>,
    pub work: Pin<Box<dyn Future<Output = JobOutcome> + Send>>,
}

impl BackupKeeper {
    /// Begins what is most urgent, when nothing is under way.
    pub(super) fn start_next_job(&mut self, now: Now) {
        if self.doing.is_some() {
            return;
        }
        let Some(job) = self.next(now) else {
            return;
        };
        let tool = self.tool.clone();
        let config = match self.own.as_ref().or(self.held.stanza.as_ref()) {
            // The server that doesn't answer yet may archive by the stanza in that file.
            None if tool.config_file().exists() => Ok(false),
            own => tool.write_config(own),
        };
        if let Err(error) = config {
            let text = format!("{:#}", anyhow::Error::from(error));
            self.fitness = Some(Err(text.clone()));
            self.pace
                .of_job(&BackupJob::ProbeTool)
                .note_failure(now.mono, text, AGAIN_MAX);
            return;
        }
        debug!("backups: {job:?}");
        let done = Arc::new(AtomicU32::new(0));
        let work: Pin<Box<dyn Future<Output = JobOutcome> + Send>> = match job.clone() {
            BackupJob::ProbeTool => Box::pin(probe_tool(tool)),
            BackupJob::Prepare(own) => Box::pin(prepare_stanza(tool, own)),
            BackupJob::Push(own, segment) => Box::pin(push_segment(tool, own, segment)),
            BackupJob::List => Box::pin(list_repository(tool)),
            BackupJob::Backup(kind) => Box::pin(self.backup(tool, kind, Arc::clone(&done))),
        };
        self.doing = Some(RunningJob {
            job,
            since: now,
            done,
            work,
        });
    }

    fn next(&mut self, now: Now) -> Option<BackupJob> {
        if !matches!(self.fitness, Some(Ok(_))) {
            return self.if_due(BackupJob::ProbeTool, now);
        }
        let Some(own) = self.own.clone() else {
            return self.look_up(now);
        };
        let has_moved = self.follow_location();
        self.take_backup_request();
        let step = self.step();
        let stuck = |facts: &ArchiverFacts| facts.is_failing() || facts.is_hanging(now.wall);
        let fails = self.held.archiving.since.is_some() && self.facts().is_some_and(stuck);
        let trouble = fails || step == ArchivingStep::Probe;
        if !self.pace.prepared
            && (step == ArchivingStep::Begin
                || ((trouble || has_moved) && self.pace.requested.is_some()))
        {
            let job = self.if_due(BackupJob::Prepare(own.clone()), now);
            if job.is_some() || step == ArchivingStep::Begin {
                return job;
            }
        }
        if trouble {
            // A backup would fail as well: it has to wait.
            return self
                .probe_with_segment(own, step, now)
                .or(self.look_up(now));
        }
        if self.pace.note_archiving_resumed() {
            self.note_repository_reachable();
        }
        let backup = self.wanted_backup(now).map(BackupJob::Backup);
        backup.or_else(|| self.look_up(now))
    }

    fn if_due(&mut self, job: BackupJob, now: Now) -> Option<BackupJob> {
        self.pace.of_job(&job).is_due(now.mono).then_some(job)
    }

    fn location(&self) -> Option<String> {
        super::signs::location(&self.node.settings.backup)
    }

    fn store_location(&mut self) {
        self.store_memory(BackupMemory {
            location: self.location(),
            ..self.held.clone()
        });
    }

    /// Requests a full backup if the settings name another repository than before. Returns whether they do.
    fn follow_location(&mut self) -> bool {
        if self.held.location.is_none() {
            self.store_location();
        } else if self.held.ownership.claim.is_none() && self.held.location != self.location() {
            // A former owner that still archives has no stanza in the new repository, so it starts over.
            self.store_memory(BackupMemory {
                location: self.location(),
                archiving: self.held.archiving.after_end(self.archived_until()),
                ..self.held.clone()
            });
        }
        let has_moved = self.held.location != self.location();
        if has_moved && self.pace.requested.is_none() {
            self.pace.request_backup(BackupKind::Full);
        }
        has_moved
    }

    /// Takes an operator's request, which only the backup owner performs.
    fn take_backup_request(&mut self) {
        if let Some(kind) = self.node.backups.requests().backup.take() {
            self.pace.request_backup(kind);
        }
        if self.held.ownership.claim.is_none() {
            self.pace.requested = None;
        }
    }

    fn probe_with_segment(
        &mut self,
        own: Stanza,
        step: ArchivingStep,
        now: Now,
    ) -> Option<BackupJob> {
        let segment = self.segment();
        if segment.is_none() && step == ArchivingStep::Probe {
            // There is nothing to try it with: archiving itself will tell.
            self.resume_archiving();
        }
        self.if_due(BackupJob::Push(own, segment?), now)
    }

    fn look_up(&mut self, now: Now) -> Option<BackupJob> {
        // Another mesh's backups may be deleted from any node, and the finding has to end then.
        let has_strangers = self
            .node
            .backups
            .findings()
            .iter()
            .any(|it| it.code == "backup_other_mesh" && it.severity > Health::Ok);
        let period = if has_strangers {
            LIST_STRANGERS.get()
        } else if self.held.ownership.claim.is_some() {
            LIST_OWNER
        } else {
            LIST
        };
        let fresh = |at: Mono| now.mono.since(at) < period && self.listed_for == self.claims();
        let old = !self.contents_at.is_some_and(fresh);
        old.then(|| self.if_due(BackupJob::List, now)).flatten()
    }

    fn claims(&self) -> Vec<(u64, bool)> {
        let claims = self.members.iter().filter_map(|m| m.claim);
        claims.map(|claim| (claim.epoch, claim.covered)).collect()
    }

    /// The backup that is to be taken now.
    fn wanted_backup(&mut self, now: Now) -> Option<BackupKind> {
        self.held.ownership.claim?;
        // A restore would prefer that backup, although it lacks rows.
        let lifecycle = self.node.cluster.lifecycle();
        if lifecycle.stage != Stage::Ready || lifecycle.quarantined.is_some() {
            return None;
        }
        let since = self.held.archiving.since?;
        self.if_due(BackupJob::Backup(BackupKind::Full), now)?;
        let own = self.own.as_ref()?;
        // The repository's contents are unknown: a full backup might be there.
        self.contents_at?;
        let none = Vec::new();
        let backups = find_stanza(&self.contents, own).map_or(&none, |contents| &contents.backups);
        let schedules = &self.node.settings.backup.schedules;
        let due = due_backup(now.wall, since, backups, &|kind, after| {
            next_of(schedules, kind, after)
        });
        // The larger of the two serves for both.
        due.map(|(kind, _)| kind).max(self.pace.requested)
    }

    fn backup(
        &self,
        tool: PgBackRest,
        kind: BackupKind,
        done: Arc<AtomicU32>,
    ) -> impl Future<Output = JobOutcome> + Send + 'static {
        let own = self.own.clone();
        let gap_since = self
            .held
            .archiving
            .gap_since
            .filter(|_| kind == BackupKind::Full);
        let node = Arc::clone(&self.node);
        async move {
            let own = own.ok_or("PostgreSQL has not answered yet")?;
            let mesh = node
                .cluster
                .with_roster(OwnMesh::of)
                .ok_or("this node is in no cluster")?;
            let notes = BackupNotes {
                node: node.settings.node.name.to_string(),
                mesh: mesh.label.clone(),
                gap_since,
                restore_request: node
                    .settings
                    .restore
                    .request_label()
                    .filter(|_| !mesh.label.ancestors.is_empty()),
            };
            let mut progress = |step: Copied| done.store(step.done, Ordering::Relaxed);
            tool.backup(&own, kind, &notes, &mut progress)
                .await
                .map_err(error_text)?;
            let contents = tool.contents().await.map_err(error_text)?;
            let former = former_stanzas(&contents, &own, &idle_nodes(&node));
            label_stanzas(&tool, &contents, &former, &mesh.label).await;
            if may_expire(&node) {
                expire_stanzas(&node, &tool, &contents, &own, &former)
                    .await
                    .map_err(error_text)?;
            }
            Ok(JobResult {
                contents: Some(tool.contents().await.map_err(error_text)?),
                ..JobResult::default()
            })
        }
    }

    /// Takes in how a job came out.
    pub(super) fn note_job_outcome(&mut self, job: BackupJob, outcome: JobOutcome) {
        let now = self.node.clocks.now();
        match outcome {
            Ok(brought) => self.note_success(&job, brought, now),
            Err(_) if is_segment_removed(&job) => self.pace.of_job(&job).postpone(now.mono),
            Err(problem) => {
                if self.pace.of_job(&job).problem() != Some(problem.as_str()) {
                    warn!("backups: {problem}");
                    self.report_failure(&job, &problem);
                    if matches!(job, BackupJob::Push(..)) {
                        // The listed backups may be gone.
                        self.contents_at = None;
                    }
                }
                if job == BackupJob::ProbeTool {
                    self.fitness = Some(Err(problem.clone()));
                }
                let pause_max = match job {
                    BackupJob::Push(..) => PROBE.get(),
                    BackupJob::ProbeTool
                    | BackupJob::Prepare(_)
                    | BackupJob::Backup(_)
                    | BackupJob::List => AGAIN_MAX,
                };
                self.pace
                    .of_job(&job)
                    .note_failure(now.mono, problem, pause_max);
            }
        }
    }

    fn report_failure(&self, job: &BackupJob, problem: &str) {
        let (kind, text) = match job {
            BackupJob::Backup(kind) => (
                EventKind::BackupFailed,
                format!("a {} backup failed: {problem}", kind.label()),
            ),
            BackupJob::Push(..) | BackupJob::Prepare(_) => (
                EventKind::ArchiveFailing,
                format!("the repository takes no WAL: {problem}"),
            ),
            BackupJob::ProbeTool | BackupJob::List => return,
        };
        self.node.record_event(kind, text);
    }

    fn note_success(&mut self, job: &BackupJob, brought: JobResult, now: Now) {
        let pause = match job {
            BackupJob::Push(..) => PROBE.get(),
            BackupJob::ProbeTool
            | BackupJob::Prepare(_)
            | BackupJob::Backup(_)
            | BackupJob::List => Duration::ZERO,
        };
        let failed = self.pace.of_job(job).note_success(now.mono, pause);
        if let Some(version) = brought.version {
            self.fitness = Some(Ok(version));
        }
        if let Some(contents) = brought.contents {
            self.contents = contents;
            self.contents_at = Some(now.mono);
            self.listed_for = self.claims();
        }
        match job {
            BackupJob::Prepare(_) => self.pace.prepared = true,
            BackupJob::Push(..) => {
                if self.held.archiving.let_go {
                    self.resume_archiving();
                }
                if failed {
                    self.note_repository_reachable();
                }
            }
            BackupJob::Backup(kind) => {
                self.store_location();
                self.pace.window_due = Some(now.mono.plus(WINDOW_DELAY));
                self.pace.note_backup_taken(*kind);
                let text = format!("a {} backup was taken", kind.label());
                self.node.record_event(EventKind::BackupTaken, text);
            }
            BackupJob::ProbeTool | BackupJob::List => {}
        }
    }

    /// Retries the failed jobs at once, and lists the repository.
    fn note_repository_reachable(&mut self) {
        self.pace.retry_now();
        self.contents_at = None;
    }

    /// Resumes archiving after WAL was discarded.
    fn resume_archiving(&mut self) {
        let held = BackupMemory {
            archiving: self.held.archiving.after_outage(),
            ..self.held.clone()
        };
        if self.store_memory(held) {
            let text =
                "the repository accepts WAL again: archiving starts over, with a full backup";
            self.node.record_event(EventKind::RepositoryBack, text);
        }
    }

    /// Once a full backup was taken since archiving began, the gap before it is noted on it, and
    /// whoever owned the backups before may stop to archive.
    pub(super) fn note_covered(&mut self) {
        let (Some(own), Some(since)) = (&self.own, self.held.archiving.since) else {
            return;
        };
        let backups = find_stanza(&self.contents, own).map(|contents| contents.backups.as_slice());
        if !has_full_backup_since(since, backups.unwrap_or_default()) {
            return;
        }
        let mut held = self.held.clone();
        held.archiving = held.archiving.after_full_backup();
        if let Some(claim) = &mut held.ownership.claim {
            claim.covered = true;
        }
        self.store_memory(held);
    }

    /// When the next backup of any kind is due, for people.
    pub(super) fn next_scheduled(&self, now: Wall) -> Option<(BackupKind, Wall)> {
        let schedules = &self.node.settings.backup.schedules;
        let kinds = BackupKind::ALL.into_iter();
        let next = kinds.filter_map(|kind| Some((kind, next_of(schedules, kind, now)?)));
        next.min_by_key(|(_, at)| *at)
    }
}

/// Has the server removed the job's segment meanwhile, as it does with discarded WAL? Then its failure says nothing of
/// the repository.
fn is_segment_removed(job: &BackupJob) -> bool {
    match job {
        BackupJob::Push(_, segment) => !segment.exists(),
        BackupJob::ProbeTool | BackupJob::Prepare(_) | BackupJob::Backup(_) | BackupJob::List => {
            false
        }
    }
}

/// The first time after `after` that the schedule of a kind names, by the machine's time zone.
fn next_of(schedules: &Schedules, kind: BackupKind, after: Wall) -> Option<Wall> {
    let schedule = schedules.of(kind)?;
    let after = Timestamp::from_millisecond(after.0).ok()?;
    let after = after.to_zoned_datetime(TimeZone::system());
    let next = schedule.find_next_occurrence(&after, false).ok()?;
    Some(Wall(next.timestamp().as_millisecond()))
}

fn error_text(error: BackupError) -> String {
    format!("{:#}", anyhow::Error::from(error))
}

async fn probe_tool(tool: PgBackRest) -> JobOutcome {
    let version = tool.version().await.map_err(error_text)?;
    info!("pgBackRest {version}");
    Ok(JobResult {
        version: Some(version),
        ..JobResult::default()
    })
}

async fn prepare_stanza(tool: PgBackRest, own: Stanza) -> JobOutcome {
    tool.make_stanza(&own).await.map_err(error_text)?;
    list_repository(tool).await
}

async fn push_segment(tool: PgBackRest, own: Stanza, segment: PathBuf) -> JobOutcome {
    tool.push(&own, &segment).await.map_err(error_text)?;
    Ok(JobResult::default())
}

async fn list_repository(tool: PgBackRest) -> JobOutcome {
    Ok(JobResult {
        contents: Some(tool.contents().await.map_err(error_text)?),
        ..JobResult::default()
    })
}

/// Removed nodes, and members that don't archive.
fn idle_nodes(node: &AgentState) -> Vec<NodeId> {
    let said = |roster: &Roster| {
        let records = roster.records.values();
        let idle =
            records.filter(|r| r.backup.claim.is_none() && r.backup.archived_until.is_none());
        // Its own earlier stanzas are of data directories that it has lost.
        idle.map(|record| record.node)
            .chain([node.id()])
            .chain(roster.tombstones.keys().copied())
            .collect()
    };
    node.cluster.with_roster(said).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_name_the_next_time() {
        let settings = pgaa_base::config::BackupSettings::default();
        let schedules = Schedules {
            full: "0 1 * * 0".parse().ok(),
            ..settings.schedules
        };
        // Whatever the zone: 2026-11-21 is a Saturday, and a week has one first hour of a Sunday.
        let after = Wall(1_795_221_489_000);
        let next = next_of(&schedules, BackupKind::Full, after).unwrap();
        assert!(
            next > after && next.0 - after.0 <= 8 * 24 * 3_600_000,
            "{next:?}"
        );
        let week = next_of(&schedules, BackupKind::Full, next).unwrap();
        assert!((week.0 - next.0 - 7 * 24 * 3_600_000).abs() <= 3_600_000);
        assert_eq!(next_of(&schedules, BackupKind::Incremental, after), None);
    }
}
