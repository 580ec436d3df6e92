//! Starts processes that run a function of this library.

use pgrx::pg_sys;
use std::ffi::{OsStr, c_char};
use std::fs::File;
use std::os::fd::IntoRawFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::OnceLock;

/// The name under which PostgreSQL finds the loaded library, even after its file was replaced.
static LIBRARY: OnceLock<Vec<u8>> = OnceLock::new();

/// Call it once, in the postmaster.
pub fn install() {
    // SAFETY: the address is one of this library. Its name is null or terminated.
    let mut path = unsafe {
        let mut found: libc::Dl_info = std::mem::zeroed();
        libc::dladdr(install as *const _, &raw mut found);
        super::bytes(found.dli_fname)
    };
    // A longer name doesn't fit, but PostgreSQL also recognises a library by its inode.
    if path.len() >= pg_sys::BGW_MAXLEN as usize
        && let Ok(file) = File::open(OsStr::from_bytes(&path))
    {
        path = format!("/proc/self/fd/{}", file.into_raw_fd()).into_bytes();
    }
    LIBRARY.get_or_init(|| path);
}

fn fill(field: &mut [c_char], text: &[u8]) {
    let room = field.len() - 1;
    field[..room]
        .iter_mut()
        .zip(text)
        .for_each(|(place, byte)| *place = *byte as c_char);
}

/// Valid in the memory context in which it was started.
pub struct Process(*mut pg_sys::BackgroundWorkerHandle);

impl Process {
    /// `None` at `max_worker_processes`. The postmaster restarts it unless it exits with 0.
    pub fn start(name: &str, function: &str, argument: u16) -> Option<Process> {
        let mut worker = pg_sys::BackgroundWorker {
            bgw_flags: (pg_sys::BGWORKER_SHMEM_ACCESS
                | pg_sys::BGWORKER_BACKEND_DATABASE_CONNECTION)
                .cast_signed(),
            bgw_start_time: pg_sys::BgWorkerStartTime::BgWorkerStart_RecoveryFinished,
            bgw_restart_time: 1,
            bgw_main_arg: usize::from(argument).into(),
            ..Default::default()
        };
        fill(&mut worker.bgw_name, name.as_bytes());
        fill(&mut worker.bgw_library_name, LIBRARY.get()?);
        fill(&mut worker.bgw_function_name, function.as_bytes());
        let mut handle = std::ptr::null_mut();
        // SAFETY: PostgreSQL copies the description.
        unsafe { pg_sys::RegisterDynamicBackgroundWorker(&raw mut worker, &raw mut handle) }
            .then_some(Process(handle))
    }

    pub fn has_ended(&self) -> bool {
        // SAFETY: the handle stays valid after its process has ended.
        unsafe {
            pg_sys::GetBackgroundWorkerPid(self.0, &mut 0) == pg_sys::BgwHandleStatus::BGWH_STOPPED
        }
    }
}
