//! Refuses the roles whose password or privileges another node has revoked, until this node has applied that: see `docs/design/roles.md`.

use super::home::roles::current_users;
use crate::mesh::scope;
use crate::mesh::streams::Inline;
use crate::pg::{self, Call, boot_time_ms};
use pgrx::pg_sys::{self, Oid, XactEvent};
use pgrx::{
    PGRXSharedMemory, PgAtomic, PgLogLevel, PgLwLock, PgSqlErrorCode, ereport, pg_getarg, pg_guard,
    pg_shmem_init,
};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// A longer list is replaced with [`PUBLIC`].
const ROLES_MAX: usize = 256;

/// Stands for all roles but superusers.
const PUBLIC: u32 = 0;

#[derive(Clone, Copy, Default)]
struct Suspended {
    /// These roles can't log in.
    logins: Inline<u32, ROLES_MAX>,
    /// These roles and their members can neither log in nor run statements.
    groups: Inline<u32, ROLES_MAX>,
}

// SAFETY: plain data without pointers.
unsafe impl PGRXSharedMemory for Suspended {}

static SUSPENDED: PgLwLock<Suspended> = pg::shared_memory::locked(c"pgaa suspended roles");

/// When the suspension ends unless the agent renews it; 0 if there is none.
static UNTIL: PgAtomic<AtomicU64> = pg::shared_memory::atomic(c"pgaa suspension");

pub fn install() {
    thread_local! {
        static HAS_LOGGED_IN: Cell<bool> = const { Cell::new(false) };
    }
    pg_shmem_init!(SUSPENDED = Suspended::default());
    pg_shmem_init!(UNTIL = AtomicU64::new(0));
    // The first transaction is that of the login.
    pg::on_transaction(|event| {
        if event == XactEvent::XACT_EVENT_PRE_COMMIT && !HAS_LOGGED_IN.replace(true) {
            check_user(true);
        }
    });
}

/// Call it before each statement.
pub fn check_statement() {
    check_user(false);
}

fn check_user(is_login: bool) {
    let until = UNTIL.get().load(SeqCst);
    if until == 0 || boot_time_ms() >= until || !scope::is_application() {
        return;
    }
    let Suspended { logins, groups } = *SUSPENDED.share();
    let includes = |role: u32, user: Oid, with_members: bool| match role {
        PUBLIC => !pg::is_superuser(user),
        _ => role == user.to_u32() || with_members && pg::is_member(user, role.into()),
    };
    let [login, current] = current_users();
    if is_login && logins.get().iter().any(|it| includes(*it, login, false))
        || groups
            .get()
            .iter()
            .any(|it| includes(*it, login, true) || includes(*it, current, true))
    {
        ereport!(
            if is_login {
                PgLogLevel::FATAL
            } else {
                PgLogLevel::ERROR
            },
            PgSqlErrorCode::ERRCODE_CANNOT_CONNECT_NOW,
            "this role's password or privileges were changed while this node was away",
            "Use another node, or try again when this one has caught up."
        );
    }
}

/// `pgaa.suspend_roles(logins, groups, length_ms)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn suspend_roles(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let [logins, groups] = [0, 1].map(|index| {
        // SAFETY: both arguments are arrays of OIDs.
        let roles = unsafe { pg_getarg::<Vec<Oid>>(call.as_ptr(), index) }.unwrap_or_default();
        let roles: Vec<u32> = roles.into_iter().map(Oid::to_u32).collect();
        Inline::new(if roles.len() <= ROLES_MAX {
            &roles
        } else {
            &[PUBLIC]
        })
    });
    let is_empty = logins.get().is_empty() && groups.get().is_empty();
    *SUSPENDED.exclusive() = Suspended { logins, groups };
    let until = boot_time_ms().saturating_add(call.value(2).value() as u64);
    UNTIL.get().store(if is_empty { 0 } else { until }, SeqCst);
    pg_sys::Datum::null()
}
