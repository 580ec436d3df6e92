//! This node's own subscriptions: it alone creates, enables, kicks and drops them.

use super::history::distrust_reason;
use super::late::is_pending;
use super::relays::Inbound;
use super::resync::{Loss, assess_loss, diverged_end, has_diverged};
use super::{HEARTBEAT_FRESH, Inputs, Plan, View, reach_of, spools};
use crate::cluster::heartbeat_series;
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeReport, EdgeState, JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::deadline::Backoff;
use crate::finding::{Finding, FindingCode, Health, Subject, WaitingOn};
use crate::ids::{DataEpoch, Lsn, NodeId, subscription_name};
use crate::observed::{OrderFacts, PostgresFacts, Route, SubscriptionFacts};
use crate::plan::action::Action;
use crate::schema::order::Diverged;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an enabled subscription may be without a worker before it is kicked. Workers need a
/// moment to start, and a kick ends one that has just attached.
const DOWN_BEFORE_KICK: Duration = Duration::from_millis(800);

/// The pause between two kicks.
const KICK_PAUSE: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(30),
};

/// An absence shorter than this leaves TCP connections in working order.
const ABSENCE_NOTED: Duration = Duration::from_millis(1500);

/// How long after a peer's return its stream may be silent before it is reconnected.
const SILENCE_AFTER_RETURN: Duration = Duration::from_millis(300);

/// The providers this node should follow now. Members that are still joining are followed once
/// they hold a slot for us; founding members side by side.
#[must_use]
pub fn desired_providers(
    me: NodeId,
    stage: Stage,
    roster: &Roster,
) -> BTreeMap<NodeId, &NodeRecord> {
    let follows = |record: &NodeRecord| match (stage, record.state) {
        (_, NodeState::Left) => false,
        (Stage::Ready, _) if record.joined && record.late.joined_without.contains(&me) => true,
        (Stage::Founding, _) => {
            record.phase == Some(JoinPhase::Founding)
                || (record.state == NodeState::Ready && record.slots_for.contains(&me))
        }
        (Stage::Ready, NodeState::Ready | NodeState::Resyncing | NodeState::Leaving) => true,
        (Stage::Ready, NodeState::Joining) => match record.phase {
            Some(JoinPhase::Founding) => true,
            Some(phase) => phase >= JoinPhase::Linking && record.slots_for.contains(&me),
            None => false,
        },
        (Stage::Joining(phase), _) => phase >= JoinPhase::Linking,
        // A founding member whose agent was restarted says `booting` and the like for a moment.
        (Stage::Ready, _) => record.slots_for.contains(&me),
        (Stage::Single | Stage::Resyncing | Stage::Leaving | Stage::Left, _) => false,
    };
    let others = roster.records.iter().filter(|(node, _)| **node != me);
    others
        .filter(|(_, record)| follows(record))
        .map(|(node, record)| (*node, record))
        .collect()
}

/// The subscription by which this node follows `provider`, if there is one.
pub(super) fn subscription_to(
    postgres: &PostgresFacts,
    me: (NodeId, DataEpoch),
    provider: (NodeId, DataEpoch),
) -> Option<(&String, &SubscriptionFacts)> {
    let name = subscription_name(me, provider);
    postgres.subscriptions.get_key_value(&name)
}

/// Creates what is missing and keeps what is there alive.
pub(super) fn create_and_keep(view: &View<'_>, plan: &mut Plan) {
    let stage = view.inputs.lifecycle.stage;
    for (provider, record) in desired_providers(view.inputs.me, stage, view.roster) {
        let peer = (provider, record.epoch);
        match subscription_to(view.postgres, view.me(), peer) {
            None => plan_new_subscription(view, plan, peer),
            Some((name, facts)) => plan_existing_subscription(view, plan, record, name, facts),
        }
    }
}

