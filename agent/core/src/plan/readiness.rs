//! Decides this node's state, and when it may advance.

use super::clock::{self, ClockBlock};
use super::resync::{Loss, assess_loss};
use super::slots::{SlotView, slot_holders};
use super::{Inputs, Plan, View, edge_reports};
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeReport, EdgeState, JoinPhase, NodeRecord};
use crate::cluster::state::NodeState;
use crate::finding::WaitingOn;
use crate::ids::NodeId;
use crate::observed::Fact;
use crate::plan::action::Action;
use crate::quorum::is_majority;
use std::collections::BTreeSet;

/// The state of this node, as its record and `status` show it, and why.
#[must_use]
pub fn state_of(inputs: &Inputs<'_>) -> (NodeState, Option<JoinPhase>, String) {
    let stage = inputs.lifecycle.stage;
    if stage == Stage::Left {
        return (NodeState::Left, None, "it has left the mesh".to_owned());
    }
    if let Some(reason) = &inputs.lifecycle.quarantined {
        return (NodeState::Quarantined, None, reason.clone());
    }
    if let Some(unready) = unready_server(inputs).filter(|_| !inputs.policy.is_witness) {
        return unready;
    }
    match stage {
        Stage::Single => (NodeState::Discovering, None, "looking for peers".to_owned()),
        Stage::Founding => {
            let why = "forming the cluster: creating the edges".to_owned();
            (NodeState::Joining, Some(JoinPhase::Founding), why)
        }
        Stage::Joining(phase) => (
            NodeState::Joining,
            Some(phase),
            "it admits applications when it has all rows and edges".to_owned(),
        ),
        Stage::Ready if inputs.policy.is_witness => (
            NodeState::Ready,
            None,
            "a witness: it votes, and holds no rows".to_owned(),
        ),
        Stage::Ready => (
            NodeState::Ready,
            None,
            "in the mesh, taking writes".to_owned(),
        ),
        Stage::Resyncing => (
            NodeState::Resyncing,
            None,
            "its own changes are sent to the others before it resynchronises".to_owned(),
        ),
        Stage::Leaving => (
            NodeState::Leaving,
            None,
            "sending its last changes before it leaves".to_owned(),
        ),
        Stage::Left => (NodeState::Left, None, "it has left the mesh".to_owned()),
    }
}

fn unready_server(inputs: &Inputs<'_>) -> Option<(NodeState, Option<JoinPhase>, String)> {
    let postgres = match &inputs.observed.postgres {
        Fact::Known(facts) => facts,
        Fact::Unknown(why) => return Some((NodeState::Booting, None, super::no_answer(why))),
    };
    if postgres.awaits_first_restart() {
        let why = "PostgreSQL must be restarted once".to_owned();
        return Some((NodeState::Configuring, None, why));
    }
    if postgres.pglogical.is_none() || postgres.epoch.is_none() {
        let why = "role, database and extension are being prepared";
        return Some((NodeState::Configuring, None, why.to_owned()));
    }
    if inputs.lifecycle.stage == Stage::Ready && postgres.lacks_required_module() {
        let why = "PostgreSQL runs without the server module";
        return Some((NodeState::Configuring, None, why.to_owned()));
    }
    match clock::clock_block(inputs)? {
        ClockBlock::Apart(why) => {
            let phase = inputs.lifecycle.stage.phase();
            Some((
                NodeState::WaitingForClock,
                phase,
                format!("waiting for {why}"),
            ))
        }
        ClockBlock::Unmeasured(_) => None,
    }
}

