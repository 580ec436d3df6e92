//! Gives the protocol in `pgaa_core::join` this node's server, its clock, and the other members' agents. Makes no choices.

use super::{Joiner, copy, join_failure, read_server_facts, replacement, resync};
use crate::rows::check::{Departure, judge_before_departure};
use crate::schema::{failed_statement, order};
use futures_util::FutureExt;
use log::{debug, info};
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::JoinPhase;
use pgaa_core::cluster::record::NodeRecord;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{DataEpoch, Lsn, NodeId, Ordinal, pglogical_node_name};
use pgaa_core::join::{
    CallError, ExportDisk, Forward, JoinFailure, JoinHost, JoinLeaseRequest, JoinProblem,
    JoinResult, LeaseAnswer, OtherMember, ServerFacts, StepAnswer, StepRequest,
};
use pgaa_core::time::Mono;
use pgaa_network::peer::PeerError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How long workers are given to start while pglogical's manager is woken.
const STARTED_WITHIN: Duration = Duration::from_secs(2);

fn call_error(error: &PeerError) -> CallError {
    let PeerError::Refused { refusal, .. } = error else {
        return CallError::Unreachable(error.to_string());
    };
    match refusal.code.as_str() {
        // During a rotation of the keys, a member can briefly refuse with "unproven".
        "later" | "late" | "unproven" => CallError::Slow(refusal.to_string()),
        "fenced" => CallError::Expired(refusal.to_string()),
        _ => CallError::Refused(refusal.to_string()),
    }
}

impl Joiner<'_> {
    fn dsn(&self, member: &OtherMember) -> JoinResult<String> {
        crate::local::providers::member_dsn(self.0, member.node, member.postgres)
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
        let roster = self.0.cluster.roster().map(Arc::unwrap_or_clone);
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

    /// If dead members are replaced automatically, a joiner that would take the place of `member` doesn't count it as down, and so waits
    /// for the replacement.
    ///
    /// A witness takes the place of another witness. A server takes the place of a member with its name or address, or of one that never
    /// finished joining.
    fn is_down(&self, member: NodeId, after: Duration) -> bool {
        let (now, node) = (self.now(), self.0);
        let takes_place = |roster: &Roster| {
            let is_alike = |it: &NodeRecord| {
                it.name == node.settings.node.name || Some(it.endpoints) == node.endpoints()
            };
            roster.is_witness(member) == self.is_witness()
                && (self.is_witness()
                    || roster
                        .record(member)
                        .is_none_or(|it| !it.joined || is_alike(it)))
        };
        let is_replaced = node.settings.policy.replace_after.is_some()
            && node.cluster.with_roster(takes_place) == Some(true);
        now.since(self.0.join.note_silence(member, now)) >= after && !is_replaced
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
        has_same_role && replacement::is_abandoned(self.0, member, 0).await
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
        pgaa_base::failpoint::reached(point).await;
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
            crate::cluster::membership::replace_member(&self.0.for_cluster, member).await;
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

    async fn is_snapshot_current(&self, source: &OtherMember) -> JoinResult<bool> {
        let planned = self
            .1
            .lock()
            .plan
            .as_ref()
            .map(|it| it.schema_changes.clone());
        let server =
            crate::local::providers::member_server(self.0, source.node).map_err(join_failure)?;
        Ok(planned == Some(server.schema_changes().await.map_err(join_failure)?))
    }

    async fn is_handed_over(&self, through: &str) -> JoinResult<bool> {
        self.0
            .postgres
            .copier
            .is_handed_over(through)
            .await
            .map_err(join_failure)
    }

    fn is_applying(&self) -> bool {
        self.0.server.last_facts().is_some_and(|facts| {
            facts
                .subscriptions
                .values()
                .any(|it| it.order.is_in_transaction)
        })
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
        let number = self.0.write_heartbeat().await.map_err(join_failure)?;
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

    fn export_disk(&self) -> JoinResult<ExportDisk> {
        resync::export_disk(self.0).map_err(join_failure)
    }

    async fn judge_conflicts(&self) -> JoinResult<()> {
        let node = &self.0.for_schema;
        failed_statement::keep_discarded(node)
            .await
            .map_err(join_failure)?;
        judge_before_departure(&node.for_rows, Departure::Resync)
            .await
            .map_err(join_failure)
    }

    async fn export(&self) -> JoinResult<()> {
        resync::export_database(self.0).await.map_err(join_failure)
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
