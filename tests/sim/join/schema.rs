//! Schema changes, as far as a join depends on them: a member grants either a schema lease or a freeze. Tables have no
//! structure here, and schema leases have no election.

use super::world::{Event, World};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::join::{CallError, StepAnswer};
use rand::RngExt;
use rand::seq::IndexedRandom;

/// The pause between two schema changes, ms.
const PAUSE: (u64, u64) = (100, 3_000);
/// The longest times that schema leases last, ms. The last one outlasts a joiner's retries of a step.
const LEASE_MAX: [u64; 5] = [200, 200, 1_000, 3_000, 12_000];

/// The points of the protocol at which the schema must be frozen.
pub const FROZEN_POINTS: [&str; 4] = ["copying", "handed_over", "linking", "committed"];

impl World {
    /// An application asks for a schema lease. Every member that no joiner has frozen grants it.
    pub fn change_schema(&mut self) {
        if !self.rough {
            return;
        }
        let longest = *LEASE_MAX.choose(&mut self.rng).unwrap();
        let until = self.now + self.rng.random_range(1..=longest);
        for node in 0..self.nodes.len() {
            let agent = &mut self.nodes[node].agent;
            if !agent.up
                || agent.lifecycle.stage != Stage::Ready
                || agent.lease.schema_frozen_for().is_some()
            {
                continue;
            }
            agent.schema_lease_until = until;
            if agent.lease.holder.is_some() {
                self.count("schema leases during a copy");
            }
            self.note(|| format!("{node} grants a schema lease until {until}"));
        }
        let next = until + self.rng.random_range(PAUSE.0..=PAUSE.1);
        self.at(next, Event::ChangeSchema);
    }

    /// Is a schema lease in force on a member?
    pub fn is_changing_schema(&self, member: usize) -> bool {
        self.nodes[member].agent.schema_lease_until > self.now
    }

    /// The step `AllowSchema`.
    pub fn allow_schema(&mut self, member: usize) -> StepAnswer {
        self.nodes[member].agent.lease.allows_schema = true;
        StepAnswer::Done
    }

    /// The step `FreezeSchema`.
    pub fn freeze_schema(&mut self, member: usize) -> Result<StepAnswer, CallError> {
        if self.is_changing_schema(member) {
            self.count("freezes deferred");
            return Err(CallError::Slow("the schema is being changed".to_owned()));
        }
        self.nodes[member].agent.lease.allows_schema = false;
        Ok(StepAnswer::Done)
    }

    /// Every member that isn't absent must have frozen the schema for this joiner. A joiner learns late that a lease has
    /// expired, so from then on only the members whose lease it still holds count.
    pub fn check_frozen(&mut self, joiner: usize, point: &str) {
        let id = self.nodes[joiner].id;
        let has_lapsed = self.lapsed.iter().any(|(_, holder)| *holder == joiner);
        for member in (0..self.nodes.len()).filter(|member| *member != joiner) {
            let node = &self.nodes[member];
            let lease = &node.agent.lease;
            let is_member = node.agent.lifecycle.stage == Stage::Ready && !node.destroyed;
            if !is_member
                || self.is_absent(joiner, member)
                || has_lapsed && lease.holder != Some(id)
                || self.lapsed.contains(&(member, joiner))
            {
                continue;
            }
            if lease.schema_frozen_for() != Some(id) || self.is_changing_schema(member) {
                self.accuse(format!(
                    "{joiner} is at {point}, and the schema is not frozen on {member}"
                ));
            }
        }
    }
}
