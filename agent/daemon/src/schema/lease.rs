//! Gets the schema lease when a transaction of this node needs it, and gives it back (see
//! `pgaa_core::schema::lease::client`, which decides).
//!
//! At rest it waits for its session to end and costs nothing. After an error it starts over by what
//! the database shows.

use super::announce::announce_commits;
use super::order::{catch_up, is_absent};
use super::report::in_words;
use crate::state::context::SchemaContext;
use crate::state::schema_votes::{answer_request, voting_members, waived_members};
use log::{debug, warn};
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::record::NodeRecord;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::{NodeId, Ordinal};
use pgaa_core::schema::lease::client::{
    FoundLease, LeaseAction, LeaseClient, LeaseObservation, LeaseVoters,
};
use pgaa_core::schema::lease::voter::Voter;
use pgaa_core::schema::lease::{RequestKind, SchemaRequest, SchemaResponse, Term};
use pgaa_core::time::Mono;
use pgaa_postgres::LeaseListener;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// The delay before the next attempt after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// The interval at which waiting sessions get the reason.
const REPORT_PERIOD: Duration = Duration::from_secs(3);

/// An answer that has arrived: of whom, to the question for which lease, and when that was asked.
type VoteReply = (NodeId, (Term, Mono), SchemaResponse);

/// Are schema changes of a node in this stage replicated?
#[must_use]
pub fn replicates_schema(stage: Stage) -> bool {
    match stage {
        Stage::Ready | Stage::Resyncing | Stage::Leaving => true,
        Stage::Single | Stage::Founding | Stage::Joining(_) | Stage::Left => false,
    }
}

/// Runs for ever.
pub async fn run(node: Arc<SchemaContext>) {
    let mut migrated = node.server.watch_migrated();
    let mut last = String::new();
    let mut joins = false;
    loop {
        if migrated.wait_for(|migrated| *migrated).await.is_err() {
            return;
        }
        let Err(error) = serve_stage(&node, &mut joins).await else {
            continue;
        };
        node.schema.votes.set_able(false);
        node.schema.votes.obstacle.send_replace(None);
        let text = format!("{error:#}");
        if text != last {
            warn!("the schema can't be changed on this node now: {text}");
            last = text;
        }
        sleep(PAUSE).await;
    }
}

/// Ends when the stage or the ordinal of this node has changed. `joins` is set from the beginning of a join until its end is handled.
async fn serve_stage(node: &Arc<SchemaContext>, joins: &mut bool) -> anyhow::Result<()> {
    let mut stage = node.cluster.stage.subscribe();
    let replicated = replicates_schema(*stage.borrow_and_update());
    let ordinal = node.cluster.lifecycle().ordinal;
    if replicated {
        pgaa_base::failpoint::reached("ordinal_read").await;
    }
    node.postgres
        .ddl
        .replicate_schema(replicated, ordinal)
        .await?;
    if replicated && let Some(ordinal) = ordinal {
        supply_end_mark(node, ordinal, *joins).await?;
    }
    *joins = !replicated;
    let mut keeper = LeaseKeeper::start(node).await?;
    node.schema.votes.set_able(keeper.client.is_settled());
    let announcing = announce_commits(node, keeper.held.subscribe());
    let keeping = async {
        loop {
            keeper.run_once().await?;
        }
    };
    tokio::select! {
        failed = keeping, if replicated => failed,
        Err(error) = announcing => Err(error),
        changed = stage.changed() => Ok(changed?),
    }
}

struct LeaseKeeper<'a> {
    node: &'a Arc<SchemaContext>,
    client: LeaseClient,
    observation: LeaseObservation,
    uses: i64,
    held: watch::Sender<Option<Term>>,
    /// The last lease that transactions could use.
    opened: Term,
    /// See [`catch_up`].
    missed: Option<u64>,
    bell: Option<LeaseListener>,
    reported_at: Option<Mono>,
    answers: (mpsc::Sender<VoteReply>, mpsc::Receiver<VoteReply>),
}

/// The member data that the client needs.
pub(super) struct MemberContext {
    ordinal: Ordinal,
    members: BTreeSet<NodeId>,
    without: BTreeSet<NodeId>,
    followed: BTreeMap<NodeId, Ordinal>,
    reachable: BTreeMap<NodeId, Ordinal>,
}

impl MemberContext {
    pub(super) fn of(node: &SchemaContext) -> MemberContext {
        let mut members = voting_members(node);
        members.insert(node.id());
        let ordinals = node
            .cluster
            .with_roster(|roster| followed_members(roster, node.id()));
        let followed = ordinals.unwrap_or_default();
        let mut reachable = followed.clone();
        reachable.retain(|member, _| !is_absent(node, *member));
        MemberContext {
            ordinal: node.cluster.lifecycle().ordinal.unwrap_or(Ordinal(0)),
            members,
            without: waived_members(node),
            followed,
            reachable,
        }
    }