/// The step to the next stage, when all it needs is seen.
pub(super) fn advance_stage(view: &View<'_>, plan: &mut Plan) {
    let gate = clock::clock_block(view.inputs);
    if let Some(gate) = &gate {
        plan.waiting.push(WaitingOn::new("clock", gate.text()));
    }
    // A ready node grants the schema lease, and each schema change is stamped with the ordinal.
    plan_ordinal(view, plan);
    match view.inputs.lifecycle.stage {
        Stage::Founding => advance_founder(view, plan, gate.is_none()),
        Stage::Joining(JoinPhase::Leasing) => {
            if super::settings::is_unsettled(view.postgres, plan) {
                let text = "the mesh's settings are being applied";
                plan.waiting.push(WaitingOn::new("settings", text));
            } else if gate.is_none() {
                plan.actions.push(Action::StartJoin);
            }
        }
        Stage::Joining(JoinPhase::Linking) => {
            plan.actions.push(Action::StartJoin);
            advance_when_linked(view, plan, &[Action::CommitJoin]);
        }
        Stage::Joining(JoinPhase::Checking) => {
            plan.actions.push(Action::StartJoin);
            advance_when_linked(view, plan, &[Action::DeclareReady, Action::OpenGate]);
        }
        Stage::Joining(phase) => {
            let text = format!("the join ({})", phase.label());
            plan.waiting.push(WaitingOn::new("join", text));
            plan.actions.push(Action::StartJoin);
        }
        Stage::Ready => {
            if !view.postgres.gate_open && !view.postgres.lacks_required_module() {
                plan.actions.push(Action::OpenGate);
            }
            if assess_loss(view) == Loss::Resyncable {
                plan.actions.push(Action::StartResync);
            }
        }
        Stage::Resyncing => {
            let text = "every member to receive the last of this node's writes";
            plan.waiting.push(WaitingOn::new("drain", text));
            plan.actions.push(Action::StartJoin);
        }
        Stage::Leaving => advance_leaving(view, plan),
        Stage::Single | Stage::Left => {}
    }
}

fn plan_ordinal(view: &View<'_>, plan: &mut Plan) {
    let decreed = view
        .roster
        .decree
        .member(view.inputs.me)
        .map(|member| member.ordinal);
    if let (None, Some(ordinal)) = (view.inputs.lifecycle.ordinal, decreed) {
        plan.actions.push(Action::TakeOrdinal { ordinal });
    }
}

/// A founding member becomes ready when every edge is seen alive both ways. Members that never showed up are left
/// behind after a bounded wait, by a majority of the decreed only, so that no two groups can leave one another behind;
/// they then join in the ordinary way. One whose clock differs creates its edges like all others, but keeps client
/// connections blocked.
fn advance_founder(view: &View<'_>, plan: &mut Plan, clocks_agree: bool) {
    let me = view.inputs.me;
    if left_behind(view) {
        plan.actions.push(Action::StartJoin);
        return;
    }
    // Nodes that came later wait for this one to be ready: it must not wait for them.
    let decreed: BTreeSet<NodeId> = view
        .roster
        .decree
        .members
        .iter()
        .map(|member| member.node)
        .filter(|node| *node != me && !view.roster.tombstones.contains_key(node))
        .filter(|node| !view.roster.is_witness(*node))
        .collect();
    let silent: BTreeSet<NodeId> = decreed
        .iter()
        .copied()
        .filter(|n| !view.roster.records.contains_key(n))
        .collect();
    let present: BTreeSet<NodeId> = decreed.difference(&silent).copied().collect();
    let unlinked = unlinked_nodes(view, &present);
    for node in &unlinked {
        let text = format!(
            "the edges between this node and {}",
            view.roster.name_of(*node)
        );
        plan.waiting.push(WaitingOn::new("edge", text));
    }
    for node in &silent {
        let text = format!(
            "{} of the first members; if it is lost for good: pgaa-agent node remove {node}",
            view.roster.name_of(*node)
        );
        plan.waiting.push(WaitingOn::new("peer", text));
    }
    let majority = is_majority(present.len() + 1, decreed.len() + 1);
    let waited = view
        .inputs
        .memory
        .stage_since
        .is_some_and(|since| view.inputs.now.since(since) >= view.inputs.policy.founding_wait);
    if clocks_agree && unlinked.is_empty() && (silent.is_empty() || (majority && waited)) {
        plan.actions.extend(drop_slots_of(view, &silent));
        plan.actions.push(Action::DeclareReady);
        plan.actions.push(Action::OpenGate);
    }
}

