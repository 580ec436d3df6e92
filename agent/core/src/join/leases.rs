//! The leases of a joiner: one from every known member, in the order of their UUIDs, so that two
//! joiners meet at the first member and not crosswise.

use super::host::{
    CallError, Host, LeaseAsk, LeaseKind, LeaseVerdict, MemberStep, OtherMember, StepAnswer,
};
use super::{JoinFailure, StepAsk, Way};
use crate::ids::{NodeId, Ordinal};
use crate::record::JoinPhase;
use crate::roster::Roster;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a lease lasts when it isn't renewed.
pub(super) const TTL: Duration = Duration::from_secs(15);

/// Between two renewals.
const RENEWAL: Duration = Duration::from_secs(3);

/// How often a renewal may fail in a row. Beyond it the lease runs out.
const FAILURES_MAX: u32 = 3;

/// How often a step is asked for again when the member does not answer: its agent may be
/// starting again, and the lease outlives that.
const STEP_TRIES: u32 = 12;

/// Between two such tries.
const STEP_PAUSE: Duration = Duration::from_millis(700);

/// What a joiner holds: the fencing epoch on each member.
#[derive(Debug, Default)]
pub(super) struct HeldLeases {
    epochs: BTreeMap<NodeId, (SocketAddr, u64)>,
    /// The number of the last step that was asked for, of anybody.
    sequence: AtomicU64,
}

/// Gives this node an ordinal of its own, now that every member has told whom it knows. One that it
/// took in an earlier attempt may have gone to another node, if no member had heard of it by then.
fn settle_ordinal<H: Host>(host: &H, free: Ordinal) -> Result<(), JoinFailure> {
    let roster = host.roster()?;
    let lost = match host.ordinal() {
        Some(own) => roster.is_taken(own, host.me()),
        None => true,
    };
    match Way::of(host.stage()) {
        _ if !lost => Ok(()),
        Way::Fill => host.take_ordinal(free),
        // Its sequences are in step already, and rows may carry such keys.
        Way::Confirm => {
            host.enter(JoinPhase::Leasing)?;
            let text = "the ordinal of this node went to another one while it was away";
            Err(JoinFailure::new(text))
        }
        // A member's ordinal is in every roster: whoever came later had to take another.
        Way::Anew => Ok(()),
    }
}

/// Does this node take the place of a member that doesn't answer? One that only resynchronises takes nobody's.
async fn is_replaced<H: Host>(host: &H, member: NodeId, name: &str) -> bool {
    host.replaces().as_deref() == Some(name)
        || Way::of(host.stage()) != Way::Anew && host.is_abandoned(member).await
}

impl HeldLeases {
    /// Acquires the lease of every member, until the rosters they return name nobody new. A
    /// member that can't be reached keeps the mesh from growing: its writes could not be placed.
    pub(super) async fn acquire<H: Host>(&mut self, host: &H) -> Result<(), JoinFailure> {
        let mut ordinals = Vec::new();
        loop {
            let roster = host.roster()?;
            ordinals.push(roster.next_ordinal());
            let members = roster.members().into_iter();
            let next = members
                .filter(|member| *member != host.me() && !self.epochs.contains_key(member))
                .min();
            let Some(member) = next else { break };
            if let Some(theirs) = self.acquire_one(host, &roster, member).await? {
                ordinals.push(theirs.next_ordinal());
                host.merge(&theirs)?;
            }
        }
        settle_ordinal(host, ordinals.into_iter().max().unwrap_or(Ordinal(1)))
    }

