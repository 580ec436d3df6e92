//! Connects the worker to its stream's receiver, which it starts. Without room for that process it connects to the provider.

use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::streams::{self, Source, StreamId};
use crate::mesh::termination::is_terminated;
use crate::mesh::{progress, worker};
use crate::pg::background_worker::Process;
use crate::pg::libpq::{Connection, Handle, LIBPQ, Strings};
use crate::pg::{self, patch, sockets};
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;
use std::ffi::{CString, c_int};
use std::ptr::null_mut;

/// The interval between two checks of another process.
const PAUSE_MS: u32 = 5;

/// How long a worker waits for its origin, for a free process, and for a receiver that starts.
const ORIGIN_MS_MAX: u32 = 3000;
const PROCESS_MS_MAX: u32 = 2000;
const START_MS_MAX: u32 = 60_000;

thread_local! {
    static OWN: Cell<Option<StreamId>> = const { Cell::new(None) };
}

/// This worker's stream. `None` if its subscription isn't the mesh's.
pub fn own_stream() -> Option<StreamId> {
    OWN.get()
}

pub(super) fn redirection() -> (*const (), *const ()) {
    (LIBPQ.connect as _, connect_hook as _)
}

/// Call it in an apply worker's first transaction.
pub fn install() {
    streams::catalog::refresh_streams();
    // SAFETY: the callback takes no argument. It runs after the one that releases the origin, which is registered later.
    unsafe { pg_sys::on_shmem_exit(Some(on_exit), 0.into()) };
    let own = (pg::database_oid().to_u32(), worker::subscription_id());
    OWN.set(streams::with_all(|all| {
        let stream = all
            .iter_mut()
            .find(|it| (it.id.database, Some(it.id.subscription)) == own)?;
        stream.worker = std::process::id().cast_signed();
        Some(stream.id)
    }));
    if let Some(id) = OWN.get() {
        let (function, replacement) = redirection();
        // SAFETY: both have the same signature.
        super::require_patched(unsafe { patch::redirect_import(function, replacement) });
        // pglogical fails if a relay is using the origin.
        retry_for(ORIGIN_MS_MAX, || {
            streams::with_stream(id, |it| it.borrower).filter(|pid| *pid == 0)
        });
    }
}

#[pg_guard]
extern "C-unwind" fn on_exit(_code: c_int, _argument: pg_sys::Datum) {
    let pid = std::process::id().cast_signed();
    streams::with_all(|all| {
        for stream in all {
            if stream.worker == pid {
                (stream.worker, stream.requested) = (0, None);
                stream.wake_receiver();
            } else if stream.borrower == pid {
                stream.borrower = 0;
            }
        }
    });
}

fn retry_for<T>(time_ms: u32, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    // SAFETY: the worker has written nothing yet. The wait uses no latch.
    let pause = || unsafe {
        if is_terminated() {
            pg_sys::proc_exit(0);
        }
        let events = pg_sys::WL_TIMEOUT | pg_sys::WL_EXIT_ON_PM_DEATH;
        pg_sys::WaitLatch(
            null_mut(),
            events as _,
            PAUSE_MS.into(),
            pg_sys::PG_WAIT_EXTENSION,
        );
        None
    };
    (0..time_ms / PAUSE_MS).find_map(|_| attempt().or_else(pause))
}

/// Stands for `PQconnectdbParams()`.
#[pg_guard]
unsafe extern "C-unwind" fn connect_hook(keys: Strings, values: Strings, expands: c_int) -> Handle {
    let Some(stream) = OWN.get().and_then(|id| streams::with_stream(id, |it| *it)) else {
        // SAFETY: passes the call on.
        return unsafe { (LIBPQ.connect)(keys, values, expands) };
    };
    let has_backlog = stream.stored.end > progress::visible_position(stream.id.origin);
    if stream.is_at_oversized() && !has_backlog {
        super::oversized::begin_bypass(stream.id);
    // Only a receiver reads a spool. The second attempt is for one that was just ending.
    } else if (has_backlog || stream.receiver != 0 || has_room())
        && let Some(connection) = to_receiver(stream.id).or_else(|| to_receiver(stream.id))
    {
        return connection.into_raw();
    }
    if !stream.source.is_direct {
        pgrx::error!("the spool can't be applied without a receiver: raise max_worker_processes");
    }
    streams::with_stream(stream.id, |it| {
        it.requested = Some(stream.source.relayed);
        it.wake_receiver();
    });
    // SAFETY: these are the caller's lists.
    unsafe { to_provider(&stream.source, keys, values) }.into_raw()
}

fn has_room() -> bool {
    // SAFETY: the function takes no argument, and returns a boolean.
    let answer = find_own_function(c"has_room_for_receivers", &[])
        .and_then(|it| unsafe { call_with(it, &[]) });
    answer.is_some_and(|it| it.value() != 0)
}

fn to_receiver(id: StreamId) -> Option<Connection> {
    let name = format!("pgaa receiver {}:{}", id.database, id.subscription);
    let (mut started, mut refused) = (None, None);
    // The inner `None` ends the retries.
    retry_for(START_MS_MAX, || {
        match streams::with_stream(id, |it| (it.receiver, it.socket)) {
            Some((0, _)) if started.is_none() => {
                started = retry_for(PROCESS_MS_MAX, || {
                    Process::start(&name, "pgaa_receiver_main", id.origin)
                });
                started.is_none().then_some(None)
            }
            Some((0, _)) => started
                .as_ref()
                .is_some_and(Process::has_ended)
                .then_some(None),
            Some((pid, Some(socket))) if refused.replace(socket) != Some(socket) => {
                dial_receiver(pid, socket).map(Some)
            }
            Some(_) => None,
            None => Some(None),
        }
    })?
}

fn dial_receiver(receiver: i32, socket: u64) -> Option<Connection> {
    let host = CString::new(format!("@{}", streams::socket_directory(socket))).ok()?;
    // The last ones override the server's environment.
    let rest = c"port=1 user=pgaa password=none hostaddr='' sslmode=disable gssencmode=disable channel_binding=disable target_session_attrs=any";
    let connection = Connection::open(&[(c"dbname", rest), (c"host", &host)], true);
    (connection.is_open() && sockets::peer_pid(connection.socket()) == Some(receiver))
        .then_some(connection)
}

/// # Safety
///
/// The keys must end in a null pointer, and each must have a value or a null pointer.
unsafe fn to_provider(source: &Source, keys: Strings, values: Strings) -> Connection {
    let dsn = source.connection_string(None);
    // SAFETY: the caller's promise.
    let given = (0..).map_while(|index| unsafe {
        Some((
            pg::optional_str(*keys.add(index))?,
            pg::optional_str(*values.add(index)),
        ))
    });
    let parameters = given.filter_map(|(key, value)| {
        Some((key, dsn.as_deref().filter(|_| key == c"dbname").or(value)?))
    });
    Connection::open(&parameters.collect::<Vec<_>>(), true)
}
