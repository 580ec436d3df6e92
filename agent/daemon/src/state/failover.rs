//! The shared state that tells where applications write, and whom commits wait for.

use super::homes::HomesState;
use super::last_answers::LastAnswers;
use pgaa_core::failover::durability::DurabilityReport;
use pgaa_core::failover::sickness::HealthTable;
use pgaa_core::failover::turns::Turns;
use pgaa_core::finding::Finding;
use pgaa_core::ids::NodeId;
use pgaa_core::replication::flow::FlowReport;
use pgaa_core::replication::locks::LocksReport;
use pgaa_network::telemetry::Balancers;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use tokio::sync::watch::Ref;

pub struct FailoverState {
    /// The health of all servers.
    pub health: parking_lot::Mutex<HealthTable>,
    /// The members whose PostgreSQL port has accepted a connection that is still open.
    pub open_ports: parking_lot::Mutex<BTreeSet<NodeId>>,
    /// The load balancers' probes, and the answer that they get.
    pub balancers: Arc<Balancers>,
    /// The members that answer right now.
    pub answers: LastAnswers,
    /// The homes that no lease enforces.
    pub homes: Arc<HomesState>,
    /// This node's place in the queue of members that want to stop their servers.
    pub turns: parking_lot::Mutex<Turns>,
    /// Held while applications are moved to other nodes.
    drain: tokio::sync::Mutex<()>,
    durability: watch::Sender<Option<DurabilityReport>>,
    flow: watch::Sender<(FlowReport, Vec<Finding>)>,
    locks: watch::Sender<(Option<LocksReport>, Vec<Finding>)>,
    draining: watch::Sender<Option<&'static str>>,
    is_retired: AtomicBool,
}

impl FailoverState {
    pub fn new(health: HealthTable, homes: Arc<HomesState>) -> FailoverState {
        FailoverState {
            health: health.into(),
            balancers: Arc::new(Balancers::new(Arc::clone(&homes.keeper))),
            homes,
            open_ports: parking_lot::Mutex::default(),
            answers: LastAnswers::default(),
            turns: parking_lot::Mutex::default(),
            drain: tokio::sync::Mutex::default(),
            durability: watch::Sender::default(),
            flow: watch::Sender::default(),
            locks: watch::Sender::default(),
            draining: watch::Sender::default(),
            is_retired: AtomicBool::default(),
        }
    }

    pub async fn lock_drain(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.drain.lock().await
    }

    /// How many nodes have a commit before it returns, where more than one should.
    pub fn durability(&self) -> Ref<'_, Option<DurabilityReport>> {
        self.durability.borrow()
    }

    pub fn replace_durability(
        &self,
        durability: Option<DurabilityReport>,
    ) -> Option<DurabilityReport> {
        self.durability.send_replace(durability)
    }

    /// The delay of commits, and the findings of flow control.
    pub fn flow(&self) -> Ref<'_, (FlowReport, Vec<Finding>)> {
        self.flow.borrow()
    }

    pub fn set_flow(&self, report: FlowReport, findings: Vec<Finding>) {
        self.flow.send_replace((report, findings));
    }

    /// The state of the row locks, and their findings.
    pub fn locks(&self) -> Ref<'_, (Option<LocksReport>, Vec<Finding>)> {
        self.locks.borrow()
    }

    pub fn set_locks(&self, report: Option<LocksReport>, findings: Vec<Finding>) {
        self.locks.send_replace((report, findings));
    }

    /// The reason why this node is draining, if it is.
    pub fn draining(&self) -> Ref<'_, Option<&'static str>> {
        self.draining.borrow()
    }

    pub fn set_draining(&self, draining: Option<&'static str>) {
        self.draining.send_replace(draining);
    }

    /// Has the drain ceased to wait for a successor?
    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub fn set_retired(&self, is_retired: bool) {
        self.is_retired.store(is_retired, Ordering::Relaxed);
    }
}
