//! The world of one joiner, for the real protocol: what `daemon::join` is to real servers.

use super::member::server_facts;
use super::postgres::{Server, Worker};
use super::wire::{Ask, Said};
use super::world::{Event, World};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::JoinPhase;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{DataEpoch, Lsn, NodeId, Ordinal};
use pgaa_core::join::{
    CallError, ExportDisk, Forward, JoinFailure, JoinHost, JoinLeaseRequest, JoinProblem,
    JoinResult, LeaseAnswer, MemberStep, OtherMember, ServerFacts, StepAnswer, StepRequest,
};
use pgaa_core::observed::Route;
use pgaa_core::time::Mono;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

/// How long a statement takes, ms.
const STATEMENT: (u64, u64) = (0, 20);
/// How long a part of the copy takes, ms, and how many there are.
const COPYING: (u64, u64) = (5, 600);
const PARTS: usize = 3;

/// One attempt of one node. Its futures are polled when the world says that something has moved.
pub struct Joiner {
    pub world: Arc<Mutex<World>>,
    pub node: usize,
    pub task: u64,
}

impl Joiner {
    fn with<T>(&self, look: impl FnOnce(&mut World) -> T) -> T {
        let mut world = self.world.lock().unwrap_or_else(|dead| dead.into_inner());
        look(&mut world)
    }

    fn server<T>(&self, look: impl FnOnce(&mut Server) -> T) -> JoinResult<T> {
        self.with(|world| {
            let server = &mut world.nodes[self.node].server;
            if server.up {
                Ok(look(server))
            } else {
                Err(JoinFailure::new("no connection"))
            }
        })
    }

