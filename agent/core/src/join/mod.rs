//! Joining a mesh that serves writes, without losing any of them.
//!
//! docs/design/join.md describes the protocol. It is written once, against [`JoinHost`]: the agent runs it on real servers,
//! the simulation in virtual time. The joiner reads the initial copy from its source's server. For all else it asks the
//! members' agents, under a lease from every member that is up. Until it has committed, all that it has created on them
//! can be dropped, so after a failure it starts over or resumes the copy.
//! A member that has lost changes takes the same steps, after `resync`.

mod hand_over;
mod host;
mod lease;
mod leases;
mod preflight;
mod resync;

pub use host::{
    CallError, Forward, JoinHost, JoinLeaseRequest, JoinResult, LeaseAnswer, LeaseKind,
    LeaseVerdict, MemberStep, OtherMember, POINTS, POINTS_OF_RESYNC, StepAnswer, StepRequest,
};
pub use lease::{GRACE, Lease, RequesterState, StepRefusal};
pub use preflight::{ExportDisk, JoinProblem, ServerFacts, find_problems, find_remarks};
pub use resync::{EXPIRING_SUFFIX, UNSENT, reinit_source};

use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeState, JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::deadline::{Delay, Patience};
use crate::ids::NodeId;
use futures_util::future::try_join_all;
use leases::HeldLeases;
use std::fmt;
use std::pin::pin;
use std::time::Duration;

/// The interval between two checks of the membership, while the edges are created.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Round trips that differ by less are noise.
const SAME_DISTANCE: Duration = Duration::from_millis(5);

/// Why an attempt to join ended without this node being ready, for people. The next one starts
/// over, or goes on where that is safe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinFailure {
    /// The reason.
    pub text: String,
    /// `None` unless it is only a matter of time.
    pub delay: Option<Delay>,
}

impl JoinFailure {
    /// A failure with these words.
    pub fn new(text: impl Into<String>) -> JoinFailure {
        JoinFailure {
            text: text.into(),
            delay: None,
        }
    }
}

impl fmt::Display for JoinFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// One attempt, from wherever the last one ended. Returns when this node may declare itself ready: every edge is alive
/// both ways, and every member has promised to keep its slot. If the node's data is to be discarded, the attempt only
/// begins a new epoch, and the next one joins. The caller keeps `patience` from one attempt to the next.
pub async fn attempt_join<H: JoinHost>(
    host: &H,
    patience: &mut Patience,
) -> Result<(), JoinFailure> {
    let way = JoinPreparation::of(host.stage());
    if way == JoinPreparation::Fill {
        host.enter(JoinPhase::Leasing)?;
    }
    let mut held = HeldLeases::new(*patience);
    if let Err(failure) = held.acquire(host).await {
        finish_attempt(host, held).await;
        return Err(failure);
    }
    host.reached("leased").await;
    let ended = {
        let work = pin!(run_steps(host, &held, way));
        let keep = pin!(held.renew_until_lost(host));
        match futures_util::future::select(work, keep).await {
            futures_util::future::Either::Left((done, _)) => done,
            futures_util::future::Either::Right((lost, _)) => Err(lost),
        }
    };
    // A permanent failure must not keep others from joining meanwhile.
    finish_attempt(host, held).await;
    match ended.as_ref().map_err(|it| it.delay) {
        Ok(()) => *patience = Patience::default(),
        Err(Some(Delay::Slow | Delay::Expired)) => patience.note_expiry(),
        Err(Some(Delay::Gone) | None) => {}
    }
    ended
}

/// The preparation that precedes the edges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JoinPreparation {
    /// Everything: nothing here is anybody's.
    Fill,
    /// Nothing, if what was made on members so far is still there.
    Confirm,
    /// This node is a member: it has to be proven first that it may be emptied.
    Resync,
}

