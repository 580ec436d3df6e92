//! The sessions in the mesh's database, which the handles of all subjects share.

use super::error::SqlError;
use super::purpose::Purpose;
use super::session::{Params, ServerAddress, Session, Sql, scalar, sql};
use parking_lot::Mutex;
use pgaa_base::clock::Clocks;
use pgaa_base::config::Settings;
use pgaa_core::policy::ConflictResolution;
use pgaa_core::time::Mono;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_postgres::Row;

/// A session is closed when it has been idle throughout one such period.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Idle sessions that are kept for one purpose.
const SPARE_MAX: usize = 4;

/// Periodic tasks wake together, and even on a busy machine they are all done within this time. Another session would
/// cost at least 3 MB for as long as they meet.
const RETURN_WAIT: Duration = Duration::from_millis(100);

/// On an overloaded machine each new session slows all others down. So a caller first waits for a session to be returned, for this multiple
/// of the time that the last connection took to open.
const RETURN_WAIT_FACTOR: u32 = 10;
const RETURN_WAIT_MAX: Duration = Duration::from_secs(5);

/// Connects when it is first used.
pub(crate) struct Pool {
    pub(crate) address: ServerAddress,
    pub(crate) database: String,
    pub(crate) mesh_role: String,
    pub(crate) owner: String,
    /// The roles that are created with the owner, and get its first password.
    site_logins: Vec<String>,
    pub(crate) excluded_schemas: Vec<String>,
    pub(crate) stops_at_collision: bool,
    pub(crate) trust_table_owners: bool,
    /// Have all migrations run since the agent started?
    pub(crate) migrated: AtomicBool,
    /// Is a join copying the database? Each of its steps changes the catalog.
    pub(crate) is_copying: AtomicBool,
    /// The newest migration that this agent knows.
    known_format: u32,
    is_changed: AtomicBool,
    idle: Arc<Mutex<IdleSessions>>,
    returned: Arc<Notify>,
}

#[derive(Default)]
struct IdleSessions {
    /// Each with whether it was used since then.
    sessions: Vec<(bool, Arc<Session>)>,
    since: Mono,
    /// The purpose of each session that is in use, or being opened.
    taken: Vec<Purpose>,
    last_connect_duration: Duration,
}

impl Pool {
    /// The owner, and the roles that are created with it.
    pub(crate) fn first_logins(&self) -> impl Iterator<Item = &String> {
        self.site_logins.iter().chain([&self.owner])
    }

    pub(crate) fn new(settings: &Settings, known_format: u32) -> Pool {
        let postgres = &settings.postgres;
        Pool {
            address: ServerAddress {
                socket_dir: postgres.socket_dir.clone(),
                port: postgres.port,
                role: postgres.superuser.clone(),
            },
            database: settings.policy.database.clone(),
            mesh_role: postgres.mesh_role.clone(),
            owner: postgres
                .owner
                .as_ref()
                .unwrap_or(&postgres.superuser)
                .clone(),
            site_logins: postgres
                .owner
                .iter()
                .flat_map(|it| settings.writes.site_logins(it))
                .collect(),
            excluded_schemas: settings.policy.excluded_schemas.clone(),
            stops_at_collision: settings.policy.conflict_resolution == ConflictResolution::Error,
            trust_table_owners: settings.trust_table_owners,
            is_copying: AtomicBool::new(false),
            migrated: AtomicBool::new(false),
            known_format,
            is_changed: AtomicBool::new(false),
            idle: Arc::default(),
            returned: Arc::default(),
        }
    }

    /// The agent has changed the server, so the next observation must read everything.
    pub(crate) fn note_change(&self) {
        self.is_changed.store(true, Ordering::SeqCst);
    }

    /// Has a change been noted since the last call?
    pub(crate) fn take_change(&self) -> bool {
        self.is_changed.swap(false, Ordering::SeqCst)
    }

