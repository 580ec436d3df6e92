//! One connection to the provider: what is read from it, and what is confirmed to it.

use super::intake::{Causes, Intake};
use super::parts::Parts;
use crate::mesh::mark::Node;
use crate::mesh::progress;
use crate::mesh::spool::Spool;
use crate::mesh::streams::{self, Reception, Stream, StreamId};
use crate::mesh::wire::{self, ConfirmationLevel};
use crate::pg;
use crate::pg::libpq::Connection;
use crate::pg::sockets::{self, Interest, READABLE, WRITABLE};
use std::collections::VecDeque;
use std::ffi::CString;
use std::io::ErrorKind;

/// As pglogical's `connect_timeout`.
const CONNECT_MAX_US: u64 = 30_000_000;

/// The number of bytes after which the worker gets its turn, and commits are confirmed.
const READ_BYTES_MAX: usize = 256 << 10;

/// The longest time without a reply.
const SILENCE_MAX_US: u64 = 2_000_000;

/// A provider that shuts down asks for replies until all is applied. After so long the connection is closed instead.
const SHUTDOWN_MAX_US: u64 = 2_000_000;

enum Phase {
    /// The connection is being made, with the event that libpq waits for, and the command that follows.
    Connecting(u32, CString),
    Starting,
    Streaming,
}

pub struct Upstream {
    id: StreamId,
    connection: Connection,
    phase: Phase,
    pub generation: u64,
    pub intake: Intake,
    /// Why the intake has refused a message.
    refusal: Option<ErrorKind>,
    /// Where the slot began, if the provider says so.
    pub slot_start: Option<u64>,
    /// Has libpq perhaps read more than was taken?
    has_more: bool,
    /// When the last message was taken; before the first one, when the connection was begun.
    heard_at: u64,
    /// The positions that are on disk here, but whose causes may not be.
    unconfirmed: VecDeque<(u64, Causes)>,
    confirmed: u64,
    /// The positions and the time of the last reply.
    replied: ([u64; 3], u64),
    /// When the provider began to ask for replies, and when it last did.
    asked: (u64, u64),
}

/// pglogical's command with another start.
fn starting_at(command: &[u8], position: u64) -> Option<CString> {
    let (slot, rest) = str::from_utf8(command).ok()?.split_once(" LOGICAL ")?;
    let (_, options) = rest.split_once(' ')?;
    CString::new(format!(
        "{slot} LOGICAL {:X}/{:X} {options}",
        position >> 32,
        position as u32
    ))
    .ok()
}

impl Upstream {
    pub fn connect(stream: &Stream, position: u64, parts: &Parts, now: u64) -> Option<Upstream> {
        let (dsn, name) = (
            stream.source.connection_string(Some(&parts.kept()))?,
            CString::new(stream.source.name.get()).ok()?,
        );
        let parameters = [
            (c"dbname", &*dsn),
            (c"application_name", &name),
            (c"replication", c"database"),
            (c"keepalives", c"1"),
            (c"keepalives_idle", c"20"),
            (c"keepalives_interval", c"20"),
            (c"keepalives_count", c"5"),
        ];
        Some(Upstream {
            id: stream.id,
            phase: Phase::Connecting(WRITABLE, starting_at(stream.command.get(), position)?),
            connection: Connection::open(&parameters, false),
            generation: stream.generation,
            intake: Intake::default(),
            refusal: None,
            slot_start: None,
            has_more: false,
            heard_at: now,
            unconfirmed: VecDeque::new(),
            confirmed: 0,
            replied: ([0; 3], now),
            asked: (0, 0),
        })
    }

    pub fn is_streaming(&self) -> bool {
        matches!(self.phase, Phase::Streaming)
    }

    /// Has the content of the stream ended it, on either side?
    pub fn has_failed(&self) -> bool {
        self.is_streaming() && self.connection.has_raised() || self.refusal.is_some()
    }

    pub fn has_filled_disk(&self) -> bool {
        matches!(
            self.refusal,
            Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        )
    }

    /// The commits of a server without the module expect to be visible when they are confirmed.
    pub fn demand(&self) -> ConfirmationLevel {
        self.intake.demand.unwrap_or(if self.intake.reached > 0 {
            ConfirmationLevel::Applied
        } else {
            ConfirmationLevel::Nothing
        })
    }

    /// The event to wait for before the next [`Upstream::read`], and whether that is due at once.
    pub fn interest(&self, has_room: bool) -> Option<(Interest, bool)> {
        let event = match self.phase {
            Phase::Connecting(event, _) => event,
            Phase::Starting => READABLE,
            Phase::Streaming => (has_room && self.intake.unmet.is_empty()).then_some(READABLE)?,
        };
        Some(((self.connection.socket(), event), self.has_more))
    }

    /// The position of another node that holds up a confirmation, and then has to be on disk, or else the stream.
    pub fn awaited(&self) -> Option<(Node, u64, bool)> {
        let unsynced = self
            .unconfirmed
            .front()
            .and_then(|(_, causes)| causes.first_key_value());
        let unsynced = unsynced.map(|(node, position)| (*node, *position, true));
        unsynced.or(self
            .intake
            .unmet
            .last()
            .map(|(node, position)| (*node, *position, false)))
    }

    pub fn describe(&self, reception: &mut Reception) {
        reception.heard_at = self.is_streaming().then_some(self.heard_at);
        reception.is_awaited = self.demand() > ConfirmationLevel::Nothing;
        reception.lacks = self
            .intake
            .unmet
            .last()
            .map(|(node, position)| (*node, *position, self.heard_at));
    }

