//! Causal order and relays: models of the streams, with the agents' own choice of relay, under broken links and dead nodes.

use crate::seeds::{Run, Tally, try_all};
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::replication::relay::{Relay, Stream, Streams, Supply, Wait, choose_relay};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

const TICK_MS: u64 = 100;
const SECOND: u64 = 1000 / TICK_MS;

/// Faults change for so many ticks, and then stay as they are.
const TROUBLE: u64 = 40 * SECOND;
const CALM: u64 = 60 * SECOND;

/// A transaction in a WAL: its author, its number there from 1, and how many of each node's its author had.
#[derive(Clone)]
struct Commit {
    author: usize,
    number: u64,
    causes: Vec<u64>,
}

/// A subscription. Its slot retains nothing before `confirmed`.
#[derive(Clone, Default)]
struct Edge {
    confirmed: usize,
    /// The author and number that it waits for, and since when.
    wait: Option<(usize, u64, u64)>,
}

#[derive(Clone)]
struct Node {
    is_alive: bool,
    wal: Vec<Commit>,
    has: Vec<u64>,
    advanced: Vec<u64>,
    edges: Vec<Edge>,
    relay: Option<Relay>,
}

struct Mesh {
    nodes: Vec<Node>,
    cuts: BTreeSet<(usize, usize)>,
    now: u64,
    rng: SmallRng,
    tally: Tally,
    trace: Vec<String>,
}

fn id(node: usize) -> NodeId {
    NodeId(Uuid::from_u128(node as u128))
}

impl Mesh {
    fn new(seed: u64) -> Mesh {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = rng.random_range(3..=6);
        let node = Node {
            is_alive: true,
            wal: Vec::new(),
            has: vec![0; count],
            advanced: vec![0; count],
            edges: vec![Edge::default(); count],
            relay: None,
        };
        Mesh {
            nodes: vec![node; count],
            cuts: BTreeSet::new(),
            now: 0,
            rng,
            tally: Tally::new(),
            trace: Vec::new(),
        }
    }

    fn reaches(&self, one: usize, other: usize) -> bool {
        one != other
            && self.nodes[one].is_alive
            && self.nodes[other].is_alive
            && !self.cuts.contains(&(one.min(other), one.max(other)))
    }

    fn pairs(&self) -> Vec<(usize, usize)> {
        let all = 0..self.nodes.len();
        let pairs = all
            .clone()
            .flat_map(|one| all.clone().map(move |other| (one, other)));
        pairs
            .filter(|(one, other)| self.reaches(*one, *other))
            .collect()
    }

    fn fault(&mut self) {
        let [one, other] = [(); 2].map(|()| self.rng.random_range(0..self.nodes.len()));
        let link = (one.min(other), one.max(other));
        if one == other {
            self.nodes[one].is_alive ^= true;
        } else if !self.cuts.remove(&link) {
            self.cuts.insert(link);
        }
        self.trace.push(format!("{}: toggles {link:?}", self.now));
    }

    fn write(&mut self, author: usize) {
        let node = &mut self.nodes[author];
        let causes = node.has.clone();
        node.has[author] += 1;
        node.wal.push(Commit {
            author,
            number: node.has[author],
            causes,
        });
    }

    /// The next record of a provider's WAL: its own and relayed commits are applied, and the others awaited.
    fn stream(&mut self, subscriber: usize, provider: usize) -> Result<(), String> {
        let place = self.nodes[subscriber].edges[provider].confirmed;
        let Some(commit) = self.nodes[provider].wal.get(place).cloned() else {
            return Ok(());
        };
        let (node, author) = (&mut self.nodes[subscriber], commit.author);
        let relay_of = |author| {
            node.relay
                .as_ref()
                .filter(|relay| relay.authors.contains(&id(author)))
                .map(|relay| relay.peer)
        };
        if relay_of(provider).is_some() {
            return Ok(());
        }
        if node.has[author] < commit.number {
            if author != provider && relay_of(author) != Some(id(provider)) {
                node.edges[provider]
                    .wait
                    .get_or_insert((author, commit.number, self.now));
                return Ok(());
            }
            if node.has[author] + 1 != commit.number
                || node
                    .has
                    .iter()
                    .zip(&commit.causes)
                    .any(|(has, cause)| has < cause)
            {
                return Err(format!(
                    "{subscriber} applies {} of {author} before its causes",
                    commit.number
                ));
            }
            *self
                .tally
                .entry(if author == provider {
                    "direct"
                } else {
                    "relayed"
                })
                .or_default() += 1;
            (node.has[author], node.advanced[author]) = (commit.number, self.now);
            node.wal.push(commit);
        }
        node.edges[provider] = Edge {
            confirmed: place + 1,
            wait: None,
        };
        Ok(())
    }

