//! A transaction while it is received.
//!
//! A stream describes each table only once, but a worker may begin at any transaction. So each gets its own descriptions.

use super::frame::{Chain, Frames};
use super::{Directory, shrink_file};
use crate::mesh::wire::{self, Subject};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Result};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A larger transaction gets a file of its own, with frames of about this size.
const SPILL_BYTES: usize = 512 << 10;

/// The spill file is flushed whenever it has grown by this much, so that its commit has little left to flush.
const SYNC_BYTES: u64 = 8 << 20;

/// The latest message that describes each table.
#[derive(Default)]
pub struct Dictionary(BTreeMap<u32, Rc<[u8]>>);

impl Dictionary {
    /// Returns whether the description is new.
    pub fn note(&mut self, table: u32, message: &[u8]) -> bool {
        let is_same = |known: &Rc<[u8]>| wire::payload(known) == wire::payload(message);
        let is_new = !self.0.get(&table).is_some_and(is_same);
        if is_new {
            self.0.insert(table, message.into());
        }
        is_new
    }
}

struct Spill {
    path: PathBuf,
    chain: Chain,
    bytes: u64,
    frames: Vec<SpilledFrame>,
    /// May the file be longer than `bytes`?
    has_excess: bool,
}

#[derive(Clone, Copy)]
struct SpilledFrame {
    offset: u64,
    /// The checksum before it.
    chain: Chain,
    /// All its changes are before this position.
    end: u64,
}

/// A transaction, whose messages are `opening`, those in `spill`, and `tail`.
#[derive(Default)]
pub struct Transaction {
    opening: Vec<u8>,
    spill: Option<Spill>,
    tail: Vec<u8>,
    described: Dictionary,
    /// From its first change to beyond its last.
    positions: Range<u64>,
    pub has_rows: bool,
    /// See [`super::Extent::commit`].
    pub advances_origin: bool,
}

/// The start of a transaction's frame.
pub(super) struct Head<'a> {
    pub spilled_bytes: u64,
    /// The positions of the changes that were rolled back to a savepoint, in ascending order. Only 0.4.0 has written any.
    pub undone: Vec<Range<u64>>,
    pub opening: &'a [u8],
}

impl Head<'_> {
    /// Splits the input into its head and its tail.
    pub fn split(mut frame: &[u8]) -> Option<(Head<'_>, &[u8])> {
        let mut number = || Some(u64::from_be_bytes(frame.split_off(..8)?.try_into().ok()?));
        let (spilled_bytes, opening_bytes, count) = (number()?, number()?, number()?);
        let undone = (0..count)
            .map(|_| Some(number()?..number()?))
            .collect::<Option<_>>()?;
        let (opening, tail) = frame.split_at_checked(opening_bytes as usize)?;
        Some((
            Head {
                spilled_bytes,
                undone,
                opening,
            },
            tail,
        ))
    }
}

impl Transaction {
    /// `tables` is the stream's, and has all descriptions up to this message.
    pub fn add(
        &mut self,
        message: &[u8],
        tables: &Dictionary,
        directory: &Directory,
    ) -> Result<()> {
        if let Subject::Row(table) = Subject::of(message) {
            self.describe(wire::VERSION_TABLE, tables);
            self.describe(table, tables);
        }
        if let Some(position) = wire::change_position(message) {
            self.positions = self.first_position().unwrap_or(position)..position + 1;
        }
        wire::push_copy_data(&mut self.tail, message);
        if self.tail.len() >= SPILL_BYTES {
            self.write(directory)?;
        }
        Ok(())
    }

    fn describe(&mut self, table: u32, tables: &Dictionary) {
        if let Some(current) = tables.0.get(&table)
            && !self
                .described
                .0
                .get(&table)
                .is_some_and(|own| Rc::ptr_eq(own, current))
        {
            self.described.0.insert(table, Rc::clone(current));
            wire::push_copy_data(&mut self.tail, current);
        }
    }

