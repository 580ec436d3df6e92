//! Lets a consumer's slot continue on any node: see `docs/design/feeds.md`.
//!
//! The consumer's positions aren't LSNs of this node, and PostgreSQL has no hook for its replies. So at the first record the WAL sender
//! enters our own loop, which returns when the consumer ends the stream.

mod consumer;
mod doubtful;
mod filter;
pub mod functions;
mod opening;
mod recorder;
pub mod slot_functions;
mod stream;

use super::foreign_origin;
use crate::mesh::record::Record;
use crate::mesh::resent_row;
use crate::mesh::{scope, wal_message};
use crate::pg::decoder::{Decoder, Hooks, Treatment};
use crate::pg::walsender::{self, StreamHooks};
use crate::pg::{self, Row};
use filter::Filter;
use std::cell::RefCell;
use std::ffi::CStr;
use stream::Stream;

/// A consumer's position has an LSN in this many low bits, and the term in the bits above.
const LSN_BITS: u32 = 48;

thread_local! {
    static STREAM: RefCell<Option<(Stream, Filter)>> = const { RefCell::new(None) };
}

/// Call it once in a WAL sender that is not the mesh's.
pub fn install_in_sender() {
    walsender::delay_streams(StreamHooks {
        delays: || walsender::logical_slot().is_some_and(|[_, plugin]| is_consumer(plugin)),
        // A fatal error may be raised while the stream is in use.
        on_error: || _ = STREAM.with(|stream| stream.try_borrow_mut().map(|mut it| it.take())),
    });
}

/// pglogical's plug-in doesn't count as a consumer, because it sends only the replication sets that its subscriber asks for.
pub fn is_consumer(plugin: &CStr) -> bool {
    plugin != c"pglogical_output" && !scope::is_mesh_process()
}

fn with_stream<T>(work: impl FnOnce(&mut Stream, &mut Filter) -> T) -> Option<T> {
    STREAM.with_borrow_mut(|it| it.as_mut().map(|(stream, filter)| work(stream, filter)))
}

/// Call it at a consumer's first record. `check_start` validates the start, unless that belongs to a term after the first. Returns true if
/// our own loop has served the whole stream, including that record.
pub fn serve(decoder: Decoder, check_start: impl FnOnce()) -> bool {
    let opened = walsender::is_stream_delayed().then(|| stream::open(decoder));
    let Some((mut stream, opening)) = opened.flatten() else {
        check_start();
        if walsender::is_stream_delayed() {
            walsender::begin_stream();
            walsender::flush();
        }
        return false;
    };
    let shift = opening.shift();
    decoder.start_at(opening.start);
    if shift == 0 {
        check_start();
    }
    stream.begin();
    STREAM.set(Some((stream, Filter::new(opening))));
    decoder.run(HOOKS, shift);
    STREAM.take();
    true
}

const HOOKS: Hooks = Hooks {
    await_wal: |position| with_stream(|stream, _| stream.await_wal(position)) == Some(true),
    after_record: |end| with_stream(|stream, _| stream.note_record(end)) == Some(true),
    send: |message, end| _ = with_stream(|stream, _| stream.send(message, end)),
    on_progress: || _ = with_stream(|stream, _| stream.note_work()),
    hides_table: |table| with_stream(|_, filter| filter.hides_table(table)) == Some(true),
    deletes_before: |table| {
        with_stream(|_, filter| filter.deletes_before(table)).unwrap_or_default()
    },
    treatment,
    replace_message: |prefix, content| {
        with_stream(|_, filter| filter.replace_message(prefix, content))?
    },
};

fn treatment(old: Option<Row>, new: Row, is_insert: bool) -> Treatment {
    let treated = with_stream(|stream, filter| {
        let (treatment, added) = filter.treat(old, new, is_insert);
        if let Some(key) = added {
            stream.queue_row(new.table().oid().to_u32(), &key);
        }
        treatment
    });
    treated.unwrap_or(Treatment::Send)
}

/// Call it before each record of a consumer is decoded. Returns whether it is decoded at all.
pub fn admit(decoder: Decoder, record: Record) -> bool {
    let (origin, commit, prefix) = (record.origin(), record.commit(), record.message_prefix());
    let is_feed = with_stream(|_, filter| decoder.set_skipped(filter.skips(commit)));
    // Each node has different origins for the same transactions, so the consumer sees none of the mesh's.
    if origin != 0 && pg::is_sender() && !foreign_origin::may_be_foreign(origin, record.xid()) {
        decoder.hide_origin();
    }
    prefix
        .is_none_or(|it| !wal_message::is_own(it) || is_feed.is_some() && it == resent_row::PREFIX)
}
