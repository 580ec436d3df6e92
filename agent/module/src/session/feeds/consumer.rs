//! The replication protocol towards a consumer. Callers pass and get this node's LSNs, and the consumer sees them shifted.

use super::LSN_BITS;
use crate::mesh::wire::number_at;
use crate::pg::sockets::{Interest, READABLE, WRITABLE};
use crate::pg::{self, client, walsender};

/// The lengths of an `XLogData` header, and of a standby status update.
const HEADER_BYTES: usize = 25;
const REPLY_BYTES: usize = 34;

#[derive(Default)]
pub struct Consumer {
    shift: u64,
    /// The LSN that the consumer has confirmed on this connection.
    pub flushed: u64,
    /// Has it sent `CopyDone`? That message is left to PostgreSQL's own loop.
    pub has_ended: bool,
    /// The bytes that were queued since the send buffer was last empty.
    pub queued_bytes: usize,
    /// `None` until the stream has begun.
    replied_at_us: Option<u64>,
    is_reply_requested: bool,
    announced: u64,
}

impl Consumer {
    pub fn begin(&mut self, shift: u64, now_us: u64) {
        walsender::begin_stream();
        (self.shift, self.replied_at_us) = (shift, Some(now_us));
    }

    pub fn interest(&self) -> Interest {
        let writes = if self.queued_bytes > 0 { WRITABLE } else { 0 };
        (client::socket(), READABLE | writes)
    }

    /// Queues an `XLogData` message. The LSN in its header is shifted, unless it is 0.
    pub fn send_data(&mut self, message: &mut [u8]) {
        let position = Some(number_at(message, 1)).filter(|lsn| *lsn != 0);
        let position = position.map_or(0, |lsn| lsn + self.shift);
        let header = [position, position, pg::now().cast_unsigned()].map(u64::to_be_bytes);
        message[1..HEADER_BYTES].copy_from_slice(header.as_flattened());
        self.queue(message);
    }

    fn queue(&mut self, message: &[u8]) {
        walsender::queue_message(b'd', message);
        self.queued_bytes += message.len();
    }

    /// Sends a keepalive to say that everything before this LSN has been sent, unless the consumer already knows that.
    pub fn announce(&mut self, reached: u64) {
        if reached > self.announced && self.replied_at_us.is_some() {
            self.send_keepalive(reached, false);
        }
    }

    fn send_keepalive(&mut self, reached: u64, requests_reply: bool) {
        self.announced = reached;
        let fields = [reached + self.shift, pg::now().cast_unsigned()].map(u64::to_be_bytes);
        self.queue(&[b"k", fields.as_flattened(), &[requests_reply.into()]].concat());
    }

    /// Reads the consumer's replies, and sends what is queued. Ends the process if the consumer has disconnected or timed out.
    pub fn exchange(&mut self, reached: u64, now_us: u64) {
        while !self.has_ended
            && let Some(kind) = walsender::peek_message()
        {
            match kind {
                b'd' => self.read_reply(reached, now_us),
                b'c' => self.has_ended = true,
                _ => walsender::disconnect(),
            }
        }
        if let Some((timeout_us, since)) = walsender::timeout_us().zip(self.replied_at_us) {
            if now_us > since + timeout_us && !self.has_ended {
                pgrx::log!("terminating walsender process due to replication timeout");
                walsender::disconnect();
            } else if now_us > since + timeout_us / 2 && !self.is_reply_requested {
                self.is_reply_requested = true;
                self.send_keepalive(reached, true);
            }
        }
        if walsender::flush() {
            self.queued_bytes = 0;
        }
    }

    fn read_reply(&mut self, reached: u64, now_us: u64) {
        let reply = client::receive_copy_data().unwrap_or_else(|_| walsender::disconnect());
        (self.replied_at_us, self.is_reply_requested) = (Some(now_us), false);
        let Some(reply) = reply.filter(|it| it.len() >= REPLY_BYTES && it[0] == b'r') else {
            return;
        };
        // A position of an earlier term confirms nothing here.
        let own_lsn = |offset| {
            let lsn = number_at(&reply, offset).wrapping_sub(self.shift);
            if lsn >> LSN_BITS == 0 { lsn } else { 0 }
        };
        let positions = [1, 9, 17].map(own_lsn);
        walsender::show_reply(positions, number_at(&reply, 25).cast_signed());
        self.flushed = self.flushed.max(positions[1].min(reached));
        walsender::confirm(self.flushed);
        if reply[REPLY_BYTES - 1] != 0 {
            self.send_keepalive(reached, false);
        }
    }
}