impl JoinPreparation {
    fn of(stage: Stage) -> JoinPreparation {
        match stage {
            Stage::Joining(JoinPhase::Linking | JoinPhase::Checking) => JoinPreparation::Confirm,
            Stage::Ready | Stage::Resyncing | Stage::Leaving | Stage::Left => {
                JoinPreparation::Resync
            }
            Stage::Single | Stage::Founding | Stage::Joining(_) => JoinPreparation::Fill,
        }
    }
}

async fn finish_attempt<H: JoinHost>(host: &H, held: HeldLeases) {
    // It could not be emptied, so it serves on, with what it lacks. When this can't be stored the
    // next attempt finds it as it is.
    if host.stage() == Stage::Resyncing {
        let _ = host.reopen();
    }
    match JoinPreparation::of(host.stage()) {
        JoinPreparation::Fill if host.resumable().is_some() => held.interrupt(host).await,
        JoinPreparation::Fill => held.give_up(host).await,
        JoinPreparation::Confirm if host.stage() == Stage::Joining(JoinPhase::Linking) => {
            held.withdraw(host).await;
        }
        // This node's slots on members belong to a member, or are needed when the join resumes.
        JoinPreparation::Confirm | JoinPreparation::Resync => held.release(host).await,
    }
}

async fn run_steps<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    way: JoinPreparation,
) -> Result<(), JoinFailure> {
    if host.is_witness() {
        return commit_membership(host, held).await;
    }
    if host.given_up() {
        clear_previous_attempt(host, held, &participating_members(host)?).await?;
        return host.renew().await;
    }
    if way == JoinPreparation::Resync {
        resync::prepare_resync(host, held).await?;
    }
    let known = match way {
        JoinPreparation::Confirm => confirm_hand_over(host, held).await?,
        JoinPreparation::Fill | JoinPreparation::Resync => copy_and_catch_up(host, held).await?,
    };
    host.reached("linking").await;
    {
        let edges = pin!(host.linked());
        let grown = pin!(await_new_member(host, &known));
        if let futures_util::future::Either::Right((failure, _)) =
            futures_util::future::select(edges, grown).await
        {
            host.enter(JoinPhase::Leasing)?;
            return Err(failure);
        }
    }
    if host.stage() == Stage::Ready {
        return Ok(());
    }
    if !host.absent().is_empty() {
        held.request_of_all(host, MemberStep::SuspendAbsent).await?;
    }
    commit_membership(host, held).await
}

/// Has the members count this node, and returns when it is ready.
async fn commit_membership<H: JoinHost>(host: &H, held: &HeldLeases) -> Result<(), JoinFailure> {
    let roster = host.roster()?;
    let mut members = if host.is_witness() {
        held.voters(&roster)
    } else {
        participating_members(host)?
    };
    members.extend(held.witnesses(&roster));
    for member in members {
        held.request_step(host, &member, MemberStep::Commit).await?;
        host.reached("committed").await;
    }
    host.enter(JoinPhase::Checking)?;
    host.ready().await;
    Ok(())
}

/// Ends when somebody takes part whom this join did not know as one that does: a member that had
/// become ready just before it gave its lease, and whose record came late. No edge with it was
/// made, and after [`JoinPhase::Linking`] none would ever be.
async fn await_new_member<H: JoinHost>(host: &H, known: &[OtherMember]) -> JoinFailure {
    loop {
        // One that is restarting is no reason to start over.
        for member in participating_members(host).unwrap_or_default() {
            if !known.iter().any(|have| have.node == member.node) {
                let text = format!("{} became ready when this join began", member.name);
                return JoinFailure::new(text);
            }
        }
        host.sleep(POLL_PERIOD).await;
    }
}

