//! The reasons why a node doesn't found a cluster, each with its next step.
//!
//! One list serves three readers: who has an obstacle is no candidate, gives no promise (for some
//! of them), and tells its operator.

use super::address_book::{FoundingBook, both_hold_rows, same_system};
use super::machine::Founding;
use super::{DataHeld, Hello};
use crate::cluster::roster::Decree;
use crate::finding::WaitingOn;
use crate::ids::{ClusterId, NodeId};
use crate::policy::FoundingSet;
use crate::time::Mono;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// A reason not to found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FoundingObstacle {
    /// A cluster exists.
    Cluster {
        cluster: ClusterId,
        at: SocketAddr,
        answers: bool,
    },
    /// Two clusters of our name exist.
    TwoClusters([(ClusterId, SocketAddr); 2]),
    /// Nobody answers who could let this founding member in.
    Orphaned { name: String, founder: NodeId },
    /// PostgreSQL has not been observed yet.
    DataUnknown,
    /// The seeds resolve to nothing yet.
    Unresolved,
    /// `bootstrap_expect` and the number of addresses differ.
    SetMismatch { addresses: usize, expect: u16 },
    /// More machines than a founding of any `bootstrap_expect` is safe with.
    TooMany { machines: usize, expect: u16 },
    /// A peer has another `bootstrap_expect`.
    OtherExpect {
        name: String,
        theirs: u16,
        ours: u16,
    },
    /// Two machines say they are the same node.
    Twin { name: String, at: [SocketAddr; 2] },
    /// Two nodes run copies of one PostgreSQL cluster.
    SameSystem([String; 2]),
    /// Two nodes hold rows.
    TwoWithData([String; 2]),
    /// None of the founding set's addresses is this node's.
    NotInSet(SocketAddr),
    /// Promised to another.
    Promised(String),
    /// Another goes before.
    Better(String),
    /// Some address was not tried yet.
    Untried(Vec<SocketAddr>),
    /// Too few are there.
    Missing {
        present: usize,
        expect: u16,
        absent: Vec<String>,
    },
}

impl FoundingObstacle {
    /// Does a candidate give up because of it? One whose peers are merely silent goes on.
    pub(super) fn ends_candidacy(&self) -> bool {
        !matches!(
            self,
            FoundingObstacle::Untried(_) | FoundingObstacle::Missing { .. }
        )
    }

    /// Is it a reason to refuse one's promise to somebody else?
    pub(super) fn forbids_promise(&self) -> bool {
        match self {
            FoundingObstacle::Cluster { .. }
            | FoundingObstacle::TwoClusters(_)
            | FoundingObstacle::DataUnknown
            | FoundingObstacle::SetMismatch { .. }
            | FoundingObstacle::TooMany { .. }
            | FoundingObstacle::OtherExpect { .. }
            | FoundingObstacle::Twin { .. }
            | FoundingObstacle::SameSystem(_)
            | FoundingObstacle::TwoWithData(_) => true,
            // Matters of this node's own candidacy.
            FoundingObstacle::Orphaned { .. }
            | FoundingObstacle::Unresolved
            | FoundingObstacle::NotInSet(_)
            | FoundingObstacle::Promised(_)
            | FoundingObstacle::Better(_)
            | FoundingObstacle::Untried(_)
            | FoundingObstacle::Missing { .. } => false,
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            FoundingObstacle::Cluster { .. } | FoundingObstacle::TwoClusters(_) => "clusters",
            FoundingObstacle::DataUnknown => "postgres",
            FoundingObstacle::Unresolved | FoundingObstacle::Untried(_) => "seeds",
            FoundingObstacle::SetMismatch { .. }
            | FoundingObstacle::TooMany { .. }
            | FoundingObstacle::OtherExpect { .. }
            | FoundingObstacle::NotInSet(_) => "expect",
            FoundingObstacle::Twin { .. } | FoundingObstacle::SameSystem(_) => "clone",
            FoundingObstacle::TwoWithData(_) => "data",
            FoundingObstacle::Orphaned { .. }
            | FoundingObstacle::Promised(_)
            | FoundingObstacle::Better(_) => "promise",
            FoundingObstacle::Missing { .. } => "peers",
        }
    }

