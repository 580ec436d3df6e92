//! The world of a joiner, for the protocol in `pgaa_core::join`: its own server, the clock, and
//! the other members' agents. Makes no choices.

mod copy;
pub mod lease;
pub mod replacement;
mod resync;

pub use resync::list_exports;

use super::schema::{failed_statement, order};
use super::state::context::JoinContext;
use crate::events::EventKind;
use crate::peer::PeerError;
use crate::postgres::{CopyPlan, Flush};
use futures_util::FutureExt;
use log::{debug, info};
use parking_lot::Mutex;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::JoinPhase;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::versions::join_obstacle;
use pgaa_core::ids::{DataEpoch, Lsn, NodeId, Ordinal, pglogical_node_name};
use pgaa_core::join::{
    CallError, Forward, JoinFailure, JoinHost, JoinLeaseRequest, JoinProblem, JoinResult,
    LeaseAnswer, OtherMember, ServerFacts, StepAnswer, StepRequest, attempt_join,
};
use pgaa_core::status::Progress;
use pgaa_core::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// The pause between two attempts to resynchronise.
const RESYNC_PAUSE: Duration = Duration::from_secs(20);

/// The same after a failed trial of the source's structure, which has disconnected the clients.
const PAUSE_AFTER_TRIAL: Duration = Duration::from_secs(600);

/// A member that gives no lease for so long is down. One that restarts is back sooner.
const DOWN_AFTER: Duration = Duration::from_secs(10);

/// How long workers are given to start while pglogical's manager is woken.
const STARTED_WITHIN: Duration = Duration::from_secs(2);

/// Says that the plan wants this node to join.
pub fn request_join(node: &JoinContext) {
    node.join.request();
}

/// Requests that this member is resynchronised.
pub fn start_resync(node: &JoinContext) {
    node.join.request_resync();
}

/// Requests a new join of this quarantined node, whose operator has agreed to discard its data.
pub fn start_over(node: &JoinContext) {
    node.join.request_reinit();
}

/// How far the join has come, while there is one.
#[must_use]
pub fn current_progress(node: &JoinContext) -> Option<Progress> {
    node.join.progress().clone()
}

/// Joins whenever it is wanted. Runs until the task is dropped.
pub async fn run(node: Arc<JoinContext>) {
    let mut last = String::new();
    loop {
        node.join.requested().await;
        if node.join.take_reinit_request() {
            node.join.set_problems(Vec::new());
            // The database of a new data directory is still being prepared.
            while node.server.summary().epoch.is_none() {
                sleep(PAUSE).await;
            }
            if let Err(error) = resync::give_up(&node).await {
                let failure = join_failure(error);
                report_failure(&node, "this node stays quarantined", &failure, &mut last);
                continue;
            }
        }
        match node.cluster.lifecycle().stage {
            Stage::Founding | Stage::Joining(_) | Stage::Resyncing => {}
            Stage::Ready if node.join.take_resync_request() => {}
            Stage::Single | Stage::Ready | Stage::Leaving | Stage::Left => continue,
        }
        let outdated = node
            .cluster
            .with_roster(|roster| join_obstacle(roster, node.id()));
        let joiner = Joiner(&node, Mutex::default());
        let ended = match outdated.flatten() {
            Some(obstacle) => Err(JoinFailure(obstacle)),
            None => attempt_join(&joiner).await,
        };
        node.join.set_progress(None);
        match ended {
            Ok(()) => {
                last.clear();
                // This attempt has fulfilled the plan's requests.
                node.join.take_resync_request();
                node.join.set_failure(None);
                node.join.set_problems(Vec::new());
            }
            Err(failure) => {
                // A member that can't be resynchronised serves meanwhile, so its clients must not be blocked
                // repeatedly.
                if node.cluster.lifecycle().stage == Stage::Ready {
                    let what = "this node can't resynchronise now, and still accepts clients";
                    report_failure(&node, what, &failure, &mut last);
                    let has_failed_trial = joiner.1.lock().has_failed_trial;
                    sleep(if has_failed_trial {
                        PAUSE_AFTER_TRIAL
                    } else {
                        RESYNC_PAUSE
                    })
                    .await;
                    node.join.set_failure(None);
                    node.join.set_problems(Vec::new());
                } else {
                    let what = match copy::resumable_source(&node) {
                        Some(_) => "the join is interrupted, and resumes",
                        None => "joining starts over",
                    };
                    report_failure(&node, what, &failure, &mut last);
                    sleep(PAUSE).await;
                }
            }
        }
    }
}

