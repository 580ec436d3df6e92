//! The local PostgreSQL: the only place that contains SQL.
//!
//! Each folder has its statements in `sql/`, one a file; those that several share lie in the `sql/` beside this file.
//! Names that SQL can't bind are quoted by the server's own `format('%I')`. Speaks over the Unix socket, and to another
//! node's server only to read from it (`copy::source`) or renew its lease (`home`): every node makes its own slots and subscriptions. Decides nothing.

mod backup;
mod checkup;
pub mod client;
pub mod conflicts;
mod copy;
pub mod ddl;
mod home;
pub mod instance;
#[cfg(test)]
mod lint;
pub mod module;
mod observe;
mod prepare;
mod replication;
pub mod rows;
mod schema;

pub use backup::recovery::{RecoveryProgress, recovery};
pub use checkup::examine_database;
pub use client::session::{ServerPlace, SqlError};
pub use client::spool::Spool;
pub use client::wire::{ServerRefusal, WireError};
pub use conflicts::expiry::{Expired, Expiry};
pub use conflicts::skip::SkippedTransaction;
pub use copy::source::{
    CopyPlan, DecodedTransaction, Snapshot, SnapshotReader, Source, SourceError, SourceTable,
    TableFate, copy_jobs,
};
pub use copy::target::{CopyInto, CopySession};
pub use ddl::changes::PastChange;
pub use ddl::lease::{LeaseListener, LeaseObservation};
pub use ddl::sequences::{SequenceCheck, SequenceFix};
pub use home::HomeConnection;
pub use instance::gate::{admit, refresh_access, set_gate};
pub use instance::hba::Gate;
pub use instance::inspect::Inspector;
pub use instance::provision::{archive_file, provision, standbys_file, wal_disk, write_conf};
pub use instance::server::{Restart, is_instance, restart, start_by_systemd};
pub use prepare::DatabaseIdentity;
pub use replication::durability::{CommitWaits, WaitingCommit};
pub use replication::edges::{RetiredOrigin, Slot, Subscription};
pub use replication::heartbeat::Flush;
pub use replication::streams::ApplyWorker;
pub use rows::compare::ComparedTable;
pub use rows::deletes::Deletes;
pub use rows::hash_cursor::HashCursor;
pub use rows::incidents::{Incident, Remedy, WithdrawnChange};
pub use rows::keyless::TablePart;
pub use rows::queries::LARGE_OBJECTS;
pub use rows::queue::QueuedRow;
pub use rows::unverified::UnverifiedTable;
pub use rows::write_back::WholeRow;
pub use schema::newest_migration;

use crate::config::Settings;
use client::conninfo;
use client::purpose::Purpose;
use client::session::{self, Session, sql};
use parking_lot::{Mutex, MutexGuard};
use pgaa_core::time::Mono;
use replication::slot_times;
use rows::deletes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The replication set of our own tables. Apart from the user's, so that nothing an operator
/// does to theirs can stop the heartbeat.
pub const OWN_SET: &str = "pgaa";

/// The replication set of the user's tables: the one pglogical's documentation and everybody's
/// scripts know.
pub const USER_SET: &str = "default";

/// The replication set of tables whose updates and deletes the server module sends, and of `pgaa.row_change`.
pub const INSERT_ONLY_SET: &str = "default_insert_only";

/// What every subscription of the mesh subscribes to. `ddl_sql` is left out: the statement that
/// `pglogical.replicate_ddl_command` runs is replicated like any other, and would be run twice.
pub const SUBSCRIBED_SETS: [&str; 3] = [USER_SET, INSERT_ONLY_SET, OWN_SET];

/// Sessions that lie idle for longer than this are closed.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// A handle on the local server. Cheap to clone; every clone shares the connections.
#[derive(Clone)]
pub struct Postgres {
    inner: Arc<Inner>,
}

