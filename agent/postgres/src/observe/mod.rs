//! Observes the local server.
//!
//! Cheap at rest: one pipelined round trip. After a change of a catalog, which the server module counts, a fingerprint
//! of the catalogs follows. The tables, the settings and whatever else changes seldom are read again when that has
//! changed, and by a [sweep](pgaa_core::reconcile::sweep). It changes nothing.

mod queries;
mod structure;

use crate::client::error::{SqlError, error_chain};
use crate::client::pool::{Pool, supported_format};
use crate::client::purpose::Purpose;
use crate::client::session::{ServerAddress, Session};
use crate::ddl::Ddl;
use crate::instance::required::RequiredSettings;
use crate::replication::{Replication, routes};
use crate::schema;
use pgaa_base::clock::Clocks;
use pgaa_core::ids::{DataEpoch, NodeId};
use pgaa_core::observed::{Fact, PostgresFacts, RoleFacts};
use pgaa_core::time::Mono;
use queries::{
    catalog_changes, read_activity, read_fingerprint, read_heartbeats, read_local, read_server,
    read_slots, read_storage, read_subscriptions, stamp_heartbeats,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use structure::{CatalogFacts, SlowFacts};

/// The maximum age of an observation's slow part. Bounds how late a change is seen that leaves no trace in the
/// fingerprint: values of sequences, first rows of tables, lines of configuration files.
const REREAD: Duration = Duration::from_secs(10);

/// A query also fails on a healthy server: it meets maintenance or a dropped table, or its session is terminated. It is retried
/// for this long before the server counts as down.
const RETRIES_MAX: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The cache between two observations.
#[derive(Default)]
pub(super) struct ObservationCache {
    /// The last reading, with the catalog's changes before it.
    untrusted_code: Option<(Mono, Option<i64>, Vec<String>)>,
    session: Option<ObservationSession>,
    heard: BTreeMap<NodeId, (u64, Mono)>,
    needed: Option<RequiredSettings>,
    committed: Option<CommittedFacts>,
    slow: Option<SlowFacts>,
    /// The last reading of the catalog, however old, and when to retry after a later one has timed out.
    fallback: Option<(CatalogFacts, Option<Mono>)>,
}

/// [`PostgresFacts::activity`] before something was read, and whether the schema was migrated.
type Version = (i64, bool);

/// The facts that only a commit changes.
struct CommittedFacts {
    version: Version,
    read_at: Mono,
    /// As they were before the fingerprint was read.
    catalog_changes: Option<CatalogChanges>,
    fingerprint: String,
    roles: RoleFacts,
}

/// [`PostgresFacts::catalog_changes`], and when the server has loaded its settings.
type CatalogChanges = (i64, String);

struct ObservationSession {
    session: Session,
    /// Connected to the mesh's database, which exists?
    in_mesh: bool,
    /// Were pglogical and our schema seen there?
    prepared: bool,
}

/// The context of one observation.
#[derive(Clone, Copy)]
struct ObservationContext {
    clocks: Clocks,
    now: Mono,
    /// Are pglogical and our schema there?
    prepared: bool,
}

impl ObservationCache {
    /// Makes the next observation read everything.
    fn invalidate(&mut self) {
        self.committed = None;
        self.slow = None;
        self.untrusted_code = None;
        // A connection to the database "postgres" is of no use once ours exists.
        self.session = self.session.take().filter(|connection| connection.in_mesh);
    }
}

/// Reads what the plan needs.
pub struct Observer {
    pool: Arc<Pool>,
    ddl: Arc<Ddl>,
    replication: Arc<Replication>,
    watch: tokio::sync::Mutex<ObservationCache>,
    has_timed_out: AtomicBool,
}

impl Observer {
    pub(crate) fn new(pool: Arc<Pool>, ddl: Arc<Ddl>, replication: Arc<Replication>) -> Observer {
        Observer {
            pool,
            ddl,
            replication,
            watch: tokio::sync::Mutex::default(),
            has_timed_out: AtomicBool::new(false),
        }
    }

    /// Has the last observation ended with a timeout?
    pub fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
    }

    /// Sets the required settings that later observations compare with.
    pub async fn compare_settings_with(&self, needed: RequiredSettings) {
        let mut watch = self.watch.lock().await;
        watch.needed = Some(needed);
        watch.invalidate();
    }

    /// The epoch of the database, without a whole observation. `None` if it can't be read.
    pub async fn epoch(&self) -> Option<DataEpoch> {
        let session = self.pool.take(Purpose::Observe).await.ok()?;
        read_local(&session).await.ok()?.0
    }

    /// May something have been committed since the last observation? Far cheaper than another one.
    pub async fn has_new_activity(&self) -> bool {
        let watch = self.watch.lock().await;
        let (Some(connection), Some(known)) = (&watch.session, &watch.committed) else {
            return true;
        };
        read_activity(&connection.session).await.ok() != Some(known.version.0)
    }

    /// Observes the server. Never fails: what can't be seen is unknown, with the reason.
    pub async fn observe(&self, clocks: Clocks) -> Fact<PostgresFacts> {
        let begun = clocks.mono();
        loop {
            let result = self.try_observe(clocks).await;
            let has_timed_out = matches!(result, Err(SqlError::TimedOut { .. }));
            self.has_timed_out.store(has_timed_out, Ordering::Relaxed);
            match result {
                Ok(facts) => return Fact::Known(facts),
                Err(
                    SqlError::TimedOut { .. } | SqlError::Refused { .. } | SqlError::Lost { .. },
                ) if clocks.mono().since(begun) < RETRIES_MAX => {
                    tokio::time::sleep(RETRY_PAUSE).await
                }
                Err(error) => return Fact::Unknown(error_chain(&error)),
            }
        }
    }

    async fn try_observe(&self, clocks: Clocks) -> Result<PostgresFacts, SqlError> {
        let now = clocks.mono();
        self.pool.close_idle(now);
        let mut watch = self.watch.lock().await;
        if self.pool.take_change() {
            watch.invalidate();
        }
        let connection = match watch.session.take().filter(|l| !l.session.is_closed()) {
            Some(connection) => Ok(connection),
            None => {
                // The server may have restarted, with other settings.
                watch.invalidate();
                connect_for_observation(&self.pool.address, &self.pool.database).await
            }
        };
        let context = ObservationContext {
            clocks,
            now,
            prepared: false,
        };
        let mut connection = connection?;
        // After an error the session is dropped: what state it is in isn't known.
        let facts = self
            .read_facts(&mut watch, &mut connection, context)
            .await?;
        watch.session = Some(connection);
        Ok(facts)
    }

    async fn read_facts(
        &self,
        watch: &mut ObservationCache,
        connection: &mut ObservationSession,
        mut context: ObservationContext,
    ) -> Result<PostgresFacts, SqlError> {
        let session = &connection.session;
        if !connection.prepared {
            supported_format(session, schema::newest_migration()).await?;
            let mut facts = PostgresFacts::default();
            let ours = read_server(session, &mut facts).await?;
            connection.prepared = connection.in_mesh && ours && facts.pglogical.is_some();
            if !ours {
                // A restore or an operator may have replaced the database.
                self.pool.migrated.store(false, Ordering::Relaxed);
            }
            if !connection.prepared {
                // The tables of the database "postgres" are nobody's business.
                if connection.in_mesh {
                    let print = read_fingerprint(session, false).await?;
                    self.refresh_structure(watch, session, print, context, &mut facts)
                        .await?;
                }
                return Ok(facts);
            }
        }
        let mut facts = PostgresFacts::default();
        let routes = async {
            if self.pool.migrated.load(Ordering::Relaxed) {
                routes::read_routes(session).await.map(Some)
            } else {
                Ok(None)
            }
        };
        // Before the subscriptions: the position of one whose spool is drained includes all of that.
        let receivers = if self.pool.migrated.load(Ordering::Relaxed) {
            super::replication::receivers::read_receivers(session, true).await?
        } else {
            BTreeMap::new()
        };
        let changes = catalog_changes(session, self.pool.migrated.load(Ordering::Relaxed));
        let (ours, local, slots, subscriptions, routes, heartbeats, activity, changes) = tokio::try_join!(
            read_server(session, &mut facts),
            read_local(session),
            read_slots(session),
            read_subscriptions(session),
            routes,
            read_heartbeats(session),
            read_activity(session),
            changes,
        )?;
        let known = watch.committed.take();
        let is_copying = self.pool.is_copying.load(Ordering::Relaxed);
        let before = known
            .as_ref()
            .filter(|_| is_copying)
            .and_then(|it| it.catalog_changes.as_ref());
        let changes = changes.map(|(count, loaded)| (before.map_or(count, |it| it.0), loaded));
        facts.catalog_changes = changes.as_ref().map(|(count, _)| *count);
        let committed = self
            .committed_facts(session, known, (activity, changes), context.now)
            .await?;
        connection.prepared = ours;
        facts.activity = Some(activity);
        facts.roles = committed.roles.clone();
        (facts.epoch, facts.local_node) = local;
        facts.slots = slots;
        self.replication.mark_recreated(&mut facts.slots).await;
        (facts.subscriptions, facts.anomalies) = subscriptions;
        if !facts.is_ordered {
            self.replication.forget_stream_positions().await;
        }
        facts.is_ordered &= routes.is_some();
        for (name, route) in routes.unwrap_or_default() {
            if let Some(subscription) = facts.subscriptions.get_mut(&name) {
                (subscription.order.route, subscription.order.has_gap) = route;
            }
        }
        for (name, receiver) in receivers {
            if let Some(subscription) = facts.subscriptions.get_mut(&name) {
                receiver.add_to(&mut subscription.order);
            }
        }
        facts.heartbeats = stamp_heartbeats(&mut watch.heard, heartbeats, context.now);
        context.prepared = true;
        // An update of the extension may bring functions that everybody may execute.
        let extension = facts.pglogical.as_deref().unwrap_or_default();
        let fingerprint = format!("{} {extension}", committed.fingerprint);
        watch.committed = Some(committed);
        self.refresh_structure(watch, session, fingerprint, context, &mut facts)
            .await?;
        facts.queued_indexes = self.ddl.queued_indexes(session).await?;
        if self.pool.migrated.load(Ordering::Relaxed) {
            facts.storage = read_storage(session).await?;
        }
        Ok(facts)
    }

    /// Returns the cached facts, unless something was committed since.
    async fn committed_facts(
        &self,
        session: &Session,
        known: Option<CommittedFacts>,
        (activity, catalog_changes): (i64, Option<CatalogChanges>),
        now: Mono,
    ) -> Result<CommittedFacts, SqlError> {
        let version = (activity, self.pool.migrated.load(Ordering::Relaxed));
        let is_same = known
            .as_ref()
            .is_some_and(|known| known.catalog_changes == catalog_changes);
        let unchanged = match known.filter(|_| is_same) {
            Some(known) if known.version == version && now.since(known.read_at) < REREAD => {
                return Ok(known);
            }
            Some(known) => catalog_changes.is_some().then_some(known.fingerprint),
            None => None,
        };
        let fingerprint = match unchanged {
            Some(fingerprint) => fingerprint,
            None => {
                session
                    .with_long_timeout(read_fingerprint(session, true))
                    .await?
            }
        };
        Ok(CommittedFacts {
            version,
            read_at: now,
            catalog_changes,
            fingerprint,
            roles: self.ddl.roles(session).await?,
        })
    }
}

/// Connects to the mesh's database, or to `postgres` while that one isn't there.
async fn connect_for_observation(
    address: &ServerAddress,
    database: &str,
) -> Result<ObservationSession, SqlError> {
    match Session::open(address, database, Purpose::Observe).await {
        Ok(session) => Ok(ObservationSession {
            session,
            in_mesh: true,
            prepared: false,
        }),
        Err(error) if error.no_such_database() => {
            let session = Session::open(address, "postgres", Purpose::Observe).await?;
            Ok(ObservationSession {
                session,
                in_mesh: false,
                prepared: false,
            })
        }
        Err(error) => Err(error),
    }
}