    pub(super) fn waiting_on(&self) -> WaitingOn {
        WaitingOn::new(self.kind(), self.text())
    }

    /// The explanation for the operator.
    pub(super) fn text(&self) -> String {
        match self {
            FoundingObstacle::Cluster {
                cluster,
                at,
                answers: true,
            } => {
                format!("cluster {cluster} exists: {at} is a member of it")
            }
            FoundingObstacle::Cluster {
                cluster,
                at,
                answers: false,
            } => format!(
                "cluster {cluster} exists, but its member at {at} doesn't answer any more: start it \
                 again, or, if that cluster is lost for good, restart this agent"
            ),
            FoundingObstacle::TwoClusters([(a, at_a), (b, at_b)]) => format!(
                "two clusters of this name exist, {a} (member at {at_a}) and {b} (member at \
                 {at_b}): they never merge; keep the seeds of one of them and restart the agent"
            ),
            FoundingObstacle::Orphaned { name, founder } => format!(
                "{name} has formed the cluster with this node, but neither it nor any ready member \
                 answers: start it again, or, if it is destroyed for good and no member is ready, run \
                 `pgaa-agent bootstrap vote release {founder}` on every node that formed it"
            ),
            FoundingObstacle::DataUnknown => {
                "PostgreSQL has not answered yet: systemctl status 'postgresql@*'".to_owned()
            }
            FoundingObstacle::Unresolved => "the seeds have not been resolved yet".to_owned(),
            FoundingObstacle::SetMismatch { addresses, expect } => format!(
                "cluster.seeds lists {addresses} addresses and cluster.bootstrap_expect is {expect}: make \
                 them equal on every node"
            ),
            FoundingObstacle::TooMany { machines, expect } => format!(
                "{machines} machines could form the cluster, but cluster.bootstrap_expect = {expect} is only safe \
                 with fewer than {}: stop some until the cluster has formed, or raise bootstrap_expect on \
                 every node",
                usize::from(*expect) * 2
            ),
            FoundingObstacle::OtherExpect { name, theirs, ours } => format!(
                "{name} has cluster.bootstrap_expect = {theirs}, and here it is {ours}: make them equal"
            ),
            FoundingObstacle::Twin { name, at: [a, b] } => format!(
                "{name} answers at {a} and at {b}: one is a clone; there: systemctl stop pgaa-agent && \
                 pg_dropcluster --stop $(ls /etc/postgresql) main, pgaa-agent image prepare, reboot"
            ),
            FoundingObstacle::SameSystem([a, b]) => format!(
                "{a} and {b} run copies of one PostgreSQL cluster (equal system identifiers): recreate \
                 one of them with initdb"
            ),
            FoundingObstacle::TwoWithData([a, b]) => format!(
                "{a} and {b} both hold rows: empty the tables of one of them, or move its rows after the cluster has formed"
            ),
            FoundingObstacle::NotInSet(at) if at.ip().is_unspecified() => {
                "this node's own address is not known yet".to_owned()
            }
            FoundingObstacle::NotInSet(at) => format!(
                "this node ({at}) is not in cluster.seeds: it waits until those nodes have formed the \
                 cluster, and joins then"
            ),
            FoundingObstacle::Promised(text) | FoundingObstacle::Better(text) => text.clone(),
            FoundingObstacle::Untried(addresses) => {
                let list: Vec<String> = addresses.iter().map(ToString::to_string).collect();
                format!("trying {}", list.join(", "))
            }
            FoundingObstacle::Missing {
                present,
                expect,
                absent,
            } => {
                let list = if absent.is_empty() {
                    "no other node is known: check cluster.seeds".to_owned()
                } else {
                    absent.join("; ")
                };
                format!("{present} of {expect} nodes are there; {list}")
            }
        }
    }
}

/// Orders candidates: who holds rows goes first and a witness last, then who has the lowest UUID.
pub(super) fn candidate_rank(hello: &Hello) -> (Reverse<bool>, bool, NodeId) {
    (
        Reverse(hello.data == DataHeld::Rows),
        hello.epoch.is_witness(),
        hello.node,
    )
}

