//! Stores conflicts in the transaction that applies them: see `docs/design/conflicts.md`.
//!
//! Entries wait in memory until SQL may run: in one of our triggers, or before the commit. A worker exits after an
//! error, so those of a transaction that fails are never stored.

mod entry;
pub mod failure;
mod message;

pub use entry::Meeting;

use crate::mesh::json::{self, Json};
use crate::mesh::own_function::find_own_function;
use crate::mesh::rule::Action;
use crate::mesh::{anomalies, worker};
use crate::pg::scratch::Scratch;
use crate::pg::{self, Row, bytes};
use crate::rows::shape::Shape;
use entry::Remote;
use pgrx::pg_sys::{self, XactEvent};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;

/// One call stores about so many bytes.
const BATCH_BYTES: usize = 1 << 20;

/// No trigger fires for a change that finds no row. Those of one transaction beyond this size are only counted.
const MISSING_BYTES_MAX: usize = 64 << 20;

/// Routine updates are stored at most this often.
const ROUTINE_EVERY_US: u64 = 10_000_000;

/// A change that has found no row, as pglogical reports it.
struct Missing {
    table: Vec<u8>,
    row: Vec<u8>,
    action: Action,
    author: Remote,
}

/// An insert that has met a row. pglogical reports it just before it fires the update triggers.
struct Insert {
    table: Vec<u8>,
    index: Vec<u8>,
}

#[derive(Default)]
struct Pending {
    entries: Vec<Json>,
    missing: Vec<Missing>,
    /// The size of both.
    bytes: usize,
    /// Tables that are queued as a whole, with the number of updates or deletes that have found no row.
    tables: BTreeMap<(Vec<u8>, Option<Action>), u64>,
    insert: Option<Insert>,
}

/// By table, origin of the updates and origin of the rows.
type Counts = BTreeMap<(u32, [u16; 2]), (Shape, u64)>;

thread_local! {
    static PENDING: RefCell<Pending> = RefCell::default();
    static ROUTINE: RefCell<Counts> = const { RefCell::new(BTreeMap::new()) };
    static ROUTINE_STORED: Cell<pg_sys::TimestampTz> = const { Cell::new(0) };
    /// Has the current transaction stored a conflict?
    static HAS_STORED: Cell<bool> = const { Cell::new(false) };
}

/// Must come last: its callback then runs first, and the others see what it has written.
pub fn install() {
    failure::install();
    pg::on_transaction(on_transaction);
}

/// Records or queues a change that has met a row, as its verdict says.
pub fn note(meeting: &Meeting<'_>) {
    if meeting.verdict.is_recorded || meeting.verdict.is_queued {
        add(|| entry::meeting(meeting));
    }
}

/// Records a change that has found no row with its key.
pub fn note_missing(action: Action, remote: Row) {
    add(|| entry::missing_row(action, remote));
}

/// Queues rows for comparison.
pub fn queue<'a>(rows: impl Iterator<Item = Row<'a>>) {
    add(|| entry::queued(rows));
}

/// The agent's sessions queue their rows themselves.
fn add(entry: impl FnOnce() -> Json) {
    if !worker::applies_for_mesh() {
        return;
    }
    anomalies::note();
    let entry = with_own_memory(entry);
    PENDING.with_borrow_mut(|pending| {
        pending.bytes += entry.len();
        pending.entries.push(entry);
    });
}

/// Counts a routine update of a row from this origin.
pub fn count_routine(row: Row, origin: u16) {
    let key = (
        row.table().oid().into(),
        [worker::remote_commit().origin, origin],
    );
    let count = |counts: &mut Counts| counts.get_mut(&key).map(|(_, count)| *count += 1);
    if ROUTINE.with_borrow_mut(count).is_none() {
        let shape = Shape::of(row.table());
        ROUTINE.with_borrow_mut(|counts| counts.insert(key, (shape, 1)));
    }
}

/// If the update trigger was fired by an insert: the index by which that has found the row.
pub fn take_insert(row: Row) -> Option<Vec<u8>> {
    let insert = PENDING.with_borrow_mut(|pending| pending.insert.take())?;
    if worker::action() == Some(Action::Insert) && insert.table == row.table().quoted_name() {
        return Some(insert.index);
    }
    PENDING.with_borrow_mut(|pending| pending.queue_table(Some(insert.table)));
    None
}

/// Limits the memory of a large transaction. Call it only as the worker's own role.
pub fn store_if_many() {
    if PENDING.with_borrow(|pending| pending.bytes > BATCH_BYTES) {
        store();
    }
}

impl Pending {
    /// pglogical has replaced a row without our trigger, whatever its age.
    fn queue_table(&mut self, table: Option<Vec<u8>>) {
        self.tables.extend(table.map(|table| ((table, None), 0)));
    }

