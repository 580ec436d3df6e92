//! Moves a stream from its provider into the spool, and from there to its worker. Times are those of [`now_us`].
//!
//! While the spool has a backlog, each of the two connections outlives the other. Without one they end together, so that
//! pglogical and the agent see a provider that is down as a worker that fails.

mod provider;

use super::bound::Room;
use super::feed::{Feed, Request};
use super::parts::Parts;
use super::unwritable_message;
use super::upstream::Upstream;
use crate::mesh::flow::now_us;
use crate::mesh::spool::{Cursor, Spool};
use crate::mesh::streams::{self, Inline, Reception, Stream, StreamId};
use crate::mesh::wire::{self, ConfirmationLevel};
use crate::mesh::{heap, progress};
use crate::pg;
use crate::pg::sockets::{self, READABLE, WRITABLE, Waiter};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixListener;

/// The interval between two ticks, which do all that no commit waits for; and the same while nothing happens.
const TICK_US: u64 = 100_000;
const IDLE_TICK_US: u64 = 1_000_000;

/// The quiet streams of a node share one rate of replies. Each reply prompts the next keepalive, which wakes three processes.
const REPLY_SPACING_US: u64 = 50_000;

/// A stream is quiet if less WAL than this is not yet reported as applied.
const QUIET_BYTES: u64 = 64 << 10;

/// A sender whose commits wait for their copies doesn't batch them. So they accumulate here for this long, which saves the worker
/// a wake-up for each.
const BATCH_US: u64 = 20_000;

/// How long it waits for the next worker. pglogical replaces one that has failed within three minutes.
const AFTER_EXIT_US: u64 = 5_000_000;
const AFTER_FAILURE_US: u64 = 200_000_000;

pub struct Receiver {
    id: StreamId,
    spool: Spool,
    listener: UnixListener,
    waiter: Waiter,
    upstream: Option<Upstream>,
    /// Why there is none, and when that was.
    failure: Option<(String, u64)>,
    parts: Parts,
    parts_expire_at: u64,
    feed: Option<Feed>,
    /// Does the worker still need the slot's start position?
    is_first_start: bool,
    /// When the process ends unless the stream has a worker.
    deadline: u64,
    /// The position that is applied and on disk.
    flushed: u64,
    room: Room,
    full_since: Option<u64>,
    /// A write has failed for lack of space, and its retry isn't over before this time.
    disk_full_until: u64,
    unread_bytes: u64,
    ticks_at: u64,
    /// The worker gets nothing before this time.
    feeds_at: u64,
}

impl Receiver {
    pub fn new(id: StreamId, spool: Spool, listener: UnixListener) -> Receiver {
        Receiver {
            id,
            spool,
            listener,
            waiter: Waiter::default(),
            upstream: None,
            failure: None,
            feed: None,
            is_first_start: false,
            deadline: now_us() + AFTER_EXIT_US,
            flushed: 0,
            room: Room::Plenty,
            full_since: None,
            disk_full_until: 0,
            parts: Parts::default(),
            parts_expire_at: 0,
            unread_bytes: 0,
            ticks_at: 0,
            feeds_at: 0,
        }
    }

    pub fn run(mut self) -> io::Result<()> {
        let mut is_called = false;
        loop {
            pgrx::check_for_interrupts();
            pg::reloads::reload_if_asked();
            let now = now_us();
            let Some(stream) = streams::with_stream(self.id, |it| Stream {
                lost_cause: it.lost_cause.take(),
                ..*it
            }) else {
                return Ok(());
            };
            self.listen_to_worker(stream.worker, is_called, now);
            if stream.worker != 0 && self.feed.is_none() && self.has_backlog() {
                self.deadline = self.deadline.max(now + AFTER_EXIT_US);
            }
            let keeps_parts = !self.parts.is_empty() && now < self.parts_expire_at;
            if self.feed.is_none()
                && !keeps_parts
                && (now >= self.deadline || !stream.source.is_enabled)
                || stream.requested.is_some()
            {
                self.disconnect();
                self.discard_parts();
                while self.spool.release(self.flushed)? {}
                return Ok(());
            }
            if stream.lost_cause.is_some_and(|(node, position)| {
                streams::missing_origin(node, position, false).is_some()
            }) {
                self.start_over("a crash has lost what its next transaction depends on")?;
            }
            self.run_once(&stream, now)?;
            is_called = self.wait();
        }
    }

    fn has_backlog(&self) -> bool {
        self.spool.stored().end > progress::visible_position(self.id.origin)
    }

    fn has_room(&self) -> bool {
        self.room == Room::Plenty || self.room == Room::AtBound && !self.has_backlog()
    }

