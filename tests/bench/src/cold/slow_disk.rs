//! A library for `LD_PRELOAD` that models a cloud disk: reading a page of a table or an index takes a millisecond, and the
//! reads of different processes overlap. Writes and the catalogs stay fast.

#![expect(unsafe_code, reason = "it replaces a function of the C library")]

use nix::libc::{self, c_int, c_void, off_t};
use std::time::Duration;

const LATENCY: Duration = Duration::from_millis(1);

/// `FirstNormalObjectId`
const FIRST_USER_FILE: u32 = 16384;

fn is_user_relation(descriptor: c_int) -> Option<bool> {
    let path = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()?;
    let name = path.to_str()?.rsplit_once("/base/")?.1.split('/').nth(1)?;
    Some(name.split(['.', '_']).next()?.parse::<u32>().ok()? >= FIRST_USER_FILE)
}

/// Stands for `pread()`.
///
/// # Safety
///
/// The buffer must have room for `size` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pread(
    descriptor: c_int,
    buffer: *mut c_void,
    size: usize,
    offset: off_t,
) -> isize {
    if is_user_relation(descriptor) == Some(true) {
        std::thread::sleep(LATENCY);
    }
    // SAFETY: the caller's promise.
    unsafe { libc::syscall(libc::SYS_pread64, descriptor, buffer, size, offset) as isize }
}
