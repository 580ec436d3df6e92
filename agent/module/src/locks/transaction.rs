//! The current transaction's part in the locks: its requests, and what it releases at its end or at a savepoint.

use super::acquire::Lock;
use super::names::{Kind, Name};
use super::shared::{Inserted, own_slot, shared, wake_worker, with_mode};
use super::{now_ms, worker};
use crate::mesh::scope;
use crate::mesh::streams::Inline;
use crate::pg;
use pgaa_locks::{Granters, Mode, Node, Position, Reply, Request, Rows};
use pgrx::pg_sys::{self, SubTransactionId, XactEvent};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;

/// A waiting session checks this often whether the worker still runs.
const CHECK_MS: u64 = 100;

/// A statement that has asked for this many locks in a scope reserves the scope. For unique values that costs the other nodes little,
/// because they have to ask for those anyway.
const BULK_VALUES: usize = 2;
const BULK_ROWS: usize = 8;

/// A statement counts its requests in at most this many scopes.
const COUNTED_MAX: usize = 1_000;

/// The last grant. The transaction has taken the locks of its earlier ones in this server.
struct Grant {
    number: u64,
    generation: u64,
    locks: HashMap<u64, Mode>,
    granters: Granters,
}

#[derive(Default)]
struct State {
    /// The tables in which it takes locks: their hashes, their entries in `last_commits`, and their bits.
    tables: Vec<(u64, u64, Option<Inserted>)>,
    /// The hashes of the reservations that it has used.
    reservations: Vec<u64>,
    /// The first request of each subtransaction that has made one.
    requests: Vec<(SubTransactionId, u64)>,
    /// Its bits in the slot's other two filters.
    entering: Vec<Inserted>,
    unindexed: Vec<(SubTransactionId, Inserted)>,
    /// The start of the last statement that made a request, and how many locks it has asked for in each scope.
    asked: (pg_sys::TimestampTz, HashMap<u64, usize>),
    grant: Option<Grant>,
}

thread_local! {
    static STATE: RefCell<State> = RefCell::default();
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    /// Numbers this process's requests and transactions.
    static LAST_NUMBER: Cell<u64> = const { Cell::new(0) };
}

pub fn install() {
    pg::on_transaction(on_transaction);
    pg::on_subtransaction_abort(on_subtransaction_abort);
}

/// Starts from the clock, so that the numbers keep rising when another process reuses the slot.
pub fn next_number() -> u64 {
    LAST_NUMBER.set((LAST_NUMBER.get() + 1).max(crate::mesh::flow::now_us()));
    LAST_NUMBER.get()
}

/// Call it before the transaction's first lock.
pub fn begin() {
    if !IS_ACTIVE.replace(true) {
        own_slot().serial.store(next_number(), SeqCst);
        if !shared().has_writers.load(SeqCst) {
            shared().has_writers.store(true, SeqCst);
        }
    }
}

/// Has the transaction written to a table with locks, or taken any?
pub fn is_active() -> bool {
    IS_ACTIVE.get()
}

/// Shows granters that the transaction is about to take these locks. Returns the argument of [`withdraw`].
pub fn announce(locks: &[Lock]) -> usize {
    begin();
    let slot = own_slot();
    STATE.with_borrow_mut(|state| {
        let before = state.entering.len();
        for Lock { name, mode, .. } in locks {
            let [_, table] = name.scopes;
            if !state.tables.iter().rev().any(|it| it.0 == table) {
                state
                    .tables
                    .push((table, name.commit_hash, slot.tables.insert(table)));
            }
            state
                .entering
                .extend(slot.entering.insert(with_mode(name.hash, *mode)));
        }
        before
    })
}

pub fn withdraw(announced: usize) {
    STATE.with_borrow_mut(|state| {
        state
            .entering
            .drain(announced..)
            .rev()
            .for_each(Inserted::undo)
    });
}

/// Withdraws all announcements. From now on this server shows whether the transaction holds those locks.
pub fn leave() {
    if IS_ACTIVE.get() {
        withdraw(0);
    }
}

pub fn has_reservation(name: &Name) -> bool {
    STATE.with_borrow(|state| {
        name.scopes
            .iter()
            .any(|scope| state.reservations.contains(scope))
    })
}

