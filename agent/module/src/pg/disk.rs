//! The file system of the data directory.

use pgrx::pg_sys;
use std::fs::File;

/// After a failed flush the kernel may have dropped the data, and a second one would succeed. So it stops the server, as for the WAL.
pub fn sync_file(file: &File) {
    // SAFETY: copies a variable of this process.
    if unsafe { pg_sys::enableFsync }
        && let Err(error) = file.sync_data()
    {
        pgrx::PANIC!("could not flush a file of pgaa's spool: {error}");
    }
}

/// The free and the total bytes where this directory is.
pub fn free_and_total_space(directory: &str) -> Option<(u64, u64)> {
    let directory = std::ffi::CString::new(directory).ok()?;
    // SAFETY: zeros are valid for all fields, and the call writes only to them.
    unsafe {
        let mut disk: libc::statvfs = std::mem::zeroed();
        (libc::statvfs(directory.as_ptr(), &raw mut disk) == 0)
            .then(|| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
    }
}

/// The space that no stream may take: the last gigabyte of a disk, or the last twentieth of a small one.
pub fn reserve_bytes(total: u64) -> u64 {
    (total / 20).min(1 << 30)
}
