//! The plan: from what is wanted and what is seen to what is done next.
//!
//! Level-triggered and pure. It runs after every observation; a converged mesh has an empty plan. Every early end says
//! what it waits for, because that is what `status` prints.

mod absence;
pub mod action;
pub mod check;
pub mod clock;
mod consumers;
mod edges;
mod gaps;
mod guard;
mod history;
mod late;
pub mod memory;
mod outbound;
mod readers;
mod readiness;
mod relays;
mod removed;
mod resync;
pub mod roles;
mod settings;
mod slots;
mod spools;
mod storage;
#[cfg(test)]
mod tests;
mod wal_holders;
mod witness;

pub use edges::{awaits_joiner, desired_providers, edge_reports, recorded_edges};
pub use gaps::RELAY_MAX;
pub use guard::{RetainedWal, retained_wal, slot_to_drop};
pub use history::rolled_back;
pub use late::{late_edges, suspended_members, unaware_of};
pub use readiness::{slots_for, state_of};
pub use resync::resync_wanted;

use crate::cluster::lifecycle::{Lifecycle, Stage};
use crate::cluster::reachability::Reach;
use crate::cluster::record::Catalog;
use crate::cluster::roster::Roster;
use crate::finding::{Finding, FindingCode, Health, Subject, WaitingOn};
use crate::ids::{DataEpoch, NodeId};
use crate::observed::{Fact, Observed, PostgresFacts};
use crate::plan::action::Action;
use crate::plan::memory::Memory;
use crate::policy::Policy;
use crate::replication::tables;
use crate::replication::tables::TablesReport;
use crate::schema::untrusted;
use crate::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// Heartbeats go out once a second; an edge without one for this long isn't called replicating.
pub const HEARTBEAT_FRESH: Duration = Duration::from_secs(5);

/// Everything a plan rests on.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    /// The time.
    pub now: Mono,
    /// This node.
    pub me: NodeId,
    /// The operator's settings.
    pub policy: &'a Policy,
    /// This node's persistent state.
    pub lifecycle: &'a Lifecycle,
    /// The cluster, once this node is in one.
    pub roster: Option<&'a Roster>,
    /// The latest observation.
    pub observed: &'a Observed,
    /// The memory of earlier observations.
    pub memory: &'a Memory,
    /// The tables of the other ready members.
    pub catalogs: &'a BTreeMap<NodeId, Fact<Catalog>>,
    /// The DSN by which this node's server reaches each member, as configured now.
    pub dsns: &'a BTreeMap<NodeId, String>,
}

/// The next actions, and the awaited conditions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The actions in the order of execution; removals come first.
    pub actions: Vec<Action>,
    /// Most important first.
    pub waiting: Vec<WaitingOn>,
    /// The findings for `status`.
    pub findings: Vec<Finding>,
    /// The tables, for the report.
    pub tables: TablesReport,
}

/// The inputs that all parts of a member's plan share.
#[derive(Clone, Copy)]
struct View<'a> {
    inputs: &'a Inputs<'a>,
    roster: &'a Roster,
    postgres: &'a PostgresFacts,
    epoch: DataEpoch,
}

impl<'a> View<'a> {
    /// The view of a node that is in a cluster and whose database is prepared and seen.
    fn of(inputs: &'a Inputs<'a>) -> Option<View<'a>> {
        let postgres = inputs.observed.postgres.known()?;
        Some(View {
            inputs,
            roster: inputs.roster?,
            postgres,
            epoch: postgres.epoch?,
        })
    }

    fn me(&self) -> (NodeId, DataEpoch) {
        (self.inputs.me, self.epoch)
    }
}

/// Makes the plan.
#[must_use]
pub fn make_plan(inputs: &Inputs<'_>) -> Plan {
    let mut plan = Plan::default();
    witness::add_findings(inputs, &mut plan);
    if inputs.policy.is_witness {
        witness::advance_stage(inputs, &mut plan);
        return plan;
    }
    guard::report_full_disk(inputs, &mut plan);
    let postgres = match &inputs.observed.postgres {
        Fact::Known(facts) => facts,
        Fact::Unknown(why) => {
            plan.waiting
                .push(WaitingOn::new("postgres", no_answer(why)));
            return plan;
        }
    };
    settings::check_settings(inputs, postgres, &mut plan);
    if postgres.awaits_first_restart() {
        // Nothing can be prepared, and an attempt each second would fill the server's log.
        let text = "PostgreSQL loads pglogical when it is restarted";
        plan.waiting.push(WaitingOn::new("restart", text));
        return plan;
    }
    if postgres.pglogical.is_none() || postgres.epoch.is_none() {
        let lost = history::lost_database(inputs);
        plan.actions
            .extend(lost.map(|reason| Action::Quarantine { reason }));
        if plan.actions.is_empty() {
            plan.actions.push(Action::Prepare);
        }
        plan.waiting
            .push(WaitingOn::new("prepare", "the database is being prepared"));
        return plan;
    }
    if !postgres.access_wrong.is_empty() {
        plan.actions.push(Action::Prepare);
    }
    if let Some(places) = untrusted::summarize_untrusted(&postgres.untrusted_code)
        && inputs.lifecycle.stage != Stage::Left
    {
        plan.findings.push(Finding {
            severity: Health::Degraded,
            code: FindingCode::UntrustedCode.into(),
            text: format!("other nodes would run code of ordinary roles as superuser: {places}"),
            command: untrusted::REMEDY.to_owned(),
            subject: Subject::default(),
        });
    }
    plan.findings
        .extend(roles::role_finding(&postgres.roles.problems));
    plan.findings
        .extend(roles::missing_finding(&postgres.roles));
    plan_closed_gate(inputs, postgres, &mut plan);
    if let Some(view) = View::of(inputs) {
        plan_for_member(&view, &mut plan);
    }
    plan
}

