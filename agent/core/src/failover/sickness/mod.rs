//! One node's table of all servers' health: whether each can be reached, commits, and keeps up. See `docs/design/sick-nodes.md`.

mod probes;
mod report;

pub use probes::Sample;

use crate::failover::admission::ConnectionRefusal;
use crate::ids::NodeId;
use crate::observed::ProbedPeers;
use crate::time::Mono;
use probes::Probes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval of the probes.
pub const PERIOD: Duration = Duration::from_secs(1);

/// A healthy server completes a probe in less time.
const PROBE_MAX: Duration = Duration::from_millis(1500);

/// A probe is late if it is delayed by `LATE_MIN`, and by `FAR_FACTOR` times the delay of any other server.
const LATE_MIN: Duration = Duration::from_millis(100);
const FAR_FACTOR: u32 = 5;

/// How long a server may be late, or refuse new sessions.
const TROUBLE_MAX: Duration = Duration::from_secs(8);

/// How long the effects of a delay last: queues drain, and overdue heartbeats arrive.
const AFTERMATH: Duration = Duration::from_secs(5);

/// How long a sickness counts against a candidate, and how long the mesh backs off after a move.
const REMEMBERED: Duration = Duration::from_secs(600);

/// The cause of a negative answer, the gravest first. The first four are the steps of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sickness {
    /// The server doesn't answer.
    Silent,
    /// Only small packets pass.
    Link,
    /// It completes no flush.
    Disk,
    /// Its commits get no copies, because its WAL senders stand still.
    Senders,
    /// It admits no new sessions.
    Closed,
    /// No table can grow.
    DiskFull,
    /// It assigns no more transaction IDs.
    OutOfIds,
    /// Load balancers can't find it, because its agent is down.
    NoAgent,
    /// Its commits are far slower than those of other servers.
    Slow,
    /// It applies changes far more slowly than other servers.
    Behind,
}

/// One row of the table. A server that nobody probes counts as healthy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerHealth {
    /// What is wrong, if anything.
    pub cause: Option<Sickness>,
    /// Could the observer's own link be the cause? Only a third server tells.
    pub is_ambiguous: bool,
}

impl ServerHealth {
    /// Does the server answer?
    #[must_use]
    pub fn is_reachable(self) -> bool {
        self.cause != Some(Sickness::Silent)
    }

    /// Would an application's write commit? That implies [`Self::is_reachable`].
    #[must_use]
    pub fn commits(self) -> bool {
        self.cause.is_none_or(|it| it >= Sickness::Slow)
    }

    /// Is it about as fast as the others? That implies [`Self::commits`].
    #[must_use]
    pub fn keeps_up(self) -> bool {
        self.cause.is_none()
    }
}

impl From<Sickness> for ServerHealth {
    fn from(cause: Sickness) -> ServerHealth {
        ServerHealth {
            cause: Some(cause),
            is_ambiguous: false,
        }
    }
}

#[derive(Debug, Default)]
struct Server {
    probes: Probes,
    answered_at: Option<Mono>,
    sick_at: Option<Mono>,
    /// When the last confirmed stall of the server's disk or WAL senders began.
    proven_stall: Option<Mono>,
    /// How long it must be well after `sick_at`, before a site's home returns to it.
    recovery: Duration,
    /// When it last had trouble that another peer had not.
    faltered_at: Option<Mono>,
}

/// One node's view of all servers.
#[derive(Debug)]
pub struct HealthTable {
    me: NodeId,
    stall_max: Duration,
    servers: BTreeMap<NodeId, Server>,
    /// What this node knows about its own server apart from the probes.
    own: Option<Sickness>,
    /// Why its own server refuses new sessions, when it first did, and when it last did.
    refusal: Option<(ConnectionRefusal, Mono, Mono)>,
    home: Option<NodeId>,
    /// How many sick homes were replaced since the last quiet period, and when a home last had trouble.
    moves: u32,
    troubled_at: Mono,
}

impl HealthTable {
    /// `stall_max` is `cluster.stall_timeout_s`.
    #[must_use]
    pub fn new(me: NodeId, stall_max: Duration) -> HealthTable {
        HealthTable {
            me,
            stall_max,
            servers: BTreeMap::new(),
            own: None,
            refusal: None,
            home: None,
            moves: 0,
            troubled_at: Mono(0),
        }
    }

