//! The message about homes that members exchange with each ping. It has the sender's whole state, so a lost one does no harm.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// Identifies a home.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HomeKey {
    /// The home of the mesh.
    Mesh,
    /// The home of the site with this name.
    Site(String),
}

impl HomeKey {
    /// The site's name; `None` for the home of the mesh.
    #[must_use]
    pub fn site(&self) -> Option<&str> {
        match self {
            HomeKey::Mesh => None,
            HomeKey::Site(name) => Some(name),
        }
    }
}

impl fmt::Display for HomeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.site().filter(|it| !it.is_empty()) {
            None => f.write_str("the mesh"),
            Some(name) => write!(f, "the site {name}"),
        }
    }
}

/// The period in which one node holds a home, or a node's bid for the next such period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The term. It is higher than every term that the node knew when it made its bid.
    pub term: u64,
    /// The node's ordinal. Of two tenures in one term, the lower ordinal wins.
    pub ordinal: u16,
    /// The node.
    pub node: NodeId,
}

impl Ord for Tenure {
    fn cmp(&self, other: &Tenure) -> Ordering {
        let key = |it: &Tenure| (it.term, Reverse((it.ordinal, it.node)));
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for Tenure {
    fn partial_cmp(&self, other: &Tenure) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Whether applications can write to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Standing {
    /// Its agent starts, or restarts with new settings.
    #[default]
    Starting,
    /// Applications can write to the node.
    Able,
    /// Applications can write to the node, but it is about to stop, and wants a successor.
    Retiring,
    /// Applications should not write to the node. Its server runs, and replicates.
    Unable,
    /// Its server is down or hangs, or its changes don't replicate. A witness is always down.
    Down,
    /// A lease decides whether applications can write. With one writer that applies to all homes, and otherwise to the homes that have
    /// roles.
    Enforced,
}

impl Standing {
    pub(super) fn can_serve(self) -> bool {
        matches!(self, Standing::Able | Standing::Retiring)
    }
}

/// A member's answer to a bid: how far the member has got in closing the home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The bid.
    pub bid: Tenure,
    /// Have the sessions of the home's load balancers ended too? Otherwise the member has only turned those balancers away.
    pub is_closed: bool,
}

/// One member's view of one home.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HomeView {
    /// The latest tenure that the member knows. The node of that tenure is the *holder*.
    pub latest: Option<Tenure>,
    /// Its own bid, while it takes the home over.
    pub bid: Option<Tenure>,
    /// Its answer to the highest bid of another member.
    pub acknowledgement: Option<Acknowledgement>,
    /// Does it say yes to load balancers?
    pub is_serving: bool,
    /// May the home's applications have committed changes on this member that the holder has not applied?
    pub is_unfenced: bool,
    /// Does the holder's agent answer this member?
    pub hears_holder: bool,
    /// Does the holder answer this member, and report that it says yes to load balancers?
    pub is_holder_serving: bool,
    /// Does a lease decide this home on this member?
    pub is_enforced: bool,
}

/// One member's state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HomeMessage {
    /// Whether applications can write to the member.
    pub standing: Standing,
    /// Its view of each home.
    pub homes: BTreeMap<HomeKey, HomeView>,
    /// The load balancers that ask this member, and that are expected to ask every server.
    pub balancers: BTreeSet<IpAddr>,
}
