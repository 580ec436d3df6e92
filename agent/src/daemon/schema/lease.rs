//! Gets the schema lease when a transaction of this node needs it, and gives it back (see
//! `pgaa_core::schema::lease::claim`, which decides).
//!
//! At rest it waits for its session to end and costs nothing. After an error it starts over by what
//! the database shows.

use super::super::node::Node;
use super::tell::in_words;
use super::votes::{answer, members, without};
use crate::events::Severity;
use crate::postgres::{Bell, LeaseLook};
use log::{debug, warn};
use pgaa_core::ids::{NodeId, Ordinal};
use pgaa_core::life::Stage;
use pgaa_core::observed::Reach;
use pgaa_core::schema::lease::claim::{
    Deed, FoundLease, LeaseClaim, LeaseObservation, LeaseVoters,
};
use pgaa_core::schema::lease::{Answer, Ask, AskKind, Term};
use pgaa_core::time::Mono;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// Before the next attempt after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// How often those who wait are told why.
const TELL: Duration = Duration::from_secs(3);

/// An answer that has arrived: of whom, to the question for which lease, and when that was asked.
type Heard = (NodeId, (Term, Mono), Answer);

/// Are schema changes of a node in this stage replicated?
#[must_use]
pub fn replicates(stage: Stage) -> bool {
    match stage {
        Stage::Ready | Stage::Resyncing | Stage::Leaving => true,
        Stage::Single | Stage::Founding | Stage::Joining(_) | Stage::Left => false,
    }
}

/// Runs for ever.
pub async fn run(node: Arc<Node>) {
    let mut migrated = node.migrated.subscribe();
    let mut last = String::new();
    loop {
        if migrated.wait_for(|migrated| *migrated).await.is_err() {
            return;
        }
        let Err(error) = serve(&node).await else {
            continue;
        };
        node.votes.set_able(false);
        node.votes.obstacle.send_replace(None);
        let text = format!("{error:#}");
        if text != last {
            warn!("the schema can't be changed on this node now: {text}");
            last = text;
        }
        sleep(PAUSE).await;
    }
}

/// Ends when the stage of this node has changed.
async fn serve(node: &Arc<Node>) -> anyhow::Result<()> {
    let mut stage = node.knowledge.stage.subscribe();
    let replicated = replicates(*stage.borrow_and_update());
    let ordinal = node.knowledge.life().ordinal;
    node.postgres.replicate_schema(replicated, ordinal).await?;
    let mut keeper = LeaseKeeper::start(node).await?;
    node.votes.set_able(keeper.claim.settled());
    loop {
        tokio::select! {
            turned = keeper.turn(), if replicated => turned?,
            changed = stage.changed() => return Ok(changed?),
        }
    }
}

struct LeaseKeeper<'a> {
    node: &'a Arc<Node>,
    claim: LeaseClaim,
    look: LeaseObservation,
    uses: i64,
    /// The last lease that transactions could use.
    opened: Term,
    gone: BTreeSet<Ordinal>,
    bell: Option<Bell>,
    told: Option<Mono>,
    answers: (mpsc::Sender<Heard>, mpsc::Receiver<Heard>),
}

/// What the claim needs to know of the members.
struct ClaimContext {
    ordinal: Ordinal,
    members: BTreeSet<NodeId>,
    without: BTreeSet<NodeId>,
    newest: Term,
    awaited: bool,
}

impl ClaimContext {
    fn circle<'a>(&'a self, gone: &'a BTreeSet<Ordinal>) -> LeaseVoters<'a> {
        LeaseVoters {
            ordinal: self.ordinal,
            members: &self.members,
            without: &self.without,
            gone,
            newest: self.newest,
            awaited: self.awaited,
        }
    }
}

