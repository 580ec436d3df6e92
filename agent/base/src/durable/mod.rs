//! Files that must survive a crash: written whole or not at all.
//!
//! Knows nothing of what is in them.

mod disk;

pub use disk::{DiskMutex, await_writes, in_background};

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// A durable file could not be read or written.
#[derive(Debug, Error)]
pub enum DurableError {
    /// The file system refused.
    #[error("cannot {verb} {}", path.display())]
    Io {
        /// The failed operation.
        verb: &'static str,
        /// The file that the operation failed on.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The file is there and makes no sense.
    #[error(
        "{} is damaged; restore it from a backup, or move it away if this node may be recreated",
        path.display()
    )]
    Damaged {
        /// The file's path.
        path: PathBuf,
        /// The parser's error.
        source: serde_json::Error,
    },
}

fn io_error(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DurableError {
    let path = path.to_owned();
    move |source| DurableError::Io { verb, path, source }
}

fn on_disk_thread(
    path: &Path,
    work: impl FnOnce(&Path) -> Result<(), DurableError> + Send + 'static,
) -> Result<(), DurableError> {
    let owned = path.to_owned();
    disk::complete(move || work(&owned))
        .unwrap_or_else(|| Err(io_error("change", path)(io::ErrorKind::Interrupted.into())))
}

/// Writes `bytes` to `path` with `mode`: a temporary file beside it, fsync, rename, fsync of the
/// directory. After a crash the file holds either the old bytes or the new; after a failure, as on
/// a full disk, the old.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), DurableError> {
    let bytes = zeroize::Zeroizing::new(bytes.to_vec());
    on_disk_thread(path, move |path| replace(path, &bytes, mode))
}

fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), DurableError> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    // The name isn't random, so a container's agent, whose PID repeats, overwrites what a crash has left.
    let mut file = tempfile::Builder::new()
        .prefix(path.file_name().unwrap_or_default())
        .rand_bytes(0)
        .suffix(&format!(".{}.new", std::process::id()))
        .make_in(directory_of(path), |temporary| options.open(temporary))
        .map_err(io_error("create", path))?;
    file.as_file_mut()
        .write_all(bytes)
        .map_err(io_error("write", path))?;
    file.as_file().sync_all().map_err(io_error("sync", path))?;
    file.persist(path)
        .map_err(|it| io_error("replace", path)(it.error))?;
    sync_directory(path)
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(directory) if directory != Path::new("") => directory,
        Some(_) | None => Path::new("."),
    }
}

/// Makes a name in the directory of `path` last.
fn sync_directory(path: &Path) -> Result<(), DurableError> {
    let directory = directory_of(path);
    let handle = File::open(directory).map_err(io_error("open", directory))?;
    handle.sync_all().map_err(io_error("sync", directory))
}

/// Reads a file; `None` when there is none.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, DurableError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

/// Removes a file, durably; it is no error when there is none.
pub fn remove(path: &Path) -> Result<(), DurableError> {
    on_disk_thread(path, |path| match fs::remove_file(path) {
        Ok(()) => sync_directory(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("remove", path)(error)),
    })
}

/// Makes a directory and its parents with `mode`, if they aren't there.
pub fn make_directory(path: &Path, mode: u32) -> Result<(), DurableError> {
    on_disk_thread(path, move |path| {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(mode)
            .create(path)
            .map_err(io_error("create", path))
    })
}

/// Writes a value as JSON, mode 0600.
pub fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<(), DurableError> {
    let bytes = serde_json::to_vec_pretty(value).map_err(|source| DurableError::Damaged {
        path: path.to_owned(),
        source,
    })?;
    write(path, &bytes, 0o600)
}

/// Reads a JSON file; `None` when there is none.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DurableError> {
    let Some(bytes) = read(path)? else {
        return Ok(None);
    };
    serde_json::from_slice(&bytes)
        .map(Some)
        .map_err(|source| DurableError::Damaged {
            path: path.to_owned(),
            source,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_sets_the_mode_and_leaves_no_temporary_file_when_it_fails() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let [file, occupied] = ["file", "occupied"].map(|name| directory.path().join(name));
        for mode in [0o600, 0o400] {
            write(&file, b"x", mode).unwrap();
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, mode);
        }
        fs::create_dir(&occupied).unwrap();
        let error = write(&occupied, b"x", 0o600).unwrap_err();
        assert!(error.to_string().starts_with("cannot replace"), "{error}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }

    #[test]
    fn what_was_written_is_read_and_damage_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.json");
        assert_eq!(read_json::<u32>(&path).unwrap(), None);
        write_json(&path, &7_u32).unwrap();
        assert_eq!(read_json::<u32>(&path).unwrap(), Some(7));
        write(&path, b"{", 0o600).unwrap();
        let error = read_json::<u32>(&path).unwrap_err();
        assert!(error.to_string().contains("x.json is damaged"), "{error}");
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert_eq!(read(&path).unwrap(), None);
    }
}
