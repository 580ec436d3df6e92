//! The states of a node, and the only ways from one to another.
//!
//! A state is derived from what is observed (`plan::state_of`); the table of transitions exists
//! so that a surprising one is noticed, and so that ARCHITECTURE.md can draw it (a test compares
//! the two).

use serde::{Deserialize, Serialize};

/// Where a node stands.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default,
)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The agent runs; PostgreSQL has not answered yet.
    #[default]
    Booting,
    /// PostgreSQL answers, but isn't configured as the mesh needs it.
    Configuring,
    /// Looking for peers; no cluster is known.
    Discovering,
    /// Peers are known, none of them is a member: founding.
    Forming,
    /// A cluster is known; its certificate and roster are being fetched.
    Enrolling,
    /// Clocks don't agree well enough to join.
    WaitingForClock,
    /// Making edges, or copying rows first.
    Joining,
    /// In the mesh: takes writes.
    Ready,
    /// The node has a gap, and drains before it is copied again.
    Resyncing,
    /// Draining before it goes.
    Leaving,
    /// The node has left by an operator's command.
    Left,
    /// The node is isolated until an operator decides.
    Quarantined,
}

impl NodeState {
    /// The word for people.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            NodeState::Booting => "booting",
            NodeState::Configuring => "configuring",
            NodeState::Discovering => "discovering",
            NodeState::Forming => "forming",
            NodeState::Enrolling => "enrolling",
            NodeState::WaitingForClock => "waiting_for_clock",
            NodeState::Joining => "joining",
            NodeState::Ready => "ready",
            NodeState::Resyncing => "resyncing",
            NodeState::Leaving => "leaving",
            NodeState::Left => "left",
            NodeState::Quarantined => "quarantined",
        }
    }
}

/// One permitted transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transition {
    /// The state before the transition.
    pub from: NodeState,
    /// to this one,
    pub to: NodeState,
    /// because of this.
    pub reason: &'static str,
}

const fn transition(from: NodeState, to: NodeState, reason: &'static str) -> Transition {
    Transition { from, to, reason }
}

/// Every transition there is. `Booting` can be reached from anywhere by a restart of the agent
/// and `Quarantined` from anywhere by a finding; the two are not listed again for each state.
pub const TRANSITIONS: &[Transition] = {
    use NodeState::{
        Booting, Configuring, Discovering, Enrolling, Forming, Joining, Leaving, Left, Quarantined,
        Ready, Resyncing, WaitingForClock,
    };
    &[
        transition(Booting, Configuring, "PostgreSQL answers"),
        transition(
            Configuring,
            Discovering,
            "settings, role, database and extension are right",
        ),
        transition(Discovering, Forming, "peers answer, none is a member"),
        transition(Discovering, Enrolling, "a peer is a member"),
        transition(
            Forming,
            Enrolling,
            "the decree names this node, or a cluster was founded without it",
        ),
        transition(Forming, Joining, "this node founded the cluster"),
        transition(
            Enrolling,
            WaitingForClock,
            "certificate and roster are here, the clock is not trusted",
        ),
        transition(Enrolling, Joining, "certificate and roster are here"),
        transition(WaitingForClock, Joining, "the clocks agree"),
        transition(
            Joining,
            WaitingForClock,
            "the clocks differ, and no row has been copied",
        ),
        transition(
            Joining,
            Ready,
            "every subscription works in both directions",
        ),
        transition(Configuring, Ready, "restarted after it was ready"),
        transition(Configuring, Joining, "restarted while joining"),
        transition(
            Ready,
            Resyncing,
            "a member has lost what this node needs next",
        ),
        transition(Resyncing, Joining, "drained and exported"),
        transition(Resyncing, Ready, "it can't be drained now"),
        transition(Ready, Leaving, "leave"),
        transition(Leaving, Left, "drained, edges removed"),
        transition(Quarantined, Discovering, "the operator cleared it"),
        transition(
            Quarantined,
            Joining,
            "reinit: its data is exported and will be replaced",
        ),
    ]
};

/// The table as a Mermaid state diagram, for ARCHITECTURE.md.
#[must_use]
pub fn mermaid_diagram() -> String {
    let mut text = String::from("stateDiagram-v2\n    [*] --> booting\n");
    for transition in TRANSITIONS {
        let Transition { from, to, reason } = transition;
        text.push_str(&format!(
            "    {} --> {}: {reason}\n",
            from.label(),
            to.label()
        ));
    }
    text
}
