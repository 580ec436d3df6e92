//! Tracks on whose behalf this process is running code.
//!
//! The scope is kept in unused bits of PostgreSQL's security context. So a rollback restores it together with the
//! role, parallel workers inherit it, and SQL can't change it.

use super::worker;
use crate::pg::{self, copy_bytes, parameters};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, pg_sys};
use std::cell::OnceCell;
use std::ffi::c_int;

/// PostgreSQL uses the lowest three bits.
const SHIFT: c_int = 24;
const MASK: c_int = 7 << SHIFT;
const REPLICA_ONLY: c_int = 8 << SHIFT;

static AGENT_SESSION: GucSetting<bool> = GucSetting::<bool>::new(false);

/// `pgaa.home_only`
pub static ONE_WRITER: GucSetting<bool> = GucSetting::<bool>::new(false);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// A user's statement, also one that was replicated. Functions run as on any server.
    Application = 1,
    /// An apply worker, or a session of the agent.
    Mesh = 2,
    /// A function of the schema `pgaa`, in any session.
    Own = 3,
    /// A superuser's function that replication has called as superuser.
    Vouched = 4,
    /// A user's function that replication has called.
    Confined = 5,
}

/// A role with a security context.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Identity {
    pub role: pg_sys::Oid,
    context: c_int,
}

pub fn install() {
    GucRegistry::define_bool_guc(
        c"pgaa.agent_session",
        c"Marks a session of pgaa-agent, in which users' functions don't run as superuser.",
        c"",
        &AGENT_SESSION,
        GucContext::SuBackend,
        GucFlags::NO_SHOW_ALL,
    );
}

/// Is this an apply worker of the mesh, or a session of the agent?
pub fn is_mesh_process() -> bool {
    worker::applies_for_mesh() || AGENT_SESSION.get()
}

impl Identity {
    pub fn current() -> Identity {
        let (mut role, mut context) = (pg_sys::InvalidOid, 0);
        // SAFETY: copies two variables of this process.
        unsafe { pg_sys::GetUserIdAndSecContext(&raw mut role, &raw mut context) };
        Identity { role, context }
    }

    /// The current context with the session's own role, for our functions that are called while a table's owner is current.
    pub fn outer() -> Identity {
        Identity {
            role: pg::outer_user(),
            ..Identity::current()
        }
    }

    /// Makes it the current one. The caller restores the previous one, unless an error is raised.
    pub fn assume(self) {
        // SAFETY: sets two variables of this process.
        unsafe { pg_sys::SetUserIdAndSecContext(self.role, self.context) }
    }

    /// Runs `work` as this identity. After an error the rollback restores the previous one.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let previous = Identity::current();
        self.assume();
        let result = work();
        previous.assume();
        result
    }

    pub fn scope(self) -> Scope {
        use Scope::{Application, Confined, Mesh, Own, Vouched};
        [Application, Mesh, Own, Vouched, Confined]
            .into_iter()
            .find(|scope| self.context & MASK == (*scope as c_int) << SHIFT)
            .unwrap_or(if is_mesh_process() { Mesh } else { Application })
    }

    pub fn within(self, scope: Scope) -> Identity {
        let context = self.context & !MASK | (scope as c_int) << SHIFT;
        Identity { context, ..self }
    }

    /// The identity for an `ENABLE REPLICA` trigger, which the row's author has not run.
    pub fn replica_only(self) -> Identity {
        let context = self.context | REPLICA_ONLY;
        Identity { context, ..self }
    }

    pub fn is_replica_only(self) -> bool {
        self.context & REPLICA_ONLY != 0
    }

    /// As in a `SECURITY DEFINER` function: `SET ROLE` fails.
    pub fn with_role(self, role: pg_sys::Oid) -> Identity {
        let context = self.context | pg_sys::SECURITY_LOCAL_USERID_CHANGE as c_int;
        Identity { role, context }
    }

    /// As in the check of a foreign key: the role sees all rows of its own tables.
    pub fn with_all_rows(self) -> Identity {
        let context = self.context | pg_sys::SECURITY_NOFORCE_RLS as c_int;
        Identity { context, ..self }
    }

    /// As in `VACUUM`: nothing can be left behind in the session or deferred to the commit.
    pub fn restricted(self) -> Identity {
        let context = self.context | pg_sys::SECURITY_RESTRICTED_OPERATION as c_int;
        Identity { context, ..self }
    }

    /// The identity for a user's function: restricted, and subject to all policies.
    pub fn confined_to(mut self, role: pg_sys::Oid) -> Identity {
        self.context &= !(pg_sys::SECURITY_NOFORCE_RLS as c_int);
        self.restricted().with_role(role).within(Scope::Confined)
    }
}

/// Does this process run the statements of users?
pub fn is_application() -> bool {
    thread_local! {
        /// The programs that the agent runs for a join connect with the streams' options, which don't mark its sessions.
        static IS_MESH: OnceCell<bool> = const { OnceCell::new() };
    }
    runs_applications()
        && !is_mesh_process()
        && !IS_MESH.with(|known| *known.get_or_init(is_mesh_connection))
}

/// True for clients' sessions, and for background workers such as pg_cron's jobs. pg_cron's launcher only logs the jobs, and a parallel
/// worker is covered by its leader.
fn runs_applications() -> bool {
    let is_foreign = |name: &[u8]| {
        !name.starts_with(b"pglogical_")
            && !name.starts_with(b"pgaa_")
            && ![&b"ParallelWorkerMain"[..], b"PgCronLauncherMain"].contains(&name)
    };
    pg::backend_type() == pg_sys::BackendType::B_BACKEND
        || pg::database_oid() != pg_sys::InvalidOid && worker::entry_point().is_some_and(is_foreign)
}

/// Our connection strings set `pgaa.replicate_schema`. Needs a transaction.
pub fn is_mesh_connection() -> bool {
    let is_ours = |parameter: &*mut pg_sys::config_generic| {
        // SAFETY: no library is loaded meanwhile.
        unsafe {
            (**parameter).source == pg_sys::GucSource::PGC_S_CLIENT
                && copy_bytes((**parameter).name) == b"pgaa.replicate_schema"
        }
    };
    pg::runs_as_superuser() && parameters::all().iter().any(is_ours)
}

/// Is `writes.mode` "home"?
pub fn has_one_writer() -> bool {
    ONE_WRITER.get()
}