impl<'a> LeaseKeeper<'a> {
    async fn start(node: &'a Arc<Node>) -> anyhow::Result<LeaseKeeper<'a>> {
        let gone = gone(node);
        let seen = node.postgres.look_at_schema_lease(&gone).await?;
        let now = node.clocks.mono();
        // The others wait for an end mark that this node has written: not for ever, where it was lost
        // with an earlier database.
        let ended = node.votes.ended();
        if ended > seen.last && Some(ended.holder()) == node.knowledge.life().ordinal {
            let sql = &node.postgres;
            sql.end_schema_lease(node.id(), ended, seen.complete)
                .await?;
        }
        let open = seen.open_us.map(|left_us| FoundLease {
            term: seen.last,
            after: seen.after,
            until: now.plus(Duration::from_micros(u64::try_from(left_us).unwrap_or(0))),
        });
        Ok(LeaseKeeper {
            node,
            claim: LeaseClaim::start(seen.last, open, now),
            look: LeaseObservation::default(),
            uses: seen.uses,
            opened: seen.last,
            gone,
            bell: None,
            told: None,
            answers: mpsc::channel(64),
        })
    }

    /// Looks, does what is to be done, and waits for the next thing to happen.
    async fn turn(&mut self) -> anyhow::Result<()> {
        // While the end of a transaction was awaited nobody has listened, and without these the lease runs out.
        while let Ok((from, asked, answer)) = self.answers.1.try_recv() {
            self.claim.answered(from, asked, answer);
        }
        self.observe().await?;
        let around = self.around();
        let now = self.node.clocks.mono();
        let deeds = self.claim.step(&self.look, &around.circle(&self.gone), now);
        let ended = deeds.iter().any(|deed| matches!(deed, Deed::End { .. }));
        for deed in deeds {
            self.perform(deed, &around).await?;
        }
        self.node.votes.set_able(self.claim.settled());
        self.tell().await?;
        let now = self.node.clocks.mono();
        let wake = self.claim.wake(&self.look, &around.circle(&self.gone), now);
        if ended {
            return Ok(());
        }
        if wake.is_none() && self.bell.is_none() {
            // Whoever needed the lease before this is seen by another look.
            self.bell = Some(self.node.postgres.schema_bell().await?);
            return Ok(());
        }
        self.rest(wake.map(|wake| wake.since(now))).await;
        Ok(())
    }

    async fn observe(&mut self) -> anyhow::Result<()> {
        self.gone = gone(self.node);
        let seen = self.node.postgres.look_at_schema_lease(&self.gone).await?;
        let LeaseLook {
            waiting,
            used,
            uses,
            complete,
            ..
        } = seen;
        let used = used || uses != self.uses;
        self.uses = uses;
        self.look = LeaseObservation {
            waiting,
            used,
            complete,
        };
        Ok(())
    }

    fn around(&self) -> ClaimContext {
        let (node, now) = (self.node, self.node.clocks.mono());
        let (newest, awaited) = node.votes.seen(node.id(), now);
        let mut members = members(node);
        members.insert(node.id());
        ClaimContext {
            ordinal: node.knowledge.life().ordinal.unwrap_or(Ordinal(0)),
            members,
            without: without(node),
            newest,
            awaited,
        }
    }

    async fn rest(&mut self, time: Option<Duration>) {
        let timer = async {
            match time {
                Some(time) => sleep(time).await,
                None => std::future::pending().await,
            }
        };
        let bell = self.bell.as_ref();
        let rung = async {
            match bell {
                Some(bell) => bell.rung().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = timer => {}
            () = rung => {
                self.bell = None;
                // The whole server may have ended: then load balancers have to hear of it.
                self.node.knowledge.changed.notify_one();
            }
            () = self.node.votes.awaited.notified() => {}
            () = self.node.votes.freed.notified() => self.claim.freed(),
            heard = self.answers.1.recv() => {
                let more = std::iter::from_fn(|| self.answers.1.try_recv().ok());
                for (from, asked, answer) in heard.into_iter().chain(more) {
                    self.claim.answered(from, asked, answer);
                }
            }
        }
    }

    async fn perform(&mut self, deed: Deed, around: &ClaimContext) -> anyhow::Result<()> {
        let (node, sql) = (self.node, &self.node.postgres);
        match deed {
            Deed::Ask(ask) => self.ask(&ask),
            Deed::Open { term, after, until } => {
                if std::mem::replace(&mut self.opened, term) != term {
                    super::order::catch_up(node).await?;
                }
                let left = until.since(node.clocks.mono()).as_micros();
                let left_us = i64::try_from(left).unwrap_or(0);
                let until_us = node.clocks.wall_us().saturating_add(left_us);
                sql.open_schema_lease(term, after, until_us).await?;
            }
            Deed::End { term, after, lost } => {
                if lost {
                    sql.cut_schema_lease().await?;
                }
                if sql.end_schema_lease(node.id(), term, after).await? {
                    let circle = around.circle(&self.gone);
                    let given_back = self.claim.ended(term, &circle, node.clocks.mono());
                    if let Deed::Ask(ask) = given_back {
                        self.ask(&ask);
                    }
                } else {
                    self.claim.still_used(node.clocks.mono());
                }
                if lost {
                    let text = "the schema lease ran out, because too few members answered: the \
                                transactions that changed the schema were ended";
                    node.event(Severity::Warning, "schema_lease_lost", text);
                }
            }
        }
        Ok(())
    }

    /// Asks every member. The answers come to [`LeaseKeeper::rest`].
    fn ask(&self, ask: &Ask) {
        let asked = (ask.term, self.node.clocks.mono());
        for member in ask.known.iter().copied() {
            let (node, ask, heard) = (Arc::clone(self.node), ask.clone(), self.answers.0.clone());
            tokio::spawn(async move {
                if let Some(answer) = vote_of(&node, member, &ask).await
                    && !matches!(ask.kind, AskKind::Return { .. })
                {
                    // Nobody listens any more when the claim has started over.
                    let _ = heard.send((member, asked, answer)).await;
                }
            });
        }
    }

    /// Tells those who wait why the lease does not come, and `status` who uses it.
    async fn tell(&mut self) -> anyhow::Result<()> {
        let (node, now) = (self.node, self.node.clocks.mono());
        let obstacle = self.claim.obstacle().filter(|_| self.look.waiting);
        node.votes.obstacle.send_replace(obstacle.cloned());
        if self.told.is_some_and(|told| now.since(told) < TELL) {
            return Ok(());
        }
        if self.claim.held().is_some() {
            self.told = Some(now);
            node.votes
                .set_users(node.postgres.schema_lease_users().await?);
        }
        if let (Some(obstacle), Some(roster)) = (obstacle, node.knowledge.roster()) {
            self.told = Some(now);
            let text = in_words(obstacle, &roster);
            node.postgres.note_schema_obstacle(&text).await?;
        }
        Ok(())
    }
}

async fn vote_of(node: &Arc<Node>, member: NodeId, ask: &Ask) -> Option<Answer> {
    if member == node.id() {
        let answer = answer(node, member, ask).await;
        return answer
            .inspect_err(|error| warn!("this node can't vote on schema changes: {error}"))
            .ok();
    }
    let address = node.knowledge.with_roster(|roster| {
        let record = roster.records.get(&member);
        record.map(|record| record.endpoints.grpc)
    });
    let answer = node.peers.schema_lease(member, address??, ask).await;
    answer
        .inspect_err(|error| debug!("no vote of {}: {error}", member.short()))
        .ok()
}

/// The ordinals of nodes whose missing end marks are not waited for. An end mark of its own that this
/// node lacks was lost with a database that it had before.
fn gone(node: &Node) -> BTreeSet<Ordinal> {
    let reach = node.knowledge.reach(node.clocks.mono());
    let own = node.knowledge.life().ordinal;
    let gone = node.knowledge.with_roster(|roster| {
        let removed = roster.tombstones.values().filter_map(|tomb| tomb.ordinal);
        let silent = roster.records.values().filter(|record| {
            let down = reach.get(&record.node) == Some(&Reach::Down);
            down && record.node != node.id()
        });
        let silent = silent.filter_map(|record| record.ordinal);
        removed.chain(silent).chain(own).collect()
    });
    gone.unwrap_or_default()
}