/// Brings every row here, up to a position on every member at which direct streams go on.
async fn copy_and_catch_up<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
) -> Result<Vec<OtherMember>, JoinFailure> {
    let members = participating_members(host)?;
    let source = match resumable_source(host, held, &members).await? {
        Some(source) => source,
        None => {
            let source = choose_source(host, &members)?;
            copy_structure(host, held, &source, &members).await?;
            source
        }
    };
    {
        let bring = pin!(copy_rows_and_streams(host, held, &source, &members));
        let spoiled = pin!(await_source_gap(host, &source));
        match futures_util::future::select(bring, spoiled).await {
            futures_util::future::Either::Left((done, _)) => done?,
            futures_util::future::Either::Right((failure, _)) => return Err(failure),
        }
    }
    // Before this node takes a write.
    let of_source = preflight::facts_of(host, held, &source).await?.1;
    host.adopt_tables(of_source.replicated).await?;
    host.copy_positions(&source).await?;
    host.enter(JoinPhase::Linking)?;
    host.discard_copy()?;
    Ok(members)
}

/// Ends when changes that the join would wait for can't arrive on the source any more.
async fn await_source_gap<H: JoinHost>(host: &H, source: &OtherMember) -> JoinFailure {
    loop {
        let record = host
            .roster()
            .map(|roster| roster.records.get(&source.node).cloned());
        let lacks = |record: &NodeRecord| {
            let mut edges = record.edges.iter().filter(|(node, _)| **node != host.me());
            edges.any(|(_, edge)| edge.state == EdgeState::NeedsResync)
        };
        if record.is_ok_and(|record| record.as_ref().is_some_and(lacks)) {
            let _ = host.discard_copy();
            return JoinFailure::new(format!("{} lacks changes itself", source.name));
        }
        if let Ok(Err(failure)) = host.roster().map(|roster| yield_to_refused(host, &roster)) {
            let _ = host.discard_copy();
            return failure;
        }
        host.sleep(POLL_PERIOD).await;
    }
}

/// Drops everything that this node has here and on members.
async fn clear_previous_attempt<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    host.clear().await?;
    let dropped = members
        .iter()
        .map(|m| held.request_step(host, m, MemberStep::DropSlots));
    try_join_all(dropped).await?;
    Ok(())
}

/// The source of an interrupted copy, if that can go on.
async fn resumable_source<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &[OtherMember],
) -> Result<Option<OtherMember>, JoinFailure> {
    if let Some(source) = members
        .iter()
        .find(|member| Some(member.node) == host.resumable())
    {
        let streamed = if hand_over::is_done(host).await? {
            members
        } else {
            std::slice::from_ref(source)
        };
        if hand_over::first_without_slot(host, held, streamed)
            .await?
            .is_none()
        {
            held.request_of_all(host, MemberStep::AllowSchema).await?;
            host.enter(JoinPhase::Copying)?;
            return Ok(Some(source.clone()));
        }
    }
    host.discard_copy()?;
    Ok(None)
}

/// Copies the source's schema to the empty node. It is frozen only once the slot exists, unless it has changed in between.
async fn copy_structure<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    held.request_of_all(host, MemberStep::AllowSchema).await?;
    // First, so that what an earlier attempt has left does not count as taken.
    clear_previous_attempt(host, held, members).await?;
    preflight::run_preflight(host, held, source, members).await?;
    host.enter(JoinPhase::Copying)?;
    let mut snapshot = export_snapshot(host, held, source).await?;
    held.request_of_all(host, MemberStep::FreezeSchema).await?;
    host.reached("copying").await;
    if !host.is_snapshot_current(source).await? {
        held.request_step(host, source, MemberStep::DropSlots)
            .await?;
        snapshot = export_snapshot(host, held, source).await?;
    }
    // A newer server needs the newer pg_dump.
    let roster = host.roster()?;
    let major = |node| roster.record(node).map(|it| it.versions.postgres / 10_000);
    let mut dump = None;
    if major(source.node).is_some()
        && major(source.node) == major(host.me())
        && let Some(StepAnswer::Dump(archive)) = held
            .try_step(host, source.node, MemberStep::DumpStructure { snapshot })
            .await
    {
        dump = Some(archive);
    }
    hand_over::subscribe_disabled(host, source, &[members, &absent_members(host)?].concat())
        .await?;
    host.copy_structure(source, dump).await?;
    // A member whose freeze has expired refuses this.
    let thawed = held.request_of_all(host, MemberStep::AllowSchema).await;
    thawed.or_else(|failure| host.discard_copy().and(Err(failure)))
}

