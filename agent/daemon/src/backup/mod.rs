//! The backups of one node: whether it owns them, what its server does with WAL, when a backup is
//! taken. What is decided is the core's; what pgBackRest does is `backup`'s.
//!
//! One thing at a time is asked of the repository, beside the loop, which never waits for it: a
//! repository that hangs must not keep anybody from seeing that WAL piles up.

mod archive;
mod backoff;
mod commands;
mod coverage;
mod departure;
mod job;
mod moved;
pub mod proof;
mod report;
mod retention;
mod signs;
mod unconfigured;

pub use commands::{list_backups, move_to, run_now, show_owner};

use super::state::backups::BackupMemory;
use super::state::context::BackupContext;
use archive::ArchiverObservation;
use backoff::Backoff;
use job::{BackupJob, RunningJob};
use log::warn;
use pgaa_backup::{PgBackRest, PgBackRestVersion};
use pgaa_base::events::EventKind;
use pgaa_core::backup::Stanza;
use pgaa_core::backup::claim::{self, BackupCandidate, ClaimVerdict, Vacancy, highest_epoch};
use pgaa_core::backup::reach::ArchiveMarks;
use pgaa_core::backup::repository::StanzaContents;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::NodeId;
use pgaa_core::time::{Mono, Now, Wall};
use std::sync::Arc;
use std::time::Duration;

/// The interval between two turns.
const TURN: Duration = Duration::from_secs(1);

/// Keeps the backups of one node.
struct BackupKeeper {
    node: Arc<BackupContext>,
    tool: PgBackRest,
    held: BackupMemory,
    vacancy: Vacancy,
    /// pgBackRest's version, or why it is unsuitable; `None` until it is probed.
    fitness: Option<Result<PgBackRestVersion, String>>,
    /// This node's own stanza, once its server was seen.
    own: Option<Stanza>,
    observation: Option<ArchiverObservation>,
    /// Moments that can be restored once more is archived, and the last that can.
    marks: ArchiveMarks,
    until: Option<Wall>,
    /// The segment that is being written, and when it has to be archived at the latest.
    open_segment: Option<(String, Mono)>,
    /// A member that answers, and whose changes don't arrive here.
    behind: Option<String>,
    /// The time when the server's archive command was first signalled.
    ending_since: Option<Mono>,
    contents: Vec<StanzaContents>,
    contents_at: Option<Mono>,
    /// Epochs of all claims and whether they are covered, when the repository was last listed: a
    /// change says that there is something new in it.
    listed_for: Vec<(u64, bool)>,
    doing: Option<RunningJob>,
    /// When which job may be tried next, and why the last one failed.
    pace: Backoff,
    members: Vec<BackupCandidate>,
}

/// Keeps the backups for as long as this node is a member. Never returns.
pub async fn run(node: Arc<BackupContext>) {
    tokio::select! {
        biased;
        () = departure::await_departure(&node) => departure::end_backups(&node).await,
        () = run_as_member(Arc::clone(&node)) => return,
    }
    std::future::pending().await
}

async fn run_as_member(node: Arc<BackupContext>) {
    if !node.settings.restore.is_drill {
        moved::confirm_machine(&node).await;
    }
    let Some(tool) = node.backups.tool.clone() else {
        tokio::join!(unconfigured::run(&node), signs::record_moves(&node));
        return;
    };
    if node.settings.restore.is_drill {
        return std::future::pending().await;
    }
    tokio::join!(
        manage_backups(Arc::clone(&node), tool.clone()),
        coverage::store_on_change(&node, &tool),
        signs::beat_while_unarchived(&node, &tool),
        signs::record_moves(&node)
    );
}

async fn manage_backups(node: Arc<BackupContext>, tool: PgBackRest) {
    let held = node.store.backup().unwrap_or_else(|error| {
        warn!("the stored owner of the backups can't be read: {error}");
        BackupMemory::default()
    });
    let mut keeper = BackupKeeper {
        tool,
        held,
        vacancy: Vacancy::default(),
        fitness: None,
        own: None,
        observation: None,
        marks: ArchiveMarks::default(),
        until: None,
        open_segment: None,
        behind: None,
        ending_since: None,
        contents: Vec::new(),
        contents_at: None,
        listed_for: Vec::new(),
        doing: None,
        pace: Backoff::default(),
        members: Vec::new(),
        node,
    };
    loop {
        keeper.run_once().await;
        keeper.await_next_step().await;
    }
}

