//! The model: the real keepers, messages over lossy links, streams that lag, and load balancers that behave like the printed HAProxy.

use pgaa_core::cluster::record::HomeAnnouncement;
use pgaa_core::failover::home::{
    Answer, CaughtUp, HomeInputs, HomeKeeper, HomeKey, HomeMember, HomeMessage, HomePace, Probe,
    SessionsToEnd, Standing, StoredHomes,
};
use pgaa_core::ids::NodeId;
use pgaa_core::time::{Mono, Now, Wall};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::net::IpAddr;
use uuid::Uuid;

pub const TICK_MS: u64 = 100;
const PROBE_MS: u64 = 500;
const SITES: [&str; 2] = ["east", "west"];

pub fn id(number: usize) -> NodeId {
    NodeId(Uuid::from_u128(number as u128 + 1))
}

/// What a node knows of another.
#[derive(Clone, Default)]
struct Peer {
    message: HomeMessage,
    answered_at: Option<u64>,
    caught_up: CaughtUp,
    /// The start of the current round of catching up, and the position that it waits for.
    round: Option<(u64, u64)>,
}

pub struct Node {
    /// `None` for a witness.
    pub site: Option<&'static str>,
    /// `None` while its machine is down.
    pub keeper: Option<HomeKeeper>,
    pub standing: Standing,
    /// Nodes and balancers reach those on the same side.
    pub side: usize,
    /// It applies nothing until then.
    pub blocked_until: u64,
    stored: StoredHomes,
    peers: Vec<Peer>,
    /// How many commits of each node it has.
    pub has: Vec<u64>,
    ending: Vec<(SessionsToEnd, u64)>,
}

/// A load balancer and its application.
pub struct Balancer {
    /// The home that it asks for.
    pub key: HomeKey,
    pub site: &'static str,
    pub side: usize,
    /// For each node: its last answer, and how often in a row it has failed.
    checks: Vec<(Answer, u32)>,
    /// The node of each client's session.
    pub sessions: [Option<usize>; 2],
    /// How many commits of each node the application depends on.
    needs: Vec<u64>,
    pub wrote_at: u64,
    /// The writes on a server that lacked an earlier one, as (server, author of the missing write).
    pub stale: Vec<(usize, usize)>,
}

pub struct World {
    pub pace: HomePace,
    pub now_ms: u64,
    pub nodes: Vec<Node>,
    pub balancers: Vec<Balancer>,
    pub rng: SmallRng,
    loss: f64,
    /// How long two nodes have both said yes for the mesh.
    pub double_ms: u64,
    pub trace: Option<Vec<String>>,
}

fn address(balancer: usize) -> IpAddr {
    [10, 0, 0, balancer as u8].into()
}