/// The slot waits for the source's transactions, for as long as they take. `status` names the old ones.
async fn export_snapshot<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
) -> Result<String, JoinFailure> {
    let watch = pin!(async {
        loop {
            host.sleep(POLL_PERIOD * 15).await;
            host.show(preflight::old_transactions(
                &source.name,
                &preflight::facts_of(host, held, source).await?.1,
            ));
        }
    });
    let exported = futures_util::future::select(pin!(host.export_snapshot(source)), watch)
        .await
        .factor_first()
        .0;
    host.show(Vec::new());
    exported
}

/// Rows and streams, up to the hand-over.
async fn copy_rows_and_streams<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let start = host.copy(source).await?;
    host.enter(JoinPhase::CatchingUp)?;
    host.reached("copied").await;
    if !hand_over::is_done(host).await? {
        hand_over::follow_source(host, held, source, start).await?;
        host.reached("caught_up").await;
        hand_over::hand_over(host, held, source, members).await?;
    }
    hand_over::catch_up(host, held, members).await?;
    held.request_of_all(host, MemberStep::FreezeSchema).await?;
    hand_over::await_heartbeats(host, held, members).await?;
    host.reached("handed_over").await;
    Ok(())
}

/// Checks after an interruption that the hand-over is still valid. A member whose lease ran out has dropped its slot,
/// and one that became ready meanwhile never had one: then the join starts over.
async fn confirm_hand_over<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
) -> Result<Vec<OtherMember>, JoinFailure> {
    host.discard_copy()?;
    let members = participating_members(host)?;
    if let Some(member) = hand_over::first_without_slot(host, held, &members).await? {
        host.enter(JoinPhase::Leasing)?;
        return Err(JoinFailure::new(format!(
            "{} has dropped the slot of this node meanwhile",
            member.name
        )));
    }
    held.request_of_all(host, MemberStep::FreezeSchema).await?;
    Ok(members)
}

/// Does this member take part in the mesh, so that a joiner needs an edge with it? Those that are joining themselves
/// come later, and will then find this node a member. `None` if that can't be determined.
#[must_use]
pub fn takes_part(record: &NodeRecord) -> Option<bool> {
    match (record.state, record.phase) {
        (NodeState::Left, _) => Some(false),
        (NodeState::Joining | NodeState::WaitingForClock, Some(JoinPhase::Founding)) => None,
        (NodeState::Enrolling | NodeState::WaitingForClock | NodeState::Joining, _) => Some(false),
        (NodeState::Ready, _) => Some(true),
        (
            NodeState::Booting
            | NodeState::Configuring
            | NodeState::Discovering
            | NodeState::Forming
            | NodeState::Resyncing
            | NodeState::Leaving
            | NodeState::Quarantined,
            _,
        ) => None,
    }
}

/// Every other member that takes part in the mesh now. All of them hold a lease for this node:
/// what their records say can't change to less.
fn participating_members<H: JoinHost>(host: &H) -> Result<Vec<OtherMember>, JoinFailure> {
    let roster = host.roster()?;
    let mut members = Vec::new();
    let absent = host.absent();
    for record in other_records(&roster, host.me()).filter(|record| !absent.contains(&record.node))
    {
        match takes_part(record) {
            Some(true) => members.push(OtherMember::of(record)),
            Some(false) => {}
            None => {
                return Err(JoinFailure::new(format!(
                    "{} is {}, and must be ready for a node to join",
                    record.name,
                    record.state.label()
                )));
            }
        }
    }
    if members.is_empty() {
        return Err(JoinFailure::new("no ready member is known to copy from"));
    }
    Ok(members)
}

/// The members that this node joins without.
fn absent_members<H: JoinHost>(host: &H) -> Result<Vec<OtherMember>, JoinFailure> {
    let roster = host.roster()?;
    Ok(host
        .absent()
        .iter()
        .filter_map(|node| roster.records.get(node))
        .map(OtherMember::of)
        .collect())
}

