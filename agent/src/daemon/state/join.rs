//! This node's own join, and the lease that it has given to another node's.

use pgaa_core::join::JoinProblem;
use pgaa_core::status::Progress;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::futures::Notified;
use tokio::sync::watch::Ref;
use tokio::sync::{Notify, watch};

#[derive(Default)]
pub struct JoinState {
    /// Set when the plan wants this member to be resynchronised.
    resync_requested: AtomicBool,
    /// Set when `node reinit` is requested.
    reinit_requested: AtomicBool,
    problems: watch::Sender<Vec<JoinProblem>>,
    progress: watch::Sender<Option<Progress>>,
    /// Notified when the plan wants this node to join.
    requested: Notify,
    /// Notified when every edge of a joiner replicates in both directions.
    linked: Notify,
}

impl JoinState {
    pub fn request_resync(&self) {
        self.resync_requested.store(true, Ordering::Relaxed);
        self.request();
    }

    pub fn take_resync_request(&self) -> bool {
        self.resync_requested.swap(false, Ordering::Relaxed)
    }

    pub fn request_reinit(&self) {
        self.reinit_requested.store(true, Ordering::Relaxed);
        self.request();
    }

    pub fn take_reinit_request(&self) -> bool {
        self.reinit_requested.swap(false, Ordering::Relaxed)
    }

    /// What blocks the join.
    pub fn problems(&self) -> Ref<'_, Vec<JoinProblem>> {
        self.problems.borrow()
    }

    pub fn set_problems(&self, problems: Vec<JoinProblem>) {
        self.problems.send_replace(problems);
    }

    pub fn update_problems(&self, update: impl FnOnce(&mut Vec<JoinProblem>) -> bool) -> bool {
        self.problems.send_if_modified(update)
    }

    /// How far the join has come, while there is one.
    pub fn progress(&self) -> Ref<'_, Option<Progress>> {
        self.progress.borrow()
    }

    pub fn set_progress(&self, progress: Option<Progress>) {
        self.progress.send_replace(progress);
    }

    pub fn request(&self) {
        self.requested.notify_one();
    }

    pub fn requested(&self) -> Notified<'_> {
        self.requested.notified()
    }

    pub fn notify_linked(&self) {
        self.linked.notify_one();
    }

    pub fn linked(&self) -> Notified<'_> {
        self.linked.notified()
    }
}
