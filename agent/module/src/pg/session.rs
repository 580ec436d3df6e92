//! The state of this process: its transaction, snapshots and settings.
//!
//! The functions that take a closure have no destructor. After an error the rollback undoes what they did.

use pgrx::pg_sys::{self, GucAction, GucContext, GucSource};
use std::ffi::CStr;

pub fn now() -> pg_sys::TimestampTz {
    // SAFETY: only reads the clock.
    unsafe { pg_sys::GetCurrentTimestamp() }
}

pub fn database_oid() -> pg_sys::Oid {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::MyDatabaseId }
}

pub fn backend_type() -> pg_sys::BackendType::Type {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::MyBackendType }
}

/// The role that has logged in, or that of `SET SESSION AUTHORIZATION`.
pub fn session_user() -> pg_sys::Oid {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::GetSessionUserId() }
}

/// The current role outside `SECURITY DEFINER` functions.
pub fn outer_user() -> pg_sys::Oid {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::GetOuterUserId() }
}

/// The role whose privileges count now.
pub fn current_user() -> pg_sys::Oid {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::GetUserId() }
}

pub fn subtransaction_id() -> pg_sys::SubTransactionId {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::GetCurrentSubTransactionId() }
}

pub fn is_in_subtransaction() -> bool {
    // Not pgrx's wrapper, because this runs for each row.
    unsafe extern "C" {
        fn IsSubTransaction() -> bool;
    }
    // SAFETY: reads a variable of this process.
    unsafe { IsSubTransaction() }
}

/// Has the top-level transaction got an ID?
pub fn has_written() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::GetTopTransactionIdIfAny() != pg_sys::InvalidTransactionId }
}

/// Is the isolation level `REPEATABLE READ` or higher?
pub fn keeps_snapshot() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::XactIsoLevel >= pg_sys::XACT_REPEATABLE_READ as i32 }
}

/// Makes the transaction's changes visible to itself.
pub fn next_command() {
    // SAFETY: PostgreSQL raises an error where this isn't allowed.
    unsafe { pg_sys::CommandCounterIncrement() }
}

/// Runs `work` with the transaction's snapshot as the active one.
pub fn with_transaction_snapshot<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: PostgreSQL copies the snapshot.
    unsafe { pg_sys::PushActiveSnapshot(pg_sys::GetTransactionSnapshot()) };
    pop_snapshot_after(work)
}

/// Runs `work` with a snapshot that sees all commits, at any isolation level.
pub fn with_latest_snapshot<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: PostgreSQL copies the snapshot.
    unsafe { pg_sys::PushActiveSnapshot(pg_sys::GetLatestSnapshot()) };
    pop_snapshot_after(work)
}

/// Runs `work` with a snapshot that doesn't become the transaction's. It must call only stable functions.
pub fn with_catalog_snapshot<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: PostgreSQL copies the snapshot.
    unsafe { pg_sys::PushActiveSnapshot(pg_sys::GetCatalogSnapshot(pg_sys::InvalidOid)) };
    pop_snapshot_after(work)
}

fn pop_snapshot_after<T>(work: impl FnOnce() -> T) -> T {
    let result = work();
    // SAFETY: the caller has pushed it.
    unsafe { pg_sys::PopActiveSnapshot() };
    result
}

/// Runs `work` in a new level of settings. Its end restores those set with `GUC_ACTION_SAVE`, and all others unless `commits`.
pub fn with_settings_level<T>(commits: bool, work: impl FnOnce() -> T) -> T {
    // SAFETY: only counts.
    let level = unsafe { pg_sys::NewGUCNestLevel() };
    let result = work();
    // SAFETY: ends that level.
    unsafe { pg_sys::AtEOXact_GUC(commits, level) };
    result
}

/// Empty for an unknown parameter.
pub fn read_setting(name: &CStr) -> Vec<u8> {
    // SAFETY: the value is null or a string, and is copied at once.
    unsafe { super::copy_bytes(pg_sys::GetConfigOption(name.as_ptr(), true, false)) }
}

/// Sets a parameter with the rights of any user.
pub fn set_parameter(name: &CStr, value: &CStr, action: GucAction::Type) {
    let (name, value) = (name.as_ptr(), value.as_ptr());
    let (context, source) = (GucContext::PGC_USERSET, GucSource::PGC_S_SESSION);
    // SAFETY: PostgreSQL copies the strings.
    unsafe { pg_sys::set_config_option(name, value, context, source, action, true, 0, false) };
}

/// Runs reads in the current transaction, or else in one of their own. For processes that an error ends.
pub fn in_transaction<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: restores what the end of a transaction resets.
    unsafe {
        if pg_sys::IsTransactionOrTransactionBlock() {
            pg_sys::AcceptInvalidationMessages();
            return work();
        }
        let (memory, resources) = (pg_sys::CurrentMemoryContext, pg_sys::CurrentResourceOwner);
        let position = pg_sys::replorigin_session_origin_lsn;
        pg_sys::StartTransactionCommand();
        let result = work();
        pg_sys::AbortCurrentTransaction();
        (pg_sys::CurrentMemoryContext, pg_sys::CurrentResourceOwner) = (memory, resources);
        pg_sys::replorigin_session_origin_lsn = position;
        result
    }
}

