//! The features that depend on the versions of all members' agents.

use crate::cluster::record::NodeRecord;
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::ids::NodeId;

/// The migration from which on a node has the replicated tables for schema changes and roles.
pub const SHARED_FORMAT: u32 = 21;

/// The migration of the first agents that know witnesses, and joins while a member is down.
pub const QUORUM_FORMAT: u32 = 35;

/// Agents up to 0.4.0 lack this migration, and know no claims on collisions.
pub const CLAIMS_FORMAT: u32 = 42;

/// Does this node's agent have [`QUORUM_FORMAT`]?
#[must_use]
pub fn knows_quorum(record: &NodeRecord) -> bool {
    record.epoch.is_witness() || record.versions.schema >= QUORUM_FORMAT
}

/// Why the witness `me` must stay unknown to the members: an agent of 0.1 would take it for a server.
#[must_use]
pub fn witness_obstacle(roster: &Roster, me: NodeId) -> Option<String> {
    let is_old = |record: &&NodeRecord| (1..QUORUM_FORMAT).contains(&record.versions.schema);
    let old = roster.records.values().find(is_old)?;
    roster
        .record(me)
        .is_none()
        .then(|| format!("upgrade pgaa-agent on {} first", old.name))
}

/// The other members that are not known to have this migration.
#[must_use]
pub fn outdated_members(roster: &Roster, me: NodeId, format: u32) -> Vec<String> {
    let lacks = |member: &NodeId| {
        let record = roster.records.get(member);
        *member != me && record.is_none_or(|record| record.versions.schema < format)
    };
    let members = roster.members().into_iter().filter(lacks);
    members.map(|member| roster.name_of(member)).collect()
}

/// Why `joiner` can't join: it runs such an agent, or a member does.
#[must_use]
pub fn join_obstacle(roster: &Roster, joiner: NodeId) -> Option<String> {
    let blocks = |record: &&NodeRecord| {
        // Later agents publish format 0 while their server is down, but always a key.
        let outdated = record.versions.schema < SHARED_FORMAT && record.key.is_none();
        outdated && (record.node == joiner || record.state == NodeState::Ready)
    };
    let records = || roster.records.values();
    // The members may already replicate tables that a joiner lacks which is older than all of them.
    let oldest = records()
        .filter(|record| record.joined)
        .map(|record| record.versions.schema)
        .min();
    let too_old = |record: &&NodeRecord| (1..oldest.unwrap_or(0)).contains(&record.versions.schema);
    let record = records()
        .find(blocks)
        .or(roster.records.get(&joiner).filter(too_old))?;
    Some(format!("upgrade pgaa-agent on {} first", record.name))
}
