//! Divides the values of a sequence among the nodes: see `docs/design/sequences.md`.
//!
//! Values are numbered by their [`Index`]. Stripes of them belong to 128 lanes in turn, and one node holds each lane. A holder
//! cedes each value of its lanes at most once. That alone keeps values unique, whatever is lost, late or partitioned.

use crate::{Millis, Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The same on all nodes. It changes with the numbering of the values.
pub type SequenceId = i64;

/// Counts the values of a sequence from 0, and continues through the rounds of a cycle.
pub type Index = i64;

/// One bit for each lane.
pub type Lanes = u128;

const SIZE_MIN: i64 = 32;

/// The size of the next block doubles if the last one has lasted for less than the first time, and halves beyond the second.
const LIFETIME_MS: [Millis; 2] = [1_000, 10_000];

/// A node abandons an old block when a peer takes values this far ahead. So keys roughly rise.
const LAG_MAX: i64 = 1_000;

/// A block of so many stripes has one of each node, in a mesh of the largest documented size.
const STRIPES_APART: i64 = 16;

/// The values of some lanes between two indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The lowest index.
    pub first: Index,
    /// The highest one.
    pub last: Index,
    /// All of them, unless a peer was absent.
    pub lanes: Lanes,
}

impl Block {
    /// Its lowest index that is not below `index`.
    #[must_use]
    pub fn next_from(&self, index: Index, stripe: i64) -> Option<Index> {
        let index = index.max(self.first);
        let lane = u32::try_from(index / stripe % i64::from(Lanes::BITS)).ok()?;
        let next = match self.lanes.rotate_right(lane).trailing_zeros() {
            0 => index,
            Lanes::BITS => return None,
            skipped => (index - index % stripe).checked_add(i64::from(skipped) * stripe)?,
        };
        (next <= self.last).then_some(next)
    }
}

/// What a node stores of one sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// It has ceded its lanes up to here, to itself or to others.
    pub ceded: Index,
    /// Its last two blocks.
    pub blocks: Vec<Block>,
}

impl Default for Account {
    fn default() -> Account {
        Account {
            ceded: -1,
            blocks: Vec::new(),
        }
    }
}

/// A session asks for this node's next values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// Their sequence.
    pub sequence: SequenceId,
    /// The lowest one that it can use. In a cycle it is counted within the round.
    pub index: Index,
    /// The length of a stripe.
    pub stripe: i64,
    /// The length of a round; 0 without a cycle.
    pub period: i64,
    /// The largest block to take.
    pub size_max: i64,
}

/// What the nodes tell each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockMessage {
    /// Asks the receiver to cede its lanes up to `last`.
    Take {
        /// The sequence.
        sequence: SequenceId,
        /// Where the sender's block would begin.
        first: Index,
        /// Where it ends. No two requests of a node have the same.
        last: Index,
    },
    /// The answer to it.
    Ceded {
        /// The sequence.
        sequence: SequenceId,
        /// The request.
        last: Index,
        /// How far the sender had ceded its lanes before.
        before: Index,
        /// Its lanes.
        holding: Holding,
    },
}

/// Who holds the lanes, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// Those of this node.
    pub own: Lanes,
    /// The holders of the others. An answer leaves out its receiver.
    pub others: BTreeSet<Node>,
}

/// The node's server. The lanes MUST NOT change during a call of [`Blocks::advance`].
pub trait Ledger {
    /// Who holds the lanes.
    fn holding(&self) -> Holding;

    /// All peers, and whether each can be expected to answer.
    fn peers(&self) -> BTreeMap<Node, bool>;

    /// The default if nothing is stored.
    fn load(&mut self, sequence: SequenceId) -> Account;

    /// Stores an account.
    fn save(&mut self, sequence: SequenceId, account: &Account);

    /// Sends a message. It MUST leave only when all that is saved is durable.
    fn send(&mut self, to: Node, message: BlockMessage);
}

/// A request for a block that awaits its answers.
struct Taking {
    first: Index,
    last: Index,
    /// Does it follow a request that got nothing?
    is_retry: bool,
    asked: BTreeSet<Node>,
    /// How far each node had ceded its lanes, and which those are. `None` stands for this node.
    answers: BTreeMap<Option<Node>, (Index, Holding)>,
}

/// How fast this node uses a sequence.
#[derive(Default)]
struct Pace {
    size: i64,
    taken_at: Millis,
    /// The last index that a session has asked for.
    reached: Index,
    /// Has its last request got nothing?
    has_missed: bool,
}

/// One node's part of the protocol. `W` names a waiting session.
pub struct Blocks<W> {
    inbox: Vec<(Node, BlockMessage)>,
    waiting: Vec<(W, Need)>,
    /// Has a session begun to wait since the last [`Blocks::advance`]?
    is_asked: bool,
    takings: BTreeMap<SequenceId, Taking>,
    paces: BTreeMap<SequenceId, Pace>,
}

