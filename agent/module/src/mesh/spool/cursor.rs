//! Reads a spool as the stream that one worker expects.

use super::frame::{Chain, Frames};
use super::transaction::Head;
use super::{Dictionary, Extent, Spool};
use crate::mesh::wire::{self, Subject};
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;

/// The rest of a transaction that has a file of its own.
struct Large {
    frames: Frames,
    bytes: u64,
    tail: Vec<u8>,
    end: u64,
}

#[derive(Default)]
pub struct Cursor {
    /// All transactions up to here were read completely, or aren't wanted.
    position: u64,
    /// The open segment, with its base position.
    segment: Option<(Extent, Frames)>,
    large: Option<Large>,
    undone: Vec<Range<u64>>,
    sent: Dictionary,
}

fn damaged_spool_error() -> Error {
    Error::new(
        ErrorKind::InvalidData,
        "a transaction is missing, or has a wrong checksum",
    )
}

impl Cursor {
    pub fn after(position: u64) -> Cursor {
        Cursor {
            position,
            ..Cursor::default()
        }
    }

    /// The end of the last transaction, unless it is within one.
    pub fn boundary(&self) -> Option<u64> {
        self.large.is_none().then_some(self.position)
    }

    pub fn is_at_end(&self, spool: &Spool) -> bool {
        self.position >= spool.stored.end
    }

    pub fn unread_bytes(&self, spool: &Spool) -> u64 {
        let base = spool.segment_at(self.position).map(|it| it.base);
        let segment = self
            .segment
            .iter()
            .filter(|it| Some(it.0) == base)
            .map(|it| &it.1);
        let read = segment
            .chain(self.large.iter().map(|it| &it.frames))
            .map(|it| it.offset);
        if self.is_at_end(spool) {
            0
        } else {
            spool.bytes_after(self.position).saturating_sub(read.sum())
        }
    }

    /// Appends the `CopyData` messages of the next frame. The cursor must not be at the end.
    pub fn read(&mut self, spool: &Spool, output: &mut Vec<u8>) -> Result<()> {
        if let Some(mut large) = self.large.take() {
            if large.frames.offset < large.bytes {
                self.copy(
                    &large
                        .frames
                        .next(large.bytes)?
                        .ok_or_else(damaged_spool_error)?,
                    output,
                );
                self.large = Some(large);
            } else {
                self.copy(&large.tail, output);
                self.position = large.end;
            }
            return Ok(());
        }
        let frame = self.next_frame(spool)?;
        let (Extent { end, .. }, rest) = Extent::split(&frame).ok_or_else(damaged_spool_error)?;
        if end <= self.position {
            return Ok(());
        }
        let (head, tail) = Head::split(rest).ok_or_else(damaged_spool_error)?;
        self.undone = head.undone;
        self.copy(head.opening, output);
        if head.spilled_bytes == 0 {
            self.copy(tail, output);
            self.position = end;
        } else {
            let frames = Frames::open(&spool.directory.large_path(end), Chain::new(0))?;
            self.large = Some(Large {
                frames,
                bytes: head.spilled_bytes,
                tail: tail.to_vec(),
                end,
            });
        }
        Ok(())
    }

    fn next_frame(&mut self, spool: &Spool) -> Result<Vec<u8>> {
        let segment = spool
            .segment_at(self.position)
            .ok_or_else(damaged_spool_error)?;
        let frames = match self.segment.take() {
            Some((base, frames)) if base == segment.base => frames,
            _ => Frames::open(
                &spool.directory.segment_path(segment.base),
                Chain::new(segment.base.end),
            )?,
        };
        let (_, frames) = self.segment.insert((segment.base, frames));
        frames.next(segment.bytes)?.ok_or_else(damaged_spool_error)
    }

    /// Leaves out what was rolled back, and the descriptions that the worker has.
    fn copy(&mut self, mut messages: &[u8], output: &mut Vec<u8>) {
        while let Some((_, message)) = wire::split_message(&mut messages) {
            let is_wanted = match Subject::of(message) {
                Subject::Description(table) => self.sent.note(table, message),
                Subject::Row(_) | Subject::Other => !self.is_undone(wire::position_of(message)),
            };
            if is_wanted {
                wire::push_copy_data(output, message);
            }
        }
    }

    fn is_undone(&self, position: u64) -> bool {
        let next = self.undone.partition_point(|it| it.end <= position);
        self.undone
            .get(next)
            .is_some_and(|it| it.contains(&position))
    }
}