struct Inner {
    place: ServerPlace,
    database: String,
    mesh_role: String,
    owner: String,
    excluded_schemas: Vec<String>,
    trust_table_owners: bool,
    /// Were all migrations made since the agent started?
    migrated: AtomicBool,
    idle: Mutex<Idle>,
    watch: tokio::sync::Mutex<observe::ObservationCache>,
    beat: tokio::sync::Mutex<Option<Session>>,
    slot_times: tokio::sync::Mutex<slot_times::SlotCreationTimes>,
    delete_counters: tokio::sync::Mutex<deletes::DeleteCounters>,
    /// How many readings of the own deletes have begun.
    delete_readings: AtomicU64,
    /// How many had at the last fence.
    readings_at_fence: AtomicU64,
    repairing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Idle {
    sessions: Vec<(Purpose, Session)>,
    used: bool,
    since: Mono,
}

impl Postgres {
    /// A handle on the server the settings name. Connects when it is first used.
    #[must_use]
    pub fn new(settings: &Settings) -> Postgres {
        let postgres = &settings.postgres;
        let owner = postgres.owner.as_ref().unwrap_or(&postgres.superuser);
        let place = ServerPlace {
            socket_dir: postgres.socket_dir.clone(),
            port: postgres.port,
            role: postgres.superuser.clone(),
        };
        Postgres {
            inner: Arc::new(Inner {
                place,
                database: settings.policy.database.clone(),
                mesh_role: postgres.mesh_role.clone(),
                owner: owner.clone(),
                excluded_schemas: settings.policy.excluded_schemas.clone(),
                trust_table_owners: settings.trust_table_owners,
                migrated: AtomicBool::new(false),
                idle: Mutex::default(),
                watch: tokio::sync::Mutex::default(),
                beat: tokio::sync::Mutex::default(),
                slot_times: tokio::sync::Mutex::new(slot_times::SlotCreationTimes::new(settings)),
                delete_counters: tokio::sync::Mutex::default(),
                delete_readings: AtomicU64::default(),
                readings_at_fence: AtomicU64::default(),
                repairing: tokio::sync::Mutex::default(),
            }),
        }
    }

    /// The connection string that the local pglogical node announces.
    pub fn local_conninfo(&self) -> Result<String, conninfo::BadConninfo> {
        let ServerPlace {
            socket_dir,
            port,
            role,
        } = &self.inner.place;
        conninfo::local(socket_dir, *port, &self.inner.database, role)
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.inner.idle.lock()
    }

    /// A session in the mesh's database: one that lies idle, or a new one. Whoever is done with
    /// it gives it back; after an error it is dropped, and with it what was half done.
    async fn take(&self, purpose: Purpose) -> Result<Session, SqlError> {
        let found = {
            let mut idle = self.idle();
            idle.used = true;
            idle.sessions.retain(|(_, session)| !session.is_closed());
            // The session that was used last has the current table's queries cached.
            let place = idle.sessions.iter().rposition(|(kind, _)| *kind == purpose);
            place.map(|place| idle.sessions.remove(place).1)
        };
        match found {
            Some(session) => Ok(session),
            None => self.open(purpose).await,
        }
    }

    /// A session of one's own.
    async fn open(&self, purpose: Purpose) -> Result<Session, SqlError> {
        let session = Session::open(&self.inner.place, &self.inner.database, purpose).await?;
        if !self.inner.migrated.load(Ordering::Relaxed) {
            schema::supported_format(&session).await?;
        }
        Ok(session)
    }

    fn give_back(&self, session: Session) {
        self.idle().sessions.push((session.purpose(), session));
    }

    /// Closes sessions that were not used for a while.
    fn close_idle(&self, now: Mono) {
        let mut idle = self.idle();
        if std::mem::take(&mut idle.used) {
            idle.since = now;
        } else if now.since(idle.since) > IDLE_MAX {
            idle.sessions.clear();
        }
    }

    /// Lets the server read its configuration files again.
    pub async fn reload_conf(&self) -> Result<(), SqlError> {
        self.pooled(Purpose::Change)
            .row(&sql!("reload"), &[])
            .await?;
        self.inner.watch.lock().await.forget();
        Ok(())
    }

    /// Writes a checkpoint.
    pub async fn checkpoint(&self) -> Result<(), SqlError> {
        let sql = sql!("checkpoint");
        self.pooled(Purpose::Long)
            .script(sql.name, sql.text)
            .await?;
        Ok(())
    }

    /// Ends the sessions of other members that are older than this. Returns how many were ended.
    pub async fn end_mesh_sessions(&self, older_than: Duration) -> Result<u64, SqlError> {
        let sql = sql!("mesh_sessions_end");
        let seconds = older_than.as_secs_f64();
        let role = &self.inner.mesh_role;
        let row = self
            .pooled(Purpose::Change)
            .row(&sql, &[role, &seconds])
            .await?;
        let ended: i64 = session::column(sql.name, &row, 0)?;
        Ok(ended.unsigned_abs())
    }

    /// Ends the sessions that applications have in the mesh's database; superusers and the mesh
    /// itself stay. Returns how many were ended.
    pub async fn end_application_sessions(&self) -> Result<u64, SqlError> {
        self.end_sessions(false).await
    }

    /// The same, but for those in a transaction. Returns how many there were.
    pub async fn end_idle_sessions(&self) -> Result<u64, SqlError> {
        self.end_sessions(true).await
    }

    async fn end_sessions(&self, only_idle: bool) -> Result<u64, SqlError> {
        let sql = sql!("sessions_end");
        let row = self
            .pooled(Purpose::Change)
            .row(&sql, &[&self.inner.mesh_role, &only_idle])
            .await?;
        let ended: i64 = session::column(sql.name, &row, 0)?;
        Ok(ended.unsigned_abs())
    }
}
