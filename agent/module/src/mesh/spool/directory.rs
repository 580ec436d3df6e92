//! The names of a spool's files, and what is valid in them after a crash.

use super::frame::{Chain, Frames};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

/// A used segment that becomes the next one. Flushing it then changes no metadata.
const SPARE: &str = "spare";

/// Returns only when the file is on disk.
pub type SyncFile = fn(&File);

/// How far a stream has come, in its provider's WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    pub end: u64,
    /// The position of the provider's origin once all that is applied. Only transactions with its own rows advance that.
    pub commit: u64,
}

impl Extent {
    pub(super) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.end) << 64 | u128::from(self.commit)).to_be_bytes()
    }

    fn of(number: u128) -> Extent {
        Extent {
            end: (number >> 64) as u64,
            commit: number as u64,
        }
    }

    /// Reads the start of a segment's frame.
    pub(super) fn split(frame: &[u8]) -> Option<(Extent, &[u8])> {
        let (number, rest) = frame.split_first_chunk()?;
        Some((Extent::of(u128::from_be_bytes(*number)), rest))
    }
}

/// A file with one frame for each transaction after `base`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub base: Extent,
    pub bytes: u64,
}

#[derive(Clone)]
pub struct Directory {
    path: PathBuf,
    sync: SyncFile,
}

impl Directory {
    pub fn new(path: PathBuf, sync: SyncFile) -> Directory {
        Directory { path, sync }
    }

    /// How far the spool goes, if there is one. All that is on disk afterwards.
    pub fn extent(&self) -> Result<Extent> {
        match self.segments()?.back() {
            Some(last) => Ok(self.recover(last)?.0),
            None => Ok(Extent::default()),
        }
    }

    pub fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.path)
    }

    pub(super) fn sync(&self, file: &File) {
        (self.sync)(file);
    }

    pub(super) fn segment_path(&self, base: Extent) -> PathBuf {
        self.path
            .join(format!("{:016X}{:016X}.segment", base.end, base.commit))
    }

    /// The file of a transaction that has committed at `end`.
    pub(super) fn large_path(&self, end: u64) -> PathBuf {
        self.path.join(format!("{end:016X}.large"))
    }

    /// The path of a transaction's file before its commit.
    pub(super) fn partial_path(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:016X}.partial"))
    }

    /// The number and the size of each file of a kind, in ascending order.
    fn list(&self, suffix: &str) -> Result<Vec<(u128, u64)>> {
        let mut found = Vec::new();
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(found),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let digits = name.to_str().and_then(|name| name.strip_suffix(suffix));
            if let Some(number) = digits.and_then(|it| u128::from_str_radix(it, 16).ok()) {
                found.push((number, entry.metadata()?.len()));
            }
        }
        found.sort_unstable();
        Ok(found)
    }

    pub(super) fn segments(&self) -> Result<VecDeque<Segment>> {
        let segment = |(number, bytes)| Segment {
            base: Extent::of(number),
            bytes,
        };
        Ok(self.list(".segment")?.into_iter().map(segment).collect())
    }

    /// Removes the files of transactions that no frame commits, and returns the ends and sizes of the others.
    pub(super) fn keep_large_until(&self, end: u64) -> Result<VecDeque<(u64, u64)>> {
        for (number, _) in self.list(".partial")? {
            fs::remove_file(self.partial_path(number as u64))?;
        }
        let mut large: VecDeque<_> = self
            .list(".large")?
            .into_iter()
            .map(|(end, bytes)| (end as u64, bytes))
            .collect();
        while let Some((uncommitted, _)) = large.pop_back_if(|it| it.0 > end) {
            fs::remove_file(self.large_path(uncommitted))?;
        }
        Ok(large)
    }

    /// Reads the last segment to its end. A process may have died before it flushed that.
    pub(super) fn recover(&self, last: &Segment) -> Result<(Extent, Frames)> {
        let (path, mut extent) = (self.segment_path(last.base), last.base);
        let mut frames = Frames::open(&path, Chain::new(last.base.end))?;
        while let Some((next, _)) = frames.next(last.bytes)?.as_deref().and_then(Extent::split) {
            extent = next;
        }
        self.sync(&File::open(path)?);
        self.sync(&File::open(&self.path)?);
        Ok((extent, frames))
    }

    pub(super) fn create(&self, start: u64) -> Result<Segment> {
        fs::create_dir_all(&self.path)?;
        for parent in ["..", "../.."] {
            self.sync(&File::open(self.path.join(parent))?);
        }
        let base = Extent {
            end: start,
            commit: 0,
        };
        self.begin_segment(base).map(|_| Segment { base, bytes: 0 })
    }

    pub(super) fn begin_segment(&self, base: Extent) -> Result<File> {
        let spare = self.path.join(SPARE);
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&spare)?;
        self.rename(&spare, &self.segment_path(base)).map(|()| file)
    }

    pub(super) fn recycle(&self, base: Extent) -> Result<()> {
        fs::rename(self.segment_path(base), self.path.join(SPARE))
    }

    /// The new name is on disk afterwards. After an error the file has the old one.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let directory = File::open(&self.path)?;
        fs::rename(from, to).map(|()| self.sync(&directory))
    }
}
