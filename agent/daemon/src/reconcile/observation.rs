//! Collects what one iteration of the loop plans from.

use super::act::Dsns;
use crate::config::next_start::StartJudge;
use crate::failover::sickness;
use crate::local::providers::member_dsn;
use crate::schema::order;
use crate::state::agent::AgentState;
use crate::state::context::DaemonContext;
use crate::{clock, join};
use log::warn;
use pgaa_core::cluster::lifecycle::Lifecycle;
use pgaa_core::cluster::record::{Catalog, JoinPhase, NodeRecord};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::NodeId;
use pgaa_core::observed::{ApplyFailure, Fact, Observed, PostgresFacts};
use pgaa_core::plan::Inputs;
use pgaa_core::plan::memory::Memory;
use pgaa_core::time::Now;
use pgaa_core::wal_guard::DiskFacts;
use pgaa_postgres::{self as postgres, Inspector};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One iteration's observations.
pub struct Observation {
    pub now: Now,
    pub lifecycle: Lifecycle,
    pub roster: Option<Arc<Roster>>,
    pub observed: Observed,
    catalogs: BTreeMap<NodeId, Fact<Catalog>>,
    pub dsns: Dsns,
}

impl Observation {
    pub fn inputs<'a>(&'a self, node: &'a AgentState, memory: &'a Memory) -> Inputs<'a> {
        Inputs {
            now: self.now.mono,
            me: node.id(),
            policy: &node.settings.policy,
            lifecycle: &self.lifecycle,
            roster: self.roster.as_deref(),
            observed: &self.observed,
            memory,
            catalogs: &self.catalogs,
            dsns: &self.dsns,
        }
    }
}

/// What is kept from one observation to the next.
#[derive(Default)]
pub struct NodeObserver {
    inspector: Inspector,
    judge: StartJudge,
    /// The catalog of the last observation.
    catalog: Catalog,
}

impl NodeObserver {
    pub async fn observe(&mut self, node: &Arc<DaemonContext>) -> Observation {
        let now = node.clocks.now();
        let lifecycle = node.cluster.lifecycle();
        // Read it before the server is observed: what a member says it has applied was there before.
        let roster = node.cluster.roster();
        let mut postgres = if node.settings.policy.is_witness {
            Fact::Unknown("a witness has none".to_owned())
        } else {
            node.postgres.observer.observe(node.clocks).await
        };
        self.judge.inspect(node, &mut postgres).await;
        if let Fact::Known(facts) = &mut postgres {
            self.inspector.inspect(&node.settings, now.mono, facts);
            if node.server.remember(facts) {
                node.for_cluster.formation.wake();
            }
        } else {
            node.server.note_outage();
        }
        if postgres.known().map(|facts| facts.catalog) != Some(self.catalog.digest) {
            self.catalog = postgres.known().map(own_catalog).unwrap_or_default();
        }
        let catalogs = roster
            .as_ref()
            .map(|r| ready_digests(r, node.id()))
            .unwrap_or_default();
        Observation {
            now,
            lifecycle,
            dsns: roster
                .as_ref()
                .map(|r| member_dsns(node, r))
                .unwrap_or_default(),
            catalogs: node.cluster.catalogs(&catalogs, &self.catalog),
            observed: Observed {
                postgres,
                links: node.for_health.health.links.lock().clone(),
                probed: sickness::observe_peers(&node.for_failover),
                wal_disk: wal_disk(node),
                peers: node.cluster.reach(now.mono),
                exports: join::list_exports(node),
                clock: clock::current_view(&node.for_clock),
                stuck: apply_failures(node, roster.as_deref()),
                settled: *node.for_rows.rows.settled(),
            },
            roster,
        }
    }
}

/// Why the changes of members can't be applied here.
fn apply_failures(node: &DaemonContext, roster: Option<&Roster>) -> BTreeMap<NodeId, ApplyFailure> {
    let names = |other: NodeId| roster.map_or_else(|| other.short(), |r| r.name_of(other));
    let mut failures = node
        .for_conflicts
        .conflicts
        .stuck()
        .failures(node.settings.node.name.as_str(), &names);
    for one in node.for_conflicts.conflicts.undecided().iter() {
        failures.insert(one.provider, one.failure(&names(one.provider)));
    }
    failures.extend(order::divergence_failure(&node.for_schema));
    failures
}

fn own_catalog(facts: &PostgresFacts) -> Catalog {
    let tables = facts.tables.iter().filter(|table| table.replicable);
    Catalog {
        digest: facts.catalog,
        tables: Arc::new(
            tables
                .map(|t| (t.name.clone(), (t.structure, t.primary_key)))
                .collect(),
        ),
    }
}

/// The other members that count for tables: those that are ready, and those about to be.
fn ready_digests(roster: &Roster, me: NodeId) -> BTreeMap<NodeId, u64> {
    let counts = |record: &&NodeRecord| {
        record.node != me
            && match record.state {
                NodeState::Left | NodeState::Enrolling => false,
                NodeState::Joining => {
                    record.phase != Some(JoinPhase::Leasing)
                        && record.phase != Some(JoinPhase::Copying)
                }
                NodeState::Booting
                | NodeState::Configuring
                | NodeState::Discovering
                | NodeState::Forming
                | NodeState::WaitingForClock
                | NodeState::Ready
                | NodeState::Resyncing
                | NodeState::Leaving
                | NodeState::Quarantined => true,
            }
    };
    roster
        .records
        .values()
        .filter(counts)
        .map(|r| (r.node, r.catalog))
        .collect()
}

/// How each member's server is reached from here, by its newest record; and the local one.
fn member_dsns(node: &AgentState, roster: &Roster) -> Dsns {
    let others = roster
        .records
        .values()
        .filter(|record| record.node != node.id());
    let remote = others.filter_map(|record| {
        let dsn = member_dsn(node, record.node, record.endpoints.postgres);
        dsn.inspect_err(|error| warn!("{} can't be subscribed to: {error}", record.name))
            .ok()
            .map(|dsn| (record.node, dsn))
    });
    let mut dsns: Dsns = remote.collect();
    match node.postgres.replication.local_conninfo() {
        Ok(own) => {
            dsns.insert(node.id(), own);
        }
        Err(error) => warn!("the local server can't be identified: {error}"),
    }
    dsns
}

/// This call may block briefly, but an observation waits for the server's disk anyway.
fn wal_disk(node: &AgentState) -> Fact<DiskFacts> {
    match postgres::wal_disk(&node.settings.postgres.data_dir) {
        Ok(disk) => Fact::Known(disk),
        Err(error) => Fact::Unknown(format!("{:#}", anyhow::Error::from(error))),
    }
}
