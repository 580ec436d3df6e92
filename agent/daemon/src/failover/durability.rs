//! Keeps `synchronous_standby_names` right while members join, leave, die and come back, and lets no commit
//! that waits for other nodes block replication.
//!
//! If copies are confirmed when they are applied, two nodes that change one row at once would wait for each other for ever: a commit keeps its locks until
//! it is confirmed, and the other node's change needs them. PostgreSQL can't see that. So a commit that
//! replication waits for is released after a moment.

use super::lease::{LeaseHost, may_commit_alone};
use crate::local::server_conf::write_settings;
use crate::state::agent::AgentState;
use crate::state::context::FailoverContext;
use log::{debug, warn};
use pgaa_base::config::WriteMode;
use pgaa_base::durable;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::failover::durability::{
    Confirm, Confirmations, DurabilityPolicy, DurabilityReport, Standbys, SubscriberProgress,
    Subscribers, eligible_subscribers, reaches_other_site,
};
use pgaa_core::failover::home_lease::{Commits, HomeLeaseHost, keep_floors};
use pgaa_core::ids::NodeId;
use pgaa_core::time::{Mono, Wall};
use pgaa_postgres::{self as postgres, CommitWaits, WaitingCommit};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The interval between two checks while no commit waits for long.
const REST: Duration = Duration::from_secs(1);

/// The interval of that check. Most return within a few milliseconds.
const TICK: Duration = Duration::from_millis(100);

/// How long a commit may hold up replication: longer than an answer takes from another continent.
const IN_THE_WAY_MAX: Duration = Duration::from_millis(500);

/// The delay before settings that had no effect are written again: the probe before a start of the server may have
/// written older ones at the same moment.
const REWRITE: Duration = Duration::from_secs(60);

/// How long the server may take to read its settings.
const RELOAD_MAX: Duration = Duration::from_secs(2);

/// How long there must be too few copies before that is an event: members come and go while a mesh forms.
const SHORT_MIN: Duration = Duration::from_secs(1);

/// Runs until the agent stops.
pub async fn run(node: Arc<FailoverContext>) {
    let policy = node.settings.policy.durability;
    let mut keeper = DurabilityKeeper::new(node, policy);
    loop {
        match keeper.run_once().await {
            Ok(()) if keeper.policy.copies > 1 => keeper.await_next_check().await,
            Ok(()) if policy.wants_local_copy => sleep(REST).await,
            Ok(()) => return std::future::pending().await,
            Err(error) => {
                debug!("the synchronous standbys can't be determined: {error:#}");
                sleep(REST).await;
            }
        }
    }
}

/// Sets and reports whom commits wait for, before the first application may write.
pub async fn initialise_standbys(node: &Arc<FailoverContext>) -> anyhow::Result<()> {
    let (policy, subscribers) = policy_in_effect(node);
    let all = subscribers.keys().copied().collect();
    let standbys = standby_names(node, &policy, &subscribers, &all);
    if stored_standbys(node)? != standbys {
        write_standbys(&node.agent, &standbys).await?;
    }
    keep_confirm(&node.agent, &subscribers).await?;
    if policy.copies > 1 && node.failover.durability().is_none() {
        let keeper = DurabilityKeeper::new(Arc::clone(node), policy);
        let report = keeper.build_report(&subscribers, &all, None);
        node.failover.replace_durability(Some(report));
    }
    Ok(())
}

struct DurabilityKeeper {
    node: Arc<FailoverContext>,
    /// The operator's, except that under a floor `strict` is what the floor allows now.
    policy: DurabilityPolicy,
    /// Changes when an election waits for this keeper's next step.
    elections: watch::Receiver<()>,
    /// May the server still let commits return without their copies, although its settings say otherwise?
    was_waived: bool,
    confirmations: Confirmations,
    /// Commits that block an apply worker, and since when.
    blocking_commits: BTreeMap<WaitingCommit, Mono>,
    /// Since when the server has had other standbys than it should.
    differs_since: Option<Mono>,
    written_at: Option<Mono>,
    /// The time since which there are too few copies, and whether that was reported.
    short: Option<(Mono, bool)>,
    /// How many commits were released.
    released: u64,
}