impl World {
    pub fn new(seed: u64, traced: bool) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let servers = rng.random_range(2..=5);
        let count = servers + usize::from(rng.random_bool(0.5));
        let node = |number: usize| Node {
            site: (number < servers).then_some(SITES[number % 2]),
            keeper: Some(HomeKeeper::new(
                id(number),
                StoredHomes::default(),
                true,
                Mono(0),
            )),
            standing: if number < servers {
                Standing::Able
            } else {
                Standing::Down
            },
            side: 0,
            blocked_until: 0,
            stored: StoredHomes::default(),
            peers: vec![Peer::default(); count],
            has: vec![0; count],
            ending: Vec::new(),
        };
        let kind = rng.random_range(0..4);
        let balancer = |site: &'static str| Balancer {
            key: match kind {
                0 => HomeKey::Mesh,
                _ => HomeKey::Site(site.to_owned()),
            },
            site,
            side: 0,
            checks: vec![(Answer::No, 2); count],
            sessions: [None; 2],
            needs: vec![0; count],
            wrote_at: 0,
            stale: Vec::new(),
        };
        World {
            pace: if rng.random_bool(0.5) {
                HomePace::FAST
            } else {
                HomePace::SLOW
            },
            now_ms: 0,
            nodes: (0..count).map(node).collect(),
            balancers: SITES.map(balancer).into(),
            loss: rng.random_range(0.0..0.2),
            rng,
            double_ms: 0,
            trace: traced.then(Vec::new),
        }
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>8} ms  {}", self.now_ms, text()));
        }
    }

    pub fn power_off(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if let Some(keeper) = node.keeper.take() {
            node.stored = keeper.stored();
        }
        (node.peers, node.ending) = (vec![Peer::default(); node.has.len()], Vec::new());
    }

    pub fn power_on(&mut self, number: usize) {
        let (node, now) = (&mut self.nodes[number], Mono(self.now_ms));
        let stored = node.stored.clone();
        node.keeper
            .get_or_insert_with(|| HomeKeeper::new(id(number), stored, true, now));
        node.standing = node.site.map_or(Standing::Down, |_| Standing::Able);
    }

    pub fn run(&mut self, time_ms: u64) {
        for _ in 0..time_ms / TICK_MS {
            self.now_ms += TICK_MS;
            for number in 0..self.nodes.len() {
                self.exchange(number);
                self.catch_up(number);
                self.step(number);
                self.end_sessions(number);
            }
            for number in 0..self.balancers.len() {
                self.check(number);
                self.write(number);
            }
            self.double_ms += TICK_MS * u64::from(self.serving(&HomeKey::Mesh).len() > 1);
        }
    }

    /// The nodes that take themselves for this home.
    pub fn serving(&self, key: &HomeKey) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|it| self.named(*it, key) == Some(id(*it)))
            .collect()
    }

    pub fn named(&self, by: usize, key: &HomeKey) -> Option<NodeId> {
        *self.nodes[by].keeper.as_ref()?.servers().get(key)?
    }

    pub fn has_server(&self, number: usize) -> bool {
        self.nodes[number].keeper.is_some() && self.nodes[number].standing != Standing::Down
    }

    pub fn is_linked(&self, one: usize, other: usize) -> bool {
        let (one, other) = (&self.nodes[one], &self.nodes[other]);
        one.side == other.side && one.keeper.is_some() && other.keeper.is_some()
    }

    /// Fetches the others' messages and commits. A stream brings all that its provider has, as causal order and the relay do.
    fn exchange(&mut self, me: usize) {
        for other in (0..self.nodes.len()).filter(|it| *it != me) {
            if !self.is_linked(me, other) || self.rng.random_bool(self.loss) {
                continue;
            }
            let theirs = self.nodes[other]
                .keeper
                .as_ref()
                .and_then(|it| it.message(Mono(self.now_ms)));
            if let Some(message) = theirs.cloned() {
                let peer = &mut self.nodes[me].peers[other];
                (peer.message, peer.answered_at) = (message, Some(self.now_ms));
            }
            if self.can_apply(me) && self.has_server(other) && self.rng.random_bool(0.5) {
                self.copy_commits(other, me);
            }
        }
    }

    fn can_apply(&self, number: usize) -> bool {
        self.has_server(number) && self.now_ms >= self.nodes[number].blocked_until
    }

    pub fn copy_commits(&mut self, from: usize, to: usize) {
        for author in 0..self.nodes.len() {
            self.nodes[to].has[author] =
                self.nodes[to].has[author].max(self.nodes[from].has[author]);
        }
    }

    fn catch_up(&mut self, me: usize) {
        let followed = self.nodes[me]
            .keeper
            .as_ref()
            .map(HomeKeeper::followed)
            .unwrap_or_default();
        for other in 0..self.nodes.len() {
            let is_read = self.is_linked(me, other) && self.has_server(other);
            let near =
                (0..self.nodes.len()).filter(|it| self.is_linked(me, *it) && self.has_server(*it));
            let received = near.map(|it| self.nodes[it].has[other]).max().unwrap_or(0);
            let (written, has, now) = (
                self.nodes[other].has[other],
                self.nodes[me].has[other],
                self.now_ms,
            );
            let is_active = followed.contains(&id(other)) && self.has_server(me);
            let peer = &mut self.nodes[me].peers[other];
            let (begun, position) = peer.round.take().unwrap_or((now, written));
            match (is_active, is_read) {
                (true, true) if has < position => peer.round = Some((begun, position)),
                (true, true) => peer.caught_up.with_server = Some(Mono(begun)),
                (true, false) if has >= received => peer.caught_up.with_received = Some(Mono(now)),
                (true | false, _) => {}
            }
        }
    }

    fn step(&mut self, me: usize) {
        let Some(mut keeper) = self.nodes[me].keeper.take() else {
            return;
        };
        let age_max = self.pace.answer_age_max.as_millis() as u64;
        let member = |number: usize| {
            let peer = &self.nodes[me].peers[number];
            HomeMember {
                node: id(number),
                ordinal: number as u16 + 1,
                site: self.nodes[number].site,
                is_heard: number == me
                    || peer
                        .answered_at
                        .is_some_and(|at| self.now_ms - at <= age_max),
                is_sick: false,
                is_enforced: false,
                message: &peer.message,
                announcement: HomeAnnouncement::default(),
                caught_up: peer.caught_up,
            }
        };
        let others: Vec<_> = (0..self.nodes.len())
            .filter(|it| *it != me)
            .map(member)
            .collect();
        let now = Now {
            mono: Mono(self.now_ms),
            wall: Wall(self.now_ms as i64),
        };
        let before = self
            .trace
            .as_ref()
            .map(|_| keeper.message(now.mono).cloned());
        keeper.step(&HomeInputs {
            now,
            pace: self.pace,
            me: member(me),
            standing: self.nodes[me].standing,
            enforced: &[].into(),
            others: &others,
        });
        if before.is_some_and(|it| it.as_ref() != keeper.message(now.mono)) {
            self.note(|| format!("node {me}: {}", describe(keeper.message(now.mono))));
        }
        self.nodes[me].keeper = Some(keeper);
    }

    /// A session ends after its transaction, which takes a while.
    fn end_sessions(&mut self, me: usize) {
        let node = &mut self.nodes[me];
        let Some(keeper) = &mut node.keeper else {
            return;
        };
        let wanted: Vec<SessionsToEnd> = keeper.sessions_to_end().cloned().collect();
        node.ending.retain(|it| wanted.contains(&it.0));
        for sessions in wanted {
            let Some((_, due)) = node.ending.iter().find(|it| it.0 == sessions) else {
                node.ending
                    .push((sessions, self.now_ms + self.rng.random_range(0..1500)));
                continue;
            };
            if *due <= self.now_ms {
                let ended = self
                    .balancers
                    .iter_mut()
                    .enumerate()
                    .filter(|it| sessions.addresses.contains(&address(it.0)));
                ended.for_each(|(_, it)| {
                    it.sessions
                        .iter_mut()
                        .for_each(|on| *on = on.filter(|on| *on != me))
                });
                keeper.note_ended(sessions);
            }
        }
    }

    fn check(&mut self, number: usize) {
        let balancer = &mut self.balancers[number];
        for (index, node) in self
            .nodes
            .iter_mut()
            .enumerate()
            .filter(|it| it.1.site.is_some())
        {
            if !(self.now_ms + TICK_MS * (3 * index + number) as u64).is_multiple_of(PROBE_MS) {
                continue;
            }
            let keeper = node.keeper.as_mut().filter(|_| node.side == balancer.side);
            let answer = keeper.map(|it| {
                it.answer_probe(
                    &Probe::Home(balancer.key.clone()),
                    address(number),
                    |_| Answer::No,
                    Mono(self.now_ms),
                )
            });
            let is_by_site = balancer.key != HomeKey::Mesh;
            let (state, failures) = &mut balancer.checks[index];
            match answer.unwrap_or(Answer::No) {
                Answer::Yes => {
                    // on-marked-up shutdown-backup-sessions
                    if *state == Answer::No && node.site == Some(balancer.site) && is_by_site {
                        balancer
                            .sessions
                            .iter_mut()
                            .for_each(|on| *on = on.filter(|on| SITES[on % 2] == balancer.site));
                    }
                    balancer.checks[index] = (Answer::Yes, 0);
                }
                Answer::Avoid if *state != Answer::No => (*state, *failures) = (Answer::Avoid, 0),
                Answer::Avoid | Answer::No if *failures == 0 => *failures = 1,
                Answer::Avoid | Answer::No => {
                    *state = Answer::No;
                    balancer
                        .sessions
                        .iter_mut()
                        .for_each(|on| *on = on.filter(|on| *on != index));
                }
            }
        }
    }

    fn write(&mut self, number: usize) {
        let balancer = &self.balancers[number];
        let is_usable = |it: &usize| self.has_server(*it) && self.nodes[*it].side == balancer.side;
        let up = (0..self.nodes.len()).filter(|it| balancer.checks[*it].0 == Answer::Yes);
        let chosen = up
            .min_by_key(|it| self.nodes[*it].site != Some(balancer.site))
            .filter(is_usable);
        let kept = balancer.sessions.map(|on| on.filter(is_usable));
        let sessions = kept.map(|on| on.filter(|_| self.rng.random_bool(0.95)).or(chosen));
        self.balancers[number].sessions = sessions;
        for server in sessions.into_iter().flatten() {
            let (balancer, has) = (&mut self.balancers[number], &mut self.nodes[server].has);
            let missing = (0..has.len()).find(|author| has[*author] < balancer.needs[*author]);
            has[server] += 1;
            balancer.wrote_at = self.now_ms;
            balancer.needs[server] = has[server];
            if let Some(author) = missing {
                balancer.needs[author] = 0;
                balancer.stale.push((server, author));
                self.note(|| {
                    format!("balancer {number} writes on {server}, which lacks commits of {author}")
                });
            }
        }
    }
}

fn describe(message: Option<&HomeMessage>) -> String {
    let short = |tenure: pgaa_core::failover::home::Tenure| {
        format!("{}@{}", tenure.ordinal - 1, tenure.term)
    };
    let homes = message.iter().flat_map(|it| &it.homes).map(|(key, it)| {
        let acknowledged = it.acknowledgement.map(|it| (short(it.bid), it.is_closed));
        let flags = [(it.is_serving, " serves"), (it.is_unfenced, " unfenced")]
            .map(|(is, word)| if is { word } else { "" });
        (
            key,
            format!(
                "{:?} bid {:?} ack {acknowledged:?}{}",
                it.latest.map(short),
                it.bid.map(short),
                flags.concat()
            ),
        )
    });
    format!(
        "{:?} {:?}",
        message.map(|it| it.standing),
        homes.collect::<BTreeMap<_, _>>()
    )
    .replace(['"', '\\'], "")
}
