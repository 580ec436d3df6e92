//! The files in which a stream's committed transactions wait to be applied: see `docs/design/spool.md`.
//!
//! Knows nothing of PostgreSQL. Only one process at a time may open a spool. Later releases must read this format.

mod cursor;
mod directory;
mod frame;
#[cfg(test)]
mod tests;
mod transaction;

pub use cursor::Cursor;
pub use directory::{Directory, Extent};
pub use transaction::{Dictionary, Transaction};

use directory::Segment;
use frame::Chain;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Result;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// A segment ends with the write that takes it beyond this size.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// A new segment grows by so many zeros at once, because flushing a file that has grown also flushes the file system's journal.
const RESERVE_BYTES: usize = 256 << 10;

/// A file is removed in steps of this size, because removing gigabytes takes seconds.
const SHRINK_BYTES: u64 = 32 << 20;

pub struct Spool {
    directory: Directory,
    /// The earlier segments, oldest first.
    closed: VecDeque<Segment>,
    last: Segment,
    file: File,
    /// Its size, if known. Asking for it would make the kernel update the file's time with each write.
    file_bytes: Option<u64>,
    chain: Chain,
    /// The end and the size of each transaction that has a file of its own.
    large: VecDeque<(u64, u64)>,
    large_bytes: u64,
    /// The files that are being removed.
    garbage: Vec<PathBuf>,
    /// The frames that are not written yet, and how far they go.
    unwritten: Vec<u8>,
    appended: Extent,
    stored: Extent,
    /// Does the last segment have rows that may not be on disk?
    is_dirty: bool,
}

impl Spool {
    /// Continues behind the last valid frame. A new spool begins at `start`.
    pub fn open(directory: Directory, start: u64) -> Result<Spool> {
        let mut closed = directory.segments()?;
        let mut last = match closed.pop_back() {
            Some(last) => last,
            None => directory.create(start)?,
        };
        let (stored, frames) = directory.recover(&last)?;
        last.bytes = frames.offset;
        let large = directory.keep_large_until(stored.end)?;
        Ok(Spool {
            large_bytes: large.iter().map(|(_, bytes)| bytes).sum(),
            large,
            file: File::options()
                .write(true)
                .open(directory.segment_path(last.base))?,
            file_bytes: None,
            directory,
            closed,
            last,
            chain: frames.chain,
            garbage: Vec::new(),
            unwritten: Vec::new(),
            appended: stored,
            stored,
            is_dirty: false,
        })
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// How far its files go.
    pub fn stored(&self) -> Extent {
        self.stored
    }

    /// The size of all committed transactions.
    pub fn bytes(&self) -> u64 {
        self.closed.len() as u64 * SEGMENT_BYTES + self.last.bytes + self.large_bytes
    }

    /// The size of those that end after `position`, to within a segment.
    fn bytes_after(&self, position: u64) -> u64 {
        let first = self.segment_at(position).map_or(0, |it| it.base.end);
        let segments = self.closed.iter().filter(|it| it.base.end >= first);
        let large = self.large.iter().filter(|(end, _)| *end > position);
        self.last.bytes
            + segments.map(|it| it.bytes).sum::<u64>()
            + large.map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// The segment with the first transaction that ends after `position`.
    fn segment_at(&self, position: u64) -> Option<Segment> {
        if self.last.base.end <= position {
            return Some(self.last);
        }
        let count = self.closed.partition_point(|it| it.base.end <= position);
        self.closed.get(count.checked_sub(1)?).copied()
    }

    /// Adds a transaction that has committed at `end`, unless the spool goes that far already.
    pub fn append(&mut self, mut transaction: Transaction, end: u64) -> Result<()> {
        if end <= self.appended.end {
            self.abandon(transaction);
            return Ok(());
        }
        let head = match transaction.seal(&self.directory, end) {
            Ok(head) => head,
            Err(error) => {
                self.abandon(transaction);
                return Err(error);
            }
        };
        self.large
            .extend(Some((end, transaction.spilled_bytes())).filter(|it| it.1 > 0));
        self.large_bytes += transaction.spilled_bytes();
        self.is_dirty |= transaction.has_rows;
        self.appended.end = end;
        if transaction.advances_origin {
            self.appended.commit = end;
        }
        let parts = [&self.appended.to_bytes()[..], &head, transaction.tail()];
        self.unwritten.extend(self.chain.header(&parts));
        parts
            .iter()
            .for_each(|part| self.unwritten.extend_from_slice(part));
        Ok(())
    }

    /// Takes a transaction that won't commit.
    pub fn abandon(&mut self, transaction: Transaction) {
        self.garbage.extend(transaction.into_file());
    }

    /// Writes what was appended. After an error it can be called again.
    pub fn write(&mut self) -> Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        self.file.write_all_at(&self.unwritten, self.last.bytes)?;
        let bytes = self.last.bytes + self.unwritten.len() as u64;
        if bytes < SEGMENT_BYTES {
            self.last.bytes = bytes;
        } else {
            // Recovery reads only the last segment, so all others must be complete.
            self.directory.sync(&self.file);
            let base = self.appended;
            (self.file, self.file_bytes) = (self.directory.begin_segment(base)?, None);
            self.closed.push_back(Segment { bytes, ..self.last });
            (self.last, self.chain) = (Segment { base, bytes: 0 }, Chain::new(base.end));
            self.is_dirty = false;
        }
        self.unwritten.clear();
        self.stored = self.appended;
        Ok(())
    }

    /// Afterwards no power cut loses a row that is [`Spool::stored`].
    pub fn sync(&mut self) {
        if self.is_dirty {
            self.reserve_space();
            self.directory.sync(&self.file);
            self.is_dirty = !self.unwritten.is_empty();
        }
    }

    fn reserve_space(&mut self) {
        if self.file_bytes.is_some_and(|it| it > self.last.bytes) {
            return;
        }
        self.file_bytes = self.file.metadata().map(|it| it.len()).ok();
        if self.file_bytes == Some(self.last.bytes) {
            // A failure only makes the next flush slower.
            let _ = self
                .file
                .write_all_at(&vec![0; RESERVE_BYTES], self.last.bytes);
        }
    }

    /// Frees some of the space up to `position`, which is applied and on disk. Returns whether more is to be freed.
    pub fn release(&mut self, position: u64) -> Result<bool> {
        let needed = self.segment_at(position).map_or(0, |it| it.base.end);
        while let Some(segment) = self.closed.pop_front_if(|it| it.base.end < needed) {
            self.directory.recycle(segment.base)?;
        }
        while let Some((end, bytes)) = self.large.pop_front_if(|(end, _)| *end <= position) {
            self.large_bytes -= bytes;
            self.garbage.push(self.directory.large_path(end));
        }
        if let Some(path) = self.garbage.pop() {
            if shrink_file(&path, 0)? {
                self.garbage.push(path);
            } else {
                fs::remove_file(path)?;
            }
        }
        Ok(!self.garbage.is_empty())
    }
}

/// Takes one step towards this size. Returns whether more are needed.
fn shrink_file(path: &Path, bytes: u64) -> Result<bool> {
    let file = File::options().write(true).open(path)?;
    let rest = file
        .metadata()?
        .len()
        .saturating_sub(SHRINK_BYTES)
        .max(bytes);
    file.set_len(rest).map(|()| rest > bytes)
}
