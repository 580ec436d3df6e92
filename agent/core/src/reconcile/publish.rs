//! This node's own record: made from what was just seen, and given a new version when it says
//! something new.

use crate::backup::claim::BackupAnnouncement;
use crate::cluster::heartbeat_series;
use crate::cluster::record::{Endpoints, HomeAnnouncement, NodeRecord, Versions, has_same_content};
use crate::finding::Finding;
use crate::ids::{DataEpoch, KeyPrint, Lsn, Name, NodeId};
use crate::observed::PostgresFacts;
use crate::plan::{Inputs, late_edges, recorded_edges, slots_for, state_of};
use crate::time::Now;
use std::time::Duration;

/// The record's inputs that the plan doesn't have.
#[derive(Debug, Clone)]
pub struct Publisher {
    /// This node.
    pub node: NodeId,
    /// The node's name.
    pub name: Name,
    /// The fingerprint of the node's key.
    pub key: KeyPrint,
    /// The node's site; empty if none is configured.
    pub site: String,
    /// How often its agent has started.
    pub generation: u64,
    /// The agent's version.
    pub agent_version: String,
    /// The newest migration in its database; 0 before the agent has made them.
    pub schema: u32,
}

/// Numbers that change all the time (lag, heartbeat, WAL position, clock) are refreshed this
/// often when nothing else changes.
pub const REFRESH_PERIOD: Duration = Duration::from_secs(5);

/// The record that follows from an observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Publication {
    /// It says nothing new.
    Unchanged,
    /// Only its numbers are refreshed; others learn of it when they ask.
    Refreshed(NodeRecord),
    /// Others should hear of it now.
    Changed(NodeRecord),
}

/// Makes the new record, with the version one above `previous`'s; a shell that persists a counter
/// raises it to that. `None` while PostgreSQL has never been seen: there is nothing to say yet.
#[must_use]
pub fn next_publication(
    publisher: &Publisher,
    inputs: &Inputs<'_>,
    facts: PublishedFacts,
    previous: Option<&NodeRecord>,
) -> Option<Publication> {
    let record = make_record(publisher, inputs, &facts, previous)?;
    let Some(previous) = previous else {
        return Some(Publication::Changed(record));
    };
    if !has_same_content(&record, previous) {
        return Some(Publication::Changed(record));
    }
    let age_ms = record.written_at.0.saturating_sub(previous.written_at.0);
    // A step of the wall clock backwards makes the age negative; then it is refreshed as well.
    if age_ms < 0 || u128::from(age_ms.unsigned_abs()) >= REFRESH_PERIOD.as_millis() {
        return Some(Publication::Refreshed(record));
    }
    Some(Publication::Unchanged)
}

/// The observations that aren't among the plan's inputs.
#[derive(Debug, Clone)]
pub struct PublishedFacts {
    /// The time.
    pub now: Now,
    /// Where this node is reached; `None` while its own address isn't known.
    pub endpoints: Option<Endpoints>,
    /// The node's backup announcement.
    pub backup: BackupAnnouncement,
    /// The node's home announcement.
    pub home: HomeAnnouncement,
    /// See [`NodeRecord::compares_lost`].
    pub compares_lost: bool,
    /// See [`NodeRecord::copied_percent`].
    pub copied_percent: Option<u32>,
    /// See [`NodeRecord::findings`].
    pub findings: Vec<Finding>,
}

