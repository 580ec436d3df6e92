//! Collects the old rows of a home's transaction, with which any node can undo it: see `docs/design/late-commits.md`.
//!
//! An entry is a JSON array of the table, the old row and the new one. It has only what the table itself won't tell:
//!
//! - An insert has the key and the counters.
//! - An update has the old row, and the new values that differ.
//! - A `TRUNCATE` has neither row, but a fourth element with all that it has removed.
//! - A logical message has no table, and its prefix and content in place of the new row.
//! - A last entry without a table names the large objects that the transaction has changed. No node undoes those.

use super::tickets::{Ticket, Tickets};
use super::{Term, session};
use crate::mesh::json::{self, Json};
use crate::mesh::mark::{self, Admission};
use crate::mesh::own_function::call_typed;
use crate::mesh::own_table::KeyedTable;
use crate::mesh::{schema_version, wal_message, worker};
use crate::pg::index::Slot;
use crate::pg::scratch::Scratch;
use crate::pg::version::Version;
use crate::pg::{self, Relation, Row, Scan};
use crate::rows::cache::{REPLICATED, get_or_load};
use crate::rows::send::with_output_settings;
use crate::rows::{Column, Table, Values, merge, shape};
use crate::session::copies;
use pgrx::pg_sys::{self, ItemPointerData, SubTransactionId, XactEvent};
use pgrx::{PGRXSharedMemory, PgLwLock, pg_guard, pg_shmem_init};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// A transaction whose log exceeds this size logs nothing, so that a bulk job pays no extra cost. A node that would
/// have to undo it is resynchronised instead.
const BYTES_MAX: usize = 32 << 20;

/// An incident lists at most this many large objects.
const LARGE_OBJECTS_MAX: usize = 100;

// SAFETY: plain data without pointers.
unsafe impl PGRXSharedMemory for Tickets {}

static TICKETS: PgLwLock<Tickets> = pg::shared_memory::locked(c"pgaa commit tickets");

/// What the log held when a subtransaction first added to it.
#[derive(Clone, Copy)]
struct Savepoint {
    subtransaction: SubTransactionId,
    length: usize,
    coverage: Coverage,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    #[default]
    Whole,
    TooLarge,
    /// No node undoes a schema change, so all apply such a commit even if it is late.
    ChangesSchema,
}

#[derive(Default)]
struct Log {
    /// The entries, each after a comma.
    text: Vec<u8>,
    coverage: Coverage,
    savepoints: Vec<Savepoint>,
    large_objects: BTreeSet<u32>,
}

thread_local! {
    static LOG: RefCell<Log> = RefCell::default();
    static TICKET: Cell<Option<Ticket>> = const { Cell::new(None) };
}

pub fn install() {
    pg_shmem_init!(TICKETS = Tickets::default());
    // Both also run while the process exits.
    pg::on_subtransaction_abort(|ended| _ = LOG.try_with(|log| log.borrow_mut().roll_back(ended)));
    pg::on_transaction(|event| {
        if [XactEvent::XACT_EVENT_COMMIT, XactEvent::XACT_EVENT_ABORT].contains(&event) {
            _ = LOG.try_with(RefCell::take);
            TICKET.take().inspect(|it| TICKETS.exclusive().release(*it));
        }
    });
}

impl Log {
    fn add(&mut self, entry: Result<Json, Coverage>) {
        let subtransaction = pg::subtransaction_id();
        // A later ID belongs to a subtransaction of this one, and is rolled back with it.
        if self
            .savepoints
            .last()
            .is_none_or(|it| it.subtransaction < subtransaction)
        {
            self.savepoints.push(Savepoint {
                subtransaction,
                length: self.text.len(),
                coverage: self.coverage,
            });
        }
        match entry {
            Ok(entry) if self.text.len() + entry.len() <= BYTES_MAX => {
                self.text.push(b',');
                self.text.extend(entry);
            }
            other => self.coverage = self.coverage.max(other.err().unwrap_or(Coverage::TooLarge)),
        }
    }

