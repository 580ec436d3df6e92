//! Makes `nextval()` return only values of this node's blocks: see `docs/design/sequences.md`.
//!
//! PostgreSQL's own counter draws each value. If the value is another node's, the session moves the counter to this node's next value.

mod dumps;
pub mod numbering;

use super::shared::{MoveCounts, own_slot, shared, wake_worker};
use super::worker;
use crate::pg::sequence::{self, Counter};
use crate::pg::{self, Call, OpenRelation, identities};
use numbering::Numbering;
use pgaa_locks::{Block, Need, SequenceId};
use pgrx::pg_sys::{self, Datum, Oid};
use pgrx::{IntoDatum, PgSqlErrorCode, ereport, pg_guard};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;

/// How often a waiting session checks that the worker still runs.
const CHECK_MS: u64 = 100;

thread_local! {
    /// The values that this session may return, by sequence. An entry is valid while `SequenceState::changes` equals its count.
    static KNOWN: RefCell<BTreeMap<SequenceId, (Block, u64)>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn install() {
    identities::install();
    pg::planner::install(dumps::amend_query);
    numbering::install();
}

/// `nextval(sequence)`
pub unsafe extern "C-unwind" fn nextval(call: Call) -> Datum {
    let sequence = Oid::from(call.value(0).value() as u32);
    if !identities::is_own_call(call) {
        crate::mesh::privileges::require_grant(sequence, Oid::INVALID, pg_sys::ACL_UPDATE);
    }
    loop {
        let moves = moves_of(sequence).ended.load(SeqCst);
        // SAFETY: this frame owns nothing, so an error may jump over it.
        let value = unsafe { sequence::nextval_internal(sequence, !identities::is_own_call(call)) };
        if accept_or_move_counter(sequence, value, moves) {
            return value.into();
        }
    }
}

/// May the session return this value? If not, it must draw another. `moves` is the number of counter moves that had ended before the value
/// was drawn. Any further move may have set the counter back, so that the value could be drawn twice.
#[pg_guard]
extern "C-unwind" fn accept_or_move_counter(sequence: Oid, value: i64, moves: u64) -> bool {
    let Some(numbering) = Numbering::of(sequence) else {
        return true;
    };
    let is_unmoved = || moves_of(sequence).begun.load(SeqCst) == moves;
    let is_in = |values: Block| numbering.contains(&values, value);
    if (numbering.is_earlier_own(value) || known_values(&numbering).is_some_and(is_in))
        && is_unmoved()
    {
        return true;
    }
    let counter = Counter::lock(sequence);
    if !is_unmoved() {
        return false;
    }
    if is_in(values_from(&numbering, &counter, value.into())) {
        return true;
    }
    let before = counter.next();
    let values = values_from(&numbering, &counter, numbering.round_up(before));
    let _moving = CounterMove::begin(sequence);
    let next = counter.next();
    let target = numbering.next_in(&values, next);
    if let Some(index) = target.or((next == before).then_some(values.first)) {
        counter.set_next(numbering.value_at(index));
    }
    false
}

/// `pgaa.advance_counter(sequence, given)`
#[pg_guard]
pub extern "C-unwind" fn advance_counter(call: Call) -> Datum {
    pg::require_superuser();
    let sequence = Oid::from(call.value(0).value() as u32);
    let counter = Counter::lock(sequence);
    let _moving = CounterMove::begin(sequence);
    counter.advance_beyond(call.value(1).value() as i64);
    Datum::null()
}

/// Does this value belong to this node alone? It may return false for a value of an old block.
pub fn is_own(numbering: &Numbering, value: i64) -> bool {
    let is_known = known_values(numbering).is_some_and(|it| numbering.contains(&it, value));
    !numbering.is_cycle()
        && (is_known || numbering.is_earlier_own(value) || numbering.is_recent_own(value))
}

fn moves_of(sequence: Oid) -> &'static MoveCounts {
    shared().counter_moves.at(sequence.to_u32().into())
}

/// While it exists, sessions discard the values that they draw.
struct CounterMove(&'static MoveCounts);

impl CounterMove {
    fn begin(sequence: Oid) -> CounterMove {
        let moves = moves_of(sequence);
        moves.begun.fetch_add(1, SeqCst);
        CounterMove(moves)
    }
}

impl Drop for CounterMove {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, SeqCst);
    }
}

fn changes_of(numbering: &Numbering) -> u64 {
    let state = shared().sequences.at(numbering.id as u64);
    state.changes.load(SeqCst)
}

fn known_values(numbering: &Numbering) -> Option<Block> {
    let (values, changes) = KNOWN.with_borrow(|it| it.get(&numbering.id).copied())?;
    (changes == changes_of(numbering)).then_some(values)
}

/// This node's values from `value` on. Asks the lock worker unless they are cached.
fn values_from(numbering: &Numbering, counter: &Counter, value: i128) -> Block {
    let known = known_values(numbering).filter(|it| numbering.next_in(it, value).is_some());
    known.unwrap_or_else(|| {
        let Some(answer) = ask_worker(numbering.need(value, &counter.limits)) else {
            ereport!(
                ERROR,
                PgSqlErrorCode::ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("this node has no values of the sequence \"{}\"", counter.name()),
                "It was cut off before the other nodes had given it its share. pgaa-agent status shows the links."
            );
        };
        KNOWN.with_borrow_mut(|it| it.insert(numbering.id, answer));
        answer.0
    })
}

fn ask_worker(need: Need) -> Option<(Block, u64)> {
    let (slot, number, mut asked) = (own_slot(), super::transaction::next_number(), None);
    loop {
        worker::await_start();
        let generation = shared().generation.load(SeqCst);
        if asked.replace(generation) != Some(generation) {
            slot.mailbox.with(|it| it.need = Some((number, need)));
            slot.has_mail.store(true, SeqCst);
            wake_worker();
        }
        let answer = slot.mailbox.with(|it| it.values.take());
        if let Some((_, values)) = answer.filter(|it| it.0 == number) {
            return values;
        }
        pg::await_latch(CHECK_MS, pg_sys::PG_WAIT_EXTENSION);
    }
}

/// `pgaa.sequence_state(sequence)`
#[pg_guard]
pub extern "C-unwind" fn sequence_state(call: Call) -> Datum {
    pg::require_superuser();
    let open = |oid| OpenRelation::if_exists(oid, pg_sys::AccessShareLock);
    let found = call.oid(0).and_then(open);
    let state = found
        .filter(|it| sequence::definition(it.oid()).is_some())
        .map(|it| sequence::read_state(&it).to_vec());
    call.result(state.into_datum())
}