    /// Returns nothing when the member was removed, because this node takes its place.
    async fn acquire_one<H: Host>(
        &mut self,
        host: &H,
        roster: &Roster,
        member: NodeId,
    ) -> Result<Option<Roster>, JoinFailure> {
        let name = roster.name_of(member);
        let Some(record) = roster.records.get(&member) else {
            return Err(JoinFailure(format!(
                "{name} has never been heard of; if it is lost: pgaa-agent node remove {member}"
            )));
        };
        let kind = match Way::of(host.stage()) {
            Way::Fill | Way::Confirm => LeaseKind::Acquire,
            Way::Anew => LeaseKind::AcquireAnew,
        };
        let ask = LeaseAsk {
            joiner: host.me(),
            epoch: 0,
            kind,
            ttl: TTL,
        };
        let address = record.endpoints.grpc;
        match host.lease((member, address), ask).await {
            Ok(answer) => match answer.verdict {
                LeaseVerdict::Granted => {
                    self.epochs.insert(member, (address, answer.epoch));
                    Ok(Some(answer.roster))
                }
                LeaseVerdict::Denied { reason, .. } => {
                    Err(JoinFailure(format!("{name}: {reason}")))
                }
            },
            Err(CallError::Unreachable(_)) if is_replaced(host, member, &name).await => {
                host.forget(member).await?;
                Ok(None)
            }
            Err(error) => Err(JoinFailure(format!(
                "{name} doesn't answer, and every member must agree to a join; if it is lost for good: \
                 pgaa-agent node remove {name}, on any member ({})",
                error.text()
            ))),
        }
    }

    /// Renews for as long as it is polled; ends with the reason when a lease is lost.
    pub(super) async fn keep<H: Host>(&self, host: &H) -> JoinFailure {
        let mut failures: BTreeMap<NodeId, u32> = BTreeMap::new();
        loop {
            host.sleep(RENEWAL).await;
            for (member, (address, epoch)) in &self.epochs {
                let ask = LeaseAsk {
                    joiner: host.me(),
                    epoch: *epoch,
                    kind: LeaseKind::Renew,
                    ttl: TTL,
                };
                let lost = |why: &str| {
                    JoinFailure(format!("the lease of {} is lost: {why}", member.short()))
                };
                let count = failures.entry(*member).or_default();
                match host.lease((*member, *address), ask).await {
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
    pub(super) async fn release<H: Host>(&self, host: &H) {
        for (member, (address, epoch)) in &self.epochs {
            let ask = LeaseAsk {
                joiner: host.me(),
                epoch: *epoch,
                kind: LeaseKind::Release,
                ttl: TTL,
            };
            let _ = host.lease((*member, *address), ask).await;
        }
    }

    /// Has what was made for this node dropped, and gives each lease back where that was done.
    /// Without a lease nobody would drop it when this node never comes again; where it isn't done
    /// the lease runs out, and then the member does it by itself.
    pub(super) async fn give_up<H: Host>(mut self, host: &H) {
        let failed = self.step_of_all(host, &MemberStep::DropSlots).await;
        self.epochs.retain(|member, _| !failed.contains(member));
        self.release(host).await;
    }

    /// Takes back what members have committed, as long as not all have, and gives the leases back. What
    /// was made for this node stays: the next attempt goes on with it, and withdraws again if it fails.
    pub(super) async fn withdraw<H: Host>(&self, host: &H) {
        let _ = self.step_of_all(host, &MemberStep::Withdraw).await;
        self.release(host).await;
    }

    /// Asks every member once for a step. Returns those that have not done it.
    async fn step_of_all<H: Host>(&self, host: &H, step: &MemberStep) -> BTreeSet<NodeId> {
        let mut failed = BTreeSet::new();
        for (member, (address, epoch)) in &self.epochs {
            let ask = StepAsk {
                joiner: host.me(),
                epoch: *epoch,
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
                step: step.clone(),
            };
            if host.step((*member, *address), ask).await.is_err() {
                failed.insert(*member);
            }
        }
        failed
    }

    /// Asks a member for one step. Each step may be done twice: when an answer is lost it is
    /// asked for again, under a new number.
    pub(super) async fn step<H: Host>(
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
            let ask = StepAsk {
                joiner: host.me(),
                epoch: *epoch,
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
                step: step.clone(),
            };
            tries += 1;
            match host.step((member.node, *address), ask).await {
                Ok(answer) => return Ok(answer),
                Err(CallError::Unreachable(_)) if tries < STEP_TRIES => {
                    host.sleep(STEP_PAUSE).await;
                }
                Err(error) => {
                    return Err(JoinFailure(format!(
                        "{} could not do its part: {}",
                        member.name,
                        error.text()
                    )));
                }
            }
        }
    }
}