impl DurabilityKeeper {
    fn new(node: Arc<FailoverContext>, policy: DurabilityPolicy) -> DurabilityKeeper {
        let mut floors = node
            .home_lease
            .all()
            .filter_map(|it| it.change_voter(|it| it.floor())?);
        let was_waived = floors.any(|it| it.is_alone() && it.author == node.id())
            || node.settings.writes.has_site_lease()
                && stored_standbys(&node).is_ok_and(|it| it.is_empty());
        drop(floors);
        DurabilityKeeper {
            was_waived,
            elections: node.home_lease.floors.subscribe(),
            node,
            policy,
            confirmations: Confirmations::default(),
            blocking_commits: BTreeMap::new(),
            differs_since: None,
            written_at: None,
            short: None,
            released: 0,
        }
    }

    /// Returns when the next check is due, which is soon when a commit waits for long or the server is reloading.
    ///
    /// Subscribers confirm what isn't replicated (temporary tables, other databases) only together with the next row
    /// that is. So a commit that still waits at the second check gets a heartbeat.
    async fn await_next_check(&self) {
        let since = self.node.clocks.mono();
        let mut before = None;
        let is_reloading = self.differs_since.is_some_and(|at| since.since(at) < REST);
        let pause = if is_reloading { TICK } else { REST };
        while self.node.clocks.mono().since(since) < pause
            && !self.elections.has_changed().unwrap_or_default()
        {
            self.node.clocks.pulse(TICK).await;
            let oldest = self.node.postgres.replication.oldest_commit_wait().await;
            let oldest = oldest.ok().flatten();
            if oldest.is_some() && oldest == before {
                if let Err(error) = self.node.write_heartbeat().await {
                    debug!("no heartbeat for a commit that waits: {error:#}");
                }
                return;
            }
            before = oldest;
        }
    }

    async fn run_once(&mut self) -> anyhow::Result<()> {
        self.elections.mark_unchanged();
        let (policy, subscribers) = policy_in_effect(&self.node);
        self.policy = policy;
        if policy.copies < 2 && stored_standbys(&self.node)?.is_empty() {
            self.node.failover.replace_durability(None);
            return Ok(());
        }
        // No other node's commit waits for the only writer, except a former home's, which that node releases.
        let is_only_writer =
            self.node.settings.writes.mode == WriteMode::Home && self.node.home_lease.holds_any();
        let waits = self
            .node
            .postgres
            .replication
            .commit_waits(is_only_writer)
            .await?;
        let now = self.node.clocks.mono();
        let progress = subscriber_progress(&waits, &subscribers);
        let members = subscribers.keys().copied().collect();
        self.confirmations
            .note_progress(&members, &progress, now, self.policy.wait);
        let confirming = self.confirmations.confirming();
        // A full disk must not keep the others from going on.
        let kept = self.decide(&subscribers, &confirming, &waits).await;
        self.report(&subscribers, &waits, now);
        self.release_blocking_commits(&waits, now).await?;
        kept.and(keep_confirm(&self.node.agent, &subscribers).await)
    }

    async fn decide(
        &mut self,
        subscribers: &Subscribers,
        confirming: &BTreeSet<NodeId>,
        waits: &CommitWaits,
    ) -> anyhow::Result<()> {
        let node = Arc::clone(&self.node);
        let hosts = LeaseHost::all(&node);
        let (keeps_floor, strict) = (hosts.iter().any(LeaseHost::keeps_floor), self.policy.strict);
        let lacks_copies = confirming.len() < self.policy.other_copies()
            || self.policy.sites > 1 && !reaches_other_site(subscribers, confirming);
        let mut commits = ServerCommits {
            keeper: self,
            subscribers,
            confirming,
            waits,
            outcome: Ok(()),
        };
        if keeps_floor {
            let lacks_copies = lacks_copies && may_commit_alone(&node);
            let has_free_roles = node.settings.writes.mode == WriteMode::Any;
            keep_floors(&hosts, &mut commits, lacks_copies, has_free_roles).await;
        } else {
            commits.set(strict).await;
        }
        commits.outcome
    }

    /// Has the server wait for these, and no others.
    async fn apply_standbys(
        &mut self,
        standbys: &str,
        waits: &CommitWaits,
        now: Mono,
    ) -> anyhow::Result<()> {
        // `strict` may have changed since the agent's last start.
        let is_current = self.written_at.is_some() || standbys.is_empty();
        if is_current && waits.standbys == standbys && stored_standbys(&self.node)? == standbys {
            self.differs_since = None;
            return Ok(());
        }
        let is_written = stored_standbys(&self.node)? == standbys;
        self.differs_since.get_or_insert(now);
        let lately = self.written_at.is_some_and(|at| now.since(at) < REWRITE);
        if lately && is_written {
            return Ok(());
        }
        self.written_at = Some(now);
        write_standbys(&self.node.agent, standbys).await?;
        if !is_written {
            // The server gets time to reload each new value.
            self.differs_since = Some(now);
        }
        Ok(())
    }