/// Why PostgreSQL doesn't answer. Most reasons begin with these words themselves.
fn no_answer(why: &str) -> String {
    if why.starts_with("PostgreSQL") {
        why.to_owned()
    } else {
        format!("PostgreSQL does not answer: {why}")
    }
}

/// Blocks client connections until this node is ready; but never on a server that holds rows of its own, which may
/// become the founder and keeps serving.
fn plan_closed_gate(inputs: &Inputs<'_>, postgres: &PostgresFacts, plan: &mut Plan) {
    let serves = match inputs.lifecycle.stage {
        Stage::Single => postgres.has_rows,
        Stage::Founding | Stage::Joining(_) | Stage::Resyncing | Stage::Leaving => false,
        Stage::Ready => inputs.lifecycle.quarantined.is_none() && !postgres.lacks_required_module(),
        Stage::Left => true,
    };
    if postgres.gate_open && !serves {
        plan.actions.push(Action::CloseGate);
    }
}

/// The plan of a node that is in a cluster.
fn plan_for_member(view: &View<'_>, plan: &mut Plan) {
    let stage = view.inputs.lifecycle.stage;
    let is_removed = view.roster.tombstones.contains_key(&view.inputs.me);
    if is_removed && stage != Stage::Left && !view.inputs.lifecycle.replaced {
        plan.actions.push(Action::FinishLeaving);
        return;
    }
    if view.inputs.lifecycle.replaced {
        resync::add_findings(view, plan);
    }
    storage::add_subscription_findings(view, plan);
    if stage == Stage::Left || history::quarantine_if_rolled_back(view, plan) {
        return;
    }
    plan_ident_map(view, plan);
    removed::forget_removed(view, plan);
    slots::forget_removed(view, plan);
    guard::plan_wal_guard(view, plan);
    storage::add_findings(view, plan);
    local_node(view, plan);
    slots::plan_new_slots(view, plan);
    let inbound = relays::Inbound::of(view);
    if relays::plan_routes(&inbound, plan) {
        edges::create_and_keep(view, plan);
    }
    late::plan_late_links(view, plan);
    slots::end_stale_senders(view, plan);
    tables_into_set(view, plan);
    readiness::advance_stage(view, plan);
    relays::add_findings(&inbound, plan);
    edges::add_findings(view, &inbound, plan);
    spools::add_findings(view, &inbound, plan);
    readers::add_findings(view, plan);
    outbound::add_findings(view, plan);
    slots::add_findings(view, plan);
    resync::add_findings(view, plan);
}

/// pg_ident must name every member, and nobody else.
fn plan_ident_map(view: &View<'_>, plan: &mut Plan) {
    let mut members = &view.roster.everyone() - &late::suspended_members(view.roster);
    members.remove(&view.inputs.me);
    if members != view.postgres.admitted {
        plan.actions.push(Action::AdmitMembers { members });
    }
}

fn local_node(view: &View<'_>, plan: &mut Plan) {
    let (me, epoch) = view.me();
    let name = crate::ids::pglogical_node_name(me, epoch);
    let dsn = view.inputs.dsns.get(&me);
    let right = match (&view.postgres.local_node, dsn) {
        (Some((have, have_dsn)), Some(want_dsn)) => *have == name && have_dsn == want_dsn,
        // The own address isn't known: what is there stays.
        (Some((have, _)), None) => *have == name,
        (None, _) => false,
    };
    if right {
        return;
    }
    if dsn.is_some() {
        plan.actions.push(Action::EnsureLocalNode);
    } else {
        let text = "this node's own address is not known yet; set network.advertise";
        plan.waiting.push(WaitingOn::new("address", text));
    }
}

/// Does a member answer, as far as this node knows?
fn reach_of(inputs: &Inputs<'_>, node: NodeId) -> Reach {
    let known = inputs.observed.peers.get(&node);
    known.copied().unwrap_or(Reach::Unknown)
}

fn tables_into_set(view: &View<'_>, plan: &mut Plan) {
    let verdict = tables::plan_tables(
        &view.postgres.tables,
        view.inputs.catalogs,
        view.roster,
        view.postgres.schema_changes,
    );
    plan.tables = verdict.report;
    plan.tables
        .unreplicated
        .clone_from(&view.postgres.unreplicated);
    plan.findings.extend(verdict.findings);
    let triggers = tables::add_trigger_findings(&view.postgres.replica_triggers);
    plan.findings.extend(triggers);
    if view.inputs.lifecycle.stage == Stage::Ready {
        let send_existing = !view.postgres.slots.is_empty();
        let add = verdict.add.into_iter();
        plan.actions.extend(add.map(|table| Action::AddTable {
            table,
            send_existing,
        }));
    }
}