impl Founding {
    /// Everything that keeps this node from being a candidate now, most important first.
    pub(super) fn obstacles(&self, now: Mono) -> Vec<FoundingObstacle> {
        let mut found = self.clusters_heard(now);
        if self.me.data == DataHeld::Unknown {
            found.push(FoundingObstacle::DataUnknown);
        }
        found.extend(self.wrong_set());
        found.extend(self.wrong_peers());
        if let Some(promise) = &self.durable.promise {
            found.push(FoundingObstacle::Promised(self.promise_text(now, promise)));
        }
        let better = self
            .founding_nodes(now)
            .into_iter()
            .filter_map(|n| self.book.peers.get(&n));
        if found
            .iter()
            .all(|o| !matches!(o, FoundingObstacle::Promised(_)))
            && let Some(best) = better
                .map(|p| &p.hello)
                .min_by_key(|hello| candidate_rank(hello))
            && candidate_rank(best) < candidate_rank(&self.me)
        {
            found.push(FoundingObstacle::Better(format!(
                "{} is the better candidate to form the cluster; `pgaa-agent status` there shows what it \
                 waits for",
                best.name
            )));
        }
        found.extend(self.absent_peers(now));
        if self.me.epoch.is_witness() && found.is_empty() {
            let text = "a witness can't form a cluster: start a node with PostgreSQL, and list it in cluster.seeds";
            found.push(FoundingObstacle::Better(text.to_owned()));
        }
        found
    }

    /// A member's founding obstacles: none, unless there is another cluster, or no node is left to enrol it.
    pub(super) fn obstacles_of_a_member(&self, now: Mono) -> Vec<FoundingObstacle> {
        let Some(ours) = self.cluster() else {
            return Vec::new();
        };
        let theirs = self
            .book
            .clusters_heard()
            .find(|(cluster, ..)| *cluster != ours);
        let here = (ours, self.me.endpoints.grpc);
        let mut found: Vec<FoundingObstacle> = theirs
            .map(|(cluster, _, at)| FoundingObstacle::TwoClusters([here, (cluster, at)]))
            .into_iter()
            .collect();
        if let Some(decree) = self.orphaned_decree(now) {
            let name = decree.member(decree.founder).map(|m| m.name.to_string());
            found.push(FoundingObstacle::Orphaned {
                name: name.unwrap_or_else(|| decree.founder.short()),
                founder: decree.founder,
            });
        }
        found
    }

    /// The decree this node obeys, when neither its founder nor anyone else who could let this
    /// node in answers.
    pub(super) fn orphaned_decree(&self, now: Mono) -> Option<&Decree> {
        let outside = self.me.cluster.is_none();
        let decree = self
            .durable
            .decree
            .as_ref()
            .filter(|d| outside && d.founder != self.me.node)?;
        let mut fellows = self
            .book
            .responsive_peers(now)
            .filter(|h| h.cluster == Some(decree.cluster));
        let helped = fellows.any(|hello| hello.enrols || hello.node == decree.founder);
        (!helped).then_some(decree)
    }

    /// The reason for this node's quarantine, if any.
    pub(super) fn quarantine_reason(&self, now: Mono) -> Option<String> {
        let heard = self.clusters_heard(now);
        if let Some(two @ FoundingObstacle::TwoClusters(_)) = heard.first() {
            return Some(two.text());
        }
        let (cluster, _, at) = self.book.clusters_heard().next()?;
        (self.me.data == DataHeld::Rows).then(|| {
            format!(
                "this node holds rows that are not from the mesh, and cluster {cluster} exists (member at {at}): \
                 dump what you need, empty the tables, and it joins by itself"
            )
        })
    }

    fn clusters_heard(&self, now: Mono) -> Vec<FoundingObstacle> {
        let mut heard = self.book.clusters_heard();
        match (heard.next(), heard.next()) {
            (Some((a, _, at_a)), Some((b, _, at_b))) => {
                vec![FoundingObstacle::TwoClusters([(a, at_a), (b, at_b)])]
            }
            (Some((cluster, _, at)), None) => {
                let answers = self
                    .book
                    .responsive_peers(now)
                    .any(|hello| hello.cluster == Some(cluster));
                vec![FoundingObstacle::Cluster {
                    cluster,
                    at,
                    answers,
                }]
            }
            (None, _) => Vec::new(),
        }
    }