    async fn wait(&self, ms: u64) {
        let due = self.with(|world| {
            let due = world.now + ms;
            let (node, task) = (self.node, self.task);
            world.at(due, Event::Poll { node, task });
            due
        });
        poll_fn(|_| {
            if self.with(|world| world.now >= due) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    async fn busy(&self, (least, most): (u64, u64)) {
        let ms = self.with(|world| world.rng.random_range(least..=most));
        self.wait(ms).await;
    }

    async fn call(&self, to: NodeId, ask: Ask) -> Result<Said, CallError> {
        let number = self.with(|world| {
            let to = world.of(to)?;
            Some(world.ask((self.node, self.task), to, ask))
        });
        let Some(number) = number else {
            return Err(CallError::Refused("nobody has this address".to_owned()));
        };
        poll_fn(|_| match self.with(|world| world.result(number)) {
            Some(result) => Poll::Ready(result),
            None => Poll::Pending,
        })
        .await
    }

    /// The provider of one of this node's subscriptions.
    fn provider(&self, name: &str) -> JoinResult<usize> {
        let found = self.with(|world| world.names[self.node].iter().position(|have| have == name));
        found.ok_or_else(|| JoinFailure::new(format!("{name} is no subscription of this node")))
    }

    fn number(&self, member: &OtherMember) -> JoinResult<usize> {
        let found = self.with(|world| world.of(member.node));
        found.ok_or_else(|| JoinFailure::new(format!("{} is nobody", member.name)))
    }

    fn advance(&self, provider: usize, start: Lsn) -> JoinResult<()> {
        let advanced = self.server(|server| server.advance(provider, start.0))?;
        advanced.ok_or_else(|| JoinFailure::new("no subscription"))
    }
}

impl JoinHost for Joiner {
    fn me(&self) -> NodeId {
        self.with(|world| world.nodes[self.node].id)
    }

    fn epoch(&self) -> JoinResult<DataEpoch> {
        Ok(self.with(|world| world.nodes[self.node].epoch))
    }

    fn stage(&self) -> Stage {
        self.with(|world| world.nodes[self.node].agent.lifecycle.stage)
    }

    fn enter(&self, phase: JoinPhase) -> JoinResult<()> {
        self.with(|world| world.enter(self.node, Stage::Joining(phase)));
        Ok(())
    }

    fn roster(&self) -> JoinResult<Roster> {
        let roster = self.with(|world| world.nodes[self.node].agent.roster.clone());
        roster.ok_or_else(|| JoinFailure::new("this node is in no cluster"))
    }

    fn merge(&self, theirs: &Roster) -> JoinResult<()> {
        self.with(|world| world.merge(self.node, theirs));
        Ok(())
    }

    fn take_ordinal(&self, free: Ordinal) -> JoinResult<()> {
        self.with(|world| {
            world.nodes[self.node].agent.lifecycle.ordinal = Some(free);
        });
        Ok(())
    }

    fn ordinal(&self) -> Option<Ordinal> {
        self.with(|world| world.nodes[self.node].agent.lifecycle.ordinal)
    }

    fn reach(&self) -> BTreeMap<NodeId, Reach> {
        self.with(|world| world.reach(self.node))
    }

    fn is_down(&self, member: NodeId, after: Duration) -> bool {
        self.with(|world| world.is_down(self.node, member, after.as_secs() * 1000))
    }

    fn absent(&self) -> BTreeSet<NodeId> {
        self.with(|world| {
            world.nodes[self.node]
                .agent
                .lifecycle
                .joined_without
                .clone()
        })
    }

    fn set_absent(&self, members: BTreeSet<NodeId>) -> JoinResult<()> {
        self.with(|world| world.nodes[self.node].agent.lifecycle.joined_without = members);
        Ok(())
    }

    fn replaces(&self) -> Option<String> {
        None
    }

    fn show(&self, problems: Vec<JoinProblem>) {
        self.with(|world| {
            for problem in problems {
                world.accuse(format!("nothing is wrong, and yet: {}", problem.text));
            }
        });
    }

    fn remark(&self, remark: JoinProblem) {
        self.with(|world| world.accuse(format!("all servers are alike, and yet: {}", remark.text)));
    }

    fn now(&self) -> Mono {
        Mono(self.with(|world| world.now))
    }

    async fn sleep(&self, time: Duration) {
        self.wait(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
            .await;
    }

    async fn reached(&self, point: &'static str) {
        self.with(|world| world.came_to(self.node, point));
        // A crash of this agent at this point ends the attempt here.
        self.wait(0).await;
    }

    async fn lease(
        &self,
        (member, _): (NodeId, SocketAddr),
        ask: JoinLeaseRequest,
    ) -> Result<LeaseAnswer, CallError> {
        match self.call(member, Ask::Lease(ask)).await? {
            Said::Lease(answer) => {
                self.with(|world| world.nodes[self.node].agent.silent_since.remove(&member));
                Ok(*answer)
            }
            Said::Step(_) => Err(CallError::Refused("of another version".to_owned())),
        }
    }

    async fn step(
        &self,
        (member, _): (NodeId, SocketAddr),
        ask: StepRequest,
    ) -> Result<StepAnswer, CallError> {
        if matches!(ask.step, MemberStep::OriginPositions { .. }) {
            self.with(|world| world.nodes[self.node].agent.has_asked_positions = true);
        }
        match self.call(member, Ask::Step(ask)).await? {
            Said::Step(answer) => Ok(answer),
            Said::Lease(_) => Err(CallError::Refused("of another version".to_owned())),
        }
    }

    async fn forget(&self, _: NodeId) -> JoinResult<()> {
        Err(JoinFailure::new("this node takes nobody's place"))
    }

    async fn facts(&self) -> JoinResult<ServerFacts> {
        self.busy(STATEMENT).await;
        self.server(|_| server_facts())
    }

    // No node of these stories is set apart.
    fn has_diverged(&self) -> bool {
        false
    }

    async fn export_unsent(&self, _: &OtherMember) -> JoinResult<()> {
        Err(JoinFailure::new(
            "no member refuses anything in this simulation",
        ))
    }

    fn given_up(&self) -> bool {
        false
    }

    async fn renew(&self) -> JoinResult<()> {
        Err(JoinFailure::new("nothing was given up"))
    }

    async fn clear(&self) -> JoinResult<()> {
        let edges = self.server(|server| {
            let subscriptions: Vec<usize> = server.subscriptions.keys().copied().collect();
            let slots: Vec<usize> = server.slots.keys().copied().collect();
            (subscriptions, slots)
        })?;
        for provider in edges.0 {
            self.busy(STATEMENT).await;
            self.server(|_| ())?;
            self.with(|world| world.drop_subscription(self.node, provider));
        }
        for subscriber in edges.1 {
            self.busy(STATEMENT).await;
            self.server(|_| ())?;
            self.with(|world| world.drop_slot(self.node, subscriber));
        }
        Ok(())
    }

    async fn export_snapshot(&self, source: &OtherMember) -> JoinResult<String> {
        self.busy(STATEMENT).await;
        let source = self.number(source)?;
        self.with(|world| world.export_snapshot(self.node, source))?;
        Ok(String::new())
    }

    async fn is_snapshot_current(&self, _: &OtherMember) -> JoinResult<bool> {
        Ok(self.with(|world| !(world.story.changes_schema && world.unlucky(3))))
    }

    async fn is_handed_over(&self, through: &str) -> JoinResult<bool> {
        let source = self.provider(through)?;
        let is_done = self.server(|server| {
            server
                .subscriptions
                .get(&source)
                .is_some_and(|it| it.forward == Forward::Nothing)
        })?;
        if is_done {
            self.with(|world| world.count("attempts after the hand-over"));
        }
        Ok(is_done)
    }

    async fn copy_structure(&self, source: &OtherMember, _: Option<Vec<u8>>) -> JoinResult<()> {
        self.busy(COPYING).await;
        let source = self.number(source)?;
        self.with(|world| world.finish_structure(self.node, source))
    }

    async fn copy(&self, source: &OtherMember) -> JoinResult<Lsn> {
        let source = self.number(source)?;
        if let Some(start) = self.with(|world| world.copied_position(self.node))? {
            self.with(|world| world.count("catch-ups resumed"));
            return Ok(start);
        }
        self.reached("structured").await;
        for _ in 0..PARTS {
            self.busy(COPYING).await;
            self.with(|world| world.connect_copy(self.node, source))?;
        }
        let start = self.with(|world| world.finish_rows(self.node, source))?;
        self.reached("rows_copied").await;
        Ok(start)
    }

    fn resumable(&self) -> Option<NodeId> {
        self.with(|world| world.resumable(self.node))
    }

    fn discard_copy(&self) -> JoinResult<()> {
        self.with(|world| world.nodes[self.node].agent.checkpoint = None);
        Ok(())
    }

    async fn subscribe(&self, name: &str, to: &OtherMember, forward: Forward) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        let provider = self.provider(name)?;
        if provider != self.number(to)? {
            return Err(JoinFailure::new(format!(
                "{name} is not the way to {}",
                to.name
            )));
        }
        self.server(|_| ())?;
        self.with(|world| world.subscribe((self.node, provider), forward));
        Ok(())
    }

    async fn start(&self, name: &str, at: Lsn) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        let provider = self.provider(name)?;
        self.server(|_| ())?;
        // It runs already if the join was interrupted while it caught up.
        self.with(|world| world.enable(self.node, provider, false));
        self.advance(provider, at)?;
        self.with(|world| world.enable(self.node, provider, true));
        Ok(())
    }

    async fn revive(&self, names: &[String]) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        for name in names {
            let provider = self.provider(name)?;
            let idle = self.server(|server| {
                let subscription = server.subscriptions.get(&provider);
                subscription
                    .is_some_and(|s| s.enabled && !matches!(s.worker, Worker::Running { .. }))
            })?;
            if idle {
                self.with(|world| world.restart_worker(self.node, provider, true));
            }
        }
        Ok(())
    }

    async fn stop(&self, name: &str) -> JoinResult<Lsn> {
        self.busy(STATEMENT).await;
        let provider = self.provider(name)?;
        self.server(|_| ())?;
        // The worker applies what it has begun, and goes.
        self.busy(STATEMENT).await;
        self.server(|_| ())?;
        self.with(|world| world.enable(self.node, provider, false));
        self.busy(STATEMENT).await;
        // pg_replication_origin_progress flushes what it answers for.
        let progress = self.server(|server| {
            server.flush();
            server.progress(provider)
        })?;
        progress
            .filter(|progress| *progress > 0)
            .map(Lsn)
            .ok_or_else(|| JoinFailure::new("nothing has been applied yet"))
    }

    async fn origins(&self) -> JoinResult<BTreeMap<String, Lsn>> {
        self.busy(STATEMENT).await;
        self.server(Server::flush)?;
        Ok(self.with(|world| world.origins(self.node)))
    }

    async fn hand_over(
        &self,
        through: &str,
        starts: &BTreeMap<String, Lsn>,
        relayed: &BTreeSet<String>,
    ) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        let through = self.provider(through)?;
        let mut direct = vec![through];
        for (name, start) in starts {
            let provider = self.provider(name)?;
            self.advance(provider, *start)?;
            if !relayed.contains(name) {
                direct.push(provider);
            }
        }
        self.server(|server| {
            if let Some(subscription) = server.subscriptions.get_mut(&through) {
                subscription.forward = Forward::Nothing;
            }
        })?;
        self.with(|world| {
            let route = Route::Relayed(world.names[self.node][through].clone());
            let routes = relayed.iter().map(|name| (name.clone(), route.clone()));
            world.set_routes(self.node, &routes.collect());
            if direct.len() > 1 {
                world.count_hand_over(self.node, through);
            }
            for provider in direct {
                world.enable(self.node, provider, true);
            }
        });
        Ok(())
    }