    /// The three answers for a server.
    #[must_use]
    pub fn of(&self, node: NodeId, now: Mono) -> ServerHealth {
        let probed = self.verdict(node, now).map(|(cause, _)| cause);
        if node == self.me {
            let closed = self.refusal().filter(|it| it.needs_failover());
            // The main loop notices an own server that doesn't answer at all.
            let causes = [
                self.own,
                closed.map(|_| Sickness::Closed),
                probed.filter(|it| *it >= Sickness::Disk),
            ];
            return causes
                .into_iter()
                .flatten()
                .min()
                .map(ServerHealth::from)
                .unwrap_or_default();
        }
        let has_third = self
            .references(node, now)
            .any(|(other, _)| other != self.me);
        ServerHealth {
            cause: probed,
            is_ambiguous: !has_third
                && !matches!(probed, None | Some(Sickness::Disk | Sickness::Senders)),
        }
    }

    /// A probe begins a step.
    pub fn note_step(&mut self, node: NodeId, step: Sickness, now: Mono) {
        if step != Sickness::Silent {
            self.note_answer(node, now);
        }
        self.server(node).probes.note_step(step, now);
    }

    /// The server has answered a query.
    pub fn note_answer(&mut self, node: NodeId, now: Mono) {
        self.server(node).answered_at = Some(now);
    }

    /// The server's machine doesn't answer at all, so a probe that waits says nothing about its disk or its speed.
    pub fn note_unreachable(&mut self, node: NodeId) {
        self.server(node).probes.note_unreachable();
    }

    /// A probe has ended with an error. A server that is down, or out of connections, isn't sick.
    pub fn note_error(&mut self, node: NodeId) {
        self.server(node).probes = Probes::default();
    }

    /// A probe has completed.
    pub fn note_sample(&mut self, node: NodeId, sample: Sample, now: Mono) {
        // If this node's own link or processors are at fault, all servers are late.
        let others = self.servers.iter().filter(|(other, _)| **other != node);
        let usual = others
            .filter_map(|(_, it)| it.probes.frequent_delay())
            .max();
        let slow_max = TROUBLE_MAX.saturating_mul(self.patience(node).saturating_pow(2));
        self.server(node)
            .probes
            .note_sample(sample, usual, slow_max, now);
    }

    /// What is wrong with this node's server, as far as the probes don't show it.
    pub fn note_own(&mut self, cause: Option<Sickness>) {
        self.own = cause;
    }

    /// The outcome of an attempt, begun at `began`, to open a session on this node's server.
    pub fn note_admission(&mut self, refusal: Option<ConnectionRefusal>, began: Mono, now: Mono) {
        let since = self.refusal.map_or(began, |(_, since, _)| since);
        self.refusal = refusal.map(|it| (it, since, now));
    }

    /// Why this node's server admits no applications. A short refusal is a restart, or a burst of connections.
    #[must_use]
    pub fn refusal(&self) -> Option<ConnectionRefusal> {
        let (refusal, since, until) = self.refusal?;
        (until.since(since) >= TROUBLE_MAX).then_some(refusal)
    }

    /// Call it regularly. Returns the servers that fail their probes.
    pub fn review(&mut self, home: Option<NodeId>, now: Mono) -> Vec<(NodeId, Sickness)> {
        let verdict = |it: &NodeId| Some((*it, self.verdict(*it, now)?.0));
        let sick: Vec<_> = self.servers.keys().filter_map(verdict).collect();
        for (node, cause) in sick.iter().filter(|(_, it)| *it != Sickness::Silent) {
            let server = self.server(*node);
            let is_own_fault = matches!(cause, Sickness::Disk | Sickness::Senders);
            let stall = server.probes.stalls().find(|(step, _)| step == cause);
            server.proven_stall = stall
                .filter(|_| is_own_fault)
                .map(|(_, since)| since)
                .or(server.proven_stall);
            server.recovery = match server.sick_at.replace(now).map(|at| now.since(at)) {
                Some(well_for) if well_for <= server.recovery => server.recovery,
                Some(well_for) if well_for < REMEMBERED => REMEMBERED.min(server.recovery * 2),
                Some(_) | None => TROUBLE_MAX,
            };
        }
        if home.is_some() && home != self.home {
            let former = std::mem::replace(&mut self.home, home);
            if former.is_some_and(|it| self.was_sick(it, now)) {
                (self.moves, self.troubled_at) = (self.moves + 1, now);
            }
        }
        if home
            .and_then(|it| self.probes(it))
            .is_some_and(Probes::is_crawling)
        {
            self.troubled_at = now;
        } else if now.since(self.troubled_at) >= REMEMBERED {
            self.moves = 0;
        }
        sick
    }