    /// The problems of the founding set itself.
    fn wrong_set(&self) -> Option<FoundingObstacle> {
        let expect = self.me.expect;
        match (&self.set, &self.resolved) {
            (FoundingSet::Addresses(addresses), _) if addresses.len() != usize::from(expect) => {
                Some(FoundingObstacle::SetMismatch {
                    addresses: addresses.len(),
                    expect,
                })
            }
            (FoundingSet::Addresses(addresses), _) => {
                let mine = addresses
                    .iter()
                    .any(|at| self.node_at(*at) == Some(self.me.node));
                (!mine).then_some(FoundingObstacle::NotInSet(self.me.endpoints.grpc))
            }
            (FoundingSet::Any, None) => Some(FoundingObstacle::Unresolved),
            (FoundingSet::Any, Some(resolved)) => {
                let machines = self.count_machines(resolved);
                (machines >= usize::from(expect) * 2)
                    .then_some(FoundingObstacle::TooMany { machines, expect })
            }
        }
    }

    /// How many machines may take part: nodes that were heard, and addresses where nobody was
    /// heard yet. Several addresses of one node count once.
    fn count_machines(&self, resolved: &[SocketAddr]) -> usize {
        let forming = self
            .book
            .peers
            .values()
            .filter(|p| p.hello.cluster.is_none());
        let heard: BTreeSet<SocketAddr> = forming.clone().map(|p| p.hello.endpoints.grpc).collect();
        let unheard = |at: &&SocketAddr| self.node_at(**at).is_none() && !heard.contains(at);
        let unheard: BTreeSet<&SocketAddr> = resolved.iter().filter(unheard).collect();
        1 + forming.count() + unheard.len()
    }

    /// The problems of the peers that have answered.
    fn wrong_peers(&self) -> Vec<FoundingObstacle> {
        let mut found = Vec::new();
        let forming = self
            .book
            .peers
            .values()
            .map(|p| &p.hello)
            .filter(|h| h.cluster.is_none());
        if let Some(other) = forming.clone().find(|hello| hello.expect != self.me.expect) {
            found.push(FoundingObstacle::OtherExpect {
                name: other.name.to_string(),
                theirs: other.expect,
                ours: self.me.expect,
            });
        }
        if let Some((node, twin)) = self.book.twins.first_key_value() {
            found.push(FoundingObstacle::Twin {
                name: self.name_of(*node),
                at: twin.at,
            });
        }
        let names =
            |[a, b]: [&Hello; 2]| [a, b].map(|h| format!("{} ({})", h.name, h.endpoints.grpc));
        let pair = |alike: fn(&Hello, &Hello) -> bool| {
            FoundingBook::find_pair(&self.book, &self.me, alike)
        };
        found.extend(pair(same_system).map(|both| FoundingObstacle::SameSystem(names(both))));
        found.extend(pair(both_hold_rows).map(|both| FoundingObstacle::TwoWithData(names(both))));
        found
    }

    /// Names the missing nodes.
    fn absent_peers(&self, now: Mono) -> Option<FoundingObstacle> {
        let present = self.founding_nodes(now).len();
        let expect = self.me.expect;
        if present >= usize::from(expect.max(1)) {
            let mut untried = self.book.untried_addresses();
            untried.extend(self.set_addresses().filter(|at| !self.book.was_tried(*at)));
            untried.sort_unstable();
            untried.dedup();
            return (!untried.is_empty()).then_some(FoundingObstacle::Untried(untried));
        }
        let silent = self.set_addresses().filter(|at| self.book.is_silent(*at));
        let mut absent: Vec<String> = silent.map(|at| self.silence_text(now, at)).collect();
        let unready = self
            .book
            .responsive_peers(now)
            .filter(|h| h.data == DataHeld::Unknown);
        absent.extend(unready.map(|h| format!("{} waits for its PostgreSQL", h.name)));
        let strangers = self.book.strangers.values();
        absent.extend(strangers.map(|(h, _)| {
            format!(
                "{} belongs to another cluster name, {:?}",
                h.endpoints.grpc,
                h.cluster_name.as_str()
            )
        }));
        Some(FoundingObstacle::Missing {
            present,
            expect,
            absent,
        })
    }