fn other_records(roster: &Roster, me: NodeId) -> impl Iterator<Item = &NodeRecord> {
    roster
        .records
        .values()
        .filter(move |record| record.node != me)
}

/// Has this member everything of every other but `but`? What it lacks a copy of it lacks for ever.
#[must_use]
pub fn has_all_changes(record: &NodeRecord, but: NodeId) -> bool {
    let mut edges = record.edges.iter().filter(|(node, _)| **node != but);
    takes_part(record) == Some(true) && edges.all(|(_, edge)| edge.state != EdgeState::NeedsResync)
}

/// A member whose changes another member refuses, leaving out those in `but`. It has to resynchronise before anybody else can join,
/// because a hand-over waits for the changes of all members.
#[must_use]
pub fn refused_member<'a>(roster: &'a Roster, but: &[NodeId]) -> Option<&'a NodeRecord> {
    let members = || {
        let records = roster.records.values();
        records.filter(|record| !but.contains(&record.node) && takes_part(record) == Some(true))
    };
    members().find(|record| members().any(|other| other.refuses(record.node)))
}

/// Fails while the lease is needed for the resynchronisation of a [`refused_member`].
fn yield_to_refused<H: JoinHost>(host: &H, roster: &Roster) -> Result<(), JoinFailure> {
    let but: Vec<NodeId> = host.absent().into_iter().chain([host.me()]).collect();
    refused_member(roster, &but).map_or(Ok(()), |record| {
        Err(JoinFailure::new(format!(
            "{} has to resynchronise first",
            record.name
        )))
    })
}

/// Are the slots that others hold for the node of this record in use, so that nobody may drop
/// them for the sake of a join?
#[must_use]
pub fn relied_on(record: &NodeRecord) -> bool {
    matches!(record.state, NodeState::Ready | NodeState::Resyncing)
}

/// The member to copy from: the wanted one, or the nearest that lacks nothing and answers. Among equals, the first by UUID.
fn choose_source<H: JoinHost>(
    host: &H,
    members: &[OtherMember],
) -> Result<OtherMember, JoinFailure> {
    let (reach, roster) = (host.reach(), host.roster()?);
    yield_to_refused(host, &roster)?;
    // Changes of a removed node that arrive there after the hand-over would never reach this node.
    if let Some((member, gone)) = crate::cluster::roster::follower_of_removed(&roster) {
        let (member, gone) = (roster.name_of(member), roster.name_of(gone));
        return Err(JoinFailure::new(format!(
            "{member} still subscribes to {gone}, which was removed"
        )));
    }
    let sound = |member: &&OtherMember| {
        let record = roster.records.get(&member.node);
        record.is_some_and(|record| has_all_changes(record, host.me()) && !record.is_damaged())
    };
    let up = |member: &&OtherMember| reach.get(&member.node) == Some(&Reach::Up);
    let wanted =
        |member: &&OtherMember| host.wanted_source().is_none_or(|node| node == member.node);
    let candidates = members.iter().filter(wanted).filter(sound);
    let site = |node| {
        roster
            .record(node)
            .map(|record| &record.site)
            .filter(|site| !site.is_empty())
    };
    let distance = |member: &OtherMember| {
        if site(member.node).is_some() && site(member.node) == site(host.me()) {
            Duration::ZERO
        } else {
            host.round_trip(member.node).unwrap_or(Duration::MAX)
        }
    };
    let least = candidates
        .clone()
        .filter(up)
        .map(distance)
        .min()
        .unwrap_or_default();
    let is_near = |member: &&OtherMember| distance(member) <= least.saturating_add(SAME_DISTANCE);
    let chosen = candidates
        .clone()
        .filter(up)
        .find(is_near)
        .or_else(|| candidates.clone().next());
    chosen.cloned().ok_or_else(|| {
        JoinFailure::new("every member lacks changes of another or has damaged pages, so there is none to copy from")
    })
}
