//! Joins while a member is down: when it counts as down, how the others suspend it, and the slot that it creates later.

use super::world::World;
use pgaa_core::cluster::record::JoinPhase;
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::join::{CallError, StepAnswer};
use pgaa_core::plan::unaware_of;

impl World {
    /// A member has not answered a joiner. Has that lasted long enough to join without it?
    pub fn is_down(&mut self, joiner: usize, member: NodeId, after_ms: u64) -> bool {
        let silent_since = &mut self.nodes[joiner].agent.silent_since;
        self.now - *silent_since.entry(member).or_insert(self.now) >= after_ms
    }

    /// Has `joiner` joined without `member`, and not yet noted that both edges exist?
    pub fn is_absent(&self, joiner: usize, member: usize) -> bool {
        let lifecycle = &self.nodes[joiner].agent.lifecycle;
        lifecycle.joined_without.contains(&self.nodes[member].id)
    }

    /// Has `provider` yet to create the slot of a node that joined without it?
    pub fn owes_slot(&self, subscriber: usize, provider: usize) -> bool {
        let created = &self.nodes[provider].agent.lifecycle.late_slots;
        self.is_absent(subscriber, provider) && !created.contains_key(&self.nodes[subscriber].id)
    }

    /// The step `SuspendAbsent`.
    pub fn suspend_absent(
        &mut self,
        member: usize,
        joiner: usize,
    ) -> Result<StepAnswer, CallError> {
        if self.are_suspended(member, joiner) == Some(true) {
            self.count("suspensions confirmed");
            return Ok(StepAnswer::Done);
        }
        Err(CallError::Unreachable(
            "a member that is down may still get changes".to_owned(),
        ))
    }

    fn are_suspended(&self, member: usize, joiner: usize) -> Option<bool> {
        let node = &self.nodes[member];
        let roster = node.agent.roster.as_ref()?;
        let record = roster.records.get(&self.nodes[joiner].id);
        let record = record.filter(|it| it.phase >= Some(JoinPhase::Linking))?;
        let is_cut_off = |absent: NodeId| {
            let slot = self
                .of(absent)
                .and_then(|absent| node.server.slots.get(&absent));
            !node.server.admitted.contains(&absent) && slot.is_none_or(|it| it.sender.is_none())
        };
        Some(unaware_of(roster, record).all(is_cut_off))
    }

    /// A member that has returned creates the slot of a node that joined without it, or keeps one that exists.
    pub fn create_late_slot(&mut self, member: usize, joiner: usize) {
        let id = self.nodes[joiner].id;
        let node = &mut self.nodes[member];
        let existing = node.server.slots.get(&joiner).map(|slot| slot.confirmed);
        let start = existing.unwrap_or_else(|| node.server.create_slot(joiner));
        node.agent.lifecycle.late_slots.insert(id, Lsn(start));
        self.count("late slots");
    }
}
