//! The initial copy: the snapshot that the source holds, and the joiner's checkpoint, from which a later attempt resumes.

use super::postgres::Snapshot;
use super::world::World;
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::join::{JoinFailure, JoinResult};
use std::collections::BTreeSet;

/// A copy that can be resumed. It survives a restart of the agent.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    source: usize,
    /// The stream has the transactions of these nodes.
    members: BTreeSet<NodeId>,
    /// Where the stream starts, once the rows are stored.
    start: Option<Lsn>,
}

impl World {
    /// Fails unless the joiner's server runs and reaches that of the source.
    pub fn connect_copy(&self, joiner: usize, source: usize) -> JoinResult<()> {
        if self.serves(joiner, source) && self.nodes[joiner].server.up {
            Ok(())
        } else {
            Err(JoinFailure::new("the copy was cut short"))
        }
    }

    /// Empties the joiner, and creates its slot on the source, which then holds the slot's snapshot.
    pub fn export_snapshot(&mut self, joiner: usize, source: usize) -> JoinResult<()> {
        self.connect_copy(joiner, source)?;
        self.emptied(joiner);
        let server = &mut self.nodes[joiner].server;
        server.flush();
        server.rows.clear();
        self.drop_slot(source, joiner);
        let server = &mut self.nodes[source].server;
        let snapshot = Snapshot {
            position: server.create_slot(joiner),
            rows: server.rows.clone(),
            arrived: server.arrived.clone(),
        };
        server.snapshots.insert(joiner, snapshot);
        Ok(())
    }

    /// The joiner has read the structure, and writes its checkpoint.
    pub fn finish_structure(&mut self, joiner: usize, source: usize) -> JoinResult<()> {
        self.connect_copy(joiner, source)?;
        self.check_frozen(joiner, "the end of the structure");
        self.nodes[joiner].agent.checkpoint = Some(Checkpoint {
            source,
            members: self.joined_members(joiner),
            start: None,
        });
        Ok(())
    }

    /// Stores the rows of the snapshot, and returns its position. The copy starts over if the source has lost it.
    pub fn finish_rows(&mut self, joiner: usize, source: usize) -> JoinResult<Lsn> {
        let Some(snapshot) = self.nodes[source].server.snapshots.remove(&joiner) else {
            self.nodes[joiner].agent.checkpoint = None;
            return Err(JoinFailure::new("the source has lost the snapshot"));
        };
        self.count("copies");
        let (node, start) = (&mut self.nodes[joiner], Lsn(snapshot.position));
        node.server.copy_in(&snapshot);
        if let Some(checkpoint) = &mut node.agent.checkpoint {
            checkpoint.start = Some(start);
        }
        Ok(start)
    }

    /// The source of a copy that can be resumed.
    pub fn resumable(&self, joiner: usize) -> Option<NodeId> {
        self.checkpoint(joiner).map(|it| self.nodes[it.source].id)
    }

    /// Where the stream starts, if an earlier attempt has stored the rows.
    pub fn copied_position(&self, joiner: usize) -> JoinResult<Option<Lsn>> {
        let start = self.checkpoint(joiner).map(|it| it.start);
        start.ok_or_else(|| JoinFailure::new("the members have changed"))
    }

    fn checkpoint(&self, joiner: usize) -> Option<&Checkpoint> {
        let stored = self.nodes[joiner].agent.checkpoint.as_ref();
        stored.filter(|it| it.members == self.joined_members(joiner))
    }

    fn joined_members(&self, joiner: usize) -> BTreeSet<NodeId> {
        let roster = self.nodes[joiner].agent.roster.iter();
        let records = roster.flat_map(|roster| roster.records.values());
        records.filter(|it| it.joined).map(|it| it.node).collect()
    }
}