    fn roll_back(&mut self, ended: SubTransactionId) {
        while let Some(before) = self.savepoints.pop_if(|it| it.subtransaction >= ended) {
            self.text.truncate(before.length);
            self.coverage = before.coverage;
        }
    }
}

fn add_entry(entry: Result<Json, Coverage>) {
    LOG.with_borrow_mut(|log| log.add(entry));
}

/// Adds an entry for a table, if the transaction and the table have an undo log. `describe` returns its elements after the name, or `None`
/// if they are too large.
fn log_change(relation: &Relation, describe: impl FnOnce(&Table) -> Option<Vec<Json>>) {
    if session::logged_term().is_none() || relation.is_temporary() || !relation.is_ordinary_table()
    {
        return;
    }
    if relation.schema() == worker::own_schema() && relation.name() != c"late_outcome" {
        if relation.name() == c"schema_change" {
            add_entry(Err(Coverage::ChangesSchema));
        }
        return;
    }
    let is_replicated = || {
        let answer = call_typed(c"has_undo_log", [relation.oid().into()]);
        answer.filter(|it| it.value() != 0).map(drop)
    };
    let entry = || {
        get_or_load(&REPLICATED, relation.oid(), is_replicated)?;
        // SAFETY: only the heap calls this module, with the table's own rows.
        let elements = describe(&unsafe { Table::new(relation) });
        let name = json::text(relation.quoted_name());
        Some(elements.map(|it| json::array([name].into_iter().chain(it))))
    };
    if LOG.with_borrow(|log| log.coverage == Coverage::Whole)
        // SAFETY: the result is Rust's own value.
        && let Some(entry) = unsafe { Scratch::new(c"pgaa undo log").run(entry) }
    {
        add_entry(entry.ok_or(Coverage::TooLarge));
    }
}

fn print_row(values: &Values<'_>) -> Json {
    let field = |(column, value): &(&Column, _)| {
        column
            .text_of(*value)
            .map_or_else(json::null, |it| json::text(it.as_bytes()))
    };
    with_output_settings(values.iter().map(|it| it.0), || {
        json::object(values.iter().map(|it| (it.0.name.as_bytes(), field(it))))
    })
}

/// Call it after the heap has inserted rows.
#[pg_guard]
#[expect(improper_ctypes_definitions, reason = "only Rust calls it")]
pub extern "C-unwind" fn log_inserts(relation: &Relation, rows: &[Slot]) {
    for row in rows {
        log_change(relation, |table| {
            let (key, rules) = (
                shape::key_numbers(relation),
                merge::rules_of(relation.oid()),
            );
            let is_logged = |column: &&Column| {
                key.is_empty()
                    || key.contains(&column.number)
                    || rules.as_ref().is_some_and(|it| it.is_counter(column))
            };
            let values = table
                .base_columns()
                .filter(is_logged)
                .map(|it| (it, row.datum(it.number)));
            Some(vec![json::null(), print_row(&values.collect())])
        });
    }
}

/// Call it after the heap has updated the version at `place`, or has deleted it if `new` is `None`.
#[pg_guard]
#[expect(improper_ctypes_definitions, reason = "only Rust calls it")]
pub extern "C-unwind" fn log_update_or_delete(
    relation: &Relation,
    place: ItemPointerData,
    new: Option<Slot>,
) {
    log_change(relation, |table| {
        let version = Version::read(relation, place)?;
        let mut old = table.values(version.row());
        let Some(new) = new else {
            return Some(vec![print_row(&old), json::null()]);
        };
        let key = shape::key_numbers(relation);
        let is_changed =
            |(column, value): &(&Column, _)| !column.is_same(*value, new.datum(column.number));
        let is_key = |(column, _): &(&Column, _)| key.contains(&column.number);
        // Other sites may write the other columns of a merged row.
        let is_merged = merge::rules_of(relation.oid()).is_some()
            && !old.iter().any(|it| is_key(it) && is_changed(it));
        old.retain(|it| {
            key.is_empty() || is_key(it) || is_changed(it) || !(is_merged || it.0.is_external(it.1))
        });
        let changed = old
            .iter()
            .filter(|it| is_changed(it))
            .map(|(it, _)| (*it, new.datum(it.number)));
        Some(vec![print_row(&old), print_row(&changed.collect())])
    });
}

