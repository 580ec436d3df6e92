//! Keeps the last errors of each apply worker in shared memory, where they outlive the worker and its transaction.

use super::message;
use crate::apply::arrival::late;
use crate::apply::order;
use crate::mesh::json::{self, Json};
use crate::mesh::{anomalies, worker};
use crate::pg::{self, Call, bytes};
use pgrx::pg_sys::{self, XactEvent};
use pgrx::{PGRXSharedMemory, PgLwLock, pg_guard, pg_shmem_init};
use std::cell::Cell;

/// Two for each peer of the largest mesh: one within a transaction, and one outside.
const ERRORS_MAX: usize = 128;

/// Of a message, a detail or a name. Applications' values may make them long.
const TEXT_BYTES_MAX: usize = 500;

/// Enough for 50 nodes that have changed the schema.
const VERSION_BYTES_MAX: usize = 2500;

const JSON_BYTES_MAX: usize = 5120;

#[derive(Clone, Copy)]
struct Error {
    /// The database, the subscription, and whether a transaction has failed.
    source: (u32, u32, bool),
    at: pg_sys::TimestampTz,
    length: usize,
    json: [u8; JSON_BYTES_MAX],
}

#[derive(Clone, Copy)]
struct Errors([Error; ERRORS_MAX]);

// SAFETY: it contains no pointer.
unsafe impl PGRXSharedMemory for Errors {}

// SAFETY: nothing else in the server has this name.
static ERRORS: PgLwLock<Errors> = unsafe { PgLwLock::new(c"pgaa apply errors") };

thread_local! {
    /// The subscription's origin. A relayed transaction has another one.
    static STREAM_ORIGIN: Cell<u16> = const { Cell::new(0) };
    /// During a commit: where it ends in the provider's WAL.
    static COMMIT_END: Cell<Option<u64>> = const { Cell::new(None) };
}

#[expect(unexpected_cfgs, reason = "in pgrx's macro")]
pub fn install() {
    const NONE: Error = Error {
        source: (0, 0, false),
        at: 0,
        length: 0,
        json: [0; JSON_BYTES_MAX],
    };
    pg_shmem_init!(ERRORS = Errors([NONE; ERRORS_MAX]));
}

pub fn on_transaction(event: XactEvent::Type) {
    if STREAM_ORIGIN.get() == 0 {
        STREAM_ORIGIN.set(worker::remote_commit().origin);
    }
    // SAFETY: copies a variable of this process.
    let end = unsafe { pg_sys::replorigin_session_origin_lsn };
    COMMIT_END.set((event == XactEvent::XACT_EVENT_PRE_COMMIT).then_some(end));
}

/// Keeps an error if this process is an apply worker. It replaces its predecessor, or else the oldest one.
pub fn note(error: &pg_sys::ErrorData) {
    // SAFETY: copies a variable of this process.
    let can_lock = !unsafe { pg_sys::proc_exit_inprogress } && error.elevel < pg_sys::PANIC as i32;
    let (database, at) = (pg::database(), pg::now());
    let Some(subscription) = worker::subscription().filter(|_| can_lock) else {
        return;
    };
    if worker::applies_for_mesh() {
        anomalies::note();
    }
    // SAFETY: the text is null or terminated.
    let context = unsafe { bytes(error.context) };
    let context = message::context(&context);
    let source = (database.into(), subscription, context.is_some());
    // Escapes can make a text six times as long.
    let texts = [TEXT_BYTES_MAX, TEXT_BYTES_MAX / 8].into_iter();
    let mut texts = texts.map(|max| describe(error, subscription, at, context.as_ref(), max));
    let json = texts
        .find(|json| json.len() <= JSON_BYTES_MAX)
        .unwrap_or_default();
    let mut errors = ERRORS.exclusive();
    let places = errors.0.iter_mut();
    if let Some(place) = places.min_by_key(|place| (place.source != source, place.at)) {
        (place.source, place.at, place.length) = (source, at, json.len());
        place.json[..json.len()].copy_from_slice(&json);
    }
}

/// As the agent's `Failure`.
fn describe(
    error: &pg_sys::ErrorData,
    subscription: u32,
    at: pg_sys::TimestampTz,
    context: Option<&message::Context<'_>>,
    text_bytes_max: usize,
) -> Json {
    let short = |text: &[u8]| json::text(text.get(..text_bytes_max).unwrap_or(text));
    // SAFETY: the texts are null or terminated.
    let [message, detail] = [error.message, error.detail].map(|text| unsafe { bytes(text) });
    let sqlstate = match message.starts_with(b"unknown column name ") {
        // pglogical reports an undefined column as an internal error.
        true => *b"42703",
        false => [0, 6, 12, 18, 24].map(|shift| b'0' + (error.sqlerrcode >> shift & 0x3F) as u8),
    };
    let mut fields = vec![
        ("logged", json::time(at)),
        ("subscription", json::plain(subscription)),
        ("stream_origin", json::plain(STREAM_ORIGIN.get())),
        ("sqlstate", json::text(sqlstate)),
        ("message", short(&message)),
        ("detail", short(&detail)),
    ];
    if let Some(context) = context {
        // During the commit pglogical names the end of the commit record. All readers need a position before that.
        let lsn = match context.action {
            b"COMMIT" => COMMIT_END.get().unwrap_or(context.lsn).saturating_sub(1),
            _ => context.lsn,
        };
        let commit = worker::remote_commit();
        let commit = json::object([
            ("lsn", json::lsn(lsn)),
            ("xid", json::plain(context.xid)),
            ("at_us", json::time(commit.at)),
            ("origin", json::plain(commit.origin)),
            (
                "relayed_end",
                order::relayed_end().map_or_else(json::null, json::lsn),
            ),
        ]);
        fields.extend([("action", json::text(context.action)), ("commit", commit)]);
        fields.extend(context.table.map(|table| ("relation", json::text(table))));
        let version = late::other_version().filter(|it| it.len() <= VERSION_BYTES_MAX);
        fields.extend(version.map(|version| ("schema_version", json::text(version))));
    }
    json::object(fields)
}

/// `pgaa.apply_errors()`
#[pg_guard]
pub extern "C-unwind" fn apply_errors(_call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let database = pg::database().to_u32();
    let errors = {
        let errors = ERRORS.share();
        let here = errors
            .0
            .iter()
            .filter(|it| it.source.0 == database && it.length > 0);
        json::array(here.map(|error| error.json[..error.length].to_vec()))
    };
    json::datum(&errors)
}
