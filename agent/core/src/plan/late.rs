//! The edges between a node and a member that was down when it joined: see `docs/design/join.md`.

use super::edges::subscription_to;
use super::slots::slot_of;
use super::{Inputs, Plan, View};
use crate::cluster::lifecycle::Stage;
use crate::cluster::record::{EdgeState, JoinPhase, LateEdges, NodeRecord};
use crate::cluster::roster::Roster;
use crate::ids::{NodeId, subscription_name};
use crate::plan::action::Action;
use std::collections::BTreeSet;

/// The late edges for this node's record.
#[must_use]
pub fn late_edges(inputs: &Inputs<'_>) -> LateEdges {
    let awaits = |joiner: &NodeId| {
        let record = inputs.roster.and_then(|roster| roster.records.get(joiner));
        record.is_some_and(|record| record.late.joined_without.contains(&inputs.me))
    };
    let mut slots = inputs.lifecycle.late_slots.clone();
    slots.retain(|joiner, _| awaits(joiner));
    LateEdges {
        joined_without: inputs.lifecycle.joined_without.clone(),
        slots,
    }
}

fn subscribes_to(member: &NodeRecord, joiner: NodeId) -> bool {
    let edge = member.edges.get(&joiner);
    edge.is_some_and(|edge| !matches!(edge.state, EdgeState::Missing | EdgeState::Unknown))
}

/// The members that were down when this node joined, and don't subscribe to it yet.
pub fn unaware_of<'a>(
    roster: &'a Roster,
    joiner: &'a NodeRecord,
) -> impl Iterator<Item = NodeId> + 'a {
    let may_write = joiner.joined || joiner.phase >= Some(JoinPhase::Linking);
    let absent = joiner
        .late
        .joined_without
        .iter()
        .filter_map(|member| roster.records.get(member));
    absent
        .filter(move |member| may_write && !subscribes_to(member, joiner.node))
        .map(|member| member.node)
}

/// A server waits only for nodes that it subscribes to. So these members get no stream: it would overtake the joiner's.
#[must_use]
pub fn suspended_members(roster: &Roster) -> BTreeSet<NodeId> {
    roster
        .records
        .values()
        .flat_map(|joiner| unaware_of(roster, joiner))
        .collect()
}

/// Has this node joined without `member`, so that its changes come only by relay?
pub(super) fn is_pending(inputs: &Inputs<'_>, member: NodeId) -> bool {
    inputs.lifecycle.joined_without.contains(&member)
}

pub(super) fn plan_late_links(view: &View<'_>, plan: &mut Plan) {
    for member in suspended_members(view.roster) {
        let slot = view
            .roster
            .epoch(member)
            .and_then(|epoch| slot_of(view, (member, epoch)));
        let is_read = |slot: &&String| view.postgres.slots.get(*slot).is_some_and(|it| it.active);
        if let Some(slot) = slot.filter(is_read) {
            plan.actions.push(Action::EndStaleSender {
                subscriber: member,
                slot: slot.clone(),
            });
        }
    }
    if view.inputs.lifecycle.stage != Stage::Ready {
        return;
    }
    let me = view.inputs.me;
    for joiner in view
        .roster
        .records
        .values()
        .filter(|it| it.joined && it.late.joined_without.contains(&me))
    {
        if !view.inputs.lifecycle.late_slots.contains_key(&joiner.node) {
            let subscription = subscription_name((joiner.node, joiner.epoch), view.me());
            plan.actions.push(Action::CreateLateSlot {
                subscriber: joiner.node,
                subscription,
            });
        }
    }
    for member in &view.inputs.lifecycle.joined_without {
        if view
            .roster
            .records
            .get(member)
            .is_none_or(|record| is_linked(view, record))
        {
            plan.actions.push(Action::NoteLinked { member: *member });
        }
    }
}

/// Has the relay delivered all that precedes the member's slot? If that slot is gone again, this node resynchronises.
fn is_linked(view: &View<'_>, member: &NodeRecord) -> bool {
    let me = view.inputs.me;
    let subscription = subscription_to(view.postgres, view.me(), (member.node, member.epoch));
    let is_reached = |start| {
        subscription.is_some_and(|(_, facts)| facts.position >= start)
            || !member.slots_for.contains(&me)
    };
    subscribes_to(member, me) && member.late.slots.get(&me).copied().is_some_and(is_reached)
}