/// Call it before the heap gives a table empty storage.
#[pg_guard]
pub extern "C-unwind" fn log_truncate(relation: &Relation) {
    // `CREATE TABLE` also gives a table empty storage. That is a schema change, so it needs no entry.
    if relation.is_new() {
        return;
    }
    log_change(relation, |table| {
        let (mut rows, mut bytes) = (
            Vec::new(),
            relation.blocks() as usize * pg_sys::BLCKSZ as usize,
        );
        let mut scan = Scan::latest(relation);
        while bytes <= BYTES_MAX {
            let Some(row) = scan.next_row() else {
                return Some(vec![json::null(), json::null(), json::array(rows)]);
            };
            let text = print_row(&table.values(row));
            // The table's size doesn't include the values in its TOAST table.
            bytes += if Row::has_external_values(row) {
                text.len()
            } else {
                0
            };
            rows.push(text);
        }
        None
    });
}

/// Call it for a transactional logical message of an application.
pub fn log_message(prefix: &[u8], content: &[u8]) {
    if session::logged_term().is_some() {
        let fields = json::object([
            ("prefix", json::text(prefix)),
            ("content", json::text(wal_message::to_hex(content))),
        ]);
        add_entry(Ok(json::array([json::null(), json::null(), fields])));
    }
}

/// Call it when an application changes a large object.
pub fn note_large_object(object: u32) {
    LOG.with_borrow_mut(|log| {
        if log.large_objects.len() < LARGE_OBJECTS_MAX {
            log.large_objects.insert(object);
        }
    });
}

/// Does the transaction need an entry in `pgaa.undo_log`?
pub(super) fn is_needed() -> bool {
    LOG.with_borrow(|log| match log.coverage {
        Coverage::Whole => !log.text.is_empty(),
        Coverage::TooLarge => true,
        Coverage::ChangesSchema => false,
    })
}

/// Writes the entry in `pgaa.undo_log`, and a message by which WAL senders put the admission into the stream mark. `id` is the term's ID.
pub(super) fn write(term: Term, id: u64) {
    let Log {
        mut text,
        coverage,
        large_objects,
        ..
    } = LOG.take();
    let changes = (coverage == Coverage::Whole).then(|| {
        if !large_objects.is_empty() {
            let objects = json::array(large_objects.into_iter().map(json::plain));
            text.push(b',');
            text.extend(json::array([
                json::null(),
                json::null(),
                json::object([("large_objects", objects)]),
            ]));
        }
        text[0] = b'[';
        text.push(b']');
        json::datum(&text)
    });
    let version = json::datum(schema_version::current_version().as_bytes());
    let Some(table) = KeyedTable::open(c"undo_log", pg_sys::RowExclusiveLock) else {
        pgrx::error!("pgaa.undo_log is missing");
    };
    let ticket = TICKETS.exclusive().take();
    TICKET.set(Some(ticket));
    let numbers = [
        id,
        ticket.number,
        ticket.watermark,
        copies::required_copies(),
    ]
    .map(|it| Some(it.into()));
    // SAFETY: the table has four integers and two texts. Its TOAST table needs a snapshot.
    pg::with_transaction_snapshot(|| unsafe {
        table.put(None, &[&numbers[..], &[Some(version), changes]].concat())
    });
    let admission = Admission {
        home: term.home,
        term: id,
        ticket: ticket.number,
    };
    wal_message::log_transactional(mark::ADMISSION, admission.text());
}
