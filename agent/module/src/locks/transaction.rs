//! The current transaction's part in the locks: its requests, and what it releases at its end or at a savepoint.

use super::names::Name;
use super::shared::{own_slot, shared, wake_worker, with_mode};
use super::{now_ms, worker};
use crate::mesh::streams::Inline;
use crate::pg;
use pgaa_locks::{Granters, Mode, Node, Position, Reply, Request};
use pgrx::pg_sys::{self, SubTransactionId, XactEvent};
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering::SeqCst;

/// A waiting session checks this often whether the worker still runs.
const CHECK_MS: u64 = 100;

/// The last grant. The transaction has locked the rows of its earlier ones in the heap.
#[derive(Clone)]
pub struct Grant {
    number: u64,
    generation: u64,
    pub row: u64,
    pub mode: Mode,
    pub granters: Granters,
}

#[derive(Default)]
struct State {
    /// The hashes of the tables in which it has locked rows.
    tables: Vec<u64>,
    /// The hashes of the reservations that it has used.
    reservations: Vec<u64>,
    /// The first request of each subtransaction that has made one.
    requests: Vec<(SubTransactionId, u64)>,
    /// The hashes whose bits it has set in its slot, and whether they are of intent locks.
    bits: Vec<(SubTransactionId, u64, bool)>,
    /// The intent locks that it has, or has tried to take.
    intents: Vec<(SubTransactionId, u64, Mode)>,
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

/// Numbers also rise from one process to the next in the same slot.
fn next_number() -> u64 {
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

/// Notes that the transaction locks rows of this table. Returns whether a reservation covers the row.
pub fn use_table(name: &Name) -> bool {
    STATE.with_borrow_mut(|state| {
        let [_, table] = name.scopes;
        if !state.tables.iter().rev().any(|it| *it == table) {
            state.tables.push(table);
        }
        if name.row.key.is_empty() {
            return false;
        }
        if name
            .scopes
            .iter()
            .any(|scope| state.reservations.contains(scope))
        {
            return true;
        }
        let usable = name
            .scopes
            .iter()
            .rev()
            .find(|scope| shared().usable.at(**scope).load(SeqCst) == **scope);
        state.reservations.extend(usable);
        usable.is_some()
    })
}

/// Shows granters that the transaction holds a lock which they can't look up.
pub fn show_lock(name: &Name, mode: Mode) {
    let (hash, is_intent) = (with_mode(name.hash, mode), name.row.key.is_empty());
    let (word, bit) = own_slot().bit(hash, is_intent);
    if word.fetch_or(bit, SeqCst) & bit == 0 {
        STATE.with_borrow_mut(|state| state.bits.push((pg::subtransaction_id(), hash, is_intent)));
    }
}

/// Returns false if the transaction has asked for this intent lock before, in this mode.
pub fn note_intent(intent: u64, mode: Mode) -> bool {
    STATE.with_borrow_mut(|state| {
        let is_new = !state
            .intents
            .iter()
            .rev()
            .any(|it| (it.1, it.2) == (intent, mode));
        state
            .intents
            .extend(is_new.then(|| (pg::subtransaction_id(), intent, mode)));
        is_new
    })
}

pub fn last_grant() -> Option<Grant> {
    STATE
        .with_borrow(|state| state.grant.clone())
        .filter(|it| it.generation == shared().generation.load(SeqCst))
}

/// Releases the last grant, whose row the transaction has not locked.
pub fn release_last_grant() {
    if let Some(grant) = STATE.with_borrow_mut(|state| state.grant.take()) {
        release(grant.number, 0, false);
    }
}

/// Withdraws a request that has not been answered.
pub fn cancel_request() {
    release(LAST_NUMBER.get(), 0, false);
}

/// Asks for a lock, and waits for the reply. `None` if `deadline` comes first.
pub fn request(
    name: &Name,
    mode: Mode,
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
        row: name.row.clone(),
        mode,
        author,
        waits,
        began_at,
        deadlock_ms,
    };
    let encoded = Inline::new(&postcard::to_stdvec(&request).unwrap_or_default());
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
                    row: name.hash,
                    mode,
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
    let slot = own_slot();
    slot.entering.store(0, SeqCst);
    let first = STATE.with_borrow_mut(|state| {
        while let Some((_, hash, is_intent)) = state.bits.pop_if(|(it, ..)| *it >= ended) {
            let (word, bit) = slot.bit(hash, is_intent);
            word.fetch_and(!bit, SeqCst);
        }
        // A transaction that is no user of a table can't rely on its reservations.
        while state.intents.pop_if(|(it, ..)| *it >= ended).is_some() {
            state.reservations.clear();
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
    if !IS_ACTIVE.get() {
        return;
    }
    let position = match event {
        XactEvent::XACT_EVENT_PRE_COMMIT => return own_slot().is_committing.store(true, SeqCst),
        XactEvent::XACT_EVENT_COMMIT => pg::wal::last_commit_end(),
        XactEvent::XACT_EVENT_ABORT | XactEvent::XACT_EVENT_PREPARE => 0,
        _ => return,
    };
    for table in STATE.with_borrow_mut(|state| std::mem::take(&mut state.tables)) {
        shared().last_commits.at(table).fetch_max(position, SeqCst);
    }
    release_since(0, position, event == XactEvent::XACT_EVENT_PREPARE);
    STATE.take();
    IS_ACTIVE.set(false);
    own_slot().is_committing.store(false, SeqCst);
    own_slot().serial.store(0, SeqCst);
}