    /// Early signs of trouble on other servers. They move nothing, but keep this node from blaming itself or its streams. Lag behind
    /// the only `writer` is real as long as that commits.
    pub fn observe_peers(&mut self, writer: Option<NodeId>, now: Mono) -> ProbedPeers {
        let is_well = |(node, it): (&NodeId, &Server)| {
            *node != self.me && it.probes.is_current(now) && !it.probes.falters(now)
        };
        let has_healthy_peer = self.servers.iter().any(is_well);
        let writer = writer.filter(|it| self.of(*it, now).commits());
        let mut peers = ProbedPeers::default();
        for (node, server) in &mut self.servers {
            if has_healthy_peer && server.probes.falters(now) && writer != Some(*node) {
                server.faltered_at = Some(now);
            }
            if server
                .faltered_at
                .is_some_and(|at| now.since(at) < AFTERMATH)
            {
                peers.faltering.insert(*node);
            }
            if server.probes.is_crawling() {
                peers.crawling.insert(*node);
            }
        }
        peers
    }

    /// Has a probe of this server completed just now?
    #[must_use]
    pub fn is_committing(&self, node: NodeId, now: Mono) -> bool {
        self.probes(node).is_some_and(|it| it.is_current(now))
    }

    /// Has one of the server's last probes been delayed?
    #[must_use]
    pub fn was_late_recently(&self, node: NodeId) -> bool {
        self.probes(node).is_some_and(Probes::was_late_recently)
    }

    /// The time since the server's last answer, or since this agent's start.
    #[must_use]
    pub fn silent_for(&self, node: NodeId, now: Mono) -> Duration {
        now.since(
            self.servers
                .get(&node)
                .and_then(|it| it.answered_at)
                .unwrap_or_default(),
        )
    }

    /// Is it sick, or has it not been well for long enough to get a site's home back?
    #[must_use]
    pub fn is_recovering(&self, node: NodeId, now: Mono) -> bool {
        let server = self.servers.get(&node);
        server.is_some_and(|it| it.sick_at.is_some_and(|at| now.since(at) < it.recovery))
    }

    /// Is it sick, or has it been lately?
    #[must_use]
    pub fn was_sick(&self, node: NodeId, now: Mono) -> bool {
        let sick_at = self.servers.get(&node).and_then(|it| it.sick_at);
        sick_at.is_some_and(|at| now.since(at) < REMEMBERED)
    }

    fn server(&mut self, node: NodeId) -> &mut Server {
        self.servers.entry(node).or_default()
    }

    fn probes(&self, node: NodeId) -> Option<&Probes> {
        Some(&self.servers.get(&node)?.probes)
    }

    /// Doubles with each move. Trouble that follows the home comes from its load, and another move won't end it.
    fn patience(&self, node: NodeId) -> u32 {
        if self.home == Some(node) {
            1 << self.moves.min(4)
        } else {
            1
        }
    }

    /// The healthy servers that one is compared with. Without any, the fault may be this node's, or that of shared storage.
    fn references(&self, node: NodeId, now: Mono) -> impl Iterator<Item = (NodeId, &Probes)> {
        let all = self.servers.iter().map(|(other, it)| (*other, &it.probes));
        all.filter(move |(other, it)| *other != node && it.is_current(now))
    }

    /// What the probes find wrong with a server, and for how long it has been.
    fn verdict(&self, node: NodeId, now: Mono) -> Option<(Sickness, Duration)> {
        let (probes, patience) = (self.probes(node)?, self.patience(node));
        // A confirmed stall isn't compared with other servers again. Otherwise a busy observer would consider the server healthy again, and
        // its elections would wait for changes that can't arrive.
        let proven = self.servers.get(&node)?.proven_stall;
        let is_proven =
            |(step, since): &(Sickness, Mono)| *step >= Sickness::Disk && Some(*since) == proven;
        if let Some((step, since)) = probes.stalls().find(is_proven) {
            return Some((step, now.since(since)));
        }
        let compared_since = self
            .references(node, now)
            .map(|(_, it)| it.steady_since)
            .min()?;
        let stall = probes.stalls().find(|(step, since)| {
            let is_strained = *step != Sickness::Silent && probes.was_strained_before(*since);
            let factor = patience.max(if is_strained { FAR_FACTOR } else { 1 });
            now.since(compared_since.max(*since)) >= self.stall_max * factor
        });
        let slow = probes.is_slow.then_some((Sickness::Slow, probes.slow_for));
        stall
            .map(|(step, since)| (step, now.since(since)))
            // A slow server can be silent for seconds, and still have its lease renewed.
            .filter(|(step, time)| {
                *step != Sickness::Silent || slow.is_none() || *time > self.stall_max * FAR_FACTOR
            })
            .or(slow)
    }
}

#[cfg(test)]
mod tests;