    fn start(&mut self, now: u64) -> Result<(), String> {
        match &mut self.phase {
            Phase::Connecting(..) if now > self.heard_at + CONNECT_MAX_US => {
                return Err("timeout expired".to_owned());
            }
            Phase::Connecting(event, command) => match self.connection.poll(*event)? {
                Some(next) => *event = next,
                None => self
                    .connection
                    .send_command(command)
                    .map(|()| self.phase = Phase::Starting)?,
            },
            Phase::Starting if self.connection.is_copying()? => self.phase = Phase::Streaming,
            Phase::Starting | Phase::Streaming => {}
        }
        Ok(())
    }

    /// Appends what has arrived to the spool. It stops at a transaction whose causes this node lacks, so all that is in the
    /// spools can be applied without any other node.
    pub fn read(
        &mut self,
        spool: &mut Spool,
        parts: &mut Parts,
        has_room: bool,
        now: u64,
    ) -> Result<(), String> {
        self.start(now)
            .map_err(|error| format!("could not connect to the provider: {error}"))?;
        let (mut bytes, mut has_consumed) = (0, false);
        self.has_more = self.is_streaming();
        while self.has_more && bytes < READ_BYTES_MAX {
            while self
                .intake
                .unmet
                .pop_if(|(node, position)| {
                    streams::missing_origin(*node, *position, false).is_none()
                })
                .is_some()
            {}
            if !has_room || !self.intake.unmet.is_empty() {
                let is_lost = now > self.heard_at + SILENCE_MAX_US
                    && sockets::is_pending(self.connection.socket(), libc::POLLRDHUP);
                return (!is_lost)
                    .then_some(())
                    .ok_or_else(|| "the provider has closed the stream".to_owned());
            }
            let taken = self.connection.receive(|message| {
                bytes += message.len();
                match wire::read_start(message) {
                    Some(start) => check_start(self.id, *self.slot_start.insert(start), spool),
                    None => self
                        .intake
                        .take(message, spool, parts)
                        .inspect_err(|error| self.refusal = Some(error.kind()))
                        .map_err(super::unwritable_message),
                }
            })?;
            match taken.transpose()? {
                Some(()) => (self.heard_at, has_consumed) = (now, false),
                None if has_consumed => self.has_more = false,
                None => self.connection.consume().map(|()| has_consumed = true)?,
            }
        }
        Ok(())
    }

    /// The spool must be written, and be on disk if commits wait for it. `flushed` is the worker's position. Unless commits
    /// wait, only a `tick` replies.
    pub fn reply(&mut self, flushed: u64, is_tick: bool, now: u64) -> Result<(), String> {
        self.confirm();
        let (demand, (last, last_at)) = (self.demand(), self.replied);
        if !self.is_streaming() || demand == ConfirmationLevel::Nothing && !is_tick {
            return Ok(());
        }
        let applied = progress::visible_position(self.id.origin).min(self.confirmed);
        // PostgreSQL ignores a standby that has flushed nothing.
        let flushed = flushed
            .min(self.intake.reached)
            .max(self.slot_start.unwrap_or(0));
        let positions = [
            if demand == ConfirmationLevel::Applied {
                applied
            } else {
                self.confirmed
            },
            flushed,
            applied,
        ];
        let is_awaited =
            positions[0] > last[0] || demand > ConfirmationLevel::Stored && applied > last[2];
        let is_asked = is_tick && std::mem::take(&mut self.intake.is_reply_requested);
        if is_asked {
            self.asked = (
                if now > self.asked.1 + SHUTDOWN_MAX_US {
                    now
                } else {
                    self.asked.0
                },
                now,
            );
        }
        if is_awaited
            || is_asked
            || is_tick && (positions != last || now > last_at + SILENCE_MAX_US)
        {
            let numbers = positions
                .into_iter()
                .chain([pg::now().cast_unsigned()])
                .flat_map(u64::to_be_bytes);
            if self.connection.send(
                &std::iter::once(b'r')
                    .chain(numbers)
                    .chain([0])
                    .collect::<Vec<_>>(),
            )? {
                self.replied = (positions, now);
            }
        }
        (self.asked.1 - self.asked.0 < SHUTDOWN_MAX_US)
            .then_some(())
            .ok_or_else(|| "the provider shuts down".to_owned())
    }

    /// How much of the received WAL the provider doesn't know to be applied.
    pub fn unreported_bytes(&self) -> u64 {
        self.intake.reached.saturating_sub(self.replied.0[2])
    }

    fn confirm(&mut self) {
        let reached = self.intake.reached;
        if self.demand() == ConfirmationLevel::Nothing {
            self.confirmed = reached;
        } else if reached > self.unconfirmed.back().map_or(self.confirmed, |it| it.0) {
            self.unconfirmed
                .push_back((reached, std::mem::take(&mut self.intake.causes)));
        }
        let is_covered = |(_, causes): &mut (u64, Causes)| {
            causes
                .retain(|node, position| streams::missing_origin(*node, *position, true).is_some());
            causes.is_empty()
        };
        while let Some((position, _)) = self.unconfirmed.pop_front_if(is_covered) {
            self.confirmed = self.confirmed.max(position);
        }
    }
}

/// The first start of a subscription is trusted.
fn check_start(id: StreamId, start: u64, spool: &Spool) -> Result<(), String> {
    match id.noted_position() {
        Some(_) => crate::apply::continuity::check_start(id.origin, start, spool.stored().end),
        None => Ok(()),
    }
}