/// Is a member ready that holds no slot for this founding node? Then it has opened without us.
fn left_behind(view: &View<'_>) -> bool {
    let me = view.inputs.me;
    let others = view
        .roster
        .records
        .values()
        .filter(|record| record.node != me);
    others
        .into_iter()
        .any(|record| record.state == NodeState::Ready && !record.slots_for.contains(&me))
}

fn drop_slots_of(view: &View<'_>, silent: &BTreeSet<NodeId>) -> Vec<Action> {
    let mut drops = Vec::new();
    for node in silent {
        let Some(epoch) = view.roster.epoch(*node) else {
            continue;
        };
        let suffix = super::slots::slot_suffix((*node, epoch), view.me());
        let slots = view
            .postgres
            .slots
            .keys()
            .filter(|name| name.ends_with(&suffix));
        drops.extend(slots.map(|s| Action::DropSlot {
            slot: s.clone(),
            subscriber: *node,
        }));
    }
    drops
}

/// The nodes whose edges aren't alive in both directions yet.
fn unlinked_nodes(view: &View<'_>, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let me = view.inputs.me;
    let inbound = edge_reports(view.inputs);
    let slots = slot_holders(&SlotView {
        me: view.me(),
        roster: view.roster,
        postgres: view.postgres,
    });
    let is_joining = view.inputs.lifecycle.stage != Stage::Founding;
    let linked = |node: &NodeId| {
        let arrives = inbound
            .get(node)
            .is_some_and(|e| e.state == EdgeState::Replicating);
        let record = view.roster.records.get(node);
        let leaves = record.is_some_and(|it| {
            it.edges.get(&me).is_some_and(|edge| {
                edge.state == EdgeState::Replicating
                    || is_joining && (has_backlog(edge) || awaits_resync(it, edge))
            })
        });
        arrives && leaves && slots.contains(node)
    };
    nodes.iter().copied().filter(|node| !linked(node)).collect()
}

/// A member that lags applies a joiner's heartbeats only after all earlier changes. Receiving them proves the edge.
fn has_backlog(edge: &EdgeReport) -> bool {
    edge.state == EdgeState::Connecting
        && edge.spool.is_receiving
        && edge.spool.received > edge.position
}

/// A member that lacks another node's changes never applies a joiner's changes, which depend on them. The member's resynchronisation waits
/// for the join, so the join must not wait for the member.
fn awaits_resync(member: &NodeRecord, edge: &EdgeReport) -> bool {
    let is_lacking = |it: &EdgeReport| it.state == EdgeState::NeedsResync;
    edge.state == EdgeState::Connecting && member.edges.values().any(is_lacking)
}

/// A joiner whose edges are all made goes on, by `next`, when they are seen alive both ways: with
/// every member but those that have yet to join themselves. A member that is restarting, and says
/// so, is one that must still subscribe to this node: between two ready nodes nobody makes an
/// edge. Before it is ready the members have promised to keep its slots, whatever becomes of its
/// lease.
fn advance_when_linked(view: &View<'_>, plan: &mut Plan, next: &[Action]) {
    let me = view.inputs.me;
    let takes_part = |node: &NodeId| {
        let record = view.roster.records.get(node);
        record.is_none_or(|record| match record.phase {
            Some(JoinPhase::Leasing | JoinPhase::Copying | JoinPhase::CatchingUp) => false,
            Some(JoinPhase::Founding | JoinPhase::Linking | JoinPhase::Checking) | None => {
                !matches!(record.state, NodeState::Left | NodeState::Quarantined)
            }
        })
    };
    let members: BTreeSet<NodeId> = view
        .roster
        .members()
        .into_iter()
        .filter(|n| *n != me && takes_part(n) && !super::late::is_pending(view.inputs, *n))
        .collect();
    let unlinked = unlinked_nodes(view, &members);
    for node in &unlinked {
        let text = format!(
            "the edges between this node and {}",
            view.roster.name_of(*node)
        );
        plan.waiting.push(WaitingOn::new("edge", text));
    }
    if unlinked.is_empty() {
        plan.actions.extend_from_slice(next);
    }
}

