//! Waits for several sockets and the latch.

use pgrx::pg_sys;
use std::os::fd::RawFd;
use std::ptr::null_mut;

pub const READABLE: u32 = pg_sys::WL_SOCKET_READABLE;
pub const WRITABLE: u32 = pg_sys::WL_SOCKET_WRITEABLE;

/// A socket with the events to wait for.
pub type Interest = (RawFd, u32);

const EVENTS_MAX: usize = 8;

/// Keeps its set while the interests stay the same.
#[derive(Default)]
pub struct Waiter(Option<(Vec<Interest>, *mut pg_sys::WaitEventSet)>);

impl Waiter {
    /// Call it when a socket was opened: it may have the number of a closed one.
    pub fn forget(&mut self) {
        if let Some((_, set)) = self.0.take() {
            // SAFETY: nothing else has the set.
            unsafe { pg_sys::FreeWaitEventSet(set) }
        }
    }

    /// Returns the sockets that are ready, and resets the latch. Exits if the postmaster has died.
    pub fn wait(&mut self, interests: Vec<Interest>, time_ms: u64) -> Vec<RawFd> {
        if self
            .0
            .as_ref()
            .is_some_and(|(known, _)| *known != interests)
        {
            self.forget();
        }
        let (_, set) = self
            .0
            .get_or_insert_with(|| (interests.clone(), new_set(&interests)));
        let mut events = [pg_sys::WaitEvent::default(); EVENTS_MAX];
        // SAFETY: the array has room for so many events.
        let count = unsafe {
            let count = pg_sys::WaitEventSetWait(
                *set,
                time_ms as _,
                events.as_mut_ptr(),
                EVENTS_MAX as _,
                pg_sys::PG_WAIT_EXTENSION,
            );
            pg_sys::ResetLatch(pg_sys::MyLatch);
            count
        };
        events[..count as usize]
            .iter()
            .map(|event| event.fd)
            .collect()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.forget();
    }
}

fn new_set(interests: &[Interest]) -> *mut pg_sys::WaitEventSet {
    // SAFETY: the set has room for these events, and lasts until it is freed.
    unsafe {
        #[cfg(any(feature = "pg15", feature = "pg16"))]
        let owner = pg_sys::TopMemoryContext;
        #[cfg(not(any(feature = "pg15", feature = "pg16")))]
        let owner = null_mut();
        let set = pg_sys::CreateWaitEventSet(owner, interests.len() as i32 + 2);
        pg_sys::AddWaitEventToSet(set, pg_sys::WL_LATCH_SET, -1, pg_sys::MyLatch, null_mut());
        pg_sys::AddWaitEventToSet(set, pg_sys::WL_EXIT_ON_PM_DEATH, -1, null_mut(), null_mut());
        for (socket, events) in interests {
            pg_sys::AddWaitEventToSet(set, *events, *socket, null_mut(), null_mut());
        }
        set
    }
}

/// Is one of these events of `poll()` pending, or an error?
pub fn is_pending(fd: RawFd, events: i16) -> bool {
    // SAFETY: the call writes only to its one entry.
    unsafe {
        libc::poll(
            &mut libc::pollfd {
                fd,
                events,
                revents: 0,
            },
            1,
            0,
        ) > 0
    }
}

/// The process at the other end of a Unix socket.
pub fn peer_pid(socket: RawFd) -> Option<i32> {
    let (mut peer, mut size) = (
        libc::ucred {
            pid: 0,
            uid: 0,
            gid: 0,
        },
        size_of::<libc::ucred>() as u32,
    );
    // SAFETY: the call writes at most `size` bytes.
    let failure = unsafe {
        libc::getsockopt(
            socket,
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            (&raw mut peer).cast(),
            &raw mut size,
        )
    };
    (failure == 0 && peer.pid != 0).then_some(peer.pid)
}