    pub(crate) fn pooled(&self, purpose: Purpose) -> Pooled<'_> {
        Pooled(self, purpose)
    }

    /// Takes an idle session, or opens one. Work that changes a session's settings needs [`Pool::open`] instead.
    pub(crate) async fn take(&self, purpose: Purpose) -> Result<PooledSession, SqlError> {
        let wait = self.idle.lock().last_connect_duration * RETURN_WAIT_FACTOR;
        let wait = wait.clamp(RETURN_WAIT, RETURN_WAIT_MAX);
        let idle = tokio::time::timeout(wait, self.await_idle(purpose)).await;
        self.idle.lock().taken.push(purpose);
        let loan = Loan {
            purpose,
            idle: Arc::clone(&self.idle),
            returned: Arc::clone(&self.returned),
        };
        let session = match idle {
            Ok(Some(session)) => session,
            Ok(None) | Err(_) => {
                let clocks = Clocks::start();
                let opened = self.open(purpose).await;
                self.idle.lock().last_connect_duration = clocks.mono().since(Mono(0));
                Arc::new(opened?)
            }
        };
        Ok(PooledSession { session, loan })
    }

    /// Returns `None` if no session is worth waiting for.
    async fn await_idle(&self, purpose: Purpose) -> Option<Arc<Session>> {
        loop {
            let returned = self.returned.notified();
            {
                let mut idle = self.idle.lock();
                idle.sessions.retain(|(_, session)| !session.is_closed());
                // The session that was used last has the current table's queries cached.
                if let Some(index) = idle
                    .sessions
                    .iter()
                    .rposition(|it| it.1.purpose() == purpose)
                {
                    return Some(idle.sessions.remove(index).1);
                }
                // Applications wait for the leases.
                if purpose == Purpose::Lease || !idle.taken.contains(&purpose) {
                    return None;
                }
            }
            returned.await;
        }
    }

    /// Opens a session that never enters the pool.
    pub(crate) async fn open(&self, purpose: Purpose) -> Result<Session, SqlError> {
        let session = Session::open(&self.address, &self.database, purpose).await?;
        if !self.migrated.load(Ordering::Relaxed) {
            supported_format(&session, self.known_format).await?;
        }
        Ok(session)
    }

    /// Closes sessions that were not used for a while, and all but the last one of each purpose. Tasks that wake together
    /// would keep any number of them in use.
    pub(crate) fn close_idle(&self, now: Mono) {
        let mut idle = self.idle.lock();
        if now.since(idle.since) > IDLE_MAX {
            idle.since = now;
            let purposes: Vec<Purpose> = idle.sessions.iter().map(|it| it.1.purpose()).collect();
            let mut later = purposes.iter();
            idle.sessions.retain_mut(|(was_used, session)| {
                let is_spare = later.next().is_some_and(|it| later.as_slice().contains(it));
                std::mem::take(was_used) && (!is_spare || session.purpose() == Purpose::Lease)
            });
        }
    }
}

/// A session that returns to the pool when it is dropped, if it [is reusable](Session::is_reusable). Otherwise it closes,
/// which rolls back whatever it has left unfinished.
pub(crate) struct PooledSession {
    session: Arc<Session>,
    loan: Loan,
}

/// An entry of [`IdleSessions::taken`]. Dropping it wakes the tasks that wait for a session.
struct Loan {
    purpose: Purpose,
    idle: Arc<Mutex<IdleSessions>>,
    returned: Arc<Notify>,
}

impl Drop for Loan {
    fn drop(&mut self) {
        let taken = &mut self.idle.lock().taken;
        if let Some(index) = taken.iter().position(|it| *it == self.purpose) {
            taken.swap_remove(index);
        }
        self.returned.notify_waiters();
    }
}

impl Deref for PooledSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl Drop for PooledSession {
    fn drop(&mut self) {
        let sessions = &mut self.loan.idle.lock().sessions;
        let spares = sessions
            .iter()
            .filter(|(_, it)| it.purpose() == self.purpose());
        if self.is_reusable() && spares.count() < SPARE_MAX {
            sessions.push((true, Arc::clone(&self.session)));
        }
    }
}

/// The newest migration of a database; 0 if it has none. Fails if this agent doesn't know it.
pub(crate) async fn supported_format(session: &Session, known: u32) -> Result<u32, SqlError> {
    let exists = sql!("migration_exists");
    if !scalar::<bool>(exists.name, &session.row(&exists, &[]).await?)? {
        return Ok(0);
    }
    let made = sql!("migrations_made");
    let found = scalar::<i32>(made.name, &session.row(&made, &[]).await?)?.unsigned_abs();
    if found > known {
        Err(SqlError::AgentTooOld { found, known })
    } else {
        Ok(found)
    }
}

/// Runs one statement in a [`PooledSession`].
pub(crate) struct Pooled<'a>(&'a Pool, Purpose);

macro_rules! delegate {
    ($($method:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {$(
        pub(crate) async fn $method(self, $($name: $type),*) -> Result<$result, SqlError> {
            self.0.take(self.1).await?.$method($($name),*).await
        }
    )*};
}

impl Pooled<'_> {
    delegate! {
        rows(sql: &Sql, params: Params<'_>) -> Vec<Row>;
        row(sql: &Sql, params: Params<'_>) -> Row;
        optional_row(sql: &Sql, params: Params<'_>) -> Option<Row>;
        generate_statements(sql: &Sql, params: Params<'_>) -> Vec<String>;
        script(what: &'static str, text: &str) -> ();
    }
}
