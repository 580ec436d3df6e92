//! A transaction while it is received.
//!
//! A stream describes each table only once, but a worker may begin at any transaction. So each gets its own descriptions.

use super::Directory;
use super::frame::Chain;
use crate::mesh::wire::{self, Subject};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Result, Write};
use std::ops::Range;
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
}

/// A transaction, whose messages are `opening`, those in `spill`, and `tail`.
#[derive(Default)]
pub struct Transaction {
    opening: Vec<u8>,
    spill: Option<Spill>,
    tail: Vec<u8>,
    described: Dictionary,
    /// The positions of the changes that were rolled back to a savepoint, in ascending order.
    undone: Vec<Range<u64>>,
    pub has_rows: bool,
    /// See [`super::Extent::commit`].
    pub advances_origin: bool,
}

/// The start of a transaction's frame.
pub(super) struct Head<'a> {
    pub spilled_bytes: u64,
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

    /// Takes back the changes at these positions, which are its latest.
    pub fn undo(&mut self, mut range: Range<u64>) {
        while let Some(inner) = self.undone.pop_if(|it| it.end >= range.start) {
            range.start = range.start.min(inner.start);
        }
        self.undone.push(range);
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
        });
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(&spill.path)?;
        let (header, before) = (spill.chain.header(&[&self.tail]), spill.bytes);
        file.write_all(&header)?;
        file.write_all(&self.tail)?;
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
        if let Some(spill) = &self.spill {
            directory.sync(&File::open(&spill.path)?);
            directory.rename(&spill.path, &directory.large_path(end))?;
        }
        let sizes = [
            self.spilled_bytes(),
            self.opening.len() as u64,
            self.undone.len() as u64,
        ];
        let numbers = sizes
            .into_iter()
            .chain(self.undone.iter().flat_map(|it| [it.start, it.end]));
        Ok(numbers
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