impl BackupKeeper {
    /// Waits for the next turn. Running jobs continue meanwhile.
    async fn await_next_step(&mut self) {
        let node = Arc::clone(&self.node);
        let Some(doing) = &mut self.doing else {
            tokio::select! {
                () = node.clocks.pulse(TURN) => {}
                () = node.backups.woken() => {}
            }
            return;
        };
        let outcome = tokio::select! {
            outcome = &mut doing.work => Some(outcome),
            () = node.clocks.pulse(TURN) => None,
            () = node.backups.woken() => None,
        };
        if let Some(outcome) = outcome {
            let job = doing.job.clone();
            self.doing = None;
            self.note_job_outcome(job, outcome);
        }
    }

    async fn run_once(&mut self) {
        let now = self.node.clocks.now();
        self.own = self.stanza().or(self.own.take());
        self.note_stanza();
        self.observe_archiver(now).await;
        let roster = self.node.cluster.roster();
        if let Some(roster) = &roster {
            self.note_lag(roster, now);
            self.members = self.members_of(roster, now);
            if self.update_claim(roster, now) {
                self.members = self.members_of(roster, now);
            }
            self.note_covered();
        }
        self.archive(now).await;
        self.start_next_job(now);
        self.publish(roster.as_deref(), now);
    }

    fn stanza(&self) -> Option<Stanza> {
        let system = self.node.server.summary().system_identifier;
        (system != 0).then(|| Stanza::new(self.node.id(), system))
    }

    /// A node that has lost its data directory has a new stanza, in which it starts over.
    fn note_stanza(&mut self) {
        if self.own.is_none() || self.own == self.held.stanza {
            return;
        }
        let mut held = self.held.clone();
        if held.stanza.is_some() {
            held = BackupMemory {
                ownership: held.ownership,
                ..BackupMemory::default()
            };
            held.ownership
                .claim
                .iter_mut()
                .for_each(|claim| claim.covered = false);
            self.marks.clear();
            (self.until, self.pace.prepared) = (None, false);
        }
        held.stanza.clone_from(&self.own);
        self.store_memory(held);
    }

    /// Why this node can't own the backups; `None` when it could.
    fn inability_reason(&self) -> Option<String> {
        let lifecycle = self.node.cluster.lifecycle();
        if lifecycle.stage != Stage::Ready || lifecycle.quarantined.is_some() {
            return Some("this node is not ready".to_owned());
        }
        match &self.fitness {
            None => return Some("pgBackRest was not asked yet".to_owned()),
            Some(Err(why)) => return Some(why.clone()),
            Some(Ok(_)) => {}
        }
        let (Some(own), Some(observation)) = (&self.own, &self.observation) else {
            return Some("PostgreSQL has not answered yet".to_owned());
        };
        let behind = || {
            Some(format!(
                "it lacks recent changes of {}",
                self.behind.as_ref()?
            ))
        };
        match &observation.facts {
            Ok(facts) => facts
                .foreign_archiver(&self.tool.archive_command(own))
                .or_else(behind),
            Err(why) => Some(why.clone()),
        }
    }

    fn members_of(&self, roster: &Roster, now: Now) -> Vec<BackupCandidate> {
        let me = self.node.id();
        let policy = &self.node.settings.policy.backup;
        let reach = self.node.cluster.reach(now.mono);
        let able = self.inability_reason().is_none();
        let request = self.node.backups.requests().owner_request;
        let view = |node: NodeId| {
            let local = node == me;
            let record = roster.records.get(&node);
            let announcement = record.map(|record| &record.backup);
            let said = |record: &pgaa_core::cluster::record::NodeRecord| {
                record.state == NodeState::Ready && record.backup.able
            };
            let settings = &self.node.settings.node;
            let (name, site) = match record {
                _ if local => (settings.name.to_string(), settings.site.clone()),
                Some(record) => (record.name.to_string(), record.site.clone()),
                None => (roster.name_of(node), String::new()),
            };
            BackupCandidate {
                node,
                reachable: local || reach.get(&node) == Some(&Reach::Up),
                able: if local {
                    able
                } else {
                    record.is_some_and(said)
                },
                preference: claim::preference_rank(policy, &name, &site),
                claim: if local {
                    self.held.ownership.claim
                } else {
                    announcement.and_then(|it| it.claim)
                },
                owner_request: if local {
                    request
                } else {
                    announcement.and_then(|it| it.owner_request)
                },
            }
        };
        roster.members().into_iter().map(view).collect()
    }