    async fn heartbeats(&self) -> JoinResult<BTreeMap<NodeId, (DataEpoch, u64)>> {
        let beats = self.server(|server| server.beats.clone())?;
        let known = |(node, number): (usize, u64)| {
            self.with(|world| (world.nodes[node].id, (world.nodes[node].epoch, number)))
        };
        Ok(beats.into_iter().map(known).collect())
    }

    async fn adopt_tables(&self, _: BTreeSet<String>) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        self.server(|_| ())
    }

    fn resync(&self) -> JoinResult<()> {
        self.with(|world| world.enter(self.node, Stage::Resyncing));
        Ok(())
    }

    fn reopen(&self) -> JoinResult<()> {
        self.with(|world| {
            world.count("reopened");
            world.enter(self.node, Stage::Ready);
        });
        Ok(())
    }

    async fn block_applications(&self) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        self.server(|server| server.gate_open = false)
    }

    async fn fence(&self) -> JoinResult<(u64, Lsn)> {
        self.busy(STATEMENT).await;
        self.server(|_| ())?;
        let unlooked = || JoinFailure::new("it has not looked yet".to_owned());
        let number = self
            .with(|world| world.beat(self.node, true))
            .ok_or_else(unlooked)?;
        Ok((number, Lsn(self.server(|server| server.end())?)))
    }

    async fn confirmed(&self, member: &OtherMember) -> JoinResult<Option<Lsn>> {
        self.busy(STATEMENT).await;
        let subscriber = self.number(member)?;
        let anew = self.with(|world| {
            let anew = world.recreated_slots(self.node);
            anew.contains(&world.slots[subscriber][self.node])
        });
        let confirmed = self.server(|server| {
            let slot = server.slots.get(&subscriber);
            slot.map(|slot| Lsn(slot.confirmed))
        })?;
        Ok(confirmed.filter(|_| !anew))
    }

    // The rows of these stories never conflict.
    async fn judge_conflicts(&self) -> JoinResult<()> {
        self.busy(STATEMENT).await;
        self.server(|_| ())
    }

    fn export_disk(&self) -> JoinResult<ExportDisk> {
        Ok(ExportDisk {
            directory: String::new(),
            free_bytes: u64::MAX,
            has_database: true,
        })
    }

    async fn export(&self) -> JoinResult<()> {
        self.busy(COPYING).await;
        self.with(|world| world.count("exported"));
        self.server(|_| ())
    }

    async fn linked(&self) {
        // A word on an earlier attempt doesn't count, as with the daemon.
        self.with(|world| world.nodes[self.node].agent.linked = false);
        loop {
            let over = self.with(|world| {
                let agent = &mut world.nodes[self.node].agent;
                std::mem::take(&mut agent.linked) || agent.lifecycle.stage == Stage::Ready
            });
            if over {
                return;
            }
            self.wait(50).await;
        }
    }

    async fn ready(&self) {
        while self.stage() != Stage::Ready {
            self.wait(20).await;
        }
    }
}
