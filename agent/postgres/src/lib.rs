//! The local PostgreSQL: the only place that contains SQL.
//!
//! Each folder has its statements in `sql/`, one a file; those that several share lie in the `sql/` beside this file.
//! Names that SQL can't bind are quoted by the server's own `format('%I')`. Speaks over the Unix socket, and to another
//! node's server only to read from it (`source`) or renew its lease (`home`): every node makes its own slots and subscriptions. Decides nothing.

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
mod source;
mod tables;

pub use backup::recovery::{RecoveryProgress, recovery_progress};
pub use checkup::examine_database;
pub use client::error::SqlError;
pub use client::session::ServerAddress;
pub use client::wire::{ServerRefusal, WireError};
pub use conflicts::expiry::{Expired, Expiry};
pub use copy::target::{CopyInto, CopySession};
pub use ddl::blocks::LaneHolders;
pub use ddl::changes::PastChange;
pub use ddl::lease::{LeaseListener, LeaseObservation};
pub use ddl::sequences::{SequenceCheck, SequenceFix};
pub use home::HomeConnection;
pub use instance::gate::{admit_members, refresh_access, set_gate};
pub use instance::hba::Gate;
pub use instance::inspect::Inspector;
pub use instance::provision::{
    archive_file, confirm_stored_file, provision_server, standbys_file, wal_disk, write_conf,
};
pub use instance::server::{Restart, is_instance, restart, start_by_systemd};
pub use prepare::DatabaseIdentity;
pub use replication::durability::{CommitWaits, WaitingCommit};
pub use replication::edges::{RetiredOrigin, Slot, Subscription};
pub use replication::lock_holders::LockHolder;
pub use replication::streams::ApplyWorker;
pub use rows::compare::ComparedTable;
pub use rows::deletes::Deletes;
pub use rows::departure::QueueCursor;
pub use rows::hash_cursor::HashCursor;
pub use rows::incidents::{Incident, IncidentCount, Remedy, WithdrawnChange};
pub use rows::keyless::TablePart;
pub use rows::queries::LARGE_OBJECTS;
pub use rows::queue::QueuedRow;
pub use rows::unverified::UnverifiedTable;
pub use rows::write_back::WholeRow;
pub use schema::newest_migration;
pub use source::{
    CopyPlan, Snapshot, SnapshotReader, Source, SourceError, SourceTable, TableSinceSnapshot,
    copy_jobs,
};

pub use backup::Archive;
pub use checkup::Checkup;
pub use conflicts::Conflicts;
pub use copy::Copier;
pub use ddl::Ddl;
pub use home::Home;
pub use instance::Instance;
pub use observe::Observer;
pub use prepare::Setup;
pub use replication::Replication;
pub use rows::Rows;
pub use tables::Tables;

use client::pool::Pool;
use pgaa_base::config::Settings;
use std::sync::Arc;

/// The replication set of our own tables. Apart from the user's, so that nothing an operator
/// does to theirs can stop the heartbeat.
pub const OWN_SET: &str = "pgaa";

/// The replication set of the user's tables: the one pglogical's documentation and everybody's
/// scripts know.
pub const USER_SET: &str = "default";

/// The replication set of tables whose updates and deletes the server module sends, and of `pgaa.row_change`.
pub const INSERT_ONLY_SET: &str = "default_insert_only";

/// The replication sets of every subscription. `ddl_sql` is left out: the statement that
/// `pglogical.replicate_ddl_command` runs is replicated like any other, and would be run twice.
pub const SUBSCRIBED_SETS: [&str; 3] = [USER_SET, INSERT_ONLY_SET, OWN_SET];

/// The local server: a handle for each subject. They share one pool of sessions.
#[expect(missing_docs, reason = "see the handles' types")]
pub struct Postgres {
    pub archive: Arc<Archive>,
    pub checkup: Arc<Checkup>,
    pub conflicts: Arc<Conflicts>,
    pub copier: Arc<Copier>,
    pub ddl: Arc<Ddl>,
    pub home: Arc<Home>,
    pub instance: Arc<Instance>,
    pub observer: Arc<Observer>,
    pub replication: Arc<Replication>,
    pub rows: Arc<Rows>,
    pub setup: Arc<Setup>,
    pub tables: Arc<Tables>,
}

impl Postgres {
    /// Connects when a handle is first used.
    #[must_use]
    pub fn new(settings: &Settings) -> Postgres {
        let shared = Arc::new(Pool::new(settings, newest_migration()));
        let pool = || Arc::clone(&shared);
        let replication = Arc::new(Replication::new(pool(), settings));
        let (rows, ddl) = (Arc::new(Rows::new(pool())), Arc::new(Ddl { pool: pool() }));
        Postgres {
            archive: Arc::new(Archive { pool: pool() }),
            checkup: Arc::new(Checkup { pool: pool() }),
            conflicts: Arc::new(Conflicts {
                pool: pool(),
                replication: Arc::clone(&replication),
                rows: Arc::clone(&rows),
            }),
            copier: Arc::new(Copier {
                pool: pool(),
                ddl: Arc::clone(&ddl),
                replication: Arc::clone(&replication),
                rows: Arc::clone(&rows),
            }),
            home: Arc::new(Home { pool: pool() }),
            instance: Arc::new(Instance { pool: pool() }),
            observer: Arc::new(Observer::new(
                pool(),
                Arc::clone(&ddl),
                Arc::clone(&replication),
            )),
            setup: Arc::new(Setup {
                pool: pool(),
                ddl: Arc::clone(&ddl),
            }),
            tables: Arc::new(Tables { pool: pool() }),
            ddl,
            replication,
            rows,
        }
    }
}