fn make_record(
    publisher: &Publisher,
    inputs: &Inputs<'_>,
    seen: &PublishedFacts,
    previous: Option<&NodeRecord>,
) -> Option<NodeRecord> {
    let postgres = inputs.observed.postgres.known();
    let is_announced = inputs.policy.is_witness && inputs.roster.is_some();
    // While PostgreSQL can't be seen the last word about it stands, but for the state.
    let epoch = postgres
        .and_then(|p| p.epoch)
        .or(previous.map(|r| r.epoch))
        .or(is_announced.then_some(DataEpoch::WITNESS))?;
    let (state, phase, _) = state_of(inputs);
    let version = previous.map_or(1, |r| r.version.saturating_add(1));
    let facts = |pick: &dyn Fn(&PostgresFacts) -> u64, last: fn(&NodeRecord) -> u64| {
        postgres
            .map(pick)
            .or(previous.map(last))
            .unwrap_or_default()
    };
    let agent = publisher.agent_version.clone();
    let versions = match postgres {
        Some(facts) => Versions {
            agent,
            postgres: facts.version_num,
            pglogical: facts.pglogical.clone().unwrap_or_default(),
            schema: publisher.schema,
        },
        // Peers refuse an outdated agent, so the record must not keep the version from before an upgrade.
        None => Versions {
            agent,
            ..previous
                .filter(|_| !is_announced)
                .map(|r| r.versions.clone())
                .unwrap_or_default()
        },
    };
    Some(NodeRecord {
        node: publisher.node,
        version,
        generation: publisher.generation,
        name: publisher.name.clone(),
        key: Some(publisher.key),
        site: publisher.site.clone(),
        ordinal: inputs.lifecycle.ordinal,
        endpoints: seen.endpoints.or(previous.map(|r| r.endpoints))?,
        epoch,
        system_identifier: facts(&|p| p.system_identifier, |r| r.system_identifier),
        versions,
        state,
        phase,
        gate_open: postgres
            .map(|p| p.gate_open)
            .or(previous.map(|r| r.gate_open))
            .unwrap_or_default(),
        slots_for: slots_for(inputs)
            .or_else(|| previous.map(|r| r.slots_for.clone()))
            .unwrap_or_default(),
        edges: recorded_edges(inputs),
        catalog: facts(&|p| p.catalog, |r| r.catalog),
        schema_changes: facts(&|p| p.schema_changes, |r| r.schema_changes),
        heartbeat: newest_heartbeat(inputs, postgres, previous),
        // The last word may be an old one, from before the agent was restarted: no word then.
        wal: Lsn(facts(&|p| p.wal.0, |_| 0)),
        clock: inputs.observed.clock.local,
        clock_pairs: inputs.observed.clock.pairs.clone(),
        backup: seen.backup.clone(),
        home: seen.home,
        joined: inputs.lifecycle.joined || inputs.lifecycle.stage.took_writes(),
        queued_indexes: postgres.map_or(0, |p| p.queued_indexes),
        compares_lost: seen.compares_lost,
        copied_percent: seen.copied_percent,
        anomalies: postgres.and_then(|p| p.anomalies),
        is_ordered: postgres
            .map(|p| p.is_ordered)
            .or(previous.map(|r| r.is_ordered))
            .unwrap_or_default(),
        late: late_edges(inputs),
        findings: seen.findings.clone(),
        written_at: seen.now.wall,
    })
}

/// The newest own heartbeat; the floor of a new series after this agent's first observation, and when a slot of the
/// last record is gone.
fn newest_heartbeat(
    inputs: &Inputs<'_>,
    postgres: Option<&PostgresFacts>,
    previous: Option<&NodeRecord>,
) -> u64 {
    let said = previous.map_or(0, |r| r.heartbeat);
    // Without an epoch there is no mesh to observe yet.
    let Some(postgres) = postgres.filter(|facts| facts.epoch.is_some()) else {
        return said;
    };
    let written = postgres.heartbeats.get(&inputs.me);
    let newest = written.map_or(0, |beat| beat.number).max(said);
    let series = match inputs.memory.series {
        Some(series) if !loses_slot(inputs, previous) => series,
        Some(_) | None => heartbeat_series::series_of(newest) + 1,
    };
    newest.max(heartbeat_series::series_floor(series))
}

/// Is a slot gone that the last record spoke of, whose member is still there?
fn loses_slot(inputs: &Inputs<'_>, previous: Option<&NodeRecord>) -> bool {
    let (Some(roster), Some(slots)) = (inputs.roster, slots_for(inputs)) else {
        return false;
    };
    let mut said = previous.iter().flat_map(|record| &record.slots_for);
    said.any(|member| roster.records.contains_key(member) && !slots.contains(member))
}