    fn silence_text(&self, now: Mono, at: SocketAddr) -> String {
        match self.book.silence(at) {
            Some((_, why)) if self.book.is_refused(at) => why.clone(),
            Some((since, why)) => {
                format!(
                    "{at} has not answered for {} s ({why})",
                    now.since(*since).as_secs()
                )
            }
            None => format!("{at} is being tried"),
        }
    }

    /// The nodes of the founding set that answer and could take part now, this one included.
    pub(super) fn founding_nodes(&self, now: Mono) -> BTreeSet<NodeId> {
        let fits = |node: &NodeId| {
            let fresh = || self.book.is_fresh(now, *node);
            let peer = || {
                self.book
                    .peers
                    .get(node)
                    .is_some_and(|p| self.is_compatible(&p.hello))
            };
            *node == self.me.node || (fresh() && peer())
        };
        match &self.set {
            FoundingSet::Any => {
                let peers = self.book.peers.keys().copied();
                peers.chain([self.me.node]).filter(fits).collect()
            }
            FoundingSet::Addresses(addresses) => addresses
                .iter()
                .filter_map(|at| self.node_at(*at))
                .filter(fits)
                .collect(),
        }
    }

    /// Could this node be a founding member beside us?
    pub(super) fn is_compatible(&self, hello: &Hello) -> bool {
        hello.data != DataHeld::Unknown
            && hello.cluster.is_none()
            && hello.expect == self.me.expect
            && hello.cluster_name == self.me.cluster_name
    }

    /// The node at an address: the one that says it is reached there, or who answered there last.
    pub(super) fn node_at(&self, at: SocketAddr) -> Option<NodeId> {
        if at == self.me.endpoints.grpc {
            return Some(self.me.node);
        }
        self.book.node_at(at)
    }

    fn promise_text(&self, now: Mono, promise: &super::Promise) -> String {
        let super::Promise {
            candidate,
            name,
            at,
            ..
        } = promise;
        if self.book.is_fresh(now, *candidate) {
            return format!("has voted for {name} ({at}), which collects the other votes");
        }
        let silence = match self.book.silence(*at) {
            Some((since, why)) => {
                format!(
                    "has not answered for {} s ({why})",
                    now.since(*since).as_secs()
                )
            }
            None => "has been silent lately".to_owned(),
        };
        format!(
            "has voted for {name} ({at}), which {silence}: start it again, or, if it is destroyed for \
             good, run `pgaa-agent bootstrap vote release {candidate}`"
        )
    }

    /// The requests that peers have refused.
    pub(super) fn open_questions(&self) -> Vec<WaitingOn> {
        let mut open = Vec::new();
        if let Some(candidacy) = &self.candidacy {
            for (node, (holder, reason)) in &candidacy.refusals {
                let held = if holder == node {
                    String::new()
                } else {
                    format!(" (it has voted for {})", self.name_of(*holder))
                };
                let text = format!("the vote of {}{held}: {reason}", self.name_of(*node));
                open.push(WaitingOn::new("promise", text));
            }
            if open.is_empty() {
                let granted = candidacy.granted.len() + 1;
                let text = format!("{granted} of {} votes received", self.me.expect);
                open.push(WaitingOn::new("promise", text));
            }
        }
        for node in self.unaccepted() {
            let member = self.durable.decree.as_ref().and_then(|d| d.member(node));
            let name = member.map_or_else(|| node.short(), |m| m.name.to_string());
            let why = match self.book.decree_refusals.get(&node) {
                Some(reason) => format!("{name} refuses the founding: {reason}"),
                None => format!("{name} has not yet confirmed the new cluster"),
            };
            open.push(WaitingOn::new("peers", why));
        }
        open
    }
}
