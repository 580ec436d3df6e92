//! The leases of a joiner: one from every known member. It asks the member with the lowest UUID first, so that two joiners meet there
//! and not crosswise.

use super::host::{
    CallError, JoinHost, JoinLeaseRequest, LeaseKind, LeaseVerdict, MemberStep, OtherMember,
    StepAnswer,
};
use super::lease::{GRACE, TTL_MAX};
use super::preflight::JoinProblem;
use super::{JoinFailure, JoinPreparation, StepRequest};
use crate::cluster::lifecycle::Stage;
use crate::cluster::membership::membership_voters;
use crate::cluster::record::{JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::deadline::{Delay, Patience};
use crate::ids::{NodeId, Ordinal};
use crate::quorum::is_majority;
use futures_util::future::{join_all, select_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a lease lasts when it isn't renewed.
pub(super) const TTL: Duration = Duration::from_secs(15);

/// A member that gives no lease for so long is down. One that restarts is back sooner.
const DOWN_AFTER: Duration = Duration::from_secs(10);

/// The interval between two renewals.
const RENEWAL: Duration = Duration::from_secs(3);

/// How often a renewal may fail in a row. Beyond it the lease runs out.
const FAILURES_MAX: u32 = 3;

/// How often a step is asked for again when the member does not answer: its agent may be
/// starting again, and the lease outlives that.
const STEP_TRIES: u32 = 12;

/// The interval between two such tries.
const STEP_PAUSE: Duration = Duration::from_millis(700);

/// A joiner's leases: the fencing epoch on each member.
#[derive(Debug, Default)]
pub(super) struct HeldLeases {
    epochs: BTreeMap<NodeId, (SocketAddr, u64)>,
    /// The number of the last step that was asked for, of anybody.
    sequence: AtomicU64,
    /// It grows with each attempt that was too slow.
    pub(super) patience: Patience,
}

/// Gives this node an ordinal of its own, now that every member has sent its roster. One that it took in an earlier
/// attempt may have gone to another node, if no member had heard of it by then.
fn settle_ordinal<H: JoinHost>(host: &H, free: Ordinal) -> Result<(), JoinFailure> {
    let roster = host.roster()?;
    let lost = match host.ordinal() {
        Some(own) => roster.is_taken(own, host.me()),
        None => true,
    };
    match JoinPreparation::of(host.stage()) {
        _ if !lost => Ok(()),
        JoinPreparation::Fill => host.take_ordinal(free),
        // Its sequences are in step already, and rows may carry such keys.
        JoinPreparation::Confirm => {
            host.enter(JoinPhase::Leasing)?;
            let text = "another node took this node's ordinal while it was down";
            Err(JoinFailure::new(text))
        }
        // A member's ordinal is in every roster: whoever came later had to take another.
        JoinPreparation::Resync => Ok(()),
    }
}

/// Does this node take the place of a member that doesn't answer? One that only resynchronises takes nobody's.
async fn is_replaced<H: JoinHost>(host: &H, member: NodeId, name: &str) -> bool {
    host.replaces().as_deref() == Some(name)
        || JoinPreparation::of(host.stage()) != JoinPreparation::Resync
            && host.is_abandoned(member).await
}

/// Why a member has not given its lease.
enum Denial {
    Silent(JoinFailure),
    Refused(JoinFailure),
}

/// Can this node join while `member` is down? One that is resynchronised needs every member with a database: each has edges
/// with it. A member that was about to leave, to be emptied or to become ready may have done that since.
fn can_do_without<H: JoinHost>(
    host: &H,
    roster: &Roster,
    member: NodeId,
    is_handed_over: bool,
) -> bool {
    // Doing without it would cost the copy.
    let is_needed =
        host.resumable() == Some(member) || is_handed_over && !roster.is_witness(member);
    let record = roster.record(member);
    let can_relay = |record: &NodeRecord| {
        record.node == host.me() || !record.joined || record.is_ordered || record.epoch.is_witness()
    };
    let is_at_rest = |record: &NodeRecord| {
        if record.joined {
            matches!(record.state, NodeState::Ready | NodeState::Booting)
        } else {
            record.phase < Some(JoinPhase::Linking) && record.phase != Some(JoinPhase::Founding)
        }
    };
    let is_new = JoinPreparation::of(host.stage()) == JoinPreparation::Fill
        && !roster.record(host.me()).is_some_and(|own| own.joined);
    let is_dispensable = roster.is_witness(member)
        || (is_new || host.is_witness()) && record.is_some_and(is_at_rest);
    is_dispensable
        && roster.all_records().all(can_relay)
        && host.is_down(member, if is_needed { GRACE.get() } else { DOWN_AFTER })
}

impl HeldLeases {
    pub(super) fn new(patience: Patience) -> HeldLeases {
        HeldLeases {
            patience,
            ..HeldLeases::default()
        }
    }

    fn request<H: JoinHost>(&self, host: &H, kind: LeaseKind, epoch: u64) -> JoinLeaseRequest {
        JoinLeaseRequest {
            joiner: host.me(),
            epoch,
            kind,
            ttl: self.patience.limit(TTL).min(TTL_MAX),
        }
    }
    /// Acquires the lease of every member and witness, until the rosters they return name nobody new. A minority may be down.
    pub(super) async fn acquire<H: JoinHost>(&mut self, host: &H) -> Result<(), JoinFailure> {
        let mut ordinals = Vec::new();
        // After the hand-over a member that has returned has no edge with this node all the same.
        let is_settled = JoinPreparation::of(host.stage()) != JoinPreparation::Fill;
        let is_handed_over = !is_settled && super::hand_over::is_done(host).await?;
        let mut absent = if is_settled || is_handed_over {
            host.absent()
        } else {
            BTreeSet::new()
        };
        loop {
            let roster = host.roster()?;
            ordinals.push(roster.next_ordinal());
            let is_open = |member: &NodeId| {
                *member != host.me()
                    && !self.epochs.contains_key(member)
                    && !absent.contains(member)
            };
            let at_once = if self.epochs.is_empty() {
                1
            } else {
                usize::MAX
            };
            let open: Vec<NodeId> = roster
                .everyone()
                .into_iter()
                .filter(is_open)
                .take(at_once)
                .collect();
            if open.is_empty() {
                break;
            }
            let answers = join_all(
                open.iter()
                    .map(|member| self.acquire_one(host, &roster, *member)),
            )
            .await;
            // Each grant is noted also after a failure, so that it is released.
            let mut outcome = Ok(());
            for (member, answer) in open.into_iter().zip(answers) {
                match answer {
                    Ok(Some((grant, theirs))) => {
                        self.epochs.insert(member, grant);
                        ordinals.push(theirs.next_ordinal());
                        outcome = outcome.and(host.merge(&theirs));
                    }
                    Ok(None) => {}
                    Err(Denial::Silent(_))
                        if can_do_without(host, &roster, member, is_handed_over) =>
                    {
                        absent.insert(member);
                    }
                    Err(Denial::Silent(failure) | Denial::Refused(failure)) => {
                        outcome = outcome.and(Err(failure))
                    }
                }
            }
            outcome?;
        }
        let roster = host.roster()?;
        self.require_majority(host, &roster, &absent)?;
        if host.is_witness() {
            return Ok(());
        }
        if !is_settled {
            absent.retain(|member| {
                roster
                    .records
                    .get(member)
                    .is_some_and(|record| record.joined)
            });
            if is_handed_over && absent != host.absent() {
                host.discard_copy()?;
            }
            host.set_absent(absent)?;
        }
        settle_ordinal(host, ordinals.into_iter().max().unwrap_or(Ordinal(1)))
    }

    /// A majority keeps other joiners and schema changes away, and knows of every node that has joined before.
    fn require_majority<H: JoinHost>(
        &self,
        host: &H,
        roster: &Roster,
        absent: &BTreeSet<NodeId>,
    ) -> Result<(), JoinFailure> {
        let voters = membership_voters(roster);
        let agreed = voters
            .iter()
            .filter(|voter| self.epochs.contains_key(voter) || **voter == host.me())
            .count();
        if absent.is_empty() || is_majority(agreed, voters.len()) {
            return Ok(());
        }
        let names: Vec<String> = absent
            .iter()
            .map(|member| roster.name_of(*member))
            .collect();
        Err(JoinFailure::new(format!(
            "{} doesn't answer, and most members must agree to a join; if it is lost for good: pgaa-agent node remove {}, on any member",
            names.join(" and "),
            names.first().map_or("", String::as_str)
        )))
    }

    /// Requests `step` from every member and witness that has granted its lease.
    pub(super) async fn request_of_all<H: JoinHost>(
        &self,
        host: &H,
        step: MemberStep,
    ) -> Result<(), JoinFailure> {
        let roster = host.roster()?;
        let records = self.epochs.keys().filter_map(|node| roster.record(*node));
        let members: Vec<OtherMember> = records.map(OtherMember::of).collect();
        try_join_all(
            members
                .iter()
                .map(|member| self.request_step(host, member, step.clone())),
        )
        .await
        .map(drop)
    }

    /// Asks for a step once.
    pub(super) async fn try_step<H: JoinHost>(
        &self,
        host: &H,
        member: NodeId,
        step: MemberStep,
    ) -> Option<StepAnswer> {
        let (address, epoch) = self.epochs.get(&member)?;
        let request = StepRequest {
            joiner: host.me(),
            epoch: *epoch,
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
            step,
        };
        host.step((member, *address), request).await.ok()
    }

    /// The members that have joined, and have given their lease.
    pub(super) fn voters(&self, roster: &Roster) -> Vec<OtherMember> {
        let held = roster
            .records
            .values()
            .filter(|record| record.joined && self.epochs.contains_key(&record.node));
        held.map(OtherMember::of).collect()
    }

    /// The witnesses that have given their lease.
    pub(super) fn witnesses(&self, roster: &Roster) -> Vec<OtherMember> {
        let held = roster
            .witnesses
            .values()
            .filter(|record| self.epochs.contains_key(&record.node));
        held.map(OtherMember::of).collect()
    }

    /// Keeps the leases, and with them the slot, for the next attempt. The schema may change meanwhile.
    pub(super) async fn interrupt<H: JoinHost>(&self, host: &H) {
        let _ = self
            .request_step_of_all(host, &MemberStep::AllowSchema)
            .await;
    }

    /// Returns nothing when the member was removed, because this node takes its place.
    async fn acquire_one<H: JoinHost>(
        &self,
        host: &H,
        roster: &Roster,
        member: NodeId,
    ) -> Result<Option<((SocketAddr, u64), Roster)>, Denial> {
        let name = roster.name_of(member);
        let Some(record) = roster.record(member) else {
            return Err(Denial::Silent(JoinFailure::new(format!(
                "{name} has never been reached; if it is lost: pgaa-agent node remove {member}"
            ))));
        };
        let kind = match JoinPreparation::of(host.stage()) {
            JoinPreparation::Fill | JoinPreparation::Confirm => LeaseKind::Acquire,
            JoinPreparation::Resync => LeaseKind::AcquireForResync,
        };
        let request = self.request(host, kind, 0);
        let address = record.endpoints.grpc;
        match host.lease((member, address), request).await {
            Ok(answer) => match answer.verdict {
                LeaseVerdict::Granted => Ok(Some(((address, answer.epoch), answer.roster))),
                LeaseVerdict::Denied { holder, reason } => {
                    // That joiner goes first, and needs the leases that this node would keep for its copy.
                    if holder == Some(member) {
                        host.discard_copy().map_err(Denial::Refused)?;
                    }
                    Err(Denial::Refused(JoinFailure::new(format!(
                        "{name}: {reason}"
                    ))))
                }
            },
            Err(CallError::Unreachable(_) | CallError::Slow(_))
                if is_replaced(host, member, &name).await =>
            {
                host.forget(member).await.map_err(Denial::Refused)?;
                Ok(None)
            }
            Err(CallError::Refused(text) | CallError::Expired(text)) => {
                Err(Denial::Refused(JoinFailure::new(format!("{name}: {text}"))))
            }
            Err(CallError::Unreachable(text) | CallError::Slow(text)) => {
                Err(Denial::Silent(JoinFailure::new(format!(
                    "{name} doesn't answer; if it is lost for good: pgaa-agent node remove {name}, on any member ({text})"
                ))))
            }
        }
    }

    /// Renews for as long as it is polled; ends with the reason when a lease is lost.
    pub(super) async fn renew_until_lost<H: JoinHost>(&self, host: &H) -> JoinFailure {
        if self.epochs.is_empty() {
            return std::future::pending().await;
        }
        select_all(
            self.epochs
                .iter()
                .map(|(member, grant)| Box::pin(self.renew_one(host, *member, *grant))),
        )
        .await
        .0
    }

    async fn renew_one<H: JoinHost>(
        &self,
        host: &H,
        member: NodeId,
        (address, epoch): (SocketAddr, u64),
    ) -> JoinFailure {
        let lost = |delay, why: &str| JoinFailure {
            text: format!("the lease of {} is lost: {why}", member.short()),
            delay,
        };
        // The copy needs no agent, and an interruption would cost the tables and indexes in progress.
        let is_dispensable = || {
            host.stage() == Stage::Joining(JoinPhase::Copying)
                && host.roster().is_ok_and(|it| it.record(member).is_some())
        };
        let mut failures = 0;
        loop {
            host.sleep(RENEWAL).await;
            match host
                .lease(
                    (member, address),
                    self.request(host, LeaseKind::Renew, epoch),
                )
                .await
                .map(|it| it.verdict)
            {
                Ok(LeaseVerdict::Granted) => failures = 0,
                Ok(LeaseVerdict::Denied { reason, .. }) => {
                    return lost(Some(Delay::Expired), &reason);
                }
                Err(error)
                    if failures + 1 < FAILURES_MAX
                        || error.delay().is_some() && is_dispensable() =>
                {
                    failures += 1
                }
                Err(error) => return lost(Some(Delay::Gone), error.text()),
            }
        }
    }

    /// Gives every lease back. One that can't be given back runs out by itself.
    pub(super) async fn release<H: JoinHost>(&self, host: &H) {
        join_all(self.epochs.iter().map(|(member, (address, epoch))| {
            host.lease(
                (*member, *address),
                self.request(host, LeaseKind::Release, *epoch),
            )
        }))
        .await;
    }

    /// Has what was made for this node dropped, and gives each lease back where that was done.
    /// Without a lease nobody would drop it when this node never comes again; where it isn't done
    /// the lease runs out, and then the member does it by itself.
    pub(super) async fn give_up<H: JoinHost>(mut self, host: &H) {
        let failed = self.request_step_of_all(host, &MemberStep::DropSlots).await;
        self.epochs.retain(|member, _| !failed.contains(member));
        self.release(host).await;
    }

    /// Takes back what members have committed, as long as not all have, and gives the leases back. What
    /// was made for this node stays: the next attempt goes on with it, and withdraws again if it fails.
    pub(super) async fn withdraw<H: JoinHost>(&self, host: &H) {
        let _ = self.request_step_of_all(host, &MemberStep::Withdraw).await;
        self.release(host).await;
    }

    /// Asks every member once for a step. Returns those that have not done it.
    async fn request_step_of_all<H: JoinHost>(
        &self,
        host: &H,
        step: &MemberStep,
    ) -> BTreeSet<NodeId> {
        let answers = join_all(
            self.epochs
                .keys()
                .map(|member| self.try_step(host, *member, step.clone())),
        )
        .await;
        self.epochs
            .keys()
            .zip(answers)
            .filter(|(_, answer)| answer.is_none())
            .map(|(member, _)| *member)
            .collect()
    }

    /// Asks a member for one step. Each step may be done twice: when an answer is lost it is
    /// asked for again, under a new number.
    pub(super) async fn request_step<H: JoinHost>(
        &self,
        host: &H,
        member: &OtherMember,
        step: MemberStep,
    ) -> Result<StepAnswer, JoinFailure> {
        let Some((address, epoch)) = self.epochs.get(&member.node) else {
            let text = format!("{} became ready during this join", member.name);
            return Err(JoinFailure::new(text));
        };
        let mut tries = 0;
        loop {
            let request = StepRequest {
                joiner: host.me(),
                epoch: *epoch,
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
                step: step.clone(),
            };
            tries += 1;
            match host.step((member.node, *address), request).await {
                Ok(answer) => return Ok(answer),
                Err(CallError::Unreachable(_)) if tries < STEP_TRIES => {}
                Err(CallError::Slow(_)) if tries < STEP_TRIES << self.patience.doublings() => {}
                // It waits for applications' transactions, and blocks nobody.
                Err(CallError::Slow(text)) if matches!(step, MemberStep::CreateSlot { .. }) => host
                    .show(vec![JoinProblem {
                        text: format!("{}: {text}", member.name),
                        command: "wait for that transaction, or end it".to_owned(),
                    }]),
                Err(error) => {
                    let text = format!(
                        "a step of the join failed on {}: {}",
                        member.name,
                        error.text()
                    );
                    return Err(JoinFailure {
                        text,
                        delay: error.delay(),
                    });
                }
            }
            host.sleep(STEP_PAUSE).await;
        }
    }
}
