//! What this node knows of the load balancers that ask it, and what they are told while applications move to
//! other nodes.

use parking_lot::Mutex;
use pgaa_core::status::StatusReport;
use pgaa_core::time::Mono;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// What `network.probes` answers from.
#[derive(Debug, Clone, Default)]
pub enum ProbeAnswer {
    /// The last report.
    #[default]
    Now,
    /// The report from before the applications began to move: another node has to say yes first.
    Before(Arc<StatusReport>),
    /// No new connections here. Those that are open may stay.
    Avoid,
}

/// Shared between the node and what answers for it.
#[derive(Debug, Default)]
pub struct Balancers {
    asked: AtomicU64,
    told: Mutex<ProbeAnswer>,
}

impl Balancers {
    /// One of them asks.
    pub fn note(&self, now: Mono) {
        // 0 stands for never.
        self.asked.store(now.0.max(1), Ordering::Relaxed);
    }

    /// Has one of them asked within this time?
    #[must_use]
    pub fn asked_within(&self, time: Duration, now: Mono) -> bool {
        let last = self.asked.load(Ordering::Relaxed);
        last > 0 && now.since(Mono(last)) <= time
    }

    /// What they are told from now on.
    pub fn tell(&self, told: ProbeAnswer) {
        *self.told.lock() = told;
    }

    /// What they are told.
    #[must_use]
    pub fn told(&self) -> ProbeAnswer {
        self.told.lock().clone()
    }
}
