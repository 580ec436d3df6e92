//! A node with a gap resynchronises automatically when its own changes still go to every member: then nothing is lost
//! by emptying it. Also returns the obstacles. How it goes is in [`crate::join`], which proves all of it again.

use super::slots::{SlotView, slot_holders};
use super::{Inputs, Plan, View, edge_reports};
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeState, NodeRecord};
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::join::{EXPIRING_SUFFIX, UNSENT, has_all_changes, refused_member, takes_part};
use crate::schema::order::Diverged;
use std::collections::BTreeSet;

/// The gaps on this node's edges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Loss {
    /// Nothing.
    Nothing,
    /// This node can be resynchronised.
    Resyncable,
    /// It can when this is no more so.
    Waits(String),
    /// This node and a member each lack changes of the other, so emptying either could lose rows.
    BothSides(String),
}

/// Should this node be resynchronised?
#[must_use]
pub fn resync_wanted(inputs: &Inputs<'_>) -> bool {
    View::of(inputs).is_some_and(|view| assess_loss(&view) == Loss::Resyncable)
}

/// The end of the edge from a member whose schema the mesh can't follow, if this node has found one.
pub(super) fn diverged_end(inputs: &Inputs<'_>, record: &NodeRecord) -> Option<Diverged> {
    inputs.observed.stuck.get(&record.node)?.diverged
}

/// Has the schema of this node diverged from that of a member? Either of them may have found it.
pub(super) fn has_diverged(inputs: &Inputs<'_>, record: &NodeRecord) -> bool {
    let found =
        diverged_end(inputs, record) == Some(Diverged::Subscriber) || record.refuses(inputs.me);
    found && inputs.lifecycle.stage.took_writes()
}

pub(super) fn assess_loss(view: &View<'_>) -> Loss {
    let lifecycle = view.inputs.lifecycle;
    if lifecycle.stage != Stage::Ready || lifecycle.quarantined.is_some() {
        return Loss::Nothing;
    }
    let inbound = edge_reports(view.inputs);
    let lost = |node: &NodeId| {
        let report = inbound.get(node);
        report.is_some_and(|report| report.state == EdgeState::NeedsResync)
    };
    if !inbound.keys().any(lost) {
        return Loss::Nothing;
    }
    let kept = slot_holders(&SlotView {
        me: view.me(),
        roster: view.roster,
        postgres: view.postgres,
    });
    let others = || {
        let records = view.roster.records.values();
        records.filter(|record| record.node != view.inputs.me)
    };
    let both = others().find(|record| lost(&record.node) && lacks_own_changes(view, record, &kept));
    if let Some(record) = both {
        return Loss::BothSides(record.name.to_string());
    }
    let silent = view.roster.members().into_iter();
    let mut silent = silent.filter(|node| !view.roster.records.contains_key(node));
    if let Some(node) = silent.next() {
        return Loss::Waits(format!("{} has been reached", view.roster.name_of(node)));
    }
    if let Some(what) = others().find_map(|record| resync_obstacle(view, record, &kept)) {
        return Loss::Waits(what);
    }
    if let Some(record) = refused_member(view.roster, &[view.inputs.me]) {
        return Loss::Waits(format!("{} has resynchronised", record.name));
    }
    if !others().any(|record| has_all_changes(record, view.inputs.me)) {
        return Loss::Waits("a member has all changes of the others".to_owned());
    }
    Loss::Resyncable
}

/// Reports the exports from before this node was emptied, while they exist.
pub(super) fn add_findings(view: &View<'_>, plan: &mut Plan) {
    for file in &view.inputs.observed.exports {
        if file.ends_with(UNSENT) {
            plan.findings
                .push(unsent_finding(file, view.inputs.lifecycle.replaced));
            continue;
        }
        if let Some(file) = file.strip_suffix(EXPIRING_SUFFIX) {
            plan.findings.push(Finding {
                severity: Health::Degraded,
                code: FindingCode::ExportExpiring.into(),
                text: format!(
                    "the agent deletes {file} within a week, because of rows.history_days"
                ),
                command: format!("move it to another directory if you need its rows; or rm {file}"),
                subject: Subject::default(),
            });
            continue;
        }
        plan.findings.push(Finding {
            severity: Health::Ok,
            code: FindingCode::Exported.into(),
            text: format!(
                "the data of this node from before its resynchronisation is kept in {file}"
            ),
            command: format!("rm {file}, when nothing is missing"),
            subject: Subject::default(),
        });
    }
}

fn unsent_finding(file: &str, is_replaced: bool) -> Finding {
    let what = if is_replaced {
        "this node was replaced. The changes that it had not sent are on no other node"
    } else {
        "a schema change of this node conflicted with one of the others. That change, and what was written \
             here after it, is not in the database any more"
    };
    Finding {
        severity: Health::Degraded,
        code: FindingCode::ChangesUnsent.into(),
        text: format!("{what}, but in {file}"),
        command: format!("repeat the writes that you need; then rm {file}"),
        subject: Subject::default(),
    }
}

/// Does a member lack changes of this node, for ever?
fn lacks_own_changes(view: &View<'_>, record: &NodeRecord, kept: &BTreeSet<NodeId>) -> bool {
    let edge = record.edges.get(&view.inputs.me);
    let says_so = edge.is_some_and(|edge| edge.state == EdgeState::NeedsResync);
    says_so || !kept.contains(&record.node)
}

/// The condition on one member that must hold before this node is emptied.
fn resync_obstacle(
    view: &View<'_>,
    record: &NodeRecord,
    kept: &BTreeSet<NodeId>,
) -> Option<String> {
    let name = &record.name;
    match takes_part(record) {
        Some(false) => return None,
        Some(true) => {}
        None => return Some(format!("{name} is ready: it is {}", record.state.label())),
    }
    if view.inputs.observed.peers.get(&record.node) != Some(&Reach::Up) {
        return Some(format!("{name} answers"));
    }
    if lacks_own_changes(view, record, kept) {
        let text = format!("{name}, which lacks changes of this node, has resynchronised");
        return Some(text);
    }
    let edge = record.edges.get(&view.inputs.me);
    let arrives = edge.is_some_and(|edge| edge.state == EdgeState::Replicating || edge.refused);
    (!arrives).then(|| format!("changes of this node arrive on {name}"))
}