    pub(super) fn participants(&self, me: NodeId, voter: &Voter, now: Mono) -> LeaseVoters<'_> {
        LeaseVoters {
            ordinal: self.ordinal,
            members: &self.members,
            without: &self.without,
            followed: &self.followed,
            reachable: &self.reachable,
            newest: voter.granted().term,
            awaited: voter.is_awaited(me, now),
        }
    }
}

impl<'a> LeaseKeeper<'a> {
    async fn start(node: &'a Arc<SchemaContext>) -> anyhow::Result<LeaseKeeper<'a>> {
        let observation = node.postgres.ddl.observe_schema_lease(&[]).await?;
        let now = node.clocks.mono();
        node.schema
            .votes
            .with_voter(|voter| voter.note_last(observation.last));
        let open = observation.open_us.map(|left_us| FoundLease {
            term: observation.last,
            until: now.plus(Duration::from_micros(u64::try_from(left_us).unwrap_or(0))),
        });
        Ok(LeaseKeeper {
            node,
            client: LeaseClient::start(observation.last, open, now),
            observation: LeaseObservation::default(),
            uses: observation.uses,
            held: watch::Sender::new(None),
            opened: observation.last,
            missed: None,
            bell: None,
            reported_at: None,
            answers: mpsc::channel(64),
        })
    }

    /// Observes the lease, performs the due actions, and waits for the next event.
    async fn run_once(&mut self) -> anyhow::Result<()> {
        // While the end of a transaction was awaited nobody has listened, and without these the lease runs out.
        while let Ok((from, asked, answer)) = self.answers.1.try_recv() {
            self.client.note_answered(from, asked, answer);
        }
        let around = MemberContext::of(self.node);
        self.observe(&around).await?;
        let (me, now) = (self.node.id(), self.node.clocks.mono());
        let (participants, deeds) = self.node.schema.votes.with_voter(|voter| {
            let participants = around.participants(me, voter, now);
            let deeds = self.client.step(&self.observation, &participants, now);
            voter.note_last(self.client.last());
            (participants, deeds)
        });
        self.held.send_replace(self.client.held_term());
        let ended = deeds
            .iter()
            .any(|action| matches!(action, LeaseAction::End { .. }));
        for action in deeds {
            self.perform(action, &participants).await?;
        }
        self.node.schema.votes.set_able(self.client.is_settled());
        self.held.send_replace(self.client.held_term());
        self.publish_state().await?;
        let now = self.node.clocks.mono();
        let wake = self.client.next_wake(&self.observation, &participants, now);
        if ended {
            return Ok(());
        }
        if wake.is_none() && self.bell.is_none() {
            // Another observation catches a transaction that needed the lease before this.
            self.bell = Some(self.node.postgres.ddl.listen_for_lease_demand().await?);
            return Ok(());
        }
        self.await_event(wake.map(|wake| wake.since(now))).await;
        Ok(())
    }

    async fn observe(&mut self, around: &MemberContext) -> anyhow::Result<()> {
        let holders: Vec<Ordinal> = around.followed.values().copied().collect();
        let observation = self
            .node
            .postgres
            .ddl
            .observe_schema_lease(&holders)
            .await?;
        if observation.waiting && observation.open_us.is_none() {
            catch_up(self.node, &mut self.missed).await?;
        }
        self.observation = LeaseObservation {
            waiting: observation.waiting,
            used: observation.used || observation.uses != self.uses,
            marks: observation.marks,
            changes: observation.changes,
        };
        self.uses = observation.uses;
        Ok(())
    }

    async fn await_event(&mut self, time: Option<Duration>) {
        let timer = async {
            match time {
                Some(time) => sleep(time).await,
                None => std::future::pending().await,
            }
        };
        let bell = self.bell.as_ref();
        let rung = async {
            match bell {
                Some(bell) => bell.await_demand().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = timer => {}
            () = rung => {
                self.bell = None;
                // The whole server may have ended: then load balancers have to hear of it.
                self.node.cluster.changed.notify_one();
            }
            () = self.node.schema.votes.awaited.notified() => {}
            () = self.node.schema.votes.freed.notified() => self.client.note_release(),
            heard = self.answers.1.recv() => {
                let more = std::iter::from_fn(|| self.answers.1.try_recv().ok());
                for (from, asked, answer) in heard.into_iter().chain(more) {
                    self.client.note_answered(from, asked, answer);
                }
            }
        }
    }

    async fn perform(
        &mut self,
        action: LeaseAction,
        participants: &LeaseVoters<'_>,
    ) -> anyhow::Result<()> {
        let (node, sql) = (self.node, &self.node.postgres);
        match action {
            LeaseAction::Request(request) => self.send_request(&request),
            LeaseAction::Open { term, until } => {
                if std::mem::replace(&mut self.opened, term) != term {
                    sql.ddl.begin_schema_lease().await?;
                }
                let left = until.since(node.clocks.mono()).as_micros();
                let left_us = i64::try_from(left).unwrap_or(0);
                let until_us = node.clocks.wall_us().saturating_add(left_us);
                sql.ddl.open_schema_lease(term, until_us).await?;
            }
            LeaseAction::End { term, lost } => {
                if lost {
                    sql.ddl.end_schema_lease_sessions().await?;
                }
                if sql.ddl.end_schema_lease(node.id(), term).await? {
                    let given_back = self
                        .client
                        .note_ended(term, participants, node.clocks.mono());
                    if let LeaseAction::Request(request) = given_back {
                        self.send_request(&request);
                    }
                } else {
                    self.client.still_used(node.clocks.mono());
                }
                if lost {
                    let text = "the schema lease ran out, because too few members answered: the \
                                transactions that changed the schema were ended";
                    node.record_event(EventKind::SchemaLeaseLost, text);
                }
            }
        }
        Ok(())
    }

    /// Asks every member. The answers come to [`LeaseKeeper::await_event`].
    fn send_request(&self, request: &SchemaRequest) {
        let asked = (request.term, self.node.clocks.mono());
        for member in request.known.iter().copied() {
            let (node, request, heard) = (
                Arc::clone(self.node),
                request.clone(),
                self.answers.0.clone(),
            );
            tokio::spawn(async move {
                if let Some(answer) = vote_of(&node, member, &request).await
                    && !matches!(request.kind, RequestKind::Return { .. })
                {
                    // Nobody listens any more when the client has started over.
                    let _ = heard.send((member, asked, answer)).await;
                }
            });
        }
    }

    /// Tells those who wait why the lease does not come, and `status` who uses it.
    async fn publish_state(&mut self) -> anyhow::Result<()> {
        let (node, now) = (self.node, self.node.clocks.mono());
        let obstacle = self.client.obstacle().filter(|_| self.observation.waiting);
        node.schema.votes.obstacle.send_replace(obstacle.cloned());
        if self
            .reported_at
            .is_some_and(|reported_at| now.since(reported_at) < REPORT_PERIOD)
        {
            return Ok(());
        }
        if self.client.held_term().is_some() {
            self.reported_at = Some(now);
            node.schema
                .votes
                .set_users(node.postgres.ddl.schema_lease_users().await?);
        }
        if let (Some(obstacle), Some(roster)) = (obstacle, node.cluster.roster()) {
            self.reported_at = Some(now);
            let text = in_words(obstacle, &roster);
            node.postgres.ddl.note_schema_obstacle(&text).await?;
        }
        Ok(())
    }
}

pub(super) async fn vote_of(
    node: &Arc<SchemaContext>,
    member: NodeId,
    request: &SchemaRequest,
) -> Option<SchemaResponse> {
    if member == node.id() {
        let answer = answer_request(node, member, request).await;
        return answer
            .inspect_err(|error| warn!("this node can't vote on schema changes: {error}"))
            .ok();
    }
    let address = node.cluster.with_roster(|roster| {
        let record = roster.record(member);
        record.map(|record| record.endpoints.grpc)
    });
    let answer = node.peers.schema_lease(member, address??, request).await;
    answer
        .inspect_err(|error| debug!("no vote of {}: {error}", member.short()))
        .ok()
}

/// The other members, without those of which this node applies nothing until they have been resynchronised.
fn followed_members(roster: &Roster, me: NodeId) -> BTreeMap<NodeId, Ordinal> {
    let own = roster.records.get(&me);
    let follows = |record: &&NodeRecord| {
        record.node != me
            && record.state != NodeState::Quarantined
            && roster.history.rolled_back(record).is_none()
            && !own.is_some_and(|own| own.refuses(record.node))
    };
    let records = roster.records.values().filter(follows);
    records
        .filter_map(|record| Some((record.node, record.ordinal?)))
        .collect()
}

/// Ends an empty lease where others would wait for an end mark that never comes: the agent has stopped between a grant
/// and its use, or the node has `joined` again, and its new streams begin behind its last mark.
async fn supply_end_mark(
    node: &SchemaContext,
    ordinal: Ordinal,
    joined: bool,
) -> anyhow::Result<()> {
    let observation = node.postgres.ddl.observe_schema_lease(&[ordinal]).await?;
    let marked = observation.marks.get(&ordinal).copied();
    let granted = node
        .schema
        .votes
        .with_voter(|voter| voter.granted().leases.get(&node.id()).copied());
    let unused = granted.filter(|term| term.holder() == ordinal && Some(*term) > marked);
    let resent = marked.filter(|_| joined).map(|term| term.next(ordinal));
    if let Some(term) = unused.max(resent).filter(|term| *term > observation.last) {
        node.postgres.ddl.open_schema_lease(term, 0).await?;
        node.postgres.ddl.end_schema_lease(node.id(), term).await?;
    }
    Ok(())
}