/// Sleeps until the latch is set, for `time_ms` at most, and handles interrupts. `pg_stat_activity` shows the wait event.
pub fn await_latch(time_ms: u64, event: u32) {
    let events = pg_sys::WL_LATCH_SET | pg_sys::WL_TIMEOUT | pg_sys::WL_EXIT_ON_PM_DEATH;
    // SAFETY: the usual wait for this process's own latch.
    unsafe {
        pg_sys::WaitLatch(pg_sys::MyLatch, events.cast_signed(), time_ms as _, event);
        pg_sys::ResetLatch(pg_sys::MyLatch);
    }
    pgrx::check_for_interrupts();
}

/// Are prepared transactions enabled? One can then commit in any session, even after a restart.
pub fn may_have_prepared() -> bool {
    unsafe extern "C" {
        static max_prepared_xacts: std::ffi::c_int;
    }
    // SAFETY: copies a setting.
    unsafe { max_prepared_xacts > 0 }
}

/// Milliseconds since the machine booted, including the time in which it was suspended.
pub fn boot_time_ms() -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: writes only to `time`. If it fails, every lease has expired.
    match unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) } {
        0 => time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000,
        _ => u64::MAX,
    }
}

/// Is this server a standby, or still in recovery?
pub fn is_recovering() -> bool {
    // SAFETY: reads shared memory.
    unsafe { pg_sys::RecoveryInProgress() }
}

/// Is it neither in single-user mode, nor being upgraded?
pub fn is_serving() -> bool {
    // SAFETY: copies variables of this process.
    unsafe { pg_sys::IsUnderPostmaster && !pg_sys::IsBinaryUpgrade }
}

pub fn is_read_only() -> bool {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::XactReadOnly }
}

/// Is the script of an extension running?
pub fn is_creating_extension() -> bool {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::creating_extension }
}

/// Is a query of a foreign key's trigger running?
pub fn is_checking_foreign_key() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { pg_sys::InNoForceRLSOperation() }
}

/// The ID of the current (sub)transaction, which gets one if it has none.
pub fn current_xid() -> u32 {
    // SAFETY: PostgreSQL raises an error where it can't assign one.
    unsafe { pg_sys::GetCurrentTransactionId() }.into()
}

pub fn transaction_start() -> pg_sys::TimestampTz {
    // SAFETY: reads a variable of this process.
    unsafe { pg_sys::GetCurrentTransactionStartTimestamp() }
}

/// 0 if there is none.
pub fn lock_timeout_ms() -> i32 {
    // SAFETY: copies a setting.
    unsafe { pg_sys::LockTimeout }
}

pub fn deadlock_timeout_ms() -> i32 {
    // SAFETY: copies a setting.
    unsafe { pg_sys::DeadlockTimeout }
}

/// Ends this process normally.
pub fn exit_process() -> ! {
    // The bindings for PostgreSQL 18 don't say that it never returns.
    unsafe extern "C-unwind" {
        fn proc_exit(code: std::ffi::c_int) -> !;
    }
    // SAFETY: PostgreSQL runs the callbacks, and doesn't return.
    unsafe { proc_exit(0) }
}

/// Runs `work` in a transaction that commits, so that the statistics count no rollback. Only for workers that exit on an error.
pub fn in_committed_transaction<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: PostgreSQL raises an error if a transaction is open.
    unsafe { pg_sys::StartTransactionCommand() };
    let result = with_transaction_snapshot(work);
    // SAFETY: it is open.
    unsafe { pg_sys::CommitTransactionCommand() };
    result
}

pub fn statement_start() -> pg_sys::TimestampTz {
    // SAFETY: reads the state of this process.
    unsafe { pg_sys::GetCurrentStatementStartTimestamp() }
}

pub fn is_serializable() -> bool {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::XactIsoLevel == pg_sys::XACT_SERIALIZABLE.cast_signed() }
}

/// Is this a transaction block that has not failed, and has no snapshot yet?
pub fn is_before_first_query() -> bool {
    // SAFETY: reads the state of this process.
    unsafe {
        !pg_sys::FirstSnapshotSet && pg_sys::IsTransactionBlock() && pg_sys::IsTransactionState()
    }
}

/// Was `xid` still running, or not yet started, when the current transaction took its snapshot? False for 0.
pub fn snapshot_lacks(xid: u32) -> bool {
    // SAFETY: the snapshot is valid during the call.
    xid != 0 && unsafe { pg_sys::XidInMVCCSnapshot(xid.into(), pg_sys::GetTransactionSnapshot()) }
}
