//! Sends a consumer only what other nodes could continue from: each position is first recorded in replicated tables.

use super::consumer::Consumer;
use super::opening::{Opening, parse_numbers, requested_position};
use super::recorder::Recorder;
use crate::mesh::flow::now_us;
use crate::mesh::wal_message::to_hex;
use crate::pg::decoder::Decoder;
use crate::pg::sockets::Waiter;
use crate::pg::{self, wal, walsender};
use crate::sender::shutdown;

/// The send buffer is flushed at this size.
const QUEUED_BYTES_MAX: usize = 64 << 10;

/// A busy sender reads replies after this many records or calls of the plug-in.
const WORK_MAX: u32 = 2000;

/// How long a sender sleeps. Since PostgreSQL 16, new WAL doesn't set its latch.
const SLEEP_MS: u64 = 50;

/// Without output, the position is recorded at this interval.
const RECORD_EVERY_US: u64 = 1_000_000;

/// The interval of the checks for a shutdown.
const CHECK_EVERY_US: u64 = 200_000;

/// All positions are this node's LSNs.
#[derive(Default)]
pub struct Stream {
    consumer: Consumer,
    /// The session that records the positions of the feed and term in `term`; `None` if nothing is recorded.
    recorder: Option<Recorder>,
    term: (i64, u64),
    waiter: Waiter,
    /// The end of the last record that is decoded, or the start.
    decoded: u64,
    /// The end of the last record that produced output. The consumer has everything once it confirms this position.
    sent: u64,
    /// Other nodes can continue from all positions up to this one.
    recorded: u64,
    /// The consumer's position in the last recording, and when that has started.
    confirmed: u64,
    recorded_at_us: u64,
    /// If the last recording didn't reach the end of the WAL: the position at which to start the next one, so that it is ready in time.
    prefetch_at: Option<u64>,
    checked_at_us: u64,
    work: u32,
}

/// Asks the schema where the acquired slot continues. `None` if PostgreSQL's own loop can serve it.
pub fn open(decoder: Decoder) -> Option<(Stream, Opening)> {
    let [slot, _] = walsender::logical_slot().filter(|_| !pg::is_recovering())?;
    let requested = requested_position(&walsender::command())?;
    let group = decoder
        .option(b"publication_names")
        .map_or("NULL".to_owned(), |names| {
            let role = u64::from(pg::session_user().to_u32());
            (role << 31 ^ u64::from(crc32fast::hash(names.to_bytes()))).to_string()
        });
    let mut recorder = Recorder::connect()?;
    // The name of a slot has only letters, digits and underscores.
    let (slot, position) = (slot.to_string_lossy(), requested.min(i64::MAX as u64));
    recorder.start(format!(
        "SELECT pgaa.open_feed('{slot}', {position}, {group})"
    ));
    let mut stream = Stream {
        recorder: Some(recorder),
        ..Stream::default()
    };
    let answer = loop {
        stream.exchange();
        match stream.recorder.as_mut()?.poll() {
            Some(answer) => break answer,
            None => stream.sleep(),
        }
    };
    let opening = Opening::parse(&answer, requested)?;
    stream.waiter.forget();
    stream.recorder = stream.recorder.take().filter(|_| opening.feed.is_some());
    stream.term = (opening.feed.unwrap_or(0), opening.term);
    (stream.decoded, stream.recorded) = (opening.start, opening.recorded);
    stream.sent = if opening.is_start_confirmed {
        0
    } else {
        opening.start
    };
    Some((stream, opening))
}

impl Stream {
    pub fn begin(&mut self) {
        self.consumer
            .begin(self.term.1 << super::LSN_BITS, now_us());
        self.exchange();
    }

    /// Returns false if the consumer has ended the stream instead.
    pub fn await_wal(&mut self, position: u64) -> bool {
        if wal::flushed() >= position {
            return true;
        }
        walsender::show_progress(self.reached(), true);
        self.wait_until(0, |_| wal::flushed() >= position)
    }

    /// Returns whether the stream goes on.
    pub fn note_record(&mut self, end: u64) -> bool {
        self.decoded = self.decoded.max(end);
        self.note_work();
        !self.consumer.has_ended
    }

    pub fn note_work(&mut self) {
        self.work += 1;
        if self.work >= WORK_MAX {
            self.service_connections(0);
        }
    }

