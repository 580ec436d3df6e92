//! This member's vote on the home, and what it knows of the lease.

use crate::durable::{self, DiskMutex, DurableError};
use log::warn;
use parking_lot::Mutex;
use pgaa_core::failover::home_lease::{HomeLeaseView, Readiness, Vote, Voter};
use pgaa_core::ids::NodeId;
use pgaa_core::time::Mono;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tokio::sync::{Notify, watch};

pub struct HomeLeaseState {
    path: PathBuf,
    floor_path: PathBuf,
    voter: DiskMutex<Voter>,
    vote: watch::Sender<Vote>,
    /// The lease's view, with the time at which its home last changed.
    view: watch::Sender<(HomeLeaseView, Mono)>,
    readiness: Mutex<Readiness>,
    /// Members whose last answer was that they have another `[writes]`. Their servers take writes without their agents.
    other_mode: Mutex<BTreeSet<NodeId>>,
    woken: Notify,
}

impl HomeLeaseState {
    pub fn open(state_dir: &Path, me: NodeId, now: Mono) -> Result<Self, DurableError> {
        let path = state_dir.join("home-vote.json");
        let vote = durable::read_json(&path)?.unwrap_or_default();
        let floor_path = state_dir.join("home-floor.json");
        let floor = durable::read_json(&floor_path)?;
        Ok(Self {
            path,
            floor_path,
            voter: DiskMutex::new(Voter::restore(vote, floor, me, now)),
            vote: watch::Sender::new(vote),
            view: watch::Sender::new((HomeLeaseView::default(), now)),
            readiness: Mutex::default(),
            other_mode: Mutex::default(),
            woken: Notify::new(),
        })
    }

    /// A changed vote is on disk when this returns. If it can't be stored, nothing changes.
    pub fn change_voter<T>(&self, change: impl FnOnce(&mut Voter) -> T) -> Option<T> {
        let mut voter = self.voter.lock();
        let mut changed = *voter;
        let result = change(&mut changed);
        if changed.floor() != voter.floor() {
            let stored = durable::write_json(&self.floor_path, &changed.floor());
            stored
                .inspect_err(|error| {
                    warn!("this node can't store what the next home must have: {error}")
                })
                .ok()?;
        }
        if changed.vote() != voter.vote() {
            let stored = durable::write_json(&self.path, &changed.vote());
            stored
                .inspect_err(|error| warn!("this node can't vote for a home: {error}"))
                .ok()?;
            self.vote.send_replace(changed.vote());
        }
        *voter = changed;
        Some(result)
    }

    pub fn watch_vote(&self) -> watch::Receiver<Vote> {
        self.vote.subscribe()
    }

    pub fn view(&self) -> (HomeLeaseView, Mono) {
        *self.view.borrow()
    }

    pub fn watch_view(&self) -> watch::Receiver<(HomeLeaseView, Mono)> {
        self.view.subscribe()
    }

    pub fn update_view(&self, now: Mono, change: impl FnOnce(&mut HomeLeaseView)) -> bool {
        self.view.send_if_modified(|(view, since)| {
            let before = *view;
            change(view);
            if view.home != before.home {
                *since = now;
            }
            *view != before
        })
    }

    pub fn readiness(&self) -> Readiness {
        *self.readiness.lock()
    }

    pub fn set_readiness(&self, readiness: Readiness) {
        if std::mem::replace(&mut *self.readiness.lock(), readiness) != readiness {
            self.wake();
        }
    }

    pub fn has_other_mode(&self, member: NodeId) -> bool {
        self.other_mode.lock().contains(&member)
    }

    pub fn set_other_mode(&self, member: NodeId, differs: bool) {
        let mut members = self.other_mode.lock();
        members.remove(&member);
        members.extend(differs.then_some(member));
    }

    pub fn wake(&self) {
        self.woken.notify_one();
    }

    pub async fn woken(&self) {
        self.woken.notified().await;
    }
}
