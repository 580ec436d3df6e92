//! What status says of the other members: who doesn't answer, and who can't apply this node's changes.

use super::fixture::*;
use crate::cluster::reachability::Reach;
use crate::cluster::record::EdgeState;
use crate::conflicts::report::ConflictsReport;
use crate::observed::ApplyFailure;
use crate::plan::{edge_reports, make_plan};
use crate::reconcile::report::{StatusInputs, build_report};
use crate::rows::RowsView;
use crate::status::{AnsweredBy, StatusReport};
use crate::time::Wall;
use std::collections::BTreeMap;

fn status(world: &World) -> StatusReport {
    let around = StatusInputs {
        has_server_timed_out: false,
        answered_by: AnsweredBy {
            node: node(1),
            name: "n1".to_owned(),
            at: Wall(0),
            version: String::new(),
            pid: 1,
        },
        generation: 1,
        since: Wall(0),
        ages_ms: BTreeMap::new(),
        certificate_expires: None,
        founding: None,
        founding_waiting: Vec::new(),
        findings: Vec::new(),
        rows: RowsView::default(),
        progress: None,
        proofs: None,
        backup: None,
        conflicts: ConflictsReport::default(),
        withheld: None,
        oldest_transaction_ms: None,
        flush_us: None,
        commit_us: None,
        home: Default::default(),
        durability: None,
        flow: crate::replication::flow::FlowReport::default(),
        locks: None,
    };
    world.with_inputs(|inputs| build_report(inputs, &make_plan(inputs), around))
}

fn ready(world: &World) -> (usize, usize) {
    let cluster = status(world).cluster.unwrap();
    (cluster.ready, cluster.members)
}

#[test]
fn a_dead_node_is_not_counted_as_ready() {
    let mut world = World::converged();
    assert_eq!(ready(&world), (3, 3));
    assert_eq!(status(&world).unreachable().count(), 0);
    // Its record still says that it is.
    world.observed.peers.insert(node(3), Reach::Down);
    assert_eq!(ready(&world), (2, 3));
    let status = status(&world);
    let edge = status.edges.iter().find(|edge| edge.subscriber == node(3));
    assert_eq!(edge.unwrap().state, EdgeState::Unknown);
    assert_eq!(status.unreachable().collect::<Vec<_>>(), ["n3"]);
    // Nobody has heard of it since this agent started.
    world.observed.peers.remove(&node(3));
    assert_eq!(ready(&world), (2, 3));
}

fn failure() -> ApplyFailure {
    ApplyFailure {
        reason: "INSERT in public.u fails: duplicate key".to_owned(),
        command: "pgaa-agent conflict skip-transaction n2 0/64".to_owned(),
        halts: false,
        diverged: None,
    }
}

#[test]
fn a_subscriber_says_in_its_record_why_it_is_stuck() {
    let mut world = World::converged();
    world.observed.stuck.insert(node(2), failure());
    let edge = |world: &World| world.with_inputs(edge_reports).remove(&node(2)).unwrap();
    // The failure is over as soon as changes arrive.
    assert_eq!(
        (edge(&world).detail, edge(&world).command),
        Default::default()
    );
    world.subscription_mut(2).worker = false;
    assert_eq!(edge(&world).state, EdgeState::Down);
    assert_eq!(edge(&world).detail, failure().reason);
    assert_eq!(edge(&world).command, failure().command);
}

#[test]
fn the_provider_of_a_stuck_stream_says_why_and_what_helps_there() {
    let mut world = World::converged();
    let edge = world.record_mut(2).edges.get_mut(&node(1)).unwrap();
    edge.state = EdgeState::Down;
    // Without a reason it is about to connect.
    assert_eq!(world.text(), "");
    let edge = world.record_mut(2).edges.get_mut(&node(1)).unwrap();
    edge.detail = failure().reason;
    edge.command = failure().command;
    let finding = world.plan().findings.remove(0);
    assert_eq!(finding.code, "subscriber_stuck");
    assert!(finding.text.contains("n2 can't apply"), "{finding:?}");
    assert!(finding.text.contains("duplicate key"), "{finding:?}");
    assert_eq!(finding.command, format!("{}, on n2", failure().command));
    // A third node says it as well.
    let edge = world.record_mut(2).edges.remove(&node(1)).unwrap();
    world.record_mut(2).edges.insert(node(3), edge);
    let finding = world.plan().findings.remove(0);
    let text = "n2 can't apply the changes of n3: INSERT";
    assert!(finding.text.starts_with(text), "{finding:?}");
    world.observed.peers.insert(node(2), Reach::Down);
    assert!(!world.text().contains("subscriber_stuck"));
}
