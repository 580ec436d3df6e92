//! Tracks load balancers' probes, and overrides their answers during a drain.

use parking_lot::Mutex;
use pgaa_core::status::{EnforcedFor, StatusReport};
use pgaa_core::time::Mono;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The source of the answers on `network.probes`.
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
    probed_at: AtomicU64,
    server_well_at: AtomicU64,
    answer: Mutex<ProbeAnswer>,
}

impl Balancers {
    /// One of them asks.
    pub fn note_probe(&self, now: Mono) {
        // 0 stands for never.
        self.probed_at.store(now.0.max(1), Ordering::Relaxed);
    }

    /// Has one of them asked within this time?
    #[must_use]
    pub fn probed_within(&self, time: Duration, now: Mono) -> bool {
        let last = self.probed_at.load(Ordering::Relaxed);
        last > 0 && now.since(Mono(last)) <= time
    }

    /// The local server has passed a probe.
    pub fn note_server_well(&self, now: Mono) {
        self.server_well_at.store(now.0, Ordering::Relaxed);
    }

    /// The age of the last sign that the node serves: a report of this age, or a probe. So a long step of the loop ends no session.
    #[must_use]
    pub fn readiness_age(&self, report_age: Duration, now: Mono) -> Duration {
        report_age.min(now.since(Mono(self.server_well_at.load(Ordering::Relaxed))))
    }

    /// The same for the home. Without a lease, only the loop notices that another node has taken over.
    #[must_use]
    pub fn home_age(&self, report: &StatusReport, report_age: Duration, now: Mono) -> Duration {
        if report.home.enforced_for == EnforcedFor::Nobody {
            report_age
        } else {
            self.readiness_age(report_age, now)
        }
    }

    /// Sets the source of later answers.
    pub fn set_answer(&self, answer: ProbeAnswer) {
        *self.answer.lock() = answer;
    }

    /// The current source of the answers.
    #[must_use]
    pub fn answer(&self) -> ProbeAnswer {
        self.answer.lock().clone()
    }
}
