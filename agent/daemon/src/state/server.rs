//! The last observation of the local server, for tasks that don't query it themselves.

use parking_lot::Mutex;
use pgaa_core::founding::DataHeld;
use pgaa_core::ids::DataEpoch;
use pgaa_core::observed::PostgresFacts;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::sync::watch::Ref;

/// A summary of the last observation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LocalFacts {
    /// The epoch of the database, once minted.
    pub epoch: Option<DataEpoch>,
    /// PostgreSQL's system identifier.
    pub system_identifier: u64,
    /// Does it hold rows?
    pub data: DataHeld,
}

#[derive(Default)]
pub struct ServerState {
    /// The last successful observation of the local server.
    facts: Mutex<Option<Arc<PostgresFacts>>>,
    /// The series of this agent's heartbeats; 0 until it has observed and published its slots.
    series: AtomicU64,
    outages: AtomicU64,
    summary: watch::Sender<LocalFacts>,
    migrated: watch::Sender<bool>,
    forming: watch::Sender<bool>,
    idle: watch::Sender<bool>,
    /// See [`pgaa_core::reconcile::overload`].
    pub poll_pause: Mutex<Duration>,
}

impl ServerState {
    /// The state for a node that has no server.
    #[must_use]
    pub fn of_witness() -> ServerState {
        let summary = LocalFacts {
            epoch: Some(DataEpoch::WITNESS),
            system_identifier: 0,
            data: DataHeld::Empty,
        };
        ServerState {
            summary: watch::Sender::new(summary),
            ..ServerState::default()
        }
    }

    /// The last successful observation of the local server.
    #[must_use]
    pub fn last_facts(&self) -> Option<Arc<PostgresFacts>> {
        self.facts.lock().clone()
    }

    /// How many observations of the local server have failed.
    #[must_use]
    pub fn outages(&self) -> u64 {
        self.outages.load(Ordering::Relaxed)
    }

    pub fn note_outage(&self) {
        self.outages.fetch_add(1, Ordering::Relaxed);
    }

    /// Keeps an observation. Returns whether its summary has changed.
    pub fn remember(&self, facts: &PostgresFacts) -> bool {
        let data = if facts.has_rows {
            DataHeld::Rows
        } else {
            DataHeld::Empty
        };
        let local = LocalFacts {
            epoch: facts.epoch,
            system_identifier: facts.system_identifier,
            data: if facts.epoch.is_some() {
                data
            } else {
                DataHeld::Unknown
            },
        };
        let changed = self.summary.send_if_modified(|known| {
            let changed = *known != local;
            *known = local;
            changed
        });
        let mut kept = self.facts.lock();
        if kept.as_deref() != Some(facts) {
            *kept = Some(Arc::new(facts.clone()));
        }
        changed
    }

    pub fn series(&self) -> u64 {
        self.series.load(Ordering::Acquire)
    }

    pub fn set_series(&self, series: u64) {
        self.series.store(series, Ordering::Release);
    }

    /// A summary of the last observation.
    pub fn summary(&self) -> Ref<'_, LocalFacts> {
        self.summary.borrow()
    }

    pub fn watch_summary(&self) -> watch::Receiver<LocalFacts> {
        self.summary.subscribe()
    }

    /// Is the schema pgaa as this agent needs it?
    pub fn migrated(&self) -> Ref<'_, bool> {
        self.migrated.borrow()
    }

    pub fn watch_migrated(&self) -> watch::Receiver<bool> {
        self.migrated.subscribe()
    }

    pub fn set_migrated(&self, migrated: bool) {
        self.migrated.send_replace(migrated);
    }

    /// Is the node idle, by [`pgaa_core::reconcile::idle`]?
    pub fn watch_idle(&self) -> watch::Receiver<bool> {
        self.idle.subscribe()
    }

    pub fn set_idle(&self, idle: bool) {
        self.idle
            .send_if_modified(|was| std::mem::replace(was, idle) != idle);
    }

    /// Are edges being made, here or elsewhere, so that somebody waits for heartbeats?
    pub fn watch_forming(&self) -> watch::Receiver<bool> {
        self.forming.subscribe()
    }

    pub fn update_forming(&self, update: impl FnOnce(&mut bool) -> bool) -> bool {
        self.forming.send_if_modified(update)
    }
}
