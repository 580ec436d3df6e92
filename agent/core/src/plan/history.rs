//! Databases that were rolled back: nothing is taken from them, and this node, when it is one,
//! sets itself apart. What was seen of whom is in [`crate::cluster::history`].

use super::{Inputs, Plan, View, guard};
use crate::cluster::history::RolledBack;
use crate::cluster::lifecycle::Stage;
use crate::cluster::record::{EdgeState, NodeRecord};
use crate::cluster::state::NodeState;
use crate::finding::WaitingOn;
use crate::ids::Lsn;
use crate::plan::action::Action;

/// The reason to quarantine this node, if any: its own earlier record, or others, have seen more of its database than
/// it shows.
#[must_use]
pub fn rolled_back(inputs: &Inputs<'_>) -> Option<String> {
    let Some(view) = View::of(inputs) else {
        return lost_database(inputs);
    };
    let history = &view.roster.history;
    let record = view.roster.records.get(&inputs.me);
    let earlier = record.filter(|record| record.epoch == view.epoch);
    let noticed = earlier.and_then(|record| history.rolled_back(record).copied());
    // In recovery it isn't known yet where the WAL ends.
    let shows = view.postgres.wal != Lsn(0);
    let own = || history.own_rollback(inputs.me, view.epoch, view.postgres.wal);
    let seen = || {
        own()
            .or_else(|| rollback_seen_by_members(&view))
            .filter(|_| shows)
    };
    let rolled_back = noticed.or_else(seen)?;
    Some(rolled_back.text())
}

/// Why a ready node must be quarantined before its database is prepared: it would pass for the one that it had.
pub(super) fn lost_database(inputs: &Inputs<'_>) -> Option<String> {
    let (lifecycle, postgres) = (inputs.lifecycle, inputs.observed.postgres.known()?);
    let is_serving =
        lifecycle.stage == Stage::Ready && lifecycle.quarantined.is_none() && !lifecycle.renew;
    (is_serving && postgres.epoch.is_none()).then(|| {
        "its database is not the one that was in the mesh: it is new, or lacks the schema pgaa"
            .to_owned()
    })
}

/// Has a member applied more of this node's WAL than there is? The applied changes were flushed here earlier, and the
/// member reported them before this observation. While this node isn't ready a member may still speak of the contents
/// it had before.
fn rollback_seen_by_members(view: &View<'_>) -> Option<RolledBack> {
    if !view.inputs.lifecycle.stage.took_writes() {
        return None;
    }
    let reports = view.roster.records.values();
    // An edge that is set aside may be one from contents that are gone.
    let follows = |state| {
        matches!(
            state,
            EdgeState::Replicating | EdgeState::Connecting | EdgeState::Down
        )
    };
    let edges = reports.filter_map(|record| record.edges.get(&view.inputs.me));
    let positions = edges.filter(|edge| follows(edge.state));
    let seen = positions.map(|edge| edge.position).max()?;
    (view.postgres.wal < seen).then_some(RolledBack {
        epoch: view.epoch,
        seen,
        shown: view.postgres.wal,
    })
}

/// Why nothing is taken from a member, if so.
pub(super) fn distrust_reason(inputs: &Inputs<'_>, record: &NodeRecord) -> Option<String> {
    let noticed = inputs.roster?.history.rolled_back(record);
    let quarantined =
        || (record.state == NodeState::Quarantined).then(|| "it is quarantined".to_owned());
    noticed
        .map(|rolled_back| rolled_back.text())
        .or_else(quarantined)
}

/// Sets this node apart when it was rolled back, and keeps it there. Returns whether it is.
pub(super) fn quarantine_if_rolled_back(view: &View<'_>, plan: &mut Plan) -> bool {
    let Some(reason) = &view.inputs.lifecycle.quarantined else {
        let kept = !view.inputs.lifecycle.renew;
        if let Some(reason) = rolled_back(view.inputs).filter(|_| kept) {
            plan.actions.push(Action::Quarantine { reason });
            return true;
        }
        return false;
    };
    super::plan_ident_map(view, plan);
    super::removed::forget_removed(view, plan);
    super::slots::forget_removed(view, plan);
    for (name, facts) in &view.postgres.subscriptions {
        if facts.enabled {
            plan.actions.push(Action::DisableSubscription {
                subscription: name.clone(),
                reason: "this node is quarantined".to_owned(),
            });
        }
    }
    // The node's slots still retain WAL.
    guard::plan_wal_guard(view, plan);
    plan.waiting
        .push(WaitingOn::new("operator", reason.clone()));
    true
}
