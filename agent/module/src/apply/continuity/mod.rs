//! Notices that somebody else has consumed a part of this worker's stream: see `docs/design/edges.md`.
//!
//! The worker confirms only positions that this node would know after a crash. So a slot that starts further on has a gap.

mod bound;

use crate::mesh::wire::{self, ConfirmationLevel};
use crate::mesh::{position_file, progress, worker};
use crate::pg::{self, Call};
use bound::Bound;
use pgrx::{PgSqlErrorCode, pg_guard, pg_sys};
use std::cell::RefCell;
use std::path::PathBuf;

/// A standby status update. The flushed position is its second number.
pub type Feedback = [u8; 34];

#[derive(Default)]
struct Stream {
    origin: u16,
    file: PathBuf,
    /// `None` until a provider has said where a stream starts, which only a provider with the module does.
    bound: Option<Bound>,
    /// pglogical's last one, as it wrote it.
    feedback: Option<Feedback>,
    /// A provider that shuts down asks for replies until everything is confirmed.
    is_reply_requested: bool,
    /// The worker has no receiver, and the provider's commits wait for its feedback.
    is_awaited: bool,
}

thread_local! {
    static STREAM: RefCell<Stream> = RefCell::default();
}

/// Call it once, before the worker's first message.
pub fn install() {
    let origin = worker::remote_commit().origin;
    let file = position_file::path(worker::subscription_id().unwrap_or(0), origin);
    let bound = position_file::read(&file).map(|stored| {
        let mut bound = Bound::default();
        bound.raise(stored.max(pg::origin_progress(origin, true)));
        bound
    });
    STREAM.set(Stream {
        origin,
        file,
        bound,
        ..Stream::default()
    });
}

/// Call it with each message of the provider that carries no change. Ends the worker at a gap.
pub fn receive_control_message(message: &[u8]) {
    let checked = STREAM.with_borrow_mut(|stream| {
        stream.is_reply_requested |= matches!(message, [b'k', .., 1]);
        stream.is_awaited = ConfirmationLevel::parse(message)
            .map_or(stream.is_awaited, |it| it > ConfirmationLevel::Nothing);
        wire::read_start(message).map_or(Ok(()), |start| stream.start_at(start))
    });
    if let Err(gap) = checked {
        pgrx::ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            gap
        );
    }
}

/// Notes whether a slot starts beyond what this node `has`, and fails if so.
pub fn check_start(origin: u16, start: u64, has: u64) -> Result<(), String> {
    progress::set_gap_end(origin, if start > has { start } else { 0 });
    match start.saturating_sub(has) {
        0 => Ok(()),
        bytes => Err(format!(
            "the stream has a gap: another reader has consumed {bytes} bytes of this node's slot"
        )),
    }
}

/// The transaction that is being committed advances this origin.
pub fn note_commit(origin: u16, position: u64) {
    STREAM.with_borrow_mut(|stream| {
        if let Some(bound) = stream.bound.as_mut().filter(|_| origin == stream.origin) {
            bound.note_commit(position);
        }
    });
}

/// Returns the feedback to send instead of pglogical's.
pub fn limit_feedback(feedback: Feedback) -> Feedback {
    STREAM.with_borrow_mut(|stream| stream.limit(feedback))
}

/// Feedback that is due although pglogical has nothing new to say.
pub fn overdue_feedback() -> Option<Feedback> {
    STREAM.with_borrow_mut(|stream| {
        stream.bound.as_ref()?.overdue_position(pg::now())?;
        Some(stream.limit(stream.feedback?))
    })
}

impl Stream {
    /// The first start of a subscription is trusted.
    fn start_at(&mut self, start: u64) -> Result<(), String> {
        let Some(bound) = &self.bound else {
            self.store(start);
            return Ok(());
        };
        check_start(self.origin, start, bound.durable())
    }

    fn limit(&mut self, mut feedback: Feedback) -> Feedback {
        if self.is_awaited || self.is_reply_requested {
            progress::flush_visible();
        }
        self.feedback = Some(feedback);
        let (now, flushed) = (
            pg::now(),
            u64::from_be_bytes(std::array::from_fn(|at| feedback[9 + at])),
        );
        let Some(bound) = &mut self.bound else {
            return feedback;
        };
        let confirmed = bound.confirm(flushed, now);
        let is_due =
            std::mem::take(&mut self.is_reply_requested) || bound.overdue_position(now).is_some();
        if confirmed < flushed && !(is_due && self.store(flushed)) {
            feedback[9..17].copy_from_slice(&confirmed.to_be_bytes());
        }
        feedback
    }

    /// Returns whether it has. After a failure the slot only retains more WAL.
    fn store(&mut self, position: u64) -> bool {
        let stored = position_file::write(&self.file, position, pg::uses_fsync());
        match &stored {
            Ok(()) => self.bound.get_or_insert_default().raise(position),
            Err(error) => pgrx::warning!("{} can't be written: {error}", self.file.display()),
        }
        stored.is_ok()
    }
}

/// `pgaa.has_gap(origin)`
#[pg_guard]
pub extern "C-unwind" fn has_gap(call: Call) -> pg_sys::Datum {
    progress::has_gap(call.value(0).value() as u16).into()
}
