//! Early signs of trouble on other servers. They move nothing, but keep this node from blaming itself or its streams.

use super::{Probes, ServerHealth};
use crate::ids::NodeId;
use crate::observed::ProbedPeers;
use crate::time::Mono;
use std::time::Duration;

/// A stall shows here before the server's heartbeat is overdue.
const STALL_SUSPECTED: Duration = Duration::from_millis(1500);

/// The heartbeats that a stall has delayed arrive within this time after its end.
const RECOVERY: Duration = Duration::from_secs(4);

impl Probes {
    fn has_trouble(&self, now: Mono) -> bool {
        let pending = self.pending.map(|(_, since)| since);
        let mut stalls = pending.into_iter().chain(self.senders_still_since);
        self.latency.is_crawling() || stalls.any(|since| now.since(since) >= STALL_SUSPECTED)
    }
}

impl ServerHealth {
    /// Call it for each observation. Lag behind the only `writer` is real as long as that can commit.
    pub fn observe_peers(&mut self, writer: Option<NodeId>, now: Mono) -> ProbedPeers {
        let is_well = |(node, it): (&NodeId, &Probes)| {
            *node != self.me && self.is_committing(*node, now) && !it.has_trouble(now)
        };
        let has_healthy_peer = self.servers.iter().any(is_well);
        let writer =
            writer.filter(|it| self.sickness(*it, now).is_none_or(|(it, _)| !it.is_stall()));
        let mut peers = ProbedPeers::default();
        for (node, probes) in &mut self.servers {
            if has_healthy_peer && probes.has_trouble(now) && writer != Some(*node) {
                probes.faltered_at = Some(now);
            }
            if probes
                .faltered_at
                .is_some_and(|at| now.since(at) < RECOVERY)
            {
                peers.faltering.insert(*node);
            }
            if probes.latency.is_crawling() {
                peers.crawling.insert(*node);
            }
        }
        peers
    }
}
