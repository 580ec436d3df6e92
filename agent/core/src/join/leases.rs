//! The leases of a joiner: one from every known member, in the order of their UUIDs, so that two
//! joiners meet at the first member and not crosswise.

use super::host::{
    CallError, JoinHost, JoinLeaseRequest, LeaseKind, LeaseVerdict, MemberStep, OtherMember,
    StepAnswer,
};
use super::{JoinFailure, JoinPreparation, StepRequest};
use crate::cluster::membership::membership_voters;
use crate::cluster::record::{JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::cluster::versions::knows_quorum;
use crate::ids::{NodeId, Ordinal};
use crate::quorum::is_majority;
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a lease lasts when it isn't renewed.
pub(super) const TTL: Duration = Duration::from_secs(15);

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
fn can_do_without<H: JoinHost>(host: &H, roster: &Roster, member: NodeId) -> bool {
    let record = roster.record(member);
    let is_current = |record: &NodeRecord| {
        record.node == host.me()
            || !record.joined
            || knows_quorum(record) && (record.is_ordered || record.epoch.is_witness())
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
    is_dispensable && roster.all_records().all(is_current) && host.is_down(member)
}

impl HeldLeases {
    /// Acquires the lease of every member and witness, until the rosters they return name nobody new. A minority may be down.
    pub(super) async fn acquire<H: JoinHost>(&mut self, host: &H) -> Result<(), JoinFailure> {
        let mut ordinals = Vec::new();
        // After the hand-over a member that has returned has no edge with this node all the same.
        let is_settled = JoinPreparation::of(host.stage()) != JoinPreparation::Fill;
        let mut absent = if is_settled {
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
            let Some(member) = roster.everyone().into_iter().find(is_open) else {
                break;
            };
            match self.acquire_one(host, &roster, member).await {
                Ok(Some(theirs)) => {
                    ordinals.push(theirs.next_ordinal());
                    host.merge(&theirs)?;
                }
                Ok(None) => {}
                Err(Denial::Silent(_)) if can_do_without(host, &roster, member) => {
                    absent.insert(member);
                }
                Err(Denial::Silent(failure) | Denial::Refused(failure)) => return Err(failure),
            }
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
        Err(JoinFailure(format!(
            "{} doesn't answer, and most members must agree to a join; if it is lost for good: pgaa-agent node remove {}, on any member",
            names.join(" and "),
            names.first().map_or("", String::as_str)
        )))
    }

    /// Asks every member and witness for a step that older agents don't know. Those keep the schema frozen throughout.
    pub(super) async fn announce_newer<H: JoinHost>(
        &self,
        host: &H,
        step: MemberStep,
    ) -> Result<(), JoinFailure> {
        let roster = host.roster()?;
        let newer = self
            .epochs
            .keys()
            .filter_map(|node| roster.record(*node))
            .filter(|record| knows_quorum(record));
        let newer: Vec<OtherMember> = newer.map(OtherMember::of).collect();
        try_join_all(
            newer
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
        &mut self,
        host: &H,
        roster: &Roster,
        member: NodeId,
    ) -> Result<Option<Roster>, Denial> {
        let name = roster.name_of(member);
        let Some(record) = roster.record(member) else {
            return Err(Denial::Silent(JoinFailure(format!(
                "{name} has never been reached; if it is lost: pgaa-agent node remove {member}"
            ))));
        };
        let kind = match JoinPreparation::of(host.stage()) {
            JoinPreparation::Fill | JoinPreparation::Confirm => LeaseKind::Acquire,
            JoinPreparation::Resync => LeaseKind::AcquireForResync,
        };
        let request = JoinLeaseRequest {
            joiner: host.me(),
            epoch: 0,
            kind,
            ttl: TTL,
        };
        let address = record.endpoints.grpc;
        match host.lease((member, address), request).await {
            Ok(answer) => match answer.verdict {
                LeaseVerdict::Granted => {
                    self.epochs.insert(member, (address, answer.epoch));
                    Ok(Some(answer.roster))
                }
                LeaseVerdict::Denied { holder, reason } => {
                    // That joiner goes first, and needs the leases that this node would keep for its copy.
                    if holder == Some(member) {
                        host.discard_copy().map_err(Denial::Refused)?;
                    }
                    Err(Denial::Refused(JoinFailure(format!("{name}: {reason}"))))
                }
            },
            Err(CallError::Unreachable(_)) if is_replaced(host, member, &name).await => {
                host.forget(member).await.map_err(Denial::Refused)?;
                Ok(None)
            }
            Err(CallError::Refused(text)) => {
                Err(Denial::Refused(JoinFailure(format!("{name}: {text}"))))
            }
            Err(CallError::Unreachable(text)) => Err(Denial::Silent(JoinFailure(format!(
                "{name} doesn't answer; if it is lost for good: pgaa-agent node remove {name}, on any member ({text})"
            )))),
        }
    }

    /// Renews for as long as it is polled; ends with the reason when a lease is lost.
    pub(super) async fn renew_until_lost<H: JoinHost>(&self, host: &H) -> JoinFailure {
        let mut failures: BTreeMap<NodeId, u32> = BTreeMap::new();
        loop {
            host.sleep(RENEWAL).await;
            for (member, (address, epoch)) in &self.epochs {
                let request = JoinLeaseRequest {
                    joiner: host.me(),
                    epoch: *epoch,
                    kind: LeaseKind::Renew,
                    ttl: TTL,
                };
                let lost = |why: &str| {
                    JoinFailure(format!("the lease of {} is lost: {why}", member.short()))
                };
                let count = failures.entry(*member).or_default();
                match host.lease((*member, *address), request).await {
                    Ok(answer) => match answer.verdict {
                        LeaseVerdict::Granted => *count = 0,
                        LeaseVerdict::Denied { reason, .. } => return lost(&reason),
                    },
                    Err(_) if *count + 1 < FAILURES_MAX => *count += 1,
                    Err(error) => return lost(error.text()),
                }
            }
        }
    }

    /// Gives every lease back. One that can't be given back runs out by itself.
    pub(super) async fn release<H: JoinHost>(&self, host: &H) {
        for (member, (address, epoch)) in &self.epochs {
            let request = JoinLeaseRequest {
                joiner: host.me(),
                epoch: *epoch,
                kind: LeaseKind::Release,
                ttl: TTL,
            };
            let _ = host.lease((*member, *address), request).await;
        }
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
        let mut failed = BTreeSet::new();
        for member in self.epochs.keys() {
            if self.try_step(host, *member, step.clone()).await.is_none() {
                failed.insert(*member);
            }
        }
        failed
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
            return Err(JoinFailure(text));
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
                Err(CallError::Unreachable(_)) if tries < STEP_TRIES => {
                    host.sleep(STEP_PAUSE).await;
                }
                Err(error) => {
                    return Err(JoinFailure(format!(
                        "a step of the join failed on {}: {}",
                        member.name,
                        error.text()
                    )));
                }
            }
        }
    }
}