    /// How long the owner may archive nothing, or lack changes, before another node takes over.
    fn hand_over(&self, roster: &Roster) -> Duration {
        let is_ready = |node| {
            let record = roster.records.get(&node);
            record.is_some_and(|it| it.state == NodeState::Ready)
        };
        let owners = self.members.iter().filter(|it| it.claim.is_some());
        let owner = owners.max_by_key(|it| it.claim.map(|claim| claim.epoch));
        let is_down = owner.is_some_and(|it| !it.reachable || !is_ready(it.node));
        self.node.settings.policy.backup.hand_over(is_down)
    }

    /// Decides about the claim; says whether anything has changed.
    fn update_claim(&mut self, roster: &Roster, now: Now) -> bool {
        // A quarantined or removed node makes no claim. Others that aren't ready are not able, but hear of higher
        // claims.
        let lifecycle = self.node.cluster.lifecycle();
        if lifecycle.quarantined.is_some() || matches!(lifecycle.stage, Stage::Single | Stage::Left)
        {
            return false;
        }
        let inputs = claim::ClaimInputs {
            now: now.mono,
            me: self.node.id(),
            cluster: roster.decree.cluster,
            hand_over: self.hand_over(roster),
            members: &self.members,
        };
        let verdict = claim::decide_claim(&inputs, &self.held.ownership, &mut self.vacancy);
        let heard = highest_epoch(&inputs, &self.held.ownership);
        let ownership = claim::apply_verdict(&self.held.ownership, verdict, heard, now.wall);
        if ownership == self.held.ownership {
            return false;
        }
        let archives = ownership.archives();
        let closing = self.held.archiving.closing.filter(|_| !archives);
        let held = BackupMemory {
            ownership,
            archiving: self.held.archiving.closing_since(closing),
            ..self.held.clone()
        };
        // A claim must be on disk before it is published.
        let held = self.store_memory(held);
        if held {
            self.note_verdict(roster, verdict);
        }
        held
    }

    /// Stores what must not be forgotten; only what is stored counts.
    fn store_memory(&mut self, held: BackupMemory) -> bool {
        if held == self.held {
            return true;
        }
        match self.node.store.set_backup(&held) {
            Ok(()) => {
                self.held = held;
                true
            }
            Err(error) => {
                warn!("the state of the backups can't be stored: {error}");
                false
            }
        }
    }

    fn note_verdict(&mut self, roster: &Roster, verdict: ClaimVerdict) {
        let text = match verdict {
            ClaimVerdict::Stay => return,
            ClaimVerdict::Take {
                epoch,
                is_requested,
            } => {
                let why = if is_requested { ", by command" } else { "" };
                format!("this node owns the backups now (epoch {epoch}){why}")
            }
            ClaimVerdict::Yield { to, epoch } => format!(
                "{} owns the backups now (epoch {epoch}); this node archives until it has taken a full \
                 backup",
                roster.name_of(to)
            ),
            ClaimVerdict::Resign => "this node no longer owns the backups".to_owned(),
            ClaimVerdict::Relieved => {
                "another node has taken a full backup: this node stops archiving".to_owned()
            }
        };
        self.node.record_event(EventKind::BackupOwner, text);
        // A backup that another node takes as well helps nobody.
        let ends = matches!(verdict, ClaimVerdict::Yield { .. } | ClaimVerdict::Resign);
        let taking = |doing: &RunningJob| matches!(doing.job, BackupJob::Backup(_));
        if ends && self.doing.as_ref().is_some_and(taking) {
            self.doing = None;
        }
    }
}