    fn take_report(&mut self, report: &message::Report<'_>, detail: &[u8], context: &[u8]) {
        let unanswered = self.insert.take();
        self.queue_table(unanswered.map(|insert| insert.table));
        let table = report.table.to_vec();
        let action = match (report.action, report.found_by) {
            (b"INSERT", Some(index)) => {
                let index = index.to_vec();
                return self.insert = Some(Insert { table, index });
            }
            (_, Some(_)) => return self.queue_table(Some(table)),
            (b"DELETE", None) => Action::Delete,
            (_, None) => Action::Update,
        };
        if self.bytes > MISSING_BYTES_MAX {
            return *self.tables.entry((table, Some(action))).or_default() += 1;
        }
        let row = message::missing_row(detail).unwrap_or(detail).to_vec();
        self.bytes += size_of::<Missing>() + table.len() + row.len();
        let author = Remote::current(context);
        self.missing.push(Missing {
            table,
            row,
            action,
            author,
        });
    }
}

/// Keeps errors, and takes pglogical's reports out of the log. Reads no catalog, and raises no error.
pub fn note_message(message: &mut pg_sys::ErrorData) {
    // SAFETY: the texts of a message are null or terminated.
    let copy = |text| unsafe { bytes(text) };
    if message.elevel >= pg_sys::PGERROR as c_int {
        failure::note(message);
    } else if worker::applies_for_mesh()
        && copy(message.funcname) == b"pglogical_report_conflict"
        && let Some(report) = message::report(&copy(message.message))
    {
        message.output_to_server = false;
        // Our own rows are never compared.
        if !report.table.starts_with(b"pgaa.") {
            anomalies::note();
            let (detail, context) = (copy(message.detail), copy(message.context));
            PENDING.with_borrow_mut(|pending| pending.take_report(&report, &detail, &context));
        }
    }
}

fn on_transaction(event: XactEvent::Type) {
    failure::on_transaction(event);
    if !worker::applies_for_mesh() {
        return;
    }
    if event == XactEvent::XACT_EVENT_PRE_COMMIT {
        add_routine();
        store();
    } else if HAS_STORED.take() {
        // The agent can read the entries only now.
        anomalies::note();
    }
}

/// A heartbeat commits each second, so no count waits for long.
fn add_routine() {
    if ROUTINE.with_borrow(BTreeMap::is_empty) {
        return;
    }
    let now = pg::now();
    // The clock may have been set back. pglogical's own transactions must not begin to write.
    if now.abs_diff(ROUTINE_STORED.get()) >= ROUTINE_EVERY_US && pg::has_written() {
        ROUTINE_STORED.set(now);
        let counts = ROUTINE.take().into_iter();
        let entries =
            counts.map(|((_, origins), (shape, count))| entry::routine(&shape, origins, count));
        call(entries);
    }
}

fn store() {
    let mut pending = PENDING.take();
    let unanswered = pending.insert.take();
    pending.queue_table(unanswered.map(|insert| insert.table));
    if pending.bytes == 0 && pending.tables.is_empty() {
        return;
    }
    HAS_STORED.set(true);
    // A table that this transaction has dropped or renamed since has no shape.
    let mut shapes = BTreeMap::new();
    let names = pending.missing.iter().map(|missing| &missing.table);
    for name in names.chain(pending.tables.keys().map(|(name, _)| name)) {
        shapes.entry(name).or_insert_with(|| Shape::named(name));
    }
    let missing = pending.missing.iter().filter_map(|missing| {
        let shape = shapes.get(&missing.table)?.as_ref()?;
        let values = entry::parse(shape, &missing.row);
        let values = values.as_deref().ok_or(missing.row.as_slice());
        Some(entry::missing(
            missing.action,
            missing.author,
            shape,
            values,
        ))
    });
    let tables = pending.tables.iter().filter_map(|((name, action), count)| {
        let (shape, origin) = (shapes.get(name)?.as_ref()?, worker::remote_commit().origin);
        Some(entry::whole_table(
            shape,
            origin,
            action.map(|it| (it, *count)),
        ))
    });
    call(pending.entries.into_iter().chain(missing).chain(tables));
}

/// A database that isn't migrated yet has no such function. Its migration queues all tables.
fn call(mut entries: impl Iterator<Item = Json>) {
    let Some(function) = find_own_function(c"record_conflicts", &[pg_sys::TEXTOID]) else {
        return;
    };
    loop {
        let (mut batch, mut size) = (Vec::new(), 0);
        while size < BATCH_BYTES
            && let Some(entry) = entries.next()
        {
            size += entry.len();
            batch.push(entry);
        }
        if batch.is_empty() {
            return;
        }
        with_own_memory(|| {
            let argument = json::datum(&json::array(batch));
            // SAFETY: the function takes a text, and returns void.
            pg::with_transaction_snapshot(|| unsafe {
                pg_sys::OidFunctionCall1Coll(function, pg_sys::DEFAULT_COLLATION_OID, argument)
            });
        });
    }
}

/// Frees what PostgreSQL allocates during the work.
fn with_own_memory<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: the results are Rust's own values.
    unsafe { Scratch::new(c"pgaa conflicts").run(work) }
}