fn plan_new_subscription(view: &View<'_>, plan: &mut Plan, provider: (NodeId, DataEpoch)) {
    let stage = view.inputs.lifecycle.stage;
    let may_create = match stage {
        // The provider is empty, or holds a slot for us since before it took writes.
        Stage::Founding => true,
        // Only towards a node that joins us, or has joined without us; other ready nodes without an
        // edge have a gap between them, which only a synchronisation can close.
        Stage::Ready => view.roster.records.get(&provider.0).is_some_and(|r| {
            r.state == NodeState::Joining || r.late.joined_without.contains(&view.inputs.me)
        }),
        Stage::Single | Stage::Joining(_) | Stage::Resyncing | Stage::Leaving | Stage::Left => {
            false
        }
    };
    if !may_create {
        return;
    }
    if view.postgres.local_node.is_none() || !view.inputs.dsns.contains_key(&provider.0) {
        return;
    }
    let record = view.roster.records.get(&provider.0);
    if record.is_some_and(|record| distrust_reason(view.inputs, record).is_some()) {
        return;
    }
    let is_late = record.is_some_and(|record| record.late.joined_without.contains(&view.inputs.me));
    if reach_of(view.inputs, provider.0) == Reach::Down && !is_late {
        let text = format!("{} to answer", view.roster.name_of(provider.0));
        plan.waiting.push(WaitingOn::new("peer", text));
        return;
    }
    let subscription = subscription_name(view.me(), provider);
    plan.actions.push(Action::CreateSubscription {
        provider: provider.0,
        subscription,
    });
}

fn plan_existing_subscription(
    view: &View<'_>,
    plan: &mut Plan,
    record: &NodeRecord,
    name: &str,
    facts: &SubscriptionFacts,
) {
    let provider = record.node;
    let undecided = || {
        let failure = view.inputs.observed.stuck.get(&provider);
        failure.filter(|f| f.halts).map(|f| f.reason.clone())
    };
    let relayed = || {
        matches!(facts.order.route, Route::Relayed(_))
            .then(|| "a peer relays its changes".to_owned())
    };
    if let Some(reason) = distrust_reason(view.inputs, record)
        .or_else(undecided)
        .or_else(relayed)
    {
        let reason = format!("{}: {reason}", record.name);
        return spools::disable_when_drained(view, plan, provider, (name, facts), reason);
    }
    if let Some(dsn) = view.inputs.dsns.get(&provider)
        && *dsn != facts.dsn
    {
        let subscription = name.to_owned();
        plan.actions.push(Action::RedirectSubscription {
            provider,
            subscription,
        });
        return;
    }
    if is_pending(view.inputs, provider) {
        return;
    }
    if !record.slots_for.contains(&view.inputs.me) && !spools::must_drain(view, provider, facts) {
        let text = format!("the slot for this node on {}", record.name);
        plan.waiting.push(WaitingOn::new("slot", text));
        return;
    }
    if !facts.enabled {
        let sound = facts.origin && facts.sync_status == Some('r') && facts.forwards_nothing;
        if sound && view.inputs.lifecycle.stage != Stage::Leaving {
            let subscription = name.to_owned();
            plan.actions.push(Action::EnableSubscription {
                provider,
                subscription,
            });
        }
        return;
    }
    if reach_of(view.inputs, provider) != Reach::Up {
        return spools::restart_replay(view, plan, provider, (name, facts));
    }
    let (receiver, subscription) = (facts.order.receiver, name.to_owned());
    let silence = silence_reason(view, provider, name, facts);
    if let Some(reason) = silence.filter(|_| receiver.runs && receiver.has_backlog) {
        plan.actions.push(Action::ReconnectReceiver {
            provider,
            subscription,
            reason,
        });
    } else if let Some(reason) = silence.or_else(|| outage_reason(view, name)) {
        plan.actions.push(Action::KickSubscription {
            provider,
            subscription,
            reason,
        });
    }
}

/// Why the connection of an enabled subscription counts as lost, if it does.
fn silence_reason(
    view: &View<'_>,
    provider: NodeId,
    name: &str,
    facts: &SubscriptionFacts,
) -> Option<&'static str> {
    let Inputs { now, memory, .. } = *view.inputs;
    let receiver = facts.order.receiver;
    let returned = memory
        .returned
        .get(&provider)
        .filter(|(_, away)| *away >= ABSENCE_NOTED);
    let kicked = memory.kicked.get(name);
    if let Some((at, _)) = returned {
        let kicked_since = kicked.is_some_and(|(kick, _)| kick >= at);
        let heard_since = memory
            .heartbeats
            .get(&provider)
            .is_some_and(|(_, _, seen)| seen > at);
        // Heartbeats may come from the spool, or wait there.
        let heard_since = if receiver.runs {
            receiver
                .silent_for
                .is_some_and(|time| time < now.since(*at))
        } else {
            heard_since
        };
        if !kicked_since && !heard_since && now.since(*at) >= SILENCE_AFTER_RETURN {
            return Some("it was unreachable, and its stream has been silent since");
        }
    }
    let is_silent = !spools::spool_report(receiver).is_receiving
        && silent_since_start(view.inputs, provider, name);
    (facts.worker && kicked.is_none() && is_silent)
        .then_some("it has delivered nothing since the agent started")
}

