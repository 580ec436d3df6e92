//! Nodes take blocks of one sequence, while messages are late or lost, workers restart, and lanes change hands.

use crate::seeds::{Run, try_all};
use pgaa_locks::{Account, BlockMessage, Blocks, Holding, Index, Ledger, Need, Node, SequenceId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const NODES: Node = 4;
const STRIPE: i64 = 4;

#[derive(Default)]
struct Server {
    me: Node,
    account: Account,
    /// The holder of each lane, as far as this node has applied the changes.
    lanes: Vec<Node>,
    applied: usize,
    peers: BTreeMap<Node, bool>,
    outbox: Vec<(Node, BlockMessage)>,
}

impl Ledger for Server {
    fn holding(&self) -> Holding {
        let own = self.lanes.iter().enumerate().filter(|it| *it.1 == self.me);
        Holding {
            own: own.fold(0, |lanes, (lane, _)| lanes | 1 << lane),
            others: self
                .lanes
                .iter()
                .copied()
                .filter(|it| *it != self.me)
                .collect(),
        }
    }

    fn peers(&self) -> BTreeMap<Node, bool> {
        self.peers.clone()
    }

    fn load(&mut self, _: SequenceId) -> Account {
        self.account.clone()
    }

    fn save(&mut self, _: SequenceId, account: &Account) {
        self.account = account.clone();
    }

    fn send(&mut self, to: Node, message: BlockMessage) {
        self.outbox.push((to, message));
    }
}

#[derive(Default)]
struct Member {
    server: Server,
    blocks: Blocks<()>,
    next: Index,
    is_waiting: bool,
    given: usize,
}

#[derive(Default)]
struct Mesh {
    members: Vec<Member>,
    links: BTreeMap<(Node, Node), VecDeque<BlockMessage>>,
    /// A lane, its new holder, and how far the former one had ceded it.
    hand_overs: Vec<(usize, Node, Index)>,
    given: BTreeSet<Index>,
}

impl Mesh {
    fn set_link(&mut self, ends: [Node; 2], is_up: bool) {
        for [me, peer] in [ends, [ends[1], ends[0]]]
            .into_iter()
            .filter(|it| it[0] != it[1])
        {
            let member = &mut self.members[me as usize];
            member.server.peers.insert(peer, is_up);
            member.blocks.connected(peer);
            self.links.remove(&(me, peer));
        }
    }

    fn apply_hand_overs(&mut self, node: Node) {
        let server = &mut self.members[node as usize].server;
        for &(lane, holder, ceded) in &self.hand_overs[server.applied..] {
            server.lanes[lane] = holder;
            server.account.ceded = server.account.ceded.max(ceded);
        }
        server.applied = self.hand_overs.len();
    }

    /// Gives all nodes equal shares, as the agents do.
    fn balance_lanes(&mut self) {
        (0..NODES).for_each(|node| self.apply_hand_overs(node));
        for (lane, holder) in self.members[0].server.lanes.iter().enumerate() {
            let ceded = self.members[*holder as usize].server.account.ceded;
            self.hand_overs.push((lane, lane as Node % NODES, ceded));
        }
        (0..NODES).for_each(|node| self.apply_hand_overs(node));
    }

    fn disturb(&mut self, random: &mut StdRng, [node, other]: [Node; 2]) {
        match random.random_range(0..200) {
            0..3 => self.set_link([node, other], false),
            3..9 => self.set_link([node, other], true),
            9 => {
                let member = &mut self.members[node as usize];
                (member.blocks, member.is_waiting) = (Blocks::default(), false);
                (0..NODES).for_each(|peer| self.set_link([node, peer], random.random()));
            }
            10..14 => {
                self.apply_hand_overs(node);
                let server = &self.members[node as usize].server;
                let own = (0..server.lanes.len())
                    .filter(|it| server.lanes[*it] == node && it % 5 == other as usize);
                self.hand_overs
                    .extend(own.map(|lane| (lane, other, server.account.ceded)));
                self.apply_hand_overs(node);
            }
            14..18 => self.apply_hand_overs(node),
            _ => {}
        }
    }

    /// Delivers one message, and lets the node's session take values.
    fn step(&mut self, [node, from]: [Node; 2], wanted: usize, now: u64) -> Result<(), String> {
        let member = &mut self.members[node as usize];
        if let Some(message) = self.links.entry((from, node)).or_default().pop_front() {
            member.blocks.receive(from, message);
        }
        if wanted > 0 && !std::mem::replace(&mut member.is_waiting, true) {
            let need = Need {
                sequence: 0,
                index: member.next,
                stripe: STRIPE,
                period: 0,
                size_max: 256,
            };
            member.blocks.ask((), need);
        }
        if !member.blocks.has_work(&member.server.peers) {
            return Ok(());
        }
        for ((), _, values) in member.blocks.advance(&mut member.server, now) {
            member.is_waiting = false;
            for _ in 0..wanted.max(1) {
                let Some(index) = values.and_then(|it| it.next_from(member.next, STRIPE)) else {
                    break;
                };
                if !self.given.insert(index) {
                    return Err(format!("node {node} repeats {index} at {now} ms"));
                }
                (member.next, member.given) = (index + 1, member.given + 1);
            }
        }
        for (to, message) in member.server.outbox.drain(..) {
            self.links.entry((node, to)).or_default().push_back(message);
        }
        Ok(())
    }

    fn play(&mut self, random: &mut StdRng) -> Result<(), String> {
        let pair = |random: &mut StdRng| [0; 2].map(|_| random.random_range(0..NODES));
        for step in 0..3_000 {
            let nodes = pair(random);
            self.disturb(random, nodes);
            self.step(nodes, random.random_range(0..60), step * 20)?;
        }
        let before: Vec<usize> = self.members.iter().map(|it| it.given).collect();
        (0..NODES * NODES).for_each(|it| self.set_link([it / NODES, it % NODES], true));
        self.balance_lanes();
        (0..3_000).try_for_each(|step| self.step(pair(random), 60, 60_000 + step))?;
        // That is more than the two blocks which a node may have had left.
        match self
            .members
            .iter()
            .zip(before)
            .position(|(it, before)| it.given < before + 600)
        {
            Some(node) => Err(format!("node {node} gets no values in a whole mesh")),
            None => Ok(()),
        }
    }
}

#[test]
fn no_value_is_given_twice_and_every_node_gets_some() {
    try_all("no_value_is_given_twice", &[], 1_000, |seed, _| {
        let member = |me| {
            let peers = (0..NODES)
                .filter(|it| *it != me)
                .map(|it| (it, true))
                .collect();
            // The last node has just joined.
            let lanes = (0..128).map(|lane| lane % (NODES - 1)).collect();
            Member {
                server: Server {
                    me,
                    lanes,
                    peers,
                    ..Server::default()
                },
                ..Member::default()
            }
        };
        let mut mesh = Mesh {
            members: (0..NODES).map(member).collect(),
            ..Mesh::default()
        };
        Run {
            verdict: mesh.play(&mut StdRng::seed_from_u64(seed)),
            trace: Default::default(),
            tally: Default::default(),
        }
    });
}
