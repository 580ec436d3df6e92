//! A node that takes writes, although they reach none of the members that answer.

use super::{Plan, View, reach_of};
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::NodeRecord;
use crate::cluster::state::NodeState;
use crate::finding::{Finding, FindingCode, Health, Subject};
use std::time::Duration;

/// A restart of a stream, or the start of a relay, takes less.
const SILENCE_MAX: Duration = Duration::from_secs(20);

pub(super) fn add_findings(view: &View<'_>, plan: &mut Plan) {
    let inputs = view.inputs;
    let answers = |it: &&NodeRecord| {
        it.node != inputs.me
            && it.state == NodeState::Ready
            && reach_of(inputs, it.node) == Reach::Up
    };
    let subscribers: Vec<_> = view.roster.records.values().filter(answers).collect();
    let gets_nothing = |subscriber: &&NodeRecord| {
        let stalled = inputs.memory.unreached.get(&subscriber.node);
        stalled.is_some_and(|(_, since)| inputs.now.since(*since) >= SILENCE_MAX)
            && !is_busy(subscriber)
    };
    if inputs.lifecycle.stage == Stage::Ready
        && !subscribers.is_empty()
        && subscribers.iter().all(gets_nothing)
    {
        plan.findings.push(Finding {
            severity: Health::Critical,
            code: FindingCode::CommitsUnsent.into(),
            text: format!(
                "the commits of {} reach no other node, and would be lost with it",
                view.roster.name_of(inputs.me)
            ),
            command: "pgaa-agent topology; the other findings name the cause".to_owned(),
            subject: Subject::default(),
        });
    }
}

/// A position stands still during a large transaction too.
fn is_busy(subscriber: &NodeRecord) -> bool {
    let mut codes = subscriber.findings.iter().filter_map(|it| it.code.known());
    codes.any(|code| [FindingCode::LargeTransaction, FindingCode::EdgeSlow].contains(&code))
}
