//! This server's accounts of the shared sequences, as the protocol of blocks needs them.

use crate::locks::shared::{shared, slots};
use crate::mesh::own_table::{self, KeyedTable};
use crate::pg::{self, Scan, processes, wal};
use pgaa_locks::{Account, BlockMessage, Blocks, Holding, Lanes, Ledger, Millis, Node, SequenceId};
use pgrx::{IntoDatum, pg_sys};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;

/// A session's slot, and the number of its request.
pub type Asker = (usize, u64);

/// The [`Ledger`] of one transaction.
struct Accounts<'a> {
    table: KeyedTable,
    holding: Holding,
    peers: &'a BTreeMap<Node, bool>,
    changed: BTreeMap<SequenceId, Account>,
    outbox: Vec<(Node, BlockMessage)>,
}

/// Advances the protocol in one transaction, and answers the sessions. Returns the messages to send; `None` while lanes change hands.
pub fn advance(
    blocks: &mut Blocks<Asker>,
    (me, peers): (Node, &BTreeMap<Node, bool>),
    now: Millis,
) -> Option<Vec<(Node, BlockMessage)>> {
    let (served, outbox) = pg::in_committed_transaction(|| {
        let mut accounts = Accounts {
            holding: read_holding(me)?,
            table: KeyedTable::open(c"sequence_account", pg_sys::RowExclusiveLock)?,
            peers,
            changed: BTreeMap::new(),
            outbox: Vec::new(),
        };
        let served = blocks.advance(&mut accounts, now);
        accounts.store();
        Some((served, accounts.outbox))
    })?;
    // Only messages to peers need a flush. A local session that uses a block flushes it with its own commit.
    if !outbox.is_empty() {
        wal::flush(wal::last_commit_end());
    }
    for ((place, number), sequence, values) in served {
        let changes = shared().sequences.at(sequence as u64).changes.load(SeqCst);
        let answer = (number, values.map(|it| (it, changes)));
        slots()[place].mailbox.with(|it| it.values = Some(answer));
        processes::wake(place);
    }
    Some(outbox)
}

/// A server that is no node of a mesh has all values to itself.
fn read_holding(me: Node) -> Option<Holding> {
    let table = own_table::open_if_unlocked(c"sequence_lane", pg_sys::RowShareLock)?;
    let (mut scan, mut holding) = (Scan::all(&table), Holding::default());
    while let Some(row) = scan.next_row() {
        let (lane, node) = (row.datum(1)?.value() as u32, row.datum(2)?.value() as Node);
        if me == node || me == 0 {
            holding.own |= Lanes::checked_shl(1, lane)?;
        } else {
            holding.others.insert(node);
        }
    }
    Some(holding)
}

impl Accounts<'_> {
    fn read(&self, sequence: SequenceId) -> Option<Account> {
        let row = self.table.find(sequence)?;
        Some(Account {
            ceded: row.datum(2)?.value() as i64,
            blocks: postcard::from_bytes(row.bytes(3)?).unwrap_or_default(),
        })
    }

    fn store(&self) {
        for (&sequence, account) in &self.changed {
            if self.read(sequence).unwrap_or_default().blocks != account.blocks {
                announce(sequence, account);
            }
            let blocks = postcard::to_vec(&account.blocks).unwrap_or_default();
            let row = [
                Some(sequence.into()),
                Some(account.ceded.into()),
                blocks.into_datum(),
                Some(pg::now().into()),
            ];
            // SAFETY: these are the table's columns.
            unsafe { self.table.put(self.table.lock(sequence), &row) };
        }
    }
}

/// Makes the sessions ask again, and shows them the newest block.
fn announce(sequence: SequenceId, account: &Account) {
    let state = shared().sequences.at(sequence as u64);
    state.changes.fetch_add(1, SeqCst);
    if let Some(&newest) = account.blocks.last() {
        state.recent.with(|recent| {
            let is_grown = |it: &(SequenceId, pgaa_locks::Block)| {
                (it.0, it.1.first) == (sequence, newest.first)
            };
            let replaced = recent.iter().position(is_grown).unwrap_or(recent.len() - 1);
            recent[..=replaced].rotate_right(1);
            recent[0] = (sequence, newest);
        });
    }
}

impl Ledger for Accounts<'_> {
    fn holding(&self) -> Holding {
        self.holding.clone()
    }

    fn peers(&self) -> BTreeMap<Node, bool> {
        self.peers.clone()
    }

    fn load(&mut self, sequence: SequenceId) -> Account {
        let changed = self.changed.get(&sequence).cloned();
        changed.or_else(|| self.read(sequence)).unwrap_or_default()
    }

    fn save(&mut self, sequence: SequenceId, account: &Account) {
        self.changed.insert(sequence, account.clone());
    }

    fn send(&mut self, to: Node, message: BlockMessage) {
        self.outbox.push((to, message));
    }
}
