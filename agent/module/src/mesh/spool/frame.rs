//! The records of a spool's files: a length, a checksum and the content.
//!
//! Each checksum continues the previous one. So what a recycled file or a torn write has left behind is never valid.

use crc32fast::Hasher;
use std::fs::File;
use std::io::{BufReader, Read, Result, Seek, SeekFrom, Take};
use std::path::Path;

const HEADER_BYTES: u64 = 8;
const READ_BYTES: usize = 64 << 10;

/// The checksum of a file up to a frame.
#[derive(Debug, Clone, Copy)]
pub struct Chain(u32);

impl Chain {
    pub fn new(seed: u64) -> Chain {
        Chain(crc32fast::hash(&seed.to_be_bytes()))
    }

    fn with(self, parts: &[&[u8]]) -> Chain {
        let mut hasher = Hasher::new_with_initial(self.0);
        parts.iter().for_each(|part| hasher.update(part));
        Chain(hasher.finalize())
    }

    /// The header of the next frame, whose content is these parts. They must not all be empty.
    pub fn header(&mut self, parts: &[&[u8]]) -> [u8; HEADER_BYTES as usize] {
        *self = self.with(parts);
        let length: usize = parts.iter().map(|part| part.len()).sum();
        ((length as u64) << 32 | u64::from(self.0)).to_be_bytes()
    }
}

/// Reads a file's frames in their order.
pub struct Frames {
    file: BufReader<Take<File>>,
    limit: u64,
    /// Where the valid frames have ended so far.
    pub offset: u64,
    pub chain: Chain,
}

impl Frames {
    pub fn open(path: &Path, chain: Chain) -> Result<Frames> {
        Frames::open_at(path, 0, chain)
    }

    /// A frame must begin at `offset`.
    pub fn open_at(path: &Path, offset: u64, chain: Chain) -> Result<Frames> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(Frames {
            file: BufReader::with_capacity(READ_BYTES, file.take(0)),
            limit: offset,
            offset,
            chain,
        })
    }

    /// The next frame, if it is valid and ends within `limit`. Nothing beyond that is buffered, because it may still change.
    pub fn next(&mut self, limit: u64) -> Result<Option<Vec<u8>>> {
        let file = self.file.get_mut();
        file.set_limit(file.limit() + limit.saturating_sub(self.limit));
        self.limit = self.limit.max(limit);
        let Some(room) = limit.checked_sub(self.offset + HEADER_BYTES) else {
            return Ok(None);
        };
        let mut header = [0; HEADER_BYTES as usize];
        self.file.read_exact(&mut header)?;
        let header = u64::from_be_bytes(header);
        let (length, checksum) = (header >> 32, header as u32);
        if !(1..=room).contains(&length) {
            return Ok(None);
        }
        let mut content = vec![0; length as usize];
        self.file.read_exact(&mut content)?;
        let chain = self.chain.with(&[&content]);
        if chain.0 != checksum {
            return Ok(None);
        }
        (self.chain, self.offset) = (chain, self.offset + HEADER_BYTES + length);
        Ok(Some(content))
    }
}
