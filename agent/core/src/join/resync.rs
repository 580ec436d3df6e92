//! Turns a member with a gap into a joiner. It takes the leases, blocks client connections, and first proves that all
//! other members have its rows on disk. Then its conflicts are judged, and what it held is exported. Until
//! [`prepare_resync`] ends nothing is discarded, and a failure restores the node's previous state.
//!
//! A member whose schema has diverged goes the same way. What the others refuse of it is exported instead.

use super::host::{JoinHost, MemberStep, OtherMember, StepAnswer};
use super::leases::HeldLeases;
use super::{
    JoinFailure, choose_source, has_all_changes, participating_members, preflight, takes_part,
};
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeState, JoinPhase};
use crate::cluster::roster::Roster;
use crate::ids::{Lsn, NodeId, subscription_name};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a member may confirm none of this node's changes. Applications can't write here while the last ones are sent.
const DRAIN_MAX: Duration = Duration::from_secs(120);

/// How the names of files end that hold changes which other members have refused.
pub const UNSENT: &str = ".unsent";

/// An empty file with an export's name and this ending warns that the export will be deleted.
pub const EXPIRING_SUFFIX: &str = ".expiring";

/// The polling interval.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// The member that `node reinit` copies, preferably one in the same site. Fails unless all members receive this node's changes, so
/// that an order doesn't wait and empty the node at some later time.
pub fn reinit_source(
    roster: &Roster,
    me: NodeId,
    reach: &BTreeMap<NodeId, Reach>,
) -> Result<NodeId, JoinFailure> {
    let others = roster
        .records
        .values()
        .filter(|it| it.node != me && takes_part(it) != Some(false));
    for record in others.clone() {
        let follows = record
            .edges
            .get(&me)
            .is_some_and(|it| it.state == EdgeState::Replicating);
        if !follows || reach.get(&record.node) != Some(&Reach::Up) {
            return Err(JoinFailure::new(format!(
                "its changes don't arrive on {}",
                record.name
            )));
        }
    }
    let site = roster.record(me).map(|it| &it.site);
    let healthy = others.filter(|it| has_all_changes(it, me) && !it.is_damaged());
    let nearest = healthy.min_by_key(|it| Some(&it.site) != site);
    nearest
        .map(|it| it.node)
        .ok_or_else(|| JoinFailure::new("there is no healthy member to copy from"))
}

/// Takes a ready node to a state in which emptying it loses nothing. Returns when it is a joiner.
pub(super) async fn prepare_resync<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
) -> Result<(), JoinFailure> {
    let members = participating_members(host)?;
    let (refusing, following): (Vec<_>, Vec<_>) = members
        .iter()
        .cloned()
        .partition(|member| refuses_own_changes(host, member));
    if refusing.is_empty() && !host.has_diverged() {
        confirm_loss(host, held, &members).await?;
    }
    let source = choose_source(host, &members)?;
    preflight::run_resync_preflight(host, held, &source, &members).await?;
    // Applications still write, so a member that can't keep up is noticed before they are blocked.
    drain_own_changes(host, held, &following).await?;
    host.resync()?;
    host.reached("resyncing").await;
    host.block_applications().await?;
    drain_own_changes(host, held, &following).await?;
    host.reached("drained").await;
    preflight::try_structure(host, &source).await?;
    held.request_of_all(host, MemberStep::AllowSchema).await?;
    host.judge_conflicts().await?;
    host.export().await?;
    if let Some(member) = refusing.first() {
        host.export_unsent(member).await?;
    }
    host.reached("exported").await;
    host.enter(JoinPhase::Leasing)
}

/// Does a member apply nothing more of this node, because of a schema change that it can't run?
fn refuses_own_changes<H: JoinHost>(host: &H, member: &OtherMember) -> bool {
    host.roster().is_ok_and(|roster| {
        let record = roster.records.get(&member.node);
        record.is_some_and(|record| record.refuses(host.me()))
    })
}

/// Members say themselves that the slot is gone: records may be late.
async fn confirm_loss<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let me = (host.me(), host.epoch()?);
    let mut lost = false;
    for member in members {
        let subscription = subscription_name(me, (member.node, member.epoch));
        let step = MemberStep::FindSlot { subscription };
        lost |= held.request_step(host, member, step).await? == StepAnswer::Absent;
    }
    if lost {
        Ok(())
    } else {
        Err(JoinFailure::new(
            "every member still retains the WAL that this node needs",
        ))
    }
}

/// Every member has applied everything that was ever written here so far, and has it on disk: a slot
/// moves only when its reader has flushed what it read.
async fn drain_own_changes<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let (heartbeat, position) = host.fence().await?;
    for member in members {
        let mut silence = crate::deadline::Silence::default();
        while !has_confirmed_all(host, held, member, heartbeat, position).await? {
            // The next attempt exports what a member refuses by now.
            if silence.observe(
                host.confirmed(member).await?.min(Some(position)),
                false,
                host.now(),
            ) > DRAIN_MAX
                || refuses_own_changes(host, member)
            {
                return Err(JoinFailure::new(format!(
                    "the last changes of this node do not arrive on {}",
                    member.name
                )));
            }
            host.sleep(POLL_PERIOD).await;
        }
    }
    Ok(())
}

async fn has_confirmed_all<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    member: &OtherMember,
    heartbeat: u64,
    position: Lsn,
) -> Result<bool, JoinFailure> {
    let Some(confirmed) = host.confirmed(member).await? else {
        return Err(JoinFailure::new(format!(
            "this node's slot for {} is lost as well: the changes that {} lacks exist only here",
            member.name, member.name
        )));
    };
    if confirmed < position {
        return Ok(false);
    }
    match held.request_step(host, member, MemberStep::Arrived).await? {
        StepAnswer::Heartbeat(number) => Ok(number >= heartbeat),
        StepAnswer::Done
        | StepAnswer::Absent
        | StepAnswer::Position(_)
        | StepAnswer::Origins(_)
        | StepAnswer::Facts(_)
        | StepAnswer::Dump(_) => Ok(false),
    }
}