/// Reports a failed attempt: once in the events, and in `status` for as long as it stays so.
fn report_failure(node: &JoinContext, what: &str, failure: &JoinFailure, last: &mut String) {
    let text = format!("{what}: {failure}");
    node.join.set_failure(Some(JoinProblem {
        text: text.clone(),
        command: "pgaa-agent events".to_owned(),
    }));
    if text != *last {
        node.record_event(EventKind::JoinFailed, text.clone());
        *last = text;
    }
}

/// Reads the local server's facts, as a joiner or as a member.
pub async fn read_server_facts(node: &JoinContext, joins: bool) -> anyhow::Result<ServerFacts> {
    let mut facts = node.postgres.copier.join_facts(joins).await?;
    let data_dir = &node.settings.postgres.data_dir;
    // A number that can't be had is no reason against a join.
    facts.free_bytes = nix::sys::statvfs::statvfs(data_dir)
        .ok()
        .map(|disk| disk.blocks_available().saturating_mul(disk.fragment_size()));
    Ok(facts)
}

/// One node that joins.
struct Joiner<'a>(&'a Arc<JoinContext>, Mutex<Attempt>);

/// The state that the steps of one attempt share.
#[derive(Default)]
struct Attempt {
    /// The plan of the copy, until the structure is here.
    plan: Option<CopyPlan>,
    has_failed_trial: bool,
}

fn join_failure(error: impl Into<anyhow::Error>) -> JoinFailure {
    JoinFailure(format!("{:#}", error.into()))
}

/// A refusal is final, but for one that says "later".
fn call_error(error: &PeerError) -> CallError {
    if let PeerError::Refused { refusal, .. } = error
        && refusal.code != "later"
    {
        return CallError::Refused(refusal.to_string());
    }
    CallError::Unreachable(error.to_string())
}

impl Joiner<'_> {
    fn dsn(&self, member: &OtherMember) -> JoinResult<String> {
        super::local::providers::member_dsn(self.0, member.node, member.postgres)
            .map_err(join_failure)
    }
}

