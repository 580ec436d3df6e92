//! Starts processes that run a function of this library.

use pgrx::pg_sys;
use std::ffi::{OsStr, c_char, c_int};
use std::fs::File;
use std::os::fd::IntoRawFd;
use std::os::unix::ffi::OsStrExt;
use std::ptr::null_mut;
use std::sync::OnceLock;

/// The name under which PostgreSQL finds the loaded library, even after its file was replaced.
static LIBRARY: OnceLock<Vec<u8>> = OnceLock::new();

/// Call it once, in the postmaster.
pub fn install() {
    // SAFETY: the address is one of this library. Its name is null or terminated.
    let mut path = unsafe {
        let mut found: libc::Dl_info = std::mem::zeroed();
        libc::dladdr(install as *const _, &raw mut found);
        super::copy_bytes(found.dli_fname)
    };
    // A longer name doesn't fit, but PostgreSQL also recognises a library by its inode.
    if path.len() >= pg_sys::BGW_MAXLEN as usize
        && let Ok(file) = File::open(OsStr::from_bytes(&path))
    {
        path = format!("/proc/self/fd/{}", file.into_raw_fd()).into_bytes();
    }
    LIBRARY.get_or_init(|| path);
}

fn fill_field(field: &mut [c_char], text: &[u8]) {
    let room = field.len() - 1;
    field[..room]
        .iter_mut()
        .zip(text)
        .for_each(|(place, byte)| *place = *byte as c_char);
}

/// Returns false at `max_worker_processes`.
fn register(
    (name, function): (&str, &str),
    argument: u32,
    restart_s: c_int,
    handle: Option<&mut *mut pg_sys::BackgroundWorkerHandle>,
) -> bool {
    let flags = pg_sys::BGWORKER_SHMEM_ACCESS | pg_sys::BGWORKER_BACKEND_DATABASE_CONNECTION;
    let mut worker = pg_sys::BackgroundWorker {
        bgw_flags: flags.cast_signed(),
        bgw_start_time: pg_sys::BgWorkerStartTime::BgWorkerStart_RecoveryFinished,
        bgw_restart_time: restart_s,
        bgw_main_arg: argument.into(),
        ..Default::default()
    };
    let Some(library) = LIBRARY.get() else {
        return false;
    };
    fill_field(&mut worker.bgw_name, name.as_bytes());
    fill_field(&mut worker.bgw_library_name, library);
    fill_field(&mut worker.bgw_function_name, function.as_bytes());
    let handle = handle.map_or(null_mut(), std::ptr::from_mut);
    // SAFETY: PostgreSQL copies the description.
    unsafe { pg_sys::RegisterDynamicBackgroundWorker(&raw mut worker, handle) }
}

/// Starts a process that nobody waits for or restarts, unless `max_worker_processes` are running.
pub fn start_once(name: &str, function: &str, argument: u32) {
    register((name, function), argument, pg_sys::BGW_NEVER_RESTART, None);
}

/// Call it first in such a process. Without a database it still shows in `pg_stat_activity`.
pub fn initialise(database: pg_sys::Oid) {
    // Not pgrx's wrapper, which must not run in a signal handler.
    unsafe extern "C" {
        fn die(signal: c_int);
    }
    // SAFETY: as PostgreSQL's replication launcher starts.
    unsafe {
        libc::signal(libc::SIGTERM, die as unsafe extern "C" fn(c_int) as usize);
        pg_sys::BackgroundWorkerUnblockSignals();
        pg_sys::BackgroundWorkerInitializeConnectionByOid(database, pg_sys::InvalidOid, 0);
    }
}

/// Valid in the memory context in which it was started.
pub struct Process(*mut pg_sys::BackgroundWorkerHandle);

impl Process {
    /// `None` at `max_worker_processes`. The postmaster restarts it unless it exits with 0.
    pub fn start(name: &str, function: &str, argument: u16) -> Option<Process> {
        let mut handle = null_mut();
        register((name, function), argument.into(), 1, Some(&mut handle)).then_some(Process(handle))
    }

    pub fn has_ended(&self) -> bool {
        // SAFETY: the handle stays valid after its process has ended.
        unsafe {
            pg_sys::GetBackgroundWorkerPid(self.0, &mut 0) == pg_sys::BgwHandleStatus::BGWH_STOPPED
        }
    }
}