    fn report(&mut self, subscribers: &Subscribers, waits: &CommitWaits, now: Mono) {
        let overridden = self
            .differs_since
            .filter(|since| now.since(*since) > RELOAD_MAX)
            .map(|_| waits.standbys.clone());
        // An operator's own synchronous standbys override the default copy in the same site.
        let has_yielded = self.policy.wants_local_copy && overridden.is_some();
        if self.policy.copies < 2 || has_yielded || !takes_writes(&self.node) {
            self.short = None;
            self.node.failover.replace_durability(None);
            return;
        }
        let mut report =
            self.build_report(subscribers, &self.confirmations.confirming(), overridden);
        self.emit_events(&report, now);
        // Copies count only once the server waits for them.
        if self.differs_since.is_some() && !report.is_short() {
            return;
        }
        report.short_since = self.short.map(|(since, _)| {
            let ago_ms = i64::try_from(now.since(since).as_millis()).unwrap_or(i64::MAX);
            Wall(self.node.clocks.wall().0.saturating_sub(ago_ms))
        });
        let blocks = report.blocks_commits();
        let before = self.node.failover.replace_durability(Some(report));
        if before.is_some_and(|before| before.blocks_commits()) != blocks {
            // The loop informs the load balancers.
            self.node.cluster.changed.notify_one();
        }
    }

    fn build_report(
        &self,
        subscribers: &Subscribers,
        confirming: &BTreeSet<NodeId>,
        overridden: Option<String>,
    ) -> DurabilityReport {
        let silent = subscribers.keys().filter(|node| !confirming.contains(node));
        let names = self.node.cluster.with_roster(|roster| {
            silent
                .map(|node| roster.name_of(*node))
                .collect::<BTreeSet<_>>()
        });
        let others = match overridden {
            Some(_) => 0,
            None => confirming.len().min(self.policy.other_copies()),
        };
        let local = subscribers.values().filter(|it| !it.is_remote).count();
        DurabilityReport {
            spans_sites: (others > local || self.policy.sites > 1 && others > 0)
                && reaches_other_site(subscribers, confirming),
            copies_wanted: self.policy.copies,
            copies: u16::try_from(others + 1).unwrap_or(u16::MAX),
            lacks_other_site: self.policy.sites > 1
                && (overridden.is_some() || !reaches_other_site(subscribers, confirming)),
            // Under a floor only the home's commits can wait, and only until a majority has stored it.
            strict: self.policy.strict
                && !(self.policy.trusts_witness
                    && may_commit_alone(&self.node)
                    && !self.node.home_lease.holds_any()),
            short_since: None,
            silent: names.into_iter().flatten().collect(),
            overridden,
            released: self.released,
        }
    }

    /// Events say from when to when there were too few copies.
    fn emit_events(&mut self, report: &DurabilityReport, now: Mono) {
        match (report.is_short(), self.short) {
            (true, None) => self.short = Some((now, false)),
            (true, Some((since, false))) if now.since(since) >= SHORT_MIN => {
                self.short = Some((since, true));
                if let Some(finding) = report.finding() {
                    self.node
                        .record_event(EventKind::CopiesMissing, finding.text);
                }
            }
            (true, Some(_)) | (false, None) => {}
            (false, Some((since, reported))) => {
                self.short = None;
                if reported {
                    let text = format!(
                        "commits return when {} nodes have them; for {} s before, fewer had them",
                        report.copies,
                        now.since(since).as_secs().max(1)
                    );
                    self.node.record_event(EventKind::CopiesRestored, text);
                }
            }
        }
    }

    /// Releases commits that have blocked an apply worker for too long.
    async fn release_blocking_commits(
        &mut self,
        waits: &CommitWaits,
        now: Mono,
    ) -> anyhow::Result<()> {
        self.blocking_commits
            .retain(|commit, _| waits.blocking_commits.contains(commit));
        for commit in &waits.blocking_commits {
            let since = *self.blocking_commits.entry(*commit).or_insert(now);
            if now.since(since) < IN_THE_WAY_MAX {
                continue;
            }
            let released = self
                .node
                .postgres
                .replication
                .release_commit(commit, policy_in_effect(&self.node).0.strict)
                .await?;
            if released {
                debug!("a commit waited for a node that waited for its locks: released");
                self.released += 1;
            }
        }
        Ok(())
    }
}

