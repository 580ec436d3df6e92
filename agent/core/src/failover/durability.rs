//! Decides how many nodes have a commit before it returns to the application.
//!
//! PostgreSQL waits for synchronous standbys, and the subscribers of a node count as such. This module
//! decides who is waited for (`synchronous_standby_names`). A commit must never wait for nodes that don't
//! confirm, unless the operator wants exactly that (`durability.strict`).
//!
//! Must not know how the server is queried or configured.

use crate::cluster::record::NodeRecord;
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::{Lsn, NodeId, subscription_name};
use crate::time::{Mono, Wall};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The settings in `[durability]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurabilityPolicy {
    /// How many nodes must have a commit, this one among them.
    pub copies: u16,
    /// Should [`DurabilityPolicy::in_effect`] add a copy in this node's site?
    pub wants_local_copy: bool,
    /// The number of sites that the copies must span: 1 or 2.
    pub sites: u16,
    /// Do commits wait while too few nodes confirm?
    pub strict: bool,
    /// May the home commit alone all the same, once a witness prevents the election of a node that is behind?
    pub trusts_witness: bool,
    /// How long nodes may confirm nothing before commits no longer wait for them.
    pub wait: Duration,
    /// When they confirm; `None` leaves it to [`DurabilityPolicy::confirm_among`].
    pub confirm: Option<Confirm>,
    /// How much of one provider's changes may wait on this node's disk.
    pub spool_mb: u32,
    /// The size of the parts in which a running transaction is sent; 0 sends each at its commit.
    pub streaming_kb: u32,
}

/// When a node confirms another's commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
pub enum Confirm {
    /// When it is on its disk.
    Stored,
    /// When it is visible there too.
    Applied,
}

impl Default for DurabilityPolicy {
    fn default() -> DurabilityPolicy {
        DurabilityPolicy {
            copies: 1,
            wants_local_copy: false,
            sites: 1,
            strict: false,
            trusts_witness: false,
            wait: Duration::from_secs(5),
            confirm: None,
            spool_mb: 16 << 10,
            streaming_kb: 4 << 10,
        }
    }
}

impl DurabilityPolicy {
    /// Returns the effective policy for these subscribers, and the subscribers that commits may wait for.
    ///
    /// By default a commit waits for one copy in the same site, if a subscriber is there. No operator has asked for that copy, so the
    /// policy is never strict.
    #[must_use]
    pub fn in_effect(self, mut subscribers: Subscribers) -> (DurabilityPolicy, Subscribers) {
        if !self.wants_local_copy {
            return (self, subscribers);
        }
        subscribers.retain(|_, it| !it.is_remote);
        let policy = DurabilityPolicy {
            copies: 1 + u16::from(!subscribers.is_empty()),
            strict: false,
            confirm: Some(Confirm::Stored),
            ..self
        };
        (policy, subscribers)
    }

    /// Where every server has each commit, programs that were written for 0.3 may read it on any of them.
    #[must_use]
    pub fn confirm_among(&self, subscribers: &Subscribers) -> Confirm {
        let covers_all = self.other_copies() >= subscribers.len();
        self.confirm.unwrap_or(if covers_all {
            Confirm::Applied
        } else {
            Confirm::Stored
        })
    }

    /// How many other nodes must have a commit.
    #[must_use]
    pub fn other_copies(&self) -> usize {
        usize::from(self.copies.saturating_sub(1))
    }
}

/// The members whose confirmation counts, and how they show up at this server. Those that leave, join or
/// are quarantined don't. One whose server is restarting does: it may be back in a second.
#[must_use]
pub fn eligible_subscribers(roster: &Roster, me: NodeId, site: &str) -> Subscribers {
    let Some(epoch) = roster.epoch(me) else {
        return BTreeMap::new();
    };
    let counts = |record: &&NodeRecord| {
        let there = matches!(
            record.state,
            NodeState::Ready | NodeState::Booting | NodeState::Configuring
        );
        record.node != me && there
    };
    let members = roster.records.values().filter(counts);
    let subscriber = |record: &NodeRecord| Subscriber {
        name: subscription_name((record.node, record.epoch), (me, epoch)),
        is_remote: record.site != site,
    };
    members
        .map(|record| (record.node, subscriber(record)))
        .collect()
}

/// A member that can confirm this node's commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscriber {
    /// The subscriber's `application_name` on this server.
    pub name: String,
    /// Is it in another site?
    pub is_remote: bool,
}

/// All of them.
pub type Subscribers = BTreeMap<NodeId, Subscriber>;

/// Does a node of another site confirm?
#[must_use]
pub fn reaches_other_site(subscribers: &Subscribers, confirming: &BTreeSet<NodeId>) -> bool {
    confirming
        .iter()
        .filter_map(|node| subscribers.get(node))
        .any(|it| it.is_remote)
}

/// How far the subscribers of this server have come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriberProgress {
    /// The end of the WAL.
    pub wal: Lsn,
    /// The position up to which each connected subscriber has confirmed it.
    pub confirmed: BTreeMap<NodeId, Lsn>,
}

/// Tracks which subscribers confirm this node's commits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Confirmations {
    awaited: BTreeMap<NodeId, AwaitedConfirmation>,
}

/// The position that a subscriber has to confirm next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct AwaitedConfirmation {
    position: Lsn,
    since: Mono,
    counts: bool,
}

impl Confirmations {
    /// Notes one observation. A subscriber that is new here counts until it has been silent for `wait`:
    /// after a restart of this server the others need a moment to come back. One that was silent counts
    /// again when it keeps up, and not before it has caught up.
    pub fn note_progress(
        &mut self,
        members: &BTreeSet<NodeId>,
        progress: &SubscriberProgress,
        now: Mono,
        wait: Duration,
    ) {
        self.awaited.retain(|node, _| members.contains(node));
        for node in members {
            let awaited = self.awaited.entry(*node).or_insert(AwaitedConfirmation {
                position: progress.wal,
                since: now,
                counts: true,
            });
            let in_time = now.since(awaited.since) <= wait;
            let confirmed = progress.confirmed.get(node);
            if confirmed.is_some_and(|confirmed| *confirmed >= awaited.position) {
                *awaited = AwaitedConfirmation {
                    position: progress.wal,
                    since: now,
                    // If no observation has found it overdue, it is this observation that is late.
                    counts: in_time || awaited.counts,
                };
            } else if !in_time {
                awaited.counts = false;
            }
        }
    }

    /// The subscribers that currently confirm.
    #[must_use]
    pub fn confirming(&self) -> BTreeSet<NodeId> {
        let counting = self.awaited.iter().filter(|(_, awaited)| awaited.counts);
        counting.map(|(node, _)| *node).collect()
    }
}

/// A value of `synchronous_standby_names`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standbys {
    /// How many of them a commit waits for.
    pub number: usize,
    names: Vec<String>,
}

/// Stands for the subscribers that a strict node doesn't have yet: PostgreSQL wants one name at least.
const NOBODY: &str = "pgaa_nobody";

impl Standbys {
    /// The standbys that commits should wait for.
    #[must_use]
    pub fn wanted_standbys(
        policy: &DurabilityPolicy,
        subscribers: &Subscribers,
        confirming: &BTreeSet<NodeId>,
    ) -> Standbys {
        let number = if policy.strict {
            policy.other_copies()
        } else {
            policy.other_copies().min(confirming.len())
        };
        if number == 0 {
            return Standbys::default();
        }
        // PostgreSQL knows one group of standbys. If it has fewer nodes of this site than are awaited, one is elsewhere.
        let crosses =
            policy.sites > 1 && (policy.strict || reaches_other_site(subscribers, confirming));
        let mut near: Vec<&NodeId> = subscribers
            .iter()
            .filter(|(_, it)| !it.is_remote)
            .map(|(node, _)| node)
            .collect();
        near.sort_by_key(|node| !confirming.contains(node));
        near.truncate(if crosses { number - 1 } else { usize::MAX });
        let listed = subscribers
            .iter()
            .filter(|(node, it)| it.is_remote || near.contains(node));
        let number = if policy.strict {
            number
        } else {
            number.min(
                listed
                    .clone()
                    .filter(|(node, _)| confirming.contains(node))
                    .count(),
            )
        };
        let mut names: Vec<String> = listed.map(|(_, it)| it.name.clone()).collect();
        if names.is_empty() {
            names.push(NOBODY.to_owned());
        }
        Standbys { number, names }
    }
}

impl fmt::Display for Standbys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.number == 0 {
            return Ok(());
        }
        // Names of subscriptions are digits, letters and underscores.
        write!(f, "ANY {} (\"{}\")", self.number, self.names.join("\", \""))
    }
}

/// The last commits of a lost member that another member has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastReceived {
    /// The member that has received most.
    pub by: NodeId,
    /// The position in the lost member's WAL.
    pub position: Lsn,
    /// How far that WAL went, as the lost member said last.
    pub wal: Lsn,
}

/// Finds the member that has most of what `lost` committed; this node (`me`) has it up to `own`.
#[must_use]
pub fn last_received(roster: &Roster, lost: NodeId, me: NodeId, own: Lsn) -> LastReceived {
    let others = roster.records.values().filter(|record| record.node != me);
    let theirs = others.filter_map(|record| {
        let edge = record.edges.get(&lost)?;
        Some((edge.position.max(edge.spool.received), record.node))
    });
    let (position, by) = theirs
        .filter(|(position, _)| *position > own)
        .max()
        .unwrap_or((own, me));
    LastReceived {
        by,
        position,
        wal: roster
            .records
            .get(&lost)
            .map_or(Lsn(0), |record| record.wal),
    }
}

/// The durability section of the status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurabilityReport {
    /// How many nodes should have a commit before it returns.
    pub copies_wanted: u16,
    /// How many have it now. With `strict` commits wait while this is less.
    pub copies: u16,
    /// Should a node of another site have it, and has none?
    #[serde(default)]
    pub lacks_other_site: bool,
    /// Does a commit return only when a node of another site has it?
    #[serde(default)]
    pub spans_sites: bool,
    /// `durability.strict`, unless a witness lets the home commit alone.
    pub strict: bool,
    /// Since when there are fewer than wanted.
    pub short_since: Option<Wall>,
    /// The names of the members that confirm nothing.
    pub silent: Vec<String>,
    /// The value of `synchronous_standby_names`, if somebody else has set it or the agent can't update it.
    pub overridden: Option<String>,
    /// How many commits had to return early since the agent started, because another node needed their
    /// locks to go on.
    pub released: u64,
}

impl DurabilityReport {
    /// Do commits wait until more nodes are there?
    #[must_use]
    pub fn blocks_commits(&self) -> bool {
        self.strict && self.is_short()
    }

    /// Are there fewer copies than wanted?
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.copies < self.copies_wanted || self.lacks_other_site
    }

    /// "2 of 3 nodes; b confirms nothing"
    #[must_use]
    pub fn in_words(&self) -> String {
        if let Some(standbys) = &self.overridden {
            return format!(
                "synchronous_standby_names is '{standbys}', which the agent has not set or cannot update (is a disk full?)"
            );
        }
        let silent = match self.silent.as_slice() {
            [] if self.lacks_other_site => "no member of another site is ready".to_owned(),
            [] => "no other member is ready".to_owned(),
            [one] => format!("{one} confirms nothing"),
            several => format!("{} confirm nothing", several.join(" and ")),
        };
        let site = if self.lacks_other_site {
            ", none in another site"
        } else {
            ""
        };
        format!(
            "{} of {} nodes{site}; {silent}",
            self.copies, self.copies_wanted
        )
    }

    /// The finding for `status`.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        if !self.is_short() {
            return None;
        }
        let what = if self.strict {
            "commits wait, because too few nodes have them"
        } else {
            "commits return although too few nodes have them"
        };
        Some(Finding {
            severity: if self.strict {
                Health::Critical
            } else {
                Health::Degraded
            },
            code: FindingCode::CopiesMissing.into(),
            text: format!("{what}: {}", self.in_words()),
            command: match self.overridden {
                Some(_) => "pgaa-agent provision names the file".to_owned(),
                None => format!(
                    "start or replace the missing nodes (pgaa-agent topology); or do with fewer: pgaa-agent config set durability.copies={}{}",
                    self.copies,
                    if self.lacks_other_site {
                        " durability.sites=1"
                    } else {
                        ""
                    }
                ),
            },
            subject: Subject::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    const WAIT: Duration = Duration::from_secs(5);

    fn node(n: u128) -> NodeId {
        NodeId(Uuid::from_u128(n))
    }

    /// Observes once a second: the WAL's end, and how far nodes 2 and 3 are.
    struct Server {
        seen: Confirmations,
        now_s: u64,
    }

    impl Server {
        fn new() -> Server {
            Server {
                seen: Confirmations::default(),
                now_s: 0,
            }
        }

        fn second(&mut self, wal: u64, confirmed: [Option<u64>; 2]) -> usize {
            self.now_s += 1;
            let nodes = [node(2), node(3)];
            let confirmed = nodes.into_iter().zip(confirmed);
            let progress = SubscriberProgress {
                wal: Lsn(wal),
                confirmed: confirmed
                    .filter_map(|(n, at)| Some((n, Lsn(at?))))
                    .collect(),
            };
            let now = Mono(self.now_s * 1_000);
            self.seen.note_progress(&nodes.into(), &progress, now, WAIT);
            self.seen.confirming().len()
        }
    }

    /// Those from 10 on are in another site.
    fn names(nodes: &[u128]) -> Subscribers {
        let subscriber = |n: u128| Subscriber {
            name: format!("s{n}"),
            is_remote: n >= 10,
        };
        nodes.iter().map(|n| (node(*n), subscriber(*n))).collect()
    }

    #[test]
    fn with_two_sites_no_set_of_near_nodes_satisfies_a_commit() {
        let wanted = |copies, strict, confirming: &[u128]| {
            let policy = DurabilityPolicy {
                copies,
                strict,
                sites: 2,
                ..DurabilityPolicy::default()
            };
            let confirming = confirming.iter().map(|n| node(*n)).collect();
            Standbys::wanted_standbys(&policy, &names(&[2, 3, 10]), &confirming).to_string()
        };
        assert_eq!(wanted(2, false, &[2, 3, 10]), r#"ANY 1 ("s10")"#);
        assert_eq!(wanted(3, false, &[3, 10]), r#"ANY 2 ("s3", "s10")"#);
        assert_eq!(wanted(2, true, &[2, 3]), r#"ANY 1 ("s10")"#);
        assert_eq!(wanted(2, false, &[2, 3]), r#"ANY 1 ("s2", "s3", "s10")"#);
    }

    #[test]
    fn one_that_lags_for_a_moment_counts_and_one_that_stops_does_not() {
        let mut server = Server::new();
        for second in 1..=20 {
            // The second one is always three seconds behind.
            let late = (second * 100_u64).saturating_sub(300);
            let confirming = server.second(second * 100, [Some(second * 100), Some(late)]);
            assert_eq!(confirming, 2, "second {second}");
        }
        let counts: Vec<usize> = (21..=30)
            .map(|s| server.second(s * 100, [Some(s * 100), None]))
            .collect();
        assert_eq!(counts.first(), Some(&2));
        assert_eq!(counts.last(), Some(&1));
    }

    #[test]
    fn a_pause_of_the_observer_costs_no_copy() {
        let mut server = Server::new();
        server.second(100, [Some(100), Some(100)]);
        server.now_s += 2 * WAIT.as_secs();
        assert_eq!(server.second(900, [Some(800), Some(99)]), 1);
    }

    #[test]
    fn one_that_comes_back_counts_when_it_has_caught_up() {
        let mut server = Server::new();
        for second in 1..=60 {
            server.second(second * 100, [Some(second * 100), None]);
        }
        // It applies ten seconds' worth in each.
        let counts: Vec<usize> = (1..=12)
            .map(|s| {
                let wal = (60 + s) * 100;
                server.second(wal, [Some(wal), Some((s * 1_000).min(wal))])
            })
            .collect();
        assert_eq!(
            counts.iter().position(|count| *count == 2),
            Some(7),
            "{counts:?}"
        );
    }

    #[test]
    fn writes_wait_only_for_those_that_confirm_unless_strict() {
        let policy = DurabilityPolicy {
            copies: 3,
            ..DurabilityPolicy::default()
        };
        let wanted = |strict, all: &[u128], confirming: &[u128]| {
            let policy = DurabilityPolicy { strict, ..policy };
            let confirming = confirming.iter().map(|n| node(*n)).collect();
            Standbys::wanted_standbys(&policy, &names(all), &confirming).to_string()
        };
        assert_eq!(wanted(false, &[2, 3], &[2, 3]), r#"ANY 2 ("s2", "s3")"#);
        assert_eq!(wanted(false, &[2, 3], &[3]), r#"ANY 1 ("s2", "s3")"#);
        assert_eq!(wanted(false, &[2, 3], &[]), "");
        assert_eq!(wanted(true, &[2, 3], &[]), r#"ANY 2 ("s2", "s3")"#);
        assert_eq!(wanted(true, &[], &[]), r#"ANY 2 ("pgaa_nobody")"#);
        let one = DurabilityPolicy::default();
        let none = Standbys::wanted_standbys(&one, &names(&[2]), &[node(2)].into());
        assert_eq!(none.to_string(), "");
    }
}