/// Why an enabled subscription should get a worker now, if it should.
pub(super) fn outage_reason(view: &View<'_>, name: &str) -> Option<&'static str> {
    let Inputs { now, memory, .. } = *view.inputs;
    let (down_since, kicked) = (memory.down_since.get(name)?, memory.kicked.get(name));
    if now.since(*down_since) < DOWN_BEFORE_KICK {
        return None;
    }
    let pause = kicked.map_or(Duration::ZERO, |(_, times)| KICK_PAUSE.after(*times));
    let rested = kicked.is_none_or(|(at, _)| now.since(*at) >= pause);
    rested.then_some("it is down, and its provider answers")
}

/// Has nothing of a provider arrived since this agent started, through a connection that is older?
/// It may have been lost before, and an agent that was restarted has seen no absence. It is
/// reconnected once: a large transaction is silent as well, and must not start over again and
/// again. A connection that was made since is watched from its beginning.
fn silent_since_start(inputs: &Inputs<'_>, provider: NodeId, subscription: &str) -> bool {
    let Some((read_at, inherited)) = &inputs.memory.inherited else {
        return false;
    };
    let heard = inputs.memory.heartbeats.get(&provider);
    let silent = heard.is_none_or(|(_, _, at)| at <= read_at);
    silent && inherited.contains(subscription) && inputs.now.since(*read_at) >= HEARTBEAT_FRESH
}

/// Does a node that makes its edges wait for this one to see its first heartbeat? It comes in no
/// message that wakes anybody, so that it has to be looked for.
#[must_use]
pub fn awaits_joiner(inputs: &Inputs<'_>) -> bool {
    let mut others = inputs
        .roster
        .iter()
        .flat_map(|roster| roster.records.values());
    others.any(|record| {
        !inputs.policy.is_witness
            && record.node != inputs.me
            && record.state == NodeState::Joining
            && record.phase >= Some(JoinPhase::Linking)
            && reach_of(inputs, record.node) == Reach::Up
            && edge_report(inputs, record).state != EdgeState::Replicating
    })
}

/// The inbound edges for this node's record, including those from removed nodes until they are dropped.
#[must_use]
pub fn recorded_edges(inputs: &Inputs<'_>) -> BTreeMap<NodeId, EdgeReport> {
    let mut edges = edge_reports(inputs);
    if !inputs.policy.is_witness {
        edges.extend(super::removed::edge_reports(inputs));
    }
    edges
}

/// How this node sees each of its inbound edges, for the report.
#[must_use]
pub fn edge_reports(inputs: &Inputs<'_>) -> BTreeMap<NodeId, EdgeReport> {
    let Some(roster) = inputs.roster else {
        return BTreeMap::new();
    };
    if inputs.policy.is_witness {
        return BTreeMap::new();
    }
    let others = roster
        .records
        .values()
        .filter(|record| record.node != inputs.me);
    let inbound = View::of(inputs).map(|view| Inbound::of(&view));
    let report = |record: &NodeRecord| {
        let mut report = edge_report(inputs, record);
        if let Some(inbound) = &inbound {
            explain_order(&mut report, inbound, roster, record.node);
        }
        (record.node, report)
    };
    others.map(report).collect()
}

/// A relayed edge is down, so that its provider ends a sender that still occupies the slot.
fn explain_order(
    report: &mut EdgeReport,
    inbound: &Inbound<'_>,
    roster: &Roster,
    provider: NodeId,
) {
    report.relayed_by = inbound.relay_of(provider);
    let is_trusted = roster.records.get(&provider).is_some_and(|record| {
        roster.history.rolled_back(record).is_none() && record.state != NodeState::Quarantined
    });
    if !is_trusted || report.state == EdgeState::NeedsResync {
        return;
    }
    if let Some(peer) = report.relayed_by {
        report.state = EdgeState::Down;
        report.detail = format!("relayed by {}", roster.name_of(peer));
    } else if let Some(cause) = inbound.awaited_by(provider) {
        report.state = EdgeState::Connecting;
        report.detail = format!("waits for changes of {}", roster.name_of(cause));
    }
}

fn edge_report(inputs: &Inputs<'_>, record: &NodeRecord) -> EdgeReport {
    let unknown = |detail| EdgeReport::new(EdgeState::Unknown, detail);
    let Some(postgres) = inputs.observed.postgres.known() else {
        return unknown("PostgreSQL does not answer");
    };
    let Some(epoch) = postgres.epoch else {
        return unknown("the database is being prepared");
    };
    let heartbeat = postgres
        .heartbeats
        .get(&record.node)
        .filter(|h| h.epoch == record.epoch);
    let fresh =
        inputs
            .memory
            .heartbeat_fresh(record.node, record.epoch, inputs.now, HEARTBEAT_FRESH);
    let provider = (record.node, record.epoch);
    let subscription = subscription_to(postgres, (inputs.me, epoch), provider);
    let facts = subscription.map(|(_, facts)| facts);
    let slot_there = record.slots_for.contains(&inputs.me);
    // Else the provider's word of its slots is another by now.
    let vouched = heartbeat.is_none_or(|h| {
        heartbeat_series::series_of(h.number) <= heartbeat_series::series_of(record.heartbeat)
    });
    let beats = HeartbeatEvidence { fresh, vouched };
    let (state, detail) = match has_diverged(inputs, record) {
        true if inputs.lifecycle.copy_from == Some(record.node) => (
            EdgeState::NeedsResync,
            "an operator has requested a new copy",
        ),
        true => (
            EdgeState::NeedsResync,
            "a schema change or a late commit here conflicts with its changes",
        ),
        false if facts.is_some() && is_pending(inputs, record.node) => {
            (EdgeState::Down, "it was down when this node joined")
        }
        false => subscription
            .filter(|_| slot_there)
            .and_then(|(name, _)| super::gaps::gap_state(inputs, postgres, name))
            .unwrap_or_else(|| classify_edge(facts, slot_there, record.state, beats)),
    };
    // Whatever arrives, and while it is still enabled: there is a gap behind it.
    let distrusted = distrust_reason(inputs, record).filter(|_| state != EdgeState::Missing);
    let stuck = inputs.observed.stuck.get(&record.node);
    let stuck = stuck.filter(|failure| match state {
        EdgeState::Down | EdgeState::Connecting => true,
        EdgeState::Disabled => failure.halts,
        EdgeState::Unknown
        | EdgeState::Missing
        | EdgeState::Replicating
        | EdgeState::NeedsResync => false,
    });
    let detail = stuck.map_or(detail, |failure| &failure.reason);
    EdgeReport {
        state: distrusted.as_ref().map_or(state, |_| EdgeState::Disabled),
        lag_ms: heartbeat.map(|h| h.lag_ms),
        heartbeat: heartbeat.map_or(0, |h| h.number),
        detail: distrusted.unwrap_or_else(|| detail.to_owned()),
        command: stuck.map_or_else(String::new, |failure| failure.command.clone()),
        position: facts.map_or(Lsn(0), |facts| facts.position),
        refused: state != EdgeState::Replicating
            && diverged_end(inputs, record) == Some(Diverged::Provider),
        relayed_by: None,
        spool: facts
            .map(|facts| spools::spool_report(facts.order.receiver))
            .unwrap_or_default(),
    }
}

/// The state of a provider's heartbeats.
struct HeartbeatEvidence {
    /// One has just arrived.
    fresh: bool,
    /// The provider's known record names the series of the newest heartbeat.
    vouched: bool,
}

/// The state of an edge from its subscription, the provider's slot, and the heartbeats.
fn classify_edge(
    facts: Option<&SubscriptionFacts>,
    slot_there: bool,
    provider: NodeState,
    beats: HeartbeatEvidence,
) -> (EdgeState, &'static str) {
    match facts {
        None => (EdgeState::Missing, ""),
        Some(_) if !slot_there && matches!(provider, NodeState::Ready | NodeState::Leaving) => (
            EdgeState::NeedsResync,
            "the provider's slot for this node was dropped or recreated",
        ),
        Some(facts) if !facts.enabled => (EdgeState::Disabled, ""),
        Some(facts) if !facts.worker => (EdgeState::Down, "no apply worker runs"),
        Some(SubscriptionFacts {
            order: OrderFacts { receiver: it, .. },
            ..
        }) if it.runs && it.has_backlog && it.silent_for.is_none() => (
            EdgeState::Down,
            "it is not connected, and applies what it has received",
        ),
        Some(facts) if !beats.fresh && facts.order.receiver.received > facts.position => (
            EdgeState::Connecting,
            "it has not applied all that it has received",
        ),
        // "A worker runs" is not enough: pglogical says "replicating" over gaps.
        Some(_) if !beats.fresh => (EdgeState::Connecting, "no fresh heartbeat has arrived"),
        Some(_) if !beats.vouched => (
            EdgeState::Connecting,
            "the provider has not reported the state of its slots yet",
        ),
        Some(_) => (EdgeState::Replicating, ""),
    }
}

/// Findings about this node's own edges.
pub(super) fn add_findings(view: &View<'_>, inbound: &Inbound<'_>, plan: &mut Plan) {
    if view.inputs.lifecycle.stage != Stage::Ready {
        return;
    }
    for (provider, report) in edge_reports(view.inputs) {
        let ready = view
            .roster
            .records
            .get(&provider)
            .is_some_and(|r| r.state == NodeState::Ready);
        let name = view.roster.name_of(provider);
        let record = view.roster.records.get(&provider);
        if let Some(reason) = record.and_then(|record| distrust_reason(view.inputs, record)) {
            plan.findings.push(rollback_finding(&name, &reason));
            continue;
        }
        if report.state == EdgeState::NeedsResync {
            plan.findings.push(needs_resync(view, provider));
            continue;
        }
        let down = reach_of(view.inputs, provider) == Reach::Down;
        // These have a finding of their own, which names the cause.
        if !down && report.relayed_by.or(inbound.awaited_by(provider)).is_some() {
            continue;
        }
        let is_behind = report.spool.is_receiving && report.spool.received > report.position;
        if is_behind && !down && matches!(report.state, EdgeState::Connecting | EdgeState::Down) {
            plan.findings
                .push(spools::backlog_finding(&name, report.spool));
        } else if down
            && matches!(
                report.state,
                EdgeState::Down | EdgeState::Disabled | EdgeState::Connecting
            )
        {
            plan.findings
                .push(super::absence::absence_finding(view, provider));
        } else if let Some(finding) = edge_finding(&name, report.state, ready) {
            plan.findings.push(finding);
        }
    }
}

fn rollback_finding(name: &str, reason: &str) -> Finding {
    Finding {
        severity: Health::Critical,
        code: FindingCode::RolledBack.into(),
        text: format!("this node accepts no changes from {name}: {reason}"),
        command: format!(
            "pgaa-agent node reinit {name}, on {name}: it exports its data, is emptied, and joins again"
        ),
        subject: Subject::default(),
    }
}

/// Reports a gap, this node's reaction, and what it waits for.
fn needs_resync(view: &View<'_>, provider: NodeId) -> Finding {
    let (name, record) = (
        view.roster.name_of(provider),
        view.roster.records.get(&provider),
    );
    let (what, command) = match assess_loss(view) {
        Loss::Nothing | Loss::Resyncable => (
            "this node resynchronises by itself; no action is needed".to_owned(),
            "pgaa-agent events".to_owned(),
        ),
        Loss::Waits(what) => (
            format!("this node resynchronises by itself as soon as {what}"),
            "pgaa-agent topology".to_owned(),
        ),
        Loss::BothSides(other) => (
            format!(
                "{other} lacks changes of this node as well: each may have rows that no other node has, \
                 so neither is emptied. They have to be merged by hand"
            ),
            format!(
                "use pg_dump on this node and on {other} to save the rows that only one of them has; then run \
                 pgaa-agent node leave --force on one, empty it, and let it join again"
            ),
        ),
    };
    Finding {
        severity: Health::Critical,
        code: FindingCode::NeedsResync.into(),
        text: if view.inputs.lifecycle.copy_from == Some(provider) {
            format!("an operator has requested a new copy from {name}; {what}")
        } else if record.is_some_and(|record| has_diverged(view.inputs, record)) {
            format!(
                "a schema change or a late commit here conflicts with the changes of {name}; {what}"
            )
        } else {
            format!(
                "{name} no longer retains the WAL that this node needs: changes are missing here; {what}"
            )
        },
        command,
        subject: Subject::default(),
    }
}

fn edge_finding(name: &str, state: EdgeState, ready: bool) -> Option<Finding> {
    let command = "pgaa-agent topology".to_owned();
    let (severity, code, text) = match state {
        EdgeState::Missing if ready => (
            Health::Critical,
            FindingCode::EdgeMissing,
            format!("this node has no subscription to {name}"),
        ),

        EdgeState::Down | EdgeState::Disabled | EdgeState::Connecting => (
            Health::Degraded,
            FindingCode::EdgeDown,
            format!("changes from {name} do not arrive ({})", state.label()),
        ),
        EdgeState::Unknown
        | EdgeState::Missing
        | EdgeState::NeedsResync
        | EdgeState::Replicating => return None,
    };
    Some(Finding {
        severity,
        code: code.into(),
        text,
        command,
        subject: Subject::peers([name]),
    })
}
