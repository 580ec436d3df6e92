//! The server's variables, and functions that take and return only plain values.

use pgrx::pg_sys;
use std::ffi::{CStr, CString, c_int};

pub fn has_active_snapshot() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::ActiveSnapshotSet() }
}

pub fn is_read_only_by_default() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::DefaultXactReadOnly }
}

/// The role that has logged in, whatever `SET SESSION AUTHORIZATION` says.
pub fn login_user() -> pg_sys::Oid {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::GetAuthenticatedUserId() }
}

pub fn database_encoding() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::GetDatabaseEncoding() }
}

/// Has the session run `BEGIN`?
pub fn is_in_block() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::IsTransactionBlock() }
}

/// Also true after an error, until the rollback.
pub fn has_transaction() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::IsTransactionOrTransactionBlock() }
}

/// May this process read the catalogs?
pub fn has_valid_transaction() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::IsTransactionState() }
}

pub fn transaction_flags() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::MyXactFlags }
}

pub fn buffer_count() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::NBuffers }
}

pub fn replication_role() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::SessionReplicationRole }
}

pub fn is_sender() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::am_walsender }
}

pub fn is_logical_sender() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::am_db_walsender }
}

pub fn uses_fsync() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::enableFsync }
}

pub fn log_level() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::log_min_messages }
}

pub fn worker_limit() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::max_worker_processes }
}

pub fn is_exiting() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::proc_exit_inprogress }
}

pub fn session_origin() -> pg_sys::RepOriginId {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::replorigin_session_origin }
}

/// The position that the next commit gives the session's replication origin.
pub fn origin_commit_position() -> pg_sys::XLogRecPtr {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::replorigin_session_origin_lsn }
}

pub fn has_standard_strings() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::standard_conforming_strings }
}

pub fn freeze_min_age() -> c_int {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::vacuum_freeze_min_age }
}

pub fn set_log_level(level: c_int) {
    // SAFETY: sets a variable of this process.
    unsafe { pg_sys::log_min_messages = level };
}

pub fn set_origin_commit_position(position: pg_sys::XLogRecPtr) {
    // SAFETY: sets a variable of this process.
    unsafe { pg_sys::replorigin_session_origin_lsn = position };
}

/// With `flush`, the local commit of that position is on disk afterwards.
pub fn origin_progress(origin: pg_sys::RepOriginId, flush: bool) -> pg_sys::XLogRecPtr {
    // SAFETY: takes its own locks, and returns 0 for an unknown origin.
    unsafe { pg_sys::replorigin_get_progress(origin, flush) }
}

/// Is it that of the current transaction, or of a subtransaction that hasn't failed?
pub fn is_own_xid(xid: pg_sys::TransactionId) -> bool {
    // SAFETY: reads the state of this process's transaction.
    unsafe { pg_sys::TransactionIdIsCurrentTransactionId(xid) }
}

/// Invalid if there is none. Needs a transaction.
pub fn schema_oid(name: &CStr) -> pg_sys::Oid {
    // SAFETY: reads the catalog.
    unsafe { pg_sys::get_namespace_oid(name.as_ptr(), true) }
}

/// Invalid if there is no such relation. Needs a transaction.
pub fn schema_of(relation: pg_sys::Oid) -> pg_sys::Oid {
    // SAFETY: reads the catalog.
    unsafe { pg_sys::get_rel_namespace(relation) }
}

/// Does nothing if the process has ended.
pub fn send_signal(pid: c_int, signal: c_int) {
    // SAFETY: touches no memory.
    unsafe { libc::kill(pid, signal) };
}

/// Needs a transaction.
pub fn database_name() -> CString {
    // SAFETY: the result is null or terminated.
    let name = unsafe { super::optional_str(pg_sys::get_database_name(pg_sys::MyDatabaseId)) };
    name.unwrap_or_default().to_owned()
}

/// Needs a transaction.
pub fn role_name(role: pg_sys::Oid) -> CString {
    // SAFETY: the result is null or terminated.
    let name = unsafe { super::optional_str(pg_sys::GetUserNameFromId(role, true)) };
    name.unwrap_or_default().to_owned()
}

/// The directory and the port of this server's first Unix socket.
pub fn local_socket() -> [CString; 2] {
    // SAFETY: reads settings that never change. The list is null or terminated.
    let (list, port) = unsafe {
        (
            super::copy_bytes(pg_sys::Unix_socket_directories),
            pg_sys::PostPortNumber,
        )
    };
    let list = String::from_utf8_lossy(&list);
    let first = list
        .split(',')
        .next()
        .unwrap_or_default()
        .trim()
        .trim_matches('"');
    [first.to_owned(), port.to_string()].map(|it| CString::new(it).unwrap_or_default())
}