/// Does a reservation cover an announced lock? The transaction then keeps relying on it. A reservation of advisory locks is the exception:
/// it counts only while it is usable, because no watch remains for those.
pub fn use_reservation(name: &Name) -> bool {
    has_reservation(name) || {
        let usable = name
            .scopes
            .iter()
            .rev()
            .find(|scope| shared().usable.at(**scope).load(SeqCst) == **scope);
        if usable.is_some() && name.kind() != Kind::Advisory {
            STATE.with_borrow_mut(|state| state.reservations.extend(usable));
        }
        usable.is_some()
    }
}

/// Shows granters that the transaction holds a lock which they can't look up.
pub fn publish_unindexed_lock(lock: &Lock) {
    if let Some(bits) = own_slot()
        .unindexed
        .insert(with_mode(lock.name.hash, lock.mode))
    {
        STATE.with_borrow_mut(|state| state.unindexed.push((pg::subtransaction_id(), bits)));
    }
}

/// Does the last grant cover these locks?
pub fn is_granted(locks: &[&Lock], author: Option<Node>) -> bool {
    STATE.with_borrow(|state| {
        state.grant.as_ref().is_some_and(|grant| {
            let has = |lock: &&Lock| {
                grant
                    .locks
                    .get(&lock.name.hash)
                    .is_some_and(|mode| *mode == lock.mode)
            };
            grant.generation == shared().generation.load(SeqCst)
                && grant.granters.cover(author)
                && locks.iter().all(has)
        })
    })
}

/// Counts a request, and returns the narrowest scopes in which this statement has asked for many rows. `width` is the locks per row.
pub fn bulk_scopes(locks: &[&Lock], width: usize) -> Vec<Rows> {
    let statement = pg::statement_start();
    STATE.with_borrow_mut(
        |State {
             asked: (start, counts),
             ..
         }| {
            if std::mem::replace(start, statement) != statement || counts.len() > COUNTED_MAX {
                counts.clear();
            }
            let scopes = |name: &Name| name.row.scopes().zip(name.scopes).collect::<Vec<_>>();
            for (_, hash) in locks.iter().flat_map(|it| scopes(&it.name)) {
                *counts.entry(hash).or_default() += 1;
            }
            let narrowest = |lock: &&Lock| {
                let rows = match lock.name.kind() {
                    Kind::Value => BULK_VALUES,
                    Kind::Row | Kind::Reference => BULK_ROWS,
                    Kind::Table | Kind::Advisory | Kind::Serializable => return None,
                };
                let is_due = |(scope, hash): &(Rows, u64)| {
                    counts[hash] > (rows - 1) * if scope.key.is_empty() { width } else { 1 }
                };
                Some(scopes(&lock.name).into_iter().find(is_due)?.0)
            };
            locks
                .iter()
                .filter_map(narrowest)
                .collect::<std::collections::BTreeSet<_>>()
                .into_iter()
                .collect()
        },
    )
}

/// Makes the last grant last until its (sub)transaction ends: [`release_last_grant`] no longer releases it.
pub fn keep_last_grant() {
    STATE.with_borrow_mut(|state| state.grant = None);
}

/// Releases the last grant. Call it if the transaction has not taken those locks, or no longer needs a grant for them.
pub fn release_last_grant() {
    if let Some(grant) = STATE.with_borrow_mut(|state| state.grant.take()) {
        release(grant.number, 0, false);
    }
}