    fn run_once(&mut self, stream: &Stream, now: u64) -> io::Result<()> {
        let is_tick = now >= self.ticks_at;
        let received = self.receive(stream, now);
        if let Err(reason) = self.spool.write().map_err(unwritable_message).and(received) {
            self.fail(reason, now);
        }
        let must_sync = self.publish(stream.stored.end);
        if is_tick || now >= self.feeds_at {
            self.send(is_tick, now)?;
        }
        let end = self.spool.stored().end;
        if must_sync && stream.synced != end {
            self.spool.sync();
            streams::with_stream(self.id, |stream| stream.synced = end);
            progress::wake_waiters(self.id.origin);
        }
        if let Some(Err(reason)) = self
            .upstream
            .as_mut()
            .map(|it| it.reply(self.flushed, is_tick, now))
        {
            self.fail(reason, now);
        }
        if is_tick {
            self.tick(now);
        }
        let uncommitted = self
            .upstream
            .as_ref()
            .and_then(|it| it.intake.arriving())
            .map_or(0, |(_, bytes)| bytes)
            + self.parts.spilled_bytes();
        self.room = Room::for_spool(self.spool.bytes() + uncommitted);
        self.ticks_at = self.ticks_at.min(now + self.tick_interval_us());
        Ok(())
    }

    fn tick_interval_us(&self) -> u64 {
        match &self.upstream {
            Some(it) if self.room != Room::Plenty || it.intake.is_reply_requested => TICK_US,
            Some(it) if it.unreported_bytes() == 0 => IDLE_TICK_US,
            Some(it) if it.unreported_bytes() < QUIET_BYTES => {
                let streams = streams::with_all(|all| all.len() as u64);
                (streams * REPLY_SPACING_US).clamp(TICK_US, IDLE_TICK_US)
            }
            Some(_) | None => TICK_US,
        }
    }

    fn tick(&mut self, now: u64) {
        heap::trim_if_due();
        let has_garbage = self.spool.release(self.flushed).unwrap_or_else(|error| {
            pgrx::warning!("a file of the spool can't be removed: {error}");
            false
        });
        self.ticks_at = now
            + if has_garbage || self.parts.shrink() {
                0
            } else {
                IDLE_TICK_US
            };
        self.unread_bytes = match self.feed.as_ref().and_then(|it| it.cursor.as_ref()) {
            Some(cursor) => cursor.unread_bytes(&self.spool),
            None => {
                Cursor::after(progress::visible_position(self.id.origin)).unread_bytes(&self.spool)
            }
        };
    }

    /// Returns whether the spool has to be on disk. Another stream's commits may depend on it.
    fn publish(&self, published_end: u64) -> bool {
        let mut reception = Reception {
            unread_bytes: self.unread_bytes,
            is_full: !self.has_room() || now_us() < self.disk_full_until,
            ..Reception::default()
        };
        self.upstream
            .iter()
            .for_each(|it| it.describe(&mut reception));
        let must_sync = streams::with_all(|all| {
            for stream in all.iter_mut().filter(|it| it.id == self.id) {
                (stream.stored, stream.reception) = (self.spool.stored(), reception);
            }
            all.iter().any(|it| it.reception.is_awaited)
        });
        if published_end != self.spool.stored().end {
            progress::wake_waiters(self.id.origin);
        }
        must_sync || reception.is_awaited
    }

    /// Takes what the worker has said, and accepts the next one.
    fn listen_to_worker(&mut self, worker: i32, is_called: bool, now: u64) {
        for request in self.feed.as_mut().map(Feed::requests).unwrap_or_default() {
            match request {
                Request::Start(command) => self.start(&command),
                Request::Feedback { applied, flushed } => {
                    // A stream without marks has no other way to tell.
                    if self.spool.stored().commit == 0 {
                        progress::advance_to(self.id.origin, applied);
                    }
                    self.flushed = self.flushed.max(flushed);
                }
                Request::End { has_failed } => self.detach(has_failed, now),
            }
        }
        if worker == 0 {
            self.detach(true, now);
        }
        while is_called && let Ok((socket, _)) = self.listener.accept() {
            if sockets::peer_pid(socket.as_raw_fd())
                == streams::with_stream(self.id, |it| it.worker)
            {
                self.detach(true, now);
                self.feed = Feed::new(socket).ok();
                self.waiter.forget();
            }
        }
    }

