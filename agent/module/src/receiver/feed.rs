//! The connection of an apply worker, which takes the receiver for its provider. Knows nothing of PostgreSQL but its protocol.

use crate::mesh::spool::{Cursor, Spool};
use crate::mesh::wire::{self, push_message};
use std::io::{ErrorKind, Read, Result, Write};
use std::os::unix::net::UnixStream;

/// About what the socket holds.
const OUTPUT_BYTES: usize = 128 << 10;

/// A request of the apply worker.
pub enum Request {
    Start(Vec<u8>),
    Feedback {
        applied: u64,
        flushed: u64,
    },
    /// A worker that fails doesn't say goodbye.
    End {
        has_failed: bool,
    },
}

pub struct Feed {
    pub socket: UnixStream,
    input: Vec<u8>,
    output: Vec<u8>,
    /// How much of the output is sent.
    sent: usize,
    /// `None` before the start of the stream, and after its end.
    pub cursor: Option<Cursor>,
}

impl Feed {
    pub fn new(socket: UnixStream) -> Result<Feed> {
        socket.set_nonblocking(true)?;
        // The startup packet has no kind. This gives it one.
        Ok(Feed {
            socket,
            input: vec![0],
            output: Vec::new(),
            sent: 0,
            cursor: None,
        })
    }

    pub fn requests(&mut self) -> Vec<Request> {
        let (mut buffer, mut input) = ([0; 4096], std::mem::take(&mut self.input));
        let is_open = loop {
            match self.socket.read(&mut buffer) {
                Ok(count) => {
                    input.extend_from_slice(&buffer[..count]);
                    if count < buffer.len() {
                        break count > 0;
                    }
                }
                Err(error) => {
                    break matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted);
                }
            }
        };
        let (mut rest, mut requests) = (&input[..], Vec::new());
        while let Some((kind, content)) = wire::split_message(&mut rest) {
            requests.extend(self.answer(kind, content));
        }
        self.input = rest.to_vec();
        requests.extend((!is_open).then_some(Request::End { has_failed: true }));
        requests
    }

    fn answer(&mut self, kind: u8, content: &[u8]) -> Option<Request> {
        match kind {
            0 => push_message(&mut self.output, b'R', &[0; 4]),
            // pglogical only counts the columns.
            b'Q' if content.starts_with(b"IDENTIFY_SYSTEM") => {
                push_message(
                    &mut self.output,
                    b'T',
                    &[&[0, 4][..], &[0; 4 * 19]].concat(),
                );
                push_message(&mut self.output, b'D', &[&[0, 4][..], &[0; 4 * 4]].concat());
                push_message(&mut self.output, b'C', content);
            }
            b'Q' => {
                push_message(&mut self.output, b'W', &[0; 3]);
                return Some(Request::Start(content.strip_suffix(b"\0")?.to_vec()));
            }
            b'd' => {
                return Some(Request::Feedback {
                    applied: wire::number_at(content, 1),
                    flushed: wire::number_at(content, 9),
                });
            }
            _ => return Some(Request::End { has_failed: false }),
        }
        push_message(&mut self.output, b'Z', b"I");
        None
    }

    pub fn push(&mut self, message: &[u8]) {
        wire::push_copy_data(&mut self.output, message);
    }

    /// Tells the worker its position, if it is between two transactions.
    pub fn push_keepalive(&mut self, asks_for_reply: bool) {
        if let Some(position) = self.cursor.as_ref().and_then(Cursor::boundary) {
            self.push(
                &[
                    &b"k"[..],
                    &position.to_be_bytes(),
                    &[0; 8],
                    &[asks_for_reply.into()],
                ]
                .concat(),
            );
        }
    }

    /// Makes the worker fail with this error.
    pub fn fail(&mut self, reason: &str) {
        if self.cursor.take().is_some() {
            self.push(&[wire::FAILURE, reason.as_bytes()].concat());
        }
    }

    pub fn has_output(&self, spool: &Spool) -> bool {
        !self.output.is_empty() || self.cursor.as_ref().is_some_and(|it| !it.is_at_end(spool))
    }

    /// Is there output that the socket has not taken yet?
    pub fn is_blocked(&self) -> bool {
        !self.output.is_empty()
    }

    /// Sends the next part of the spool. Only reading that can fail: [`Feed::requests`] notices a broken socket.
    pub fn send(&mut self, spool: &Spool) -> Result<()> {
        if let Some(cursor) = self
            .cursor
            .as_mut()
            .filter(|it| self.output.is_empty() && !it.is_at_end(spool))
        {
            while self.output.len() < OUTPUT_BYTES && !cursor.is_at_end(spool) {
                cursor.read(spool, &mut self.output)?;
            }
            self.push_keepalive(false);
        }
        if !self.output.is_empty() {
            self.sent += self.socket.write(&self.output[self.sent..]).unwrap_or(0);
        }
        if self.sent == self.output.len() {
            self.sent = 0;
            self.output.clear();
            self.output.shrink_to(8 * OUTPUT_BYTES);
        }
        Ok(())
    }
}