impl<W> Default for Blocks<W> {
    fn default() -> Self {
        Blocks {
            inbox: Vec::new(),
            waiting: Vec::new(),
            is_asked: false,
            takings: BTreeMap::new(),
            paces: BTreeMap::new(),
        }
    }
}

impl<W> Blocks<W> {
    /// Takes a message of a peer.
    pub fn receive(&mut self, from: Node, message: BlockMessage) {
        self.inbox.push((from, message));
    }

    /// Takes the request of a session.
    pub fn ask(&mut self, session: W, need: Need) {
        self.waiting.push((session, need));
        self.is_asked = true;
    }

    /// A new connection to a peer has begun. The last one may have lost a message.
    pub fn connected(&mut self, peer: Node) {
        for taking in self.takings.values_mut() {
            taking.asked.remove(&peer);
        }
    }

    /// Has [`Blocks::advance`] anything to do, if the peers are these?
    #[must_use]
    pub fn has_work(&self, peers: &BTreeMap<Node, bool>) -> bool {
        let is_due = |taking: &Taking| {
            let awaited = taking.awaited(peers);
            awaited.is_empty() || awaited.iter().any(|it| !taking.asked.contains(it))
        };
        self.is_asked || !self.inbox.is_empty() || self.takings.values().any(is_due)
    }

    /// Does all that has become possible. Returns the sessions that may continue, each with values that begin with a usable one.
    /// It is `None` if no node that answers has any.
    pub fn advance(
        &mut self,
        ledger: &mut impl Ledger,
        now: Millis,
    ) -> Vec<(W, SequenceId, Option<Block>)> {
        for (from, message) in std::mem::take(&mut self.inbox) {
            self.take_message(ledger, from, message, now);
        }
        let mut served = Vec::new();
        self.is_asked = false;
        loop {
            let barren = self.finish_takings(ledger, now);
            let open = self.takings.len();
            for (session, need) in std::mem::take(&mut self.waiting) {
                match self.serve(ledger, &need, now, barren.contains(&need.sequence)) {
                    None if !barren.contains(&need.sequence) => self.waiting.push((session, need)),
                    values => served.push((session, need.sequence, values)),
                }
            }
            if self.takings.len() == open {
                return served;
            }
        }
    }

    fn take_message(
        &mut self,
        ledger: &mut impl Ledger,
        from: Node,
        message: BlockMessage,
        now: Millis,
    ) {
        match message {
            BlockMessage::Take {
                sequence,
                first,
                last,
            } => {
                let mut account = ledger.load(sequence);
                let before = account.ceded;
                account.ceded = before.max(last);
                let (taken_at, reached) = self.paces.get(&sequence).map_or(
                    (0, account.blocks.last().map_or(first, |it| it.last)),
                    |it| (it.taken_at, it.reached),
                );
                if now > taken_at + LIFETIME_MS[1] && first.saturating_sub(reached) > LAG_MAX {
                    account.blocks.clear();
                }
                ledger.save(sequence, &account);
                let mut holding = ledger.holding();
                holding.others.remove(&from);
                let answer = BlockMessage::Ceded {
                    sequence,
                    last,
                    before,
                    holding,
                };
                ledger.send(from, answer);
            }
            BlockMessage::Ceded {
                sequence,
                last,
                before,
                holding,
            } => {
                if let Some(taking) = self.takings.get_mut(&sequence).filter(|it| it.last == last) {
                    taking
                        .answers
                        .entry(Some(from))
                        .or_insert((before, holding));
                }
            }
        }
    }

    /// The values stop in the middle of the newest block. The session then asks again, which takes the next block ahead of time.
    fn serve(
        &mut self,
        ledger: &mut impl Ledger,
        need: &Need,
        now: Millis,
        is_barren: bool,
    ) -> Option<Block> {
        let account = ledger.load(need.sequence);
        let index = if need.period > 0 && account.ceded >= 0 {
            let next = account.ceded.saturating_add(1);
            next - (next - need.index).rem_euclid(need.period)
        } else {
            need.index
        };
        let mut values = account.blocks.iter().find_map(|block| {
            let first = block.next_from(index, need.stripe)?;
            Some(Block { first, ..*block })
        });
        let pace = self.paces.entry(need.sequence).or_default();
        pace.reached = values.map_or(index, |it| it.first);
        let refill_at = account.blocks.last().map(|it| it.last - pace.size / 2);
        match values.as_mut().zip(refill_at) {
            Some((values, refill_at)) if values.first <= refill_at => {
                values.last = values.last.min(refill_at);
            }
            _ if is_barren => {}
            _ => self.begin_taking(ledger, need, index, now),
        }
        values
    }