    fn start(&mut self, command: &[u8]) {
        streams::with_stream(self.id, |stream| {
            stream.command = Inline::new(command);
            stream.wake_receiver();
        });
        let position = self.id.durable_position();
        progress::advance_to(self.id.origin, position);
        (self.flushed, self.is_first_start) = (position, self.id.noted_position().is_none());
        self.feed
            .iter_mut()
            .for_each(|feed| feed.cursor = Some(Cursor::after(position)));
    }

    fn detach(&mut self, has_failed: bool, now: u64) {
        if self.feed.take().is_none() {
            return;
        }
        self.deadline = now
            + if has_failed {
                AFTER_FAILURE_US
            } else {
                AFTER_EXIT_US
            };
        if !self.has_backlog() {
            self.disconnect();
            (self.deadline, self.failure) = (now, None);
        }
    }

    fn send(&mut self, is_tick: bool, now: u64) -> io::Result<()> {
        let failure = self
            .failure
            .as_ref()
            .filter(|_| self.upstream.is_none() && !self.has_backlog());
        let Some(feed) = &mut self.feed else {
            return Ok(());
        };
        failure.inspect(|(reason, _)| feed.fail(reason));
        if let Some(upstream) = self.upstream.as_ref().filter(|_| feed.cursor.is_some()) {
            if let Some(start) = upstream
                .slot_start
                .filter(|_| std::mem::take(&mut self.is_first_start))
            {
                feed.push(&wire::start_message(start));
            }
            if is_tick && upstream.intake.is_reply_requested {
                feed.push_keepalive(true);
            }
        }
        let (had_output, sent) = (feed.has_output(&self.spool), feed.send(&self.spool));
        if had_output
            && !feed.has_output(&self.spool)
            && self
                .upstream
                .as_ref()
                .is_some_and(|it| it.demand() == ConfirmationLevel::Stored)
        {
            self.feeds_at = now + BATCH_US;
        }
        match sent {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::InvalidData | ErrorKind::NotFound | ErrorKind::UnexpectedEof
                ) =>
            {
                self.start_over(&error.to_string())
            }
            sent => sent,
        }
    }

    /// Replaces a spool whose next transaction can't be applied. The provider's slot still has all of it.
    fn start_over(&mut self, reason: &str) -> io::Result<()> {
        let text = format!(
            "the spool of subscription {} is received again: {reason}",
            self.id.subscription
        );
        pgrx::warning!("{text}");
        self.disconnect();
        self.discard_parts();
        self.feed.iter_mut().for_each(|feed| feed.fail(&text));
        streams::with_stream(self.id, |stream| {
            (stream.stored, stream.synced) = Default::default()
        });
        // Relays have left out what was in it.
        streams::with_all(|all| {
            all.iter_mut()
                .filter(|it| !it.source.relayed.get().is_empty())
                .for_each(Stream::reconnect)
        });
        self.id.directory().remove()?;
        self.spool = Spool::open(self.id.directory(), self.id.durable_position())?;
        Ok(())
    }

    /// Returns whether a worker is connecting.
    fn wait(&mut self) -> bool {
        let (listener, upstream) = (self.listener.as_raw_fd(), self.upstream.as_ref());
        let (mut interests, mut time_ms) = (
            vec![(listener, READABLE)],
            self.ticks_at.saturating_sub(now_us()).div_ceil(1000),
        );
        if let Some((interest, is_due)) = upstream.and_then(|it| it.interest(self.has_room())) {
            interests.push(interest);
            time_ms *= u64::from(!is_due);
        }
        if let Some(feed) = &self.feed {
            // Otherwise its feedback waits for the next turn, which saves a wake-up for each commit.
            let is_awaited = feed.cursor.is_none()
                || self.room != Room::Plenty
                || upstream.is_none_or(|it| it.demand() > ConfirmationLevel::Stored);
            let mut events = READABLE * u32::from(is_awaited);
            match self.feeds_at.saturating_sub(now_us()) {
                _ if !feed.has_output(&self.spool) => {}
                0 if feed.is_blocked() => events |= WRITABLE,
                left_us => time_ms = time_ms.min(left_us.div_ceil(1000)),
            }
            interests.extend((events != 0).then_some((feed.socket.as_raw_fd(), events)));
        }
        let ready = match upstream.and_then(Upstream::awaited) {
            None => self.waiter.wait(interests, time_ms),
            Some((node, position, on_disk)) => {
                let missing = || streams::missing_origin(node, position, on_disk);
                // The check is repeated after it has begun to listen, so that no wake-up is lost.
                progress::while_listening(missing().unwrap_or(0), || {
                    self.waiter
                        .wait(interests, missing().map_or(0, |_| time_ms))
                })
            }
        };
        ready.contains(&listener)
    }
}