/// A leaving node goes when every member has seen the last of its writes.
fn advance_leaving(view: &View<'_>, plan: &mut Plan) {
    let me = view.inputs.me;
    if view.postgres.gate_open {
        return;
    }
    let Some(fence) = view.inputs.lifecycle.leave_after else {
        let text = "all writers to stop; if pgaa-agent node leave has failed, run it again";
        plan.waiting.push(WaitingOn::new("drain", text));
        return;
    };
    let readers = slots_for(view.inputs).unwrap_or_default();
    let (mut drained, mut left_behind) = (true, false);
    for record in view
        .roster
        .records
        .values()
        .filter(|record| record.node != me)
    {
        let edge = record.edges.get(&me);
        let seen = edge.map_or(0, |edge| edge.heartbeat);
        // It never will: what it needs next is gone.
        let lacks = edge.is_some_and(|edge| edge.state == EdgeState::NeedsResync);
        let reach = view.inputs.observed.peers.get(&record.node);
        let excused = view.inputs.lifecycle.leave_by_force && (lacks || reach != Some(&Reach::Up));
        // One that joins follows this node once it has a slot here. Before that it would copy from
        // others, who have everything by then, and it gets no lease from a node that leaves.
        let follows = record.state == NodeState::Ready || readers.contains(&record.node);
        let apart = record.state == NodeState::Quarantined;
        if (seen >= fence && !lacks) || !follows || apart {
            continue;
        }
        if excused {
            left_behind = true;
            continue;
        }
        drained = false;
        let name = &record.name;
        let text = if lacks {
            format!(
                "{name}, which lacks changes of this node that can no longer be sent; to leave anyway: \
                 pgaa-agent node leave --force, and then, on another node, pgaa-agent verify --repair"
            )
        } else {
            format!(
                "{name} to receive the last of this node's writes; without waiting for members \
                 that can't be reached: pgaa-agent node leave --force"
            )
        };
        plan.waiting.push(WaitingOn::new("drain", text));
    }
    let Inputs {
        lifecycle,
        memory,
        observed,
        ..
    } = view.inputs;
    if let Some(gone) = super::removed::held_only_here(view).filter(|_| !lifecycle.leave_by_force) {
        let text = format!("the other members to get the last changes of {gone} from this node");
        plan.waiting.push(WaitingOn::new("drain", text));
        drained = false;
    }
    // No other node could report its deletes later.
    let settled = memory
        .stage_since
        .is_some_and(|since| observed.settled >= Some(since));
    if !settled && !lifecycle.leave_by_force {
        let text = "the comparison of queued rows, which only this node knows; to leave without it: pgaa-agent node leave \
                    --force, after which all tables are compared";
        plan.waiting.push(WaitingOn::new("rows", text.to_owned()));
        drained = false;
    }
    if drained {
        plan.actions.push(Action::AnnounceLeaving {
            unsettled: !settled || left_behind,
        });
    }
}

/// The members for whom this node holds a usable slot, for its record.
#[must_use]
pub fn slots_for(inputs: &Inputs<'_>) -> Option<BTreeSet<NodeId>> {
    let postgres = inputs.observed.postgres.known()?;
    let me = (inputs.me, postgres.epoch?);
    Some(slot_holders(&SlotView {
        me,
        roster: inputs.roster?,
        postgres,
    }))
}
