//! The loop's connections to the provider, and what is kept from one to the next.

use super::Receiver;
use crate::mesh::flow::now_us;
use crate::mesh::spool::Transaction;
use crate::mesh::streams::{self, Stream};
use crate::receiver::bound::Room;
use crate::receiver::unwritable_message;
use crate::receiver::upstream::Upstream;

/// The interval between two attempts to connect.
const RETRY_US: u64 = 1_000_000;

/// How long the parts of running transactions are kept without a connection.
const PARTS_KEPT_US: u64 = 30_000_000;

/// How long they are kept in a full spool. Their rollback can't be read meanwhile.
const FULL_MAX_US: u64 = 1_000_000;

const OVERSIZED: &str = "the next transaction doesn't fit into the spool, so the next worker reads it from the provider";

impl Receiver {
    pub(super) fn receive(&mut self, stream: &Stream, now: u64) -> Result<(), String> {
        if !stream.source.is_direct || now >= self.parts_expire_at && !self.is_streaming() {
            self.discard_parts();
        }
        if !stream.source.is_direct || !stream.source.is_enabled {
            return Err("this node no longer reads the provider's own stream".to_owned());
        } else if stream.is_at_oversized() {
            return Err(OVERSIZED.to_owned());
        }
        if self
            .upstream
            .as_ref()
            .is_some_and(|it| it.generation != stream.generation)
        {
            self.disconnect();
        }
        let is_due = self
            .failure
            .as_ref()
            .is_none_or(|(_, at)| now >= at + RETRY_US);
        if self.upstream.is_none() && is_due && !stream.command.get().is_empty() {
            self.connect(stream, now)?;
        }
        let has_room = self.has_room();
        let Some(upstream) = &mut self.upstream else {
            return Ok(());
        };
        if !upstream.is_streaming() {
            self.waiter.forget();
        }
        let outcome = upstream.read(&mut self.spool, &mut self.parts, has_room, now);
        if upstream.has_filled_disk() {
            self.disk_full_until = now + 5 * RETRY_US;
        }
        let is_disk_full = upstream.has_filled_disk() || self.room == Room::DiskFull;
        self.full_since = (!has_room).then(|| self.full_since.unwrap_or(now));
        if upstream.has_filled_disk()
            || self
                .full_since
                .is_some_and(|since| now >= since + FULL_MAX_US)
        {
            return self.make_room(is_disk_full).unwrap_or(outcome);
        }
        outcome
    }

    fn is_streaming(&self) -> bool {
        self.upstream.as_ref().is_some_and(Upstream::is_streaming)
    }

    fn connect(&mut self, stream: &Stream, now: u64) -> Result<(), String> {
        // A relay may have overtaken the spool, and brought the commits of the parts.
        let applied = self.id.durable_position();
        if applied > self.spool.stored().end {
            self.discard_parts();
        }
        self.spool
            .append(Transaction::default(), applied)
            .and_then(|()| self.spool.write())
            .map_err(unwritable_message)?;
        let upstream = Upstream::connect(stream, self.spool.stored().end, &self.parts, now);
        self.upstream = Some(upstream.ok_or("the subscription has no usable connection string")?);
        Ok(())
    }

    /// `None` if it can only wait.
    fn make_room(&mut self, is_disk_full: bool) -> Option<Result<(), String>> {
        if self.parts.spilled_bytes() > 0 {
            pgrx::log!(
                "the spool of subscription {} is full, so running transactions are sent at their commits",
                self.id.subscription
            );
            self.discard_parts();
            return Some(Ok(()));
        }
        let (commit, _) = self
            .upstream
            .as_ref()?
            .intake
            .arriving()
            .filter(|_| is_disk_full && !self.has_backlog())?;
        streams::with_stream(self.id, |it| it.oversized = Some(commit));
        self.discard_parts();
        Some(Err(OVERSIZED.to_owned()))
    }

    /// The sender counts on them, so this also ends the connection.
    pub(super) fn discard_parts(&mut self) {
        if !self.parts.is_empty() {
            self.disconnect();
            self.parts.discard(&mut self.spool);
            self.ticks_at = 0;
        }
    }

    pub(super) fn disconnect(&mut self) {
        if let Some(upstream) = self.upstream.take().filter(Upstream::is_streaming) {
            self.parts.rewind(upstream.has_failed(), &mut self.spool);
            upstream.intake.abandon(&mut self.spool);
            (self.parts_expire_at, self.failure) = (now_us() + PARTS_KEPT_US, None);
        }
    }

    /// Parts mean that commits are waiting. So it then reconnects at once, and the worker notices nothing.
    pub(super) fn fail(&mut self, reason: String, now: u64) {
        let was_stable = now + PARTS_KEPT_US >= self.parts_expire_at + RETRY_US;
        let reconnects = !self.parts.is_empty()
            && self
                .upstream
                .as_ref()
                .is_some_and(|it| it.has_failed() || it.is_streaming() && was_stable);
        // Without a backlog the worker reports it.
        if reconnects
            || self.has_backlog()
                && self
                    .failure
                    .as_ref()
                    .is_none_or(|(last, _)| *last != reason)
        {
            pgrx::log!(
                "the receiver of subscription {} is disconnected: {reason}",
                self.id.subscription
            );
        }
        self.disconnect();
        self.failure = (!reconnects).then_some((reason, now));
    }
}
