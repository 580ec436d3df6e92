//! Stores a stream's position beyond its origin's.
//!
//! It is a file in the data directory. A row would write WAL, whose position the provider would have to store in turn.

use std::fs::{self, File};
use std::io::{Result, Write};
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "pgaa_streams";

/// A subscription that is created again has another origin.
pub fn path(subscription: u32, origin: u16) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{subscription}-{origin}"))
}

pub fn read(path: &Path) -> Option<u64> {
    Some(u64::from_be_bytes(fs::read(path).ok()?.try_into().ok()?))
}

/// Overwrites one sector, which is atomic and needs no free space.
pub fn write(path: &Path, position: u64, syncs: bool) -> Result<()> {
    let is_new = !path.exists();
    fs::create_dir_all(DIRECTORY)?;
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    file.write_all(&position.to_be_bytes())?;
    if syncs {
        file.sync_data()?;
    }
    if syncs && is_new {
        File::open(DIRECTORY)?.sync_all()?;
        File::open(".")?.sync_all()?;
    }
    Ok(())
}
