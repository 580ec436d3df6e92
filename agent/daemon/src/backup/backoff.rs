//! Tracks each backup job's next retry and last error. It must not know what a job does.

use super::job::BackupJob;
use pgaa_core::backup::BackupKind;
use pgaa_core::deadline;
use pgaa_core::time::Mono;
use pgaa_core::timer::LongTimer;
use std::time::Duration;

/// The interval between two attempts of something that failed; each failure doubles it, up to the second.
const AGAIN_MIN: LongTimer = LongTimer::seconds(10, 2);
pub(super) const AGAIN_MAX: Duration = Duration::from_secs(600);

/// The backoff of each kind of job.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// Is the stanza there?
    pub prepared: bool,
    /// The backup that an operator has asked for, until it was taken.
    pub requested: Option<BackupKind>,
    /// The time when `archive_command` was last set again.
    pub repeated_at: Option<Mono>,
    /// When the segment after a backup is to be archived.
    pub window_due: Option<Mono>,
    meet: Attempt,
    prepare: Attempt,
    push: Attempt,
    backup: Attempt,
    list: Attempt,
}

/// One kind of job.
#[derive(Debug, Default, Clone)]
pub(super) struct Attempt {
    not_before: Option<Mono>,
    succeeded: bool,
    failures: u32,
    problem: Option<String>,
}

impl Attempt {
    pub fn is_due(&self, now: Mono) -> bool {
        self.not_before.is_none_or(|at| now >= at)
    }

    /// Why the last one failed.
    pub fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    pub fn note_failure(&mut self, now: Mono, problem: String, pause_max: Duration) {
        let (min, max) = (AGAIN_MIN.get(), pause_max);
        self.not_before = Some(now.plus(deadline::Backoff { min, max }.after(self.failures)));
        self.failures += 1;
        self.succeeded = false;
        self.problem = Some(problem);
    }

    /// It came to nothing, which says nothing: what was known of it stays.
    pub fn postpone(&mut self, now: Mono) {
        self.not_before = Some(now.plus(AGAIN_MIN.get()));
    }

    /// Says whether one had failed before.
    pub fn note_success(&mut self, now: Mono, pause: Duration) -> bool {
        let failed = self.problem.is_some();
        *self = Attempt {
            not_before: Some(now.plus(pause)),
            succeeded: true,
            ..Attempt::default()
        };
        failed
    }

    /// It may be tried at once, and at short pauses again. What was wrong is known until it succeeds.
    fn retry_now(&mut self) {
        self.not_before = None;
        self.failures = 0;
    }
}

impl Backoff {
    /// Why archiving fails, as pgBackRest says it.
    pub fn archive_problem(&self) -> Option<&str> {
        self.push.problem().or(self.prepare.problem())
    }

    /// Why the last backup failed.
    pub fn backup_problem(&self) -> Option<&str> {
        self.backup.problem()
    }

    /// Why the repository can't be read.
    pub fn list_problem(&self) -> Option<&str> {
        self.list.problem()
    }

    /// Has the repository just taken WAL by hand?
    pub fn takes_wal(&self) -> bool {
        self.push.succeeded && self.push.problem.is_none()
    }

    /// An operator wants a backup. If the stanza is gone, it is recreated.
    pub fn request_backup(&mut self, kind: BackupKind) {
        self.requested = self.requested.max(Some(kind));
        self.prepared = false;
        self.prepare.retry_now();
        self.backup.retry_now();
    }

    /// The stanza exists, so an earlier failure to create it must not be reported as the cause of the next outage.
    pub fn note_backup_taken(&mut self, kind: BackupKind) {
        self.requested = self.requested.filter(|asked| *asked > kind);
        self.prepare = Attempt::default();
    }

    /// The server archives by itself: says whether it was known not to.
    pub fn note_archiving_resumed(&mut self) -> bool {
        self.push.problem.take().is_some()
    }

    /// The repository is back: what has failed meanwhile is tried at once.
    pub fn retry_now(&mut self) {
        for attempt in [&mut self.prepare, &mut self.backup, &mut self.list] {
            attempt.retry_now();
        }
    }

    pub fn of_job(&mut self, job: &BackupJob) -> &mut Attempt {
        match job {
            BackupJob::ProbeTool => &mut self.meet,
            BackupJob::Prepare(_) => &mut self.prepare,
            BackupJob::Push(..) => &mut self.push,
            BackupJob::Backup(_) => &mut self.backup,
            BackupJob::List => &mut self.list,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(s: u64) -> Mono {
        Mono::default().plus(Duration::from_secs(s))
    }

    #[test]
    fn pauses_grow_and_end_when_the_repository_is_back() {
        let mut pace = Backoff::default();
        let backup = BackupJob::Backup(BackupKind::Full);
        for _ in 0..20 {
            pace.of_job(&backup)
                .note_failure(at(100), "full".to_owned(), AGAIN_MAX);
        }
        assert!(!pace.of_job(&backup).is_due(at(699)) && pace.of_job(&backup).is_due(at(700)));
        pace.retry_now();
        assert!(pace.of_job(&backup).is_due(at(100)));
        // It is wrong until it has succeeded.
        assert_eq!(pace.backup_problem(), Some("full"));
        pace.of_job(&backup)
            .note_failure(at(100), "full".to_owned(), AGAIN_MAX);
        assert!(pace.of_job(&backup).is_due(at(110)));
        pace.of_job(&backup).postpone(at(110));
        assert!(!pace.of_job(&backup).is_due(at(119)) && pace.of_job(&backup).is_due(at(120)));
        assert_eq!(pace.backup_problem(), Some("full"));
        assert!(pace.of_job(&backup).note_success(at(111), Duration::ZERO));
        assert_eq!(pace.backup_problem(), None);
    }

    #[test]
    fn a_backup_clears_the_failure_to_create_its_stanza() {
        let mut pace = Backoff::default();
        pace.request_backup(BackupKind::Incremental);
        pace.prepare
            .note_failure(at(100), "403".to_owned(), AGAIN_MAX);
        assert_eq!(pace.archive_problem(), Some("403"));
        pace.note_backup_taken(BackupKind::Incremental);
        assert_eq!((pace.archive_problem(), pace.requested), (None, None));
    }

    #[test]
    fn the_larger_of_two_wishes_stays_until_it_is_met() {
        let mut pace = Backoff {
            prepared: true,
            ..Backoff::default()
        };
        pace.request_backup(BackupKind::Full);
        pace.request_backup(BackupKind::Incremental);
        assert_eq!(pace.requested, Some(BackupKind::Full));
        assert!(
            !pace.prepared,
            "a stanza that is gone would never be made anew"
        );
    }
}