/// The local server during one turn.
struct ServerCommits<'a> {
    keeper: &'a mut DurabilityKeeper,
    subscribers: &'a Subscribers,
    confirming: &'a BTreeSet<NodeId>,
    waits: &'a CommitWaits,
    outcome: anyhow::Result<()>,
}

impl ServerCommits<'_> {
    /// Returns whether the server had these standbys already.
    async fn set(&mut self, strict: bool) -> bool {
        let keeper = &mut *self.keeper;
        keeper.policy.strict = strict;
        keeper.was_waived |= !strict;
        let standbys = standby_names(
            &keeper.node,
            &keeper.policy,
            self.subscribers,
            self.confirming,
        );
        self.outcome = keeper
            .apply_standbys(&standbys, self.waits, keeper.node.clocks.mono())
            .await;
        self.outcome.is_ok() && self.waits.standbys == standbys
    }
}

impl Commits for ServerCommits<'_> {
    async fn require_copies(&mut self) -> Option<()> {
        self.set(true).await.then_some(())?;
        if self.keeper.was_waived {
            // The checkpointer tells the backends that there are standbys, and a busy one reads its settings late.
            self.keeper.node.postgres.instance.checkpoint().await.ok()?;
            self.keeper.was_waived = false;
        }
        Some(())
    }

    async fn waive_copies(&mut self) {
        self.set(false).await;
    }
}

/// May applications write here?
fn takes_writes(node: &AgentState) -> bool {
    node.cluster.lifecycle().stage == Stage::Ready
}

pub(super) fn subscribers_of(node: &AgentState) -> Subscribers {
    let found = node
        .cluster
        .with_roster(|roster| eligible_subscribers(roster, node.id(), &node.settings.node.site));
    found.unwrap_or_default()
}

fn policy_in_effect(node: &AgentState) -> (DurabilityPolicy, Subscribers) {
    node.settings
        .policy
        .durability
        .in_effect(subscribers_of(node))
}

/// May a commit that has returned be only in this node's spool?
pub(super) fn has_copies(node: &AgentState) -> bool {
    policy_in_effect(node).0.copies > 1
}

/// The value of `synchronous_standby_names`.
fn standby_names(
    node: &AgentState,
    policy: &DurabilityPolicy,
    subscribers: &Subscribers,
    confirming: &BTreeSet<NodeId>,
) -> String {
    if takes_writes(node) {
        Standbys::wanted_standbys(policy, subscribers, confirming).to_string()
    } else {
        String::new()
    }
}

fn subscriber_progress(waits: &CommitWaits, subscribers: &Subscribers) -> SubscriberProgress {
    let confirmed = subscribers
        .iter()
        .filter_map(|(node, it)| Some((*node, *waits.confirmed.get(&it.name)?)));
    SubscriberProgress {
        wal: waits.wal,
        confirmed: confirmed.collect(),
    }
}

/// Unless `durability.confirm` is set, it follows the number of members.
async fn keep_confirm(node: &Arc<AgentState>, subscribers: &Subscribers) -> anyhow::Result<()> {
    let (policy, file) = (
        policy_in_effect(node).0,
        postgres::confirm_stored_file(&node.settings),
    );
    match (
        policy.copies > 1 && policy.confirm_among(subscribers) == Confirm::Stored,
        file.exists(),
    ) {
        (true, false) => durable::write(&file, b"", 0o600)?,
        (false, true) => durable::remove(&file)?,
        (true, true) | (false, false) => return Ok(()),
    }
    write_settings(node).await
}

fn stored_standbys(node: &AgentState) -> anyhow::Result<String> {
    let bytes = durable::read(&postgres::standbys_file(&node.settings))?;
    Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
}

/// Writes down whom commits wait for, for the server's settings to be made from, and has them read.
async fn write_standbys(node: &Arc<AgentState>, standbys: &str) -> anyhow::Result<()> {
    let file = postgres::standbys_file(&node.settings);
    match standbys {
        "" => durable::remove(&file)?,
        names => durable::write(&file, names.as_bytes(), 0o600)?,
    }
    write_settings(node).await.inspect_err(|error| {
        warn!("the synchronous standbys can't be set: {error:#}");
    })
}