/// Asks for locks, and waits for the reply. `None` if `deadline` comes first.
pub fn request(
    locks: &[&Lock],
    bulk: Vec<Rows>,
    (author, waits): (Option<Node>, bool),
    deadline: u64,
) -> Option<Reply> {
    let (began_at, deadlock_ms) = (
        pg::transaction_start(),
        pg::deadlock_timeout_ms().unsigned_abs().into(),
    );
    let (number, subtransaction) = (next_number(), pg::subtransaction_id());
    let request = Request {
        number,
        rows: locks
            .iter()
            .map(|it| (it.name.row.clone(), it.mode))
            .collect(),
        bulk,
        author,
        waits,
        began_at,
        deadlock_ms,
    };
    let encoded = Inline::new(&postcard::to_vec(&request).unwrap_or_default());
    STATE.with_borrow_mut(|state| {
        state.grant = None;
        if state
            .requests
            .last()
            .is_none_or(|(last, _)| *last < subtransaction)
        {
            state.requests.push((subtransaction, number));
        }
    });
    let (slot, mut asked) = (own_slot(), None);
    loop {
        worker::start_unless_running();
        let generation = shared().generation.load(SeqCst);
        if asked.replace(generation) != Some(generation) {
            slot.mailbox.with(|it| {
                (it.request, it.reply) = (Some((std::process::id().cast_signed(), encoded)), None)
            });
            slot.has_mail.store(true, SeqCst);
            wake_worker();
        }
        let reply = slot
            .mailbox
            .with(|it| it.reply.take())
            .filter(|(answered, _)| *answered == number);
        if let Some(reply) =
            reply.and_then(|(_, bytes)| postcard::from_bytes::<Reply>(bytes.get()).ok())
        {
            if let Reply::Granted(granters) = &reply {
                let grant = Grant {
                    number,
                    generation,
                    locks: locks.iter().map(|it| (it.name.hash, it.mode)).collect(),
                    granters: granters.clone(),
                };
                STATE.with_borrow_mut(|state| state.grant = Some(grant));
            }
            return Some(reply);
        }
        let left = deadline.checked_sub(now_ms())?;
        pg::await_latch(
            left.clamp(1, CHECK_MS),
            pg_sys::PG_WAIT_LOCK | pg_sys::LockTagType::LOCKTAG_TUPLE,
        );
    }
}

fn release(first: u64, position: Position, is_prepared: bool) {
    let slot = own_slot();
    slot.mailbox.with(|it| {
        let (earlier, earlier_position) = it.release.unwrap_or((first, position));
        (it.request, it.release) = (
            None,
            Some((first.min(earlier), position.max(earlier_position))),
        );
        it.is_prepared |= is_prepared;
    });
    slot.has_mail.store(true, SeqCst);
    wake_worker();
}

/// Undoes what this subtransaction and later ones have taken.
fn release_since(ended: SubTransactionId, position: Position, is_prepared: bool) {
    withdraw(0);
    let first = STATE.with_borrow_mut(|state| {
        while let Some((_, bits)) = state.unindexed.pop_if(|(it, _)| *it >= ended) {
            bits.undo();
        }
        let (_, first) =
            std::iter::from_fn(|| state.requests.pop_if(|(it, _)| *it >= ended)).last()?;
        state.grant = None;
        Some(first)
    });
    first.inspect(|first| release(*first, position, is_prepared));
}

fn on_subtransaction_abort(ended: SubTransactionId) {
    if IS_ACTIVE.get() {
        release_since(ended, 0, false);
    }
}

fn on_transaction(event: XactEvent::Type) {
    if event == XactEvent::XACT_EVENT_COMMIT && !scope::is_mesh_process() {
        let (last, own) = (&shared().last_commit, pg::wal::last_commit_end());
        if last.load(SeqCst) < own {
            last.fetch_max(own, SeqCst);
        }
    }
    if !IS_ACTIVE.get() {
        return;
    }
    let position = match event {
        XactEvent::XACT_EVENT_PRE_COMMIT => return own_slot().is_committing.store(true, SeqCst),
        XactEvent::XACT_EVENT_COMMIT => pg::wal::last_commit_end(),
        XactEvent::XACT_EVENT_ABORT | XactEvent::XACT_EVENT_PREPARE => 0,
        _ => return,
    };
    let tables = STATE.with_borrow_mut(|state| std::mem::take(&mut state.tables));
    for (_, commit_hash, _) in &tables {
        shared()
            .last_commits
            .at(*commit_hash)
            .fetch_max(position, SeqCst);
    }
    release_since(0, position, event == XactEvent::XACT_EVENT_PREPARE);
    tables
        .into_iter()
        .rev()
        .filter_map(|it| it.2)
        .for_each(Inserted::undo);
    STATE.take();
    IS_ACTIVE.set(false);
    own_slot().is_committing.store(false, SeqCst);
    own_slot().serial.store(0, SeqCst);
}
