//! Divides the values of a sequence among the nodes: see `docs/design/sequences.md`.
//!
//! Values are numbered by their [`Index`], and grouped into stripes. The stripes are assigned round-robin to 128 lanes,
//! and one node holds each lane. A holder cedes each value of its lanes at most once. That alone keeps values unique,
//! despite lost or late messages and partitions.

use crate::{Millis, Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a sequence on all nodes. A sequence gets a new ID when the numbering of its values changes.
pub type SequenceId = i64;

/// Counts the values of a sequence from 0, and continues through the rounds of a cycle.
pub type Index = i64;

/// One bit for each lane.
pub type Lanes = u128;

const SIZE_MIN: i64 = 32;

/// The block size doubles if the last block was used up in less than the first duration, and halves if it outlasted the second.
const LIFETIME_MS: [Millis; 2] = [1_000, 10_000];

/// A node abandons an old block when a peer takes values this far ahead. So keys roughly rise.
const LAG_MAX: i64 = 1_000;

/// A block of this many stripes includes a stripe of every node, even in a mesh of the largest documented size.
const STRIPES_APART: i64 = 16;

/// The values of some lanes between two indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The lowest index.
    pub first: Index,
    /// The highest one.
    pub last: Index,
    /// The lanes whose values belong to the block: normally all, but fewer if a peer was absent or had already ceded its own.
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
    /// The node has ceded its lanes up to this index, to itself or to others.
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
    /// The lowest index that the session can use. For a cycling sequence it is relative to the start of a round.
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
        /// Where that block would end. It identifies the request, because a node never asks for the same end twice.
        last: Index,
    },
    /// The answer to `Take`.
    Ceded {
        /// The sequence.
        sequence: SequenceId,
        /// The `last` of the request.
        last: Index,
        /// How far the sender had ceded its lanes before.
        before: Index,
        /// Who holds the lanes, as the sender knows it.
        holding: Holding,
    },
}

/// Who holds the lanes, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// This node's lanes.
    pub own: Lanes,
    /// The nodes that hold the other lanes. In a `Ceded` message the receiver is omitted.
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

    /// Sends a message. It MUST NOT leave the node until all saved accounts are durable.
    fn send(&mut self, to: Node, message: BlockMessage);
}

/// A request for a block that awaits its answers.
struct BlockRequest {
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
    /// Did this node's last request yield no block?
    has_missed: bool,
}

/// One node's part of the protocol. `W` names a waiting session.
pub struct Blocks<W> {
    inbox: Vec<(Node, BlockMessage)>,
    waiting: Vec<(W, Need)>,
    /// Has a session begun to wait since the last [`Blocks::advance`]?
    has_new_waiter: bool,
    requests: BTreeMap<SequenceId, BlockRequest>,
    paces: BTreeMap<SequenceId, Pace>,
}

impl<W> Default for Blocks<W> {
    fn default() -> Self {
        Blocks {
            inbox: Vec::new(),
            waiting: Vec::new(),
            has_new_waiter: false,
            requests: BTreeMap::new(),
            paces: BTreeMap::new(),
        }
    }
}

impl<W> Blocks<W> {
    /// Queues a peer's message for [`Blocks::advance`].
    pub fn receive(&mut self, from: Node, message: BlockMessage) {
        self.inbox.push((from, message));
    }

    /// Queues a session's request for [`Blocks::advance`].
    pub fn ask(&mut self, session: W, need: Need) {
        self.waiting.push((session, need));
        self.has_new_waiter = true;
    }

    /// A new connection to a peer has begun. The last one may have lost a message.
    pub fn connected(&mut self, peer: Node) {
        for pending in self.requests.values_mut() {
            pending.asked.remove(&peer);
        }
    }

    /// Has [`Blocks::advance`] anything to do, if the peers are these?
    #[must_use]
    pub fn has_work(&self, peers: &BTreeMap<Node, bool>) -> bool {
        let is_due = |pending: &BlockRequest| {
            let awaited = pending.awaited(peers);
            awaited.is_empty() || awaited.iter().any(|it| !pending.asked.contains(it))
        };
        self.has_new_waiter || !self.inbox.is_empty() || self.requests.values().any(is_due)
    }

    /// Processes the queued messages and requests. Returns the sessions that may continue, each with a block that begins with a usable
    /// value, or with `None` if no reachable node can cede any values.
    pub fn advance(
        &mut self,
        ledger: &mut impl Ledger,
        now: Millis,
    ) -> Vec<(W, SequenceId, Option<Block>)> {
        for (from, message) in std::mem::take(&mut self.inbox) {
            self.handle_message(ledger, from, message, now);
        }
        let mut served = Vec::new();
        self.has_new_waiter = false;
        loop {
            let unavailable = self.finish_requests(ledger, now);
            let open = self.requests.len();
            for (session, need) in std::mem::take(&mut self.waiting) {
                match self.serve(ledger, &need, now, unavailable.contains(&need.sequence)) {
                    None if !unavailable.contains(&need.sequence) => {
                        self.waiting.push((session, need))
                    }
                    values => served.push((session, need.sequence, values)),
                }
            }
            if self.requests.len() == open {
                return served;
            }
        }
    }

    fn handle_message(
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
                if let Some(pending) = self
                    .requests
                    .get_mut(&sequence)
                    .filter(|it| it.last == last)
                {
                    pending
                        .answers
                        .entry(Some(from))
                        .or_insert((before, holding));
                }
            }
        }
    }

    /// Returns values only up to the middle of the newest block. The session then asks again, which prefetches the next block.
    fn serve(
        &mut self,
        ledger: &mut impl Ledger,
        need: &Need,
        now: Millis,
        is_unavailable: bool,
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
            _ if is_unavailable => {}
            _ => self.begin_request(ledger, need, index, now),
        }
        values
    }

    fn begin_request(&mut self, ledger: &mut impl Ledger, need: &Need, index: Index, now: Millis) {
        if self.requests.contains_key(&need.sequence) {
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
        let pending = BlockRequest {
            first: before.saturating_add(1),
            last: account.ceded,
            is_retry: pace.has_missed,
            asked: BTreeSet::new(),
            answers: BTreeMap::from([(None, (before, ledger.holding()))]),
        };
        self.requests.insert(need.sequence, pending);
    }

    /// Sends the outstanding `Take`s, and completes the answered requests. Returns the sequences for which no block is available.
    fn finish_requests(&mut self, ledger: &mut impl Ledger, now: Millis) -> BTreeSet<SequenceId> {
        let (peers, mut unavailable) = (ledger.peers(), BTreeSet::new());
        self.requests.retain(|&sequence, pending| {
            let (first, last) = (pending.first, pending.last);
            let awaited = pending.awaited(&peers);
            for &peer in awaited.iter().filter(|it| pending.asked.insert(**it)) {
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
            account.ceded = account.ceded.max(pending.highest());
            let (block, pace) = (
                pending.result(&peers),
                self.paces.entry(sequence).or_default(),
            );
            pace.has_missed = block.is_none();
            if let Some(block) = block {
                account.add(block);
                pace.taken_at = now;
            } else if last == Index::MAX || pending.lacks_lanes(&peers) {
                unavailable.insert(sequence);
            }
            ledger.save(sequence, &account);
            false
        });
        unavailable
    }
}

impl Account {
    /// Merges adjacent blocks. So a node that is the only user of a sequence owns all its values, and can restart it.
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

impl BlockRequest {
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

    /// Two nodes that ask for the same values each get the part in their own lanes. If a peer has already ceded beyond the request, the
    /// result is `None`, and this node retries further ahead. If the retry is overtaken too, it settles for the lanes that are left.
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
