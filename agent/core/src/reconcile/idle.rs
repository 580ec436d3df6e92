//! Whether a node is idle: nothing but heartbeats is committed, and the mesh is settled. Tasks that poll tables find
//! nothing new then.

use crate::cluster::reachability::Reach;
use crate::cluster::state::NodeState;
use crate::plan::{Inputs, Plan};
use crate::time::Mono;
use std::time::Duration;

/// Longer than the period of any task that slows down, so that each has run since the last commit.
const IDLE_AFTER: Duration = Duration::from_secs(6);

/// The interval of an idle node's heartbeats and observations. It is shorter than any timeout after which an edge counts as stalled.
pub const IDLE_PERIOD: Duration = Duration::from_secs(2);

/// The server's activity, and since when it has had that value in a settled mesh.
#[derive(Debug, Default)]
pub struct IdleTimer(Option<(i64, Mono)>);

impl IdleTimer {
    /// Notes one turn of the reconciler, and returns whether the node is idle.
    pub fn note_iteration(&mut self, inputs: &Inputs<'_>, plan: &Plan) -> bool {
        let facts = inputs.observed.postgres.known();
        let activity = facts.and_then(|facts| facts.activity);
        let activity = activity.filter(|_| is_settled(inputs, plan));
        self.0 = match self.0 {
            Some((before, _)) if Some(before) == activity => self.0,
            Some(_) | None => activity.map(|activity| (activity, inputs.now)),
        };
        self.0
            .is_some_and(|(_, since)| inputs.now.since(since) >= IDLE_AFTER)
    }
}

fn is_settled(inputs: &Inputs<'_>, plan: &Plan) -> bool {
    let mut records = inputs
        .roster
        .iter()
        .flat_map(|roster| roster.records.values());
    plan.actions.is_empty()
        && plan.waiting.is_empty()
        && records.all(|record| record.state == NodeState::Ready)
        && inputs
            .observed
            .peers
            .values()
            .all(|reach| *reach == Reach::Up)
}