    pub fn first_position(&self) -> Option<u64> {
        self.positions.clone().next()
    }

    /// Takes back the changes from this position on. [`Transaction::shrink`] frees their space.
    pub fn truncate(&mut self, position: u64) -> Result<()> {
        if position >= self.positions.end {
            return Ok(());
        }
        (self.positions.end, self.described) = (position, Dictionary::default());
        if let Some(spill) = &mut self.spill {
            let kept = spill.frames.partition_point(|it| it.end <= position);
            if let Some(first) = spill.frames.drain(kept..).next() {
                self.tail = Frames::open_at(&spill.path, first.offset, first.chain)?
                    .next(spill.bytes)?
                    .ok_or(ErrorKind::InvalidData)?;
                (spill.bytes, spill.chain, spill.has_excess) = (first.offset, first.chain, true);
            }
        }
        let (mut rest, mut kept) = (&self.tail[..], 0);
        while wire::split_message(&mut rest)
            .is_some_and(|(_, it)| wire::change_position(it) < Some(position))
        {
            kept = self.tail.len() - rest.len();
        }
        self.tail.truncate(kept);
        Ok(())
    }

    /// Returns whether more is to be freed.
    pub fn shrink(&mut self) -> bool {
        self.spill
            .as_mut()
            .filter(|it| it.has_excess)
            .is_some_and(|spill| {
                // Nobody reads the excess, so a failure only wastes space.
                spill.has_excess = shrink_file(&spill.path, spill.bytes).unwrap_or(false);
                spill.has_excess
            })
    }

    /// Continues with the changes that have travelled ahead of the commit.
    pub fn adopt(&mut self, changes: Transaction) {
        *self = Transaction {
            opening: std::mem::take(&mut self.tail),
            has_rows: true,
            advances_origin: self.advances_origin,
            ..changes
        };
    }

    pub fn spilled_bytes(&self) -> u64 {
        self.spill.as_ref().map_or(0, |spill| spill.bytes)
    }

    /// The file isn't kept open, because a stream can have any number of running transactions.
    fn write(&mut self, directory: &Directory) -> Result<()> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let spill = self.spill.get_or_insert_with(|| Spill {
            path: directory.partial_path(NUMBER.fetch_add(1, Relaxed)),
            chain: Chain::new(0),
            bytes: 0,
            frames: Vec::new(),
            has_excess: false,
        });
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&spill.path)?;
        let (mut chain, before) = (spill.chain, spill.bytes);
        let header = chain.header(&[&self.tail]);
        file.write_all_at(&header, before)?;
        file.write_all_at(&self.tail, before + header.len() as u64)?;
        spill.frames.push(SpilledFrame {
            offset: before,
            chain: std::mem::replace(&mut spill.chain, chain),
            end: self.positions.end,
        });
        spill.bytes += (header.len() + self.tail.len()) as u64;
        if spill.bytes / SYNC_BYTES > before / SYNC_BYTES {
            directory.sync(&file);
        }
        self.tail.clear();
        self.tail.shrink_to(2 * SPILL_BYTES);
        Ok(())
    }

    /// Puts its file on disk, and returns its [`Head`].
    pub(super) fn seal(&mut self, directory: &Directory, end: u64) -> Result<Vec<u8>> {
        // A file without frames would never be released.
        if self.spill.as_ref().is_some_and(|it| it.bytes == 0) {
            self.write(directory)?;
        }
        if let Some(spill) = &self.spill {
            directory.sync(&File::open(&spill.path)?);
            directory.rename(&spill.path, &directory.large_path(end))?;
        }
        Ok([self.spilled_bytes(), self.opening.len() as u64, 0]
            .into_iter()
            .flat_map(u64::to_be_bytes)
            .chain(self.opening.drain(..))
            .collect())
    }

    pub(super) fn tail(&self) -> &[u8] {
        &self.tail
    }

    pub(super) fn into_file(self) -> Option<PathBuf> {
        Some(self.spill?.path)
    }
}