    fn decide(&mut self, me: usize) {
        let node = &self.nodes[me];
        let since = |tick: u64| Duration::from_millis((self.now - tick) * TICK_MS);
        let stream = |provider: usize| Stream {
            supply: if self.reaches(me, provider) {
                Supply::Available
            } else {
                Supply::Unavailable
            },
            wait: node.edges[provider]
                .wait
                .filter(|(author, number, _)| node.has[*author] < *number)
                .map(|(author, number, began)| Wait {
                    author: id(author),
                    position: Lsn(number),
                    time: since(began),
                }),
            is_applying: false,
            still_for: since(node.advanced[provider]),
        };
        let others = (0..self.nodes.len()).filter(|other| *other != me);
        let streams: Streams = others
            .map(|provider| (id(provider), stream(provider)))
            .collect();
        let relay = choose_relay(&streams, node.relay.as_ref());
        if relay != node.relay {
            self.trace
                .push(format!("{}: {me} chooses {relay:?}", self.now));
            let node = &mut self.nodes[me];
            for changed in [&node.relay, &relay].into_iter().flatten() {
                for restarted in changed.authors.iter().chain([&changed.peer]) {
                    node.edges[restarted.0.as_u128() as usize].wait = None;
                }
            }
            node.relay = relay;
        }
    }

    fn run(&mut self, ticks: u64, fault_rate: f64) -> Result<(), String> {
        for _ in 0..ticks {
            self.now += 1;
            if self.rng.random_bool(fault_rate) {
                self.fault();
            }
            for node in 0..self.nodes.len() {
                let is_due = (self.now + node as u64).is_multiple_of(SECOND);
                if self.nodes[node].is_alive && (is_due || self.rng.random_bool(0.1)) {
                    self.write(node);
                }
                if self.nodes[node].is_alive && is_due {
                    self.decide(node);
                }
            }
            for (subscriber, provider) in self.pairs() {
                (0..self.rng.random_range(0..40))
                    .try_for_each(|_| self.stream(subscriber, provider))?;
            }
        }
        Ok(())
    }

    fn play(&mut self) -> Result<(), String> {
        self.run(TROUBLE, 0.03)?;
        self.run(CALM, 0.0)?;
        let earlier: Vec<Vec<u64>> = self.nodes.iter().map(|node| node.has.clone()).collect();
        self.run(CALM / 2, 0.0)?;
        for (subscriber, peer) in self.pairs() {
            let node = &self.nodes[subscriber];
            if node
                .has
                .iter()
                .zip(&earlier[peer])
                .any(|(has, theirs)| has < theirs)
            {
                return Err(format!(
                    "{subscriber} has {:?}, and reaches {peer}, which had {:?}",
                    node.has, earlier[peer]
                ));
            }
            if node
                .relay
                .as_ref()
                .is_some_and(|relay| relay.authors.contains(&id(peer)))
            {
                return Err(format!(
                    "{subscriber} still has {peer} relayed, which it reaches"
                ));
            }
        }
        Ok(())
    }
}

#[test]
fn no_node_waits_for_ever_while_it_reaches_a_peer_that_has_what_it_lacks() {
    let experiment = |seed, _| {
        let mut mesh = Mesh::new(seed);
        Run {
            verdict: mesh.play(),
            trace: mesh.trace,
            tally: mesh.tally,
        }
    };
    let tally = try_all(
        "no_node_waits_for_ever_while_it_reaches_a_peer_that_has_what_it_lacks",
        &[],
        2_000,
        experiment,
    );
    if std::env::var_os("SEED").is_none() {
        assert!(tally.contains_key("relayed"), "nothing was ever relayed");
    }
}