    fn begin_taking(&mut self, ledger: &mut impl Ledger, need: &Need, index: Index, now: Millis) {
        if self.takings.contains_key(&need.sequence) {
            return;
        }
        let pace = self.paces.entry(need.sequence).or_default();
        let size = match now.saturating_sub(pace.taken_at) {
            lifetime if lifetime < LIFETIME_MS[0] => pace.size * 2,
            lifetime if lifetime > LIFETIME_MS[1] => pace.size / 2,
            _ => pace.size,
        };
        pace.size = size.max(SIZE_MIN).min(need.size_max);
        let length = if ledger.peers().values().all(|answers| *answers) {
            pace.size
        } else {
            pace.size.max(STRIPES_APART * need.stripe)
        };
        let mut account = ledger.load(need.sequence);
        let before = account.ceded;
        account.ceded = before.max(index - 1).saturating_add(length);
        ledger.save(need.sequence, &account);
        let taking = Taking {
            first: before.saturating_add(1),
            last: account.ceded,
            is_retry: pace.has_missed,
            asked: BTreeSet::new(),
            answers: BTreeMap::from([(None, (before, ledger.holding()))]),
        };
        self.takings.insert(need.sequence, taking);
    }

    /// Returns the sequences of which nothing can be taken.
    fn finish_takings(&mut self, ledger: &mut impl Ledger, now: Millis) -> BTreeSet<SequenceId> {
        let (peers, mut barren) = (ledger.peers(), BTreeSet::new());
        self.takings.retain(|&sequence, taking| {
            let (first, last) = (taking.first, taking.last);
            let awaited = taking.awaited(&peers);
            for &peer in awaited.iter().filter(|it| taking.asked.insert(**it)) {
                let request = BlockMessage::Take {
                    sequence,
                    first,
                    last,
                };
                ledger.send(peer, request);
            }
            if !awaited.is_empty() {
                return true;
            }
            let mut account = ledger.load(sequence);
            account.ceded = account.ceded.max(taking.highest());
            let (block, pace) = (
                taking.result(&peers),
                self.paces.entry(sequence).or_default(),
            );
            pace.has_missed = block.is_none();
            if let Some(block) = block {
                account.add(block);
                pace.taken_at = now;
            } else if last == Index::MAX || taking.lacks_lanes(&peers) {
                barren.insert(sequence);
            }
            ledger.save(sequence, &account);
            false
        });
        barren
    }
}

impl Account {
    /// Adjacent blocks become one. So the only user of a sequence owns all its values, and can restart it.
    fn add(&mut self, block: Block) {
        match self.blocks.last_mut() {
            Some(last) if (last.last, last.lanes) == (block.first - 1, block.lanes) => {
                last.last = block.last;
            }
            _ => self.blocks.push(block),
        }
        self.blocks.drain(..self.blocks.len().saturating_sub(2));
    }
}

impl Taking {
    fn awaited(&self, peers: &BTreeMap<Node, bool>) -> Vec<Node> {
        let answering = peers.iter().filter(|it| *it.1).map(|it| *it.0);
        answering
            .filter(|it| !self.answers.contains_key(&Some(*it)))
            .collect()
    }

    fn highest(&self) -> Index {
        self.answers.values().map(|it| it.0).fold(-1, Index::max)
    }

    /// Has every node answered that holds a lane, or may be about to get one?
    fn is_unanimous(&self, peers: &BTreeMap<Node, bool>) -> bool {
        let holders = self.answers.values().flat_map(|it| &it.1.others);
        let mut all = peers.keys().chain(holders);
        all.all(|node| self.answers.contains_key(&Some(*node)))
    }

    fn lacks_lanes(&self, peers: &BTreeMap<Node, bool>) -> bool {
        !self.is_unanimous(peers) && self.answers.values().all(|it| it.1.own == 0)
    }

    /// Two nodes that ask for the same values each get their own lanes of them. A node that lags asks again, further ahead.
    /// If busy peers have passed it again, it takes the lanes that it can get.
    fn result(&self, peers: &BTreeMap<Node, bool>) -> Option<Block> {
        let (highest, last) = (self.highest(), self.last);
        let first = if highest < last {
            highest + 1
        } else {
            self.first
        };
        let lanes = if highest < last && self.is_unanimous(peers) {
            Lanes::MAX
        } else {
            let ceding = self.answers.values().filter(|it| it.0 < first);
            ceding.fold(0, |lanes, it| lanes | it.1.own)
        };
        ((highest <= last || self.is_retry) && lanes != 0).then_some(Block { first, last, lanes })
    }
}
