//! Remembers the former holders that this node has replaced without a fence. If their unsent commits cause conflicts, those conflicts
//! become incidents.

use super::balancers::BalancerLog;
use super::members::HomeInputs;
use super::message::Standing;
use super::route::Route;
use super::state::Home;
use crate::ids::NodeId;
use crate::time::Wall;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnfencedHolder {
    pub since: Wall,
    /// Has this node admitted a load balancer since it replaced the former holder? Otherwise no application has relied on the new home.
    pub has_admitted: bool,
}

impl Home {
    pub fn note_unfenced_holder(&mut self, node: NodeId, since: Wall) -> &mut UnfencedHolder {
        self.returned_since.remove(&node);
        let holders = &mut self.stored.unfenced_holders;
        holders.entry(node).or_insert(UnfencedHolder {
            since,
            has_admitted: false,
        })
    }

    /// Makes this node catch up with each former holder that returns, until that holder's unsent commits have arrived.
    pub fn track_former_holders(&mut self, inputs: &HomeInputs<'_>, log: &BalancerLog) {
        let has_admitted = log.may_have_sessions(&self.key);
        if self.route == Route::LastResort && has_admitted {
            self.stored.is_unfenced = true;
            if let Some(holder) = self.holder(inputs).filter(|it| !it.is_heard) {
                self.note_unfenced_holder(holder.node, inputs.now.wall);
            }
        }
        let (key, now, is_unfenced) = (&self.key, inputs.now.mono, self.stored.is_unfenced);
        self.stored.unfenced_holders.retain(|node, former| {
            former.has_admitted |= has_admitted;
            let Some(member) = inputs.other(*node) else {
                return false;
            };
            let is_enforced = member.is_heard && member.standing() == Standing::Enforced;
            self.followed
                .extend((is_enforced || member.has_server()).then_some(*node));
            if !member.is_heard || !is_enforced && is_unfenced && member.view(key).is_unfenced {
                self.returned_since.remove(node);
                return true;
            }
            let since = *self.returned_since.entry(*node).or_insert(now);
            member.caught_up.with_incidents <= Some(since)
        });
    }
}