    /// Sends a message that the record with this end has caused.
    pub fn send(&mut self, message: &mut [u8], end: u64) {
        if self.consumer.has_ended
            || end > self.recorded && !self.wait_until(end, |it| it.recorded >= end)
        {
            return;
        }
        self.sent = end;
        self.consumer.send_data(message);
        if self.consumer.queued_bytes >= QUEUED_BYTES_MAX {
            self.wait_until(0, |it| it.consumer.queued_bytes == 0);
        }
    }

    /// Asks the agent to resend a row. Waits until other nodes have that request, so that no position passes the change without it.
    pub fn queue_row(&mut self, table: u32, key: &[Vec<u8>]) {
        let is_idle = |it: &Stream| it.recorder.as_ref().is_none_or(Recorder::is_idle);
        let ((feed, term), is_ready) = (self.term, self.wait_until(0, is_idle));
        if let Some(recorder) = self.recorder.as_mut().filter(|_| is_ready) {
            let key =
                Vec::from_iter(key.iter().map(|text| format!("'{}'", to_hex(text)))).join(", ");
            recorder.start(format!(
                "SELECT pgaa.queue_feed_row({feed}, {term}, {table}, ARRAY[{key}])"
            ));
            self.wait_until(0, is_idle);
        }
    }

    /// Everything before this position has been sent to the consumer.
    fn reached(&self) -> u64 {
        self.decoded.min(self.recorded)
    }

    /// `needed` is a position that must be recorded meanwhile. Returns false if the consumer has ended the stream instead.
    fn wait_until(&mut self, needed: u64, is_done: impl Fn(&Stream) -> bool) -> bool {
        loop {
            self.service_connections(needed);
            if self.consumer.has_ended || is_done(self) {
                return !self.consumer.has_ended;
            }
            if self.consumer.queued_bytes == 0 && self.sent <= self.decoded {
                self.consumer.announce(self.reached());
            }
            self.sleep();
        }
    }

    fn sleep(&mut self) {
        let recorder = self.recorder.as_ref().map(Recorder::interest);
        let interests = recorder.into_iter().chain([self.consumer.interest()]);
        self.waiter.wait(interests.collect(), SLEEP_MS);
    }

    fn exchange(&mut self) {
        pgrx::check_for_interrupts();
        let now = now_us();
        // The slot retains what the consumer lacks, and so do the other nodes.
        if now >= self.checked_at_us + CHECK_EVERY_US {
            self.checked_at_us = now;
            if shutdown::is_stopping() {
                walsender::disconnect();
            }
        }
        self.consumer.exchange(self.reached(), now);
    }

    fn service_connections(&mut self, needed: u64) {
        self.work = 0;
        self.exchange();
        walsender::show_progress(self.reached(), false);
        // Once the consumer has ended the stream, output is discarded, so later positions must not be recorded as sent.
        let Some(recorder) = self.recorder.as_mut().filter(|_| !self.consumer.has_ended) else {
            return;
        };
        if let Some([recorded, has_more]) =
            recorder.poll().and_then(|it| parse_numbers(&it)).as_deref()
        {
            self.prefetch_at = (*has_more != 0).then_some(self.recorded);
            self.recorded = *recorded;
        }
        self.record_if_due(needed);
    }

    fn record_if_due(&mut self, needed: u64) {
        // A consumer that has all that was sent also has the positions without output that follow.
        let has_all = self.consumer.flushed >= self.sent;
        let confirmed = if has_all {
            self.reached()
        } else {
            self.consumer.flushed
        };
        let now = now_us();
        let is_due = needed > self.recorded
            || self.prefetch_at.is_some_and(|at| self.decoded >= at)
            || has_all && self.confirmed < self.sent
            || now >= self.recorded_at_us + RECORD_EVERY_US && self.consumer.queued_bytes == 0;
        if let Some(recorder) = self.recorder.as_mut().filter(|it| is_due && it.is_idle()) {
            let (feed, term) = self.term;
            recorder.start(format!(
                "SELECT pgaa.record_feed({feed}, {term}, {confirmed})"
            ));
            (self.confirmed, self.recorded_at_us, self.prefetch_at) = (confirmed, now, None);
        }
    }
}