impl JoinHost for Joiner<'_> {
    fn me(&self) -> NodeId {
        self.0.id()
    }

    fn epoch(&self) -> JoinResult<DataEpoch> {
        let epoch = self.0.server.summary().epoch;
        epoch.ok_or_else(|| JoinFailure::new("the database is not prepared"))
    }

    fn stage(&self) -> Stage {
        self.0.cluster.lifecycle().stage
    }

    fn enter(&self, phase: JoinPhase) -> JoinResult<()> {
        self.0
            .cluster
            .enter_stage(Stage::Joining(phase))
            .map_err(join_failure)?;
        info!("joining: {}", phase.label());
        if phase > JoinPhase::Copying {
            self.0.join.set_progress(None);
        }
        if phase >= JoinPhase::Linking {
            self.0.join.set_failure(None);
        }
        Ok(())
    }

    fn roster(&self) -> JoinResult<Roster> {
        let roster = self.0.cluster.roster();
        roster.ok_or_else(|| JoinFailure::new("this node is in no cluster"))
    }

    fn merge(&self, theirs: &Roster) -> JoinResult<()> {
        let merged = self.0.cluster.merge(theirs, self.0.clocks.now());
        merged.map(|_| ()).map_err(join_failure)
    }

    fn take_ordinal(&self, free: Ordinal) -> JoinResult<()> {
        let taken = self
            .0
            .cluster
            .update_lifecycle(|lifecycle| lifecycle.ordinal = Some(free));
        taken.map(|_| ()).map_err(join_failure)
    }

    fn ordinal(&self) -> Option<Ordinal> {
        self.0.cluster.lifecycle().ordinal
    }

    fn reach(&self) -> BTreeMap<NodeId, Reach> {
        self.0.cluster.reach(self.0.clocks.mono())
    }

    fn round_trip(&self, member: NodeId) -> Option<Duration> {
        let (report, me) = (self.0.status(), self.me());
        let measured = report
            .clock
            .rows
            .iter()
            .find(|row| (row.from, row.to) == (me, member))?;
        Some(Duration::from_micros(measured.round_trip_us))
    }

    fn is_witness(&self) -> bool {
        self.0.settings.policy.is_witness
    }

    /// Where dead members are replaced, a new machine waits for that.
    fn is_down(&self, member: NodeId) -> bool {
        let now = self.now();
        let is_replaced = self.0.settings.policy.replace_after.is_some()
            && self.0.cluster.with_roster(|it| it.is_witness(member)) == Some(self.is_witness());
        now.since(self.0.join.note_silence(member, now)) >= DOWN_AFTER && !is_replaced
    }

    fn absent(&self) -> BTreeSet<NodeId> {
        self.0.cluster.lifecycle().joined_without
    }

    fn set_absent(&self, members: BTreeSet<NodeId>) -> JoinResult<()> {
        let stored = self
            .0
            .cluster
            .update_lifecycle(|lifecycle| lifecycle.joined_without = members);
        stored.map(drop).map_err(join_failure)
    }

    fn replaces(&self) -> Option<String> {
        self.0.settings.node.replaces.clone()
    }

    async fn is_abandoned(&self, member: NodeId) -> bool {
        let has_same_role = self
            .0
            .cluster
            .with_roster(|roster| roster.is_witness(member))
            == Some(self.is_witness());
        has_same_role && replacement::is_abandoned(self.0, member).await
    }

    fn show(&self, problems: Vec<JoinProblem>) {
        self.0.join.set_problems(problems);
    }

    fn remark(&self, remark: JoinProblem) {
        let text = format!("{}; {}", remark.text, remark.command);
        self.0.record_event(EventKind::JoinRemark, text);
    }

    fn now(&self) -> Mono {
        self.0.clocks.mono()
    }

    async fn sleep(&self, time: Duration) {
        sleep(time).await;
    }

    async fn reached(&self, point: &'static str) {
        debug!("joining: {point}");
        crate::failpoint::reached(point).await;
    }

    async fn lease(
        &self,
        (member, address): (NodeId, SocketAddr),
        request: JoinLeaseRequest,
    ) -> Result<LeaseAnswer, CallError> {
        let answer = self.0.peers.lease(member, address, request).await;
        if answer.is_ok() {
            self.0.join.note_answer(member);
        }
        answer.map_err(|error| call_error(&error))
    }

    async fn step(
        &self,
        (member, address): (NodeId, SocketAddr),
        request: StepRequest,
    ) -> Result<StepAnswer, CallError> {
        let began = self.0.clocks.mono();
        let what = format!("{:?}", request.step);
        let answer = self.0.peers.join_step(member, address, request).await;
        let took = self.0.clocks.mono().since(began);
        debug!("joining: {took:?} for {} on {}", what, member.short());
        answer.map_err(|error| call_error(&error))
    }

    async fn forget(&self, member: NodeId) -> JoinResult<()> {
        let forgotten =
            super::cluster::membership::replace_member(&self.0.for_cluster, member).await;
        let reported = forgotten.map_err(join_failure)?;
        self.0.record_event(EventKind::Replaced, reported);
        Ok(())
    }

    async fn facts(&self) -> JoinResult<ServerFacts> {
        read_server_facts(self.0, true).await.map_err(join_failure)
    }

    async fn clear(&self) -> JoinResult<()> {
        self.0
            .postgres
            .copier
            .drop_all_edges()
            .await
            .map_err(join_failure)?;
        order::start_over(&self.0.for_schema)
            .await
            .map_err(join_failure)
    }

    fn given_up(&self) -> bool {
        self.0.cluster.lifecycle().renew
    }

    async fn renew(&self) -> JoinResult<()> {
        resync::begin_new_epoch(self.0).await.map_err(join_failure)
    }

    async fn export_snapshot(&self, source: &OtherMember) -> JoinResult<String> {
        let plan = copy::plan_copy(self.0, source)
            .await
            .map_err(join_failure)?;
        Ok(self.1.lock().plan.insert(plan).snapshot.clone())
    }

    async fn copy_structure(&self, source: &OtherMember, dump: Option<Vec<u8>>) -> JoinResult<()> {
        let plan = self
            .1
            .lock()
            .plan
            .take()
            .ok_or_else(|| JoinFailure::new("the copy has no snapshot"))?;
        copy::copy_structure(self.0, source, plan, dump)
            .await
            .map_err(join_failure)
    }

    async fn copy(&self, _source: &OtherMember) -> JoinResult<Lsn> {
        copy::complete_copy(self.0).await.map_err(join_failure)
    }

    fn resumable(&self) -> Option<NodeId> {
        copy::resumable_source(self.0)
    }

    fn discard_copy(&self) -> JoinResult<()> {
        copy::discard_checkpoint(self.0).map_err(join_failure)
    }

    async fn copy_positions(&self, source: &OtherMember) -> JoinResult<()> {
        copy::copy_sequence_positions(self.0, source)
            .await
            .map_err(join_failure)
    }

    async fn try_extensions(
        &self,
        names: &BTreeSet<String>,
    ) -> JoinResult<BTreeMap<String, String>> {
        self.0
            .postgres
            .copier
            .try_extensions(names)
            .await
            .map_err(join_failure)
    }

    async fn try_structure(&self, source: &OtherMember) -> JoinResult<Option<String>> {
        let obstacle = copy::try_structure(self.0, source)
            .await
            .map_err(join_failure)?;
        self.1.lock().has_failed_trial = obstacle.is_some();
        Ok(obstacle)
    }

    async fn subscribe(&self, name: &str, to: &OtherMember, forward: Forward) -> JoinResult<()> {
        let dsn = self.dsn(to)?;
        let sql = &self.0.postgres;
        let provider = pglogical_node_name(to.node, to.epoch);
        let made = sql
            .replication
            .create_subscription_disabled(name, &provider, &dsn, forward);
        made.await.map(|_| ()).map_err(join_failure)
    }

    async fn start(&self, name: &str, at: Lsn) -> JoinResult<()> {
        let sql = &self.0.postgres;
        // It runs already if the join was interrupted while it caught up.
        sql.replication
            .disable(&[name])
            .await
            .map_err(join_failure)?;
        sql.copier
            .wait_until_stopped(name)
            .await
            .map_err(join_failure)?;
        sql.replication
            .enable_at(name, at)
            .await
            .map_err(join_failure)?;
        let started = sql.replication.start_workers(&[name], STARTED_WITHIN).await;
        started.map(|_| ()).map_err(join_failure)
    }

    async fn revive(&self, names: &[String]) -> JoinResult<()> {
        let sql = &self.0.postgres;
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        for missing in sql
            .replication
            .wake_workers(&names)
            .await
            .map_err(join_failure)?
        {
            sql.replication
                .reconnect(&missing)
                .await
                .map_err(join_failure)?;
        }
        Ok(())
    }

    async fn stop(&self, name: &str) -> JoinResult<Lsn> {
        let sql = &self.0.postgres;
        sql.replication
            .disable(&[name])
            .await
            .map_err(join_failure)?;
        sql.copier
            .wait_until_stopped(name)
            .await
            .map_err(join_failure)?;
        sql.copier.origin_progress(name).await.map_err(join_failure)
    }

    async fn origins(&self) -> JoinResult<BTreeMap<String, Lsn>> {
        self.0
            .postgres
            .copier
            .applied_origins()
            .await
            .map_err(join_failure)
    }

    async fn hand_over(
        &self,
        through: &str,
        starts: &BTreeMap<String, Lsn>,
        relayed: &BTreeSet<String>,
    ) -> JoinResult<()> {
        let sql = &self.0.postgres;
        sql.copier
            .hand_over(through, starts, relayed)
            .await
            .map_err(join_failure)?;
        let streams: Vec<&str> = starts
            .keys()
            .filter(|name| !relayed.contains(*name))
            .map(String::as_str)
            .chain([through])
            .collect();
        let started = sql
            .replication
            .start_workers(&streams, STARTED_WITHIN)
            .await;
        started.map(|_| ()).map_err(join_failure)
    }

    async fn heartbeats(&self) -> JoinResult<BTreeMap<NodeId, (DataEpoch, u64)>> {
        self.0
            .postgres
            .copier
            .heartbeats()
            .await
            .map_err(join_failure)
    }

    async fn adopt_tables(&self, tables: BTreeSet<String>) -> JoinResult<()> {
        let names: Vec<&str> = tables.iter().map(String::as_str).collect();
        self.0
            .postgres
            .tables
            .adopt_tables(&names)
            .await
            .map_err(join_failure)?;
        self.0
            .postgres
            .ddl
            .note_owners()
            .await
            .map_err(join_failure)?;
        self.0
            .postgres
            .ddl
            .take_own_ranges()
            .await
            .map_err(join_failure)
    }

    fn wanted_source(&self) -> Option<NodeId> {
        failed_statement::resync_source(self.0)
    }

    fn has_diverged(&self) -> bool {
        let facts = self.0.server.last_facts();
        order::has_diverged(&self.0.for_schema)
            || facts.is_some_and(|facts| facts.subscriptions.values().any(|it| it.order.has_gap))
    }

    fn resync(&self) -> JoinResult<()> {
        self.0
            .cluster
            .enter_stage(Stage::Resyncing)
            .map_err(join_failure)?;
        let text = "this node lacks changes of another one, or its schema has diverged: client connections are \
             blocked, and the node resynchronises as soon as the others have all that they can apply of its changes";
        self.0.record_event(EventKind::Resyncing, text);
        Ok(())
    }

    fn reopen(&self) -> JoinResult<()> {
        let ready = self.0.cluster.enter_stage(Stage::Ready);
        ready.map(|_| ()).map_err(join_failure)
    }

    async fn block_applications(&self) -> JoinResult<()> {
        resync::block_applications(self.0)
            .await
            .map_err(join_failure)
    }

    async fn fence(&self) -> JoinResult<(u64, Lsn)> {
        let number = self
            .0
            .write_heartbeat(Flush::Now)
            .await
            .map_err(join_failure)?;
        let position = self
            .0
            .postgres
            .copier
            .insert_position()
            .await
            .map_err(join_failure)?;
        Ok((number, position))
    }

    async fn confirmed(&self, member: &OtherMember) -> JoinResult<Option<Lsn>> {
        let confirmed = resync::confirmed_position(self.0, (member.node, member.epoch)).await;
        confirmed.map_err(join_failure)
    }

    async fn export(&self) -> JoinResult<()> {
        resync::export_database(self.0)
            .await
            .map_err(join_failure)?;
        failed_statement::keep_discarded(&self.0.for_schema)
            .await
            .map_err(join_failure)
    }

    async fn export_unsent(&self, member: &OtherMember) -> JoinResult<()> {
        let exported = resync::export_unsent(self.0, (member.node, member.epoch)).await;
        exported.map_err(join_failure)
    }

    async fn linked(&self) {
        // A request for an earlier attempt doesn't count: the plan repeats it.
        let _ = self.0.join.linked().now_or_never();
        while self.stage() != Stage::Ready {
            tokio::select! {
                () = self.0.join.linked() => return,
                () = sleep(Duration::from_millis(200)) => {}
            }
        }
    }

    async fn ready(&self) {
        while self.stage() != Stage::Ready {
            sleep(Duration::from_millis(20)).await;
        }
    }
}
