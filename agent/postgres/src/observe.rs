//! Observes the local server.
//!
//! Cheap at rest: one pipelined round trip. After a change of a catalog, which the server module counts, a fingerprint
//! of the catalogs follows. The tables, the settings and whatever else changes seldom are read again when that has
//! changed, and by a [sweep]. It changes nothing.

use super::client::error::{SqlError, error_chain};
use super::client::purpose::Purpose;
use super::client::session::ServerAddress;
use super::client::session::{Session, column, scalar, sql, to_lsn};
use super::instance::audit::{self, Audit};
use super::instance::required::RequiredSettings;
use super::instance::setting_rows;
use super::replication::routes;
use super::schema;
use super::tables::{self, Structure};
use crate::client::pool::{Pool, supported_format};
use crate::ddl::Ddl;
use crate::replication::Replication;
use pgaa_base::clock::Clocks;
use pgaa_core::ids::{DataEpoch, NodeId};
use pgaa_core::observed::storage::StorageFacts;
use pgaa_core::observed::{
    Fact, HeartbeatFacts, PostgresFacts, RoleFacts, SlotFacts, SubscriptionFacts,
};
use pgaa_core::reconcile::sweep;
use pgaa_core::time::{Mono, Wall};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio_postgres::Row;
use tokio_postgres::types::Json;
use uuid::Uuid;

/// The maximum age of an observation's slow part. Bounds how late a change is seen that leaves no trace in the
/// fingerprint: values of sequences, first rows of tables, lines of configuration files.
const REREAD: Duration = Duration::from_secs(10);

/// Applications that create tables all the time must not make each observation slow.
const REREAD_PAUSE: Duration = Duration::from_millis(500);

/// With many tables the slow part takes long. While changes go on, as during a migration, the pause is this many times as
/// long, so that the server has its processors for the migration.
const REREAD_SHARE: u32 = 8;

/// How old the catalogue may be while nothing is committed: `nextval` takes a transaction ID only once in 32 calls.
const REREAD_IDLE: Duration = Duration::from_secs(60);

/// How old the list of untrusted code may be: it takes all constraints, defaults and indexes.
const REREAD_CODE: Duration = Duration::from_secs(60);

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

struct SlowFacts {
    fingerprint: String,
    /// The value at the last observation.
    newest: String,
    read_at: Mono,
    catalog: CatalogFacts,
    audit: Audit,
    hba_errors: Vec<String>,
    backstop_bytes: Option<u64>,
}

/// The part of them whose cost grows with the number of tables.
#[derive(Clone)]
struct CatalogFacts {
    version: Option<Version>,
    catalog_changes: Option<i64>,
    read_at: Mono,
    /// How long it is not read again while changes go on.
    pause: Duration,
    structure: Structure,
    access_wrong: Vec<String>,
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

    /// Refreshes the slow part, unless nothing indicates a change.
    async fn refresh_structure(
        &self,
        watch: &mut ObservationCache,
        session: &Session,
        fingerprint: String,
        context: ObservationContext,
        facts: &mut PostgresFacts,
    ) -> Result<(), SqlError> {
        let ObservationContext { now, prepared, .. } = context;
        let fresh = watch.slow.as_mut().is_some_and(|slow| {
            let age = now.since(slow.read_at);
            let rest = match slow.fingerprint == fingerprint {
                true => REREAD,
                false if slow.newest == fingerprint => REREAD_PAUSE,
                false => slow.catalog.pause,
            };
            slow.newest.clone_from(&fingerprint);
            age < rest.max(REREAD_PAUSE)
        });
        if !fresh {
            // The module counts a change just after it has become visible.
            let known = watch.slow.take().map(|slow| CatalogFacts {
                catalog_changes: slow
                    .catalog
                    .catalog_changes
                    .filter(|_| slow.fingerprint == fingerprint),
                ..slow.catalog
            });
            let catalog = self
                .catalog_or_fallback(&mut watch.fallback, session, known, (context, facts))
                .await?;
            let (audit, backstop_bytes) = read_audit(session, watch.needed.as_ref()).await?;
            let slow = SlowFacts {
                newest: fingerprint.clone(),
                // An outdated reading matches no fingerprint.
                fingerprint: if matches!(watch.fallback, Some((_, Some(_)))) {
                    String::new()
                } else {
                    fingerprint
                },
                read_at: now,
                catalog,
                audit,
                hba_errors: hba_errors(session, facts.version_num).await?,
                backstop_bytes,
            };
            watch.slow = Some(slow);
        }
        if prepared {
            facts.untrusted_code = self
                .untrusted_code(watch, session, facts.catalog_changes, now)
                .await?;
        }
        if let Some(slow) = &watch.slow {
            let structure = &slow.catalog.structure;
            facts.tables.clone_from(&structure.tables);
            facts.catalog = structure.catalog;
            facts.schema_changes = structure.schema_changes;
            facts.new_owners = structure.new_owners;
            let triggers = &structure.replica_triggers;
            facts.replica_triggers.clone_from(triggers);
            facts.unreplicated.clone_from(&structure.unreplicated);
            facts.has_rows = structure.has_rows;
            facts.backstop_bytes = slow.backstop_bytes;
            facts.access_wrong.clone_from(&slow.catalog.access_wrong);
            facts.has_module = slow.audit.has_module;
            facts.drifts.clone_from(&slow.audit.drifts);
            facts.module_problem.clone_from(&slow.audit.module_problem);
            facts
                .restart_pending
                .clone_from(&slow.audit.restart_pending);
            facts.hba_errors.clone_from(&slow.hba_errors);
            facts.hba_errors.extend(slow.audit.errors.iter().cloned());
        }
        Ok(())
    }

    /// A member whose catalog is locked, or slow to read, is not down. It keeps its last reading for a while.
    async fn catalog_or_fallback(
        &self,
        fallback: &mut Option<(CatalogFacts, Option<Mono>)>,
        session: &Session,
        known: Option<CatalogFacts>,
        (context, facts): (ObservationContext, &PostgresFacts),
    ) -> Result<CatalogFacts, SqlError> {
        let is_member = facts.local_node.is_some() && !self.pool.is_copying.load(Ordering::Relaxed);
        fallback.take_if(|_| !is_member);
        if let Some((last, _)) = fallback
            .as_ref()
            .filter(|(_, retry_at)| Some(context.now) < *retry_at)
        {
            return Ok(last.clone());
        }
        match (
            self.catalog_facts(session, known, context, facts).await,
            fallback.as_mut(),
        ) {
            (Err(SqlError::TimedOut { .. }), Some((last, retry_at))) => {
                let now = context.clocks.mono();
                *retry_at = Some(now.plus(now.since(context.now) * REREAD_SHARE));
                Ok(last.clone())
            }
            (read, _) => read.inspect(|it| *fallback = is_member.then(|| (it.clone(), None))),
        }
    }

    /// Returns the facts from the last reading, unless a catalog has changed or a sweep is due.
    async fn catalog_facts(
        &self,
        session: &Session,
        known: Option<CatalogFacts>,
        context: ObservationContext,
        facts: &PostgresFacts,
    ) -> Result<CatalogFacts, SqlError> {
        let ObservationContext {
            clocks,
            now,
            prepared,
        } = context;
        let migrated = self.pool.migrated.load(Ordering::Relaxed);
        let version = facts.activity.map(|activity| (activity, migrated));
        let is_current = |known: &CatalogFacts| {
            let is_due = |shortest| {
                now.since(known.read_at)
                    >= sweep::sweep_period(shortest, known.structure.tables.len())
            };
            let is_unchanged =
                facts.catalog_changes.is_some() && known.catalog_changes == facts.catalog_changes;
            if version.is_some() && known.version == version {
                !is_due(REREAD_IDLE)
            } else {
                is_unchanged && !is_due(REREAD)
            }
        };
        if let Some(known) = known.filter(is_current) {
            return Ok(known);
        }
        let begun = clocks.mono();
        let (excluded, in_mesh) = (&self.pool.excluded_schemas, facts.local_node.is_some());
        // With thousands of tables a busy server is slow at this, but not down.
        let read = tables::read_structure(session, excluded, prepared, migrated, in_mesh);
        let structure = session.with_long_timeout(read).await?;
        let access_wrong = if prepared {
            session
                .with_long_timeout(self.ddl.wrong_access(session))
                .await?
        } else {
            Vec::new()
        };
        let pause = (clocks.mono().since(begun) * REREAD_SHARE).clamp(REREAD_PAUSE, REREAD);
        Ok(CatalogFacts {
            version,
            catalog_changes: facts.catalog_changes,
            read_at: now,
            pause,
            structure,
            access_wrong,
        })
    }

    /// The list of untrusted code, which is cached for a while.
    async fn untrusted_code(
        &self,
        watch: &mut ObservationCache,
        session: &Session,
        changes: Option<i64>,
        now: Mono,
    ) -> Result<Vec<String>, SqlError> {
        let tables = watch
            .slow
            .as_ref()
            .map_or(0, |slow| slow.catalog.structure.tables.len());
        let known = watch.untrusted_code.take().filter(|(read_at, before, _)| {
            let is_unchanged = changes.is_some() && changes == *before;
            now.since(*read_at)
                < sweep::sweep_period(REREAD_CODE, if is_unchanged { tables } else { 0 })
        });
        let known = match known {
            Some(known) => known,
            None => (
                now,
                changes,
                session
                    .with_long_timeout(self.ddl.untrusted_code(session))
                    .await?,
            ),
        };
        let code = known.2.clone();
        watch.untrusted_code = Some(known);
        Ok(code)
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

/// Fills in what the server says of itself; returns whether our schema is there.
async fn read_server(session: &Session, facts: &mut PostgresFacts) -> Result<bool, SqlError> {
    let sql = sql!("server");
    let row = session.row(&sql, &[]).await?;
    facts.version_num = column::<i32>(sql.name, &row, "version_num")?.unsigned_abs();
    facts.in_recovery = column(sql.name, &row, "in_recovery")?;
    facts.system_identifier = column::<i64>(sql.name, &row, "system_identifier")?.cast_unsigned();
    facts.wal = to_lsn(column(sql.name, &row, "wal")?);
    facts.pglogical = column(sql.name, &row, "pglogical")?;
    facts.is_ordered = column(sql.name, &row, "is_ordered")?;
    column(sql.name, &row, "has_schema")
}

type Local = (Option<DataEpoch>, Option<(String, String)>);

async fn read_local(session: &Session) -> Result<Local, SqlError> {
    let sql = sql!("local");
    let row = session.row(&sql, &[]).await?;
    let epoch: Option<Uuid> = column(sql.name, &row, "epoch")?;
    let name: Option<String> = column(sql.name, &row, "node_name")?;
    let dsn: Option<String> = column(sql.name, &row, "if_dsn")?;
    Ok((epoch.map(DataEpoch), name.zip(dsn)))
}

async fn read_storage(session: &Session) -> Result<StorageFacts, SqlError> {
    let sql = sql!("storage");
    scalar(sql.name, &session.row(&sql, &[]).await?).map(|Json(facts)| facts)
}

async fn read_slots(session: &Session) -> Result<BTreeMap<String, SlotFacts>, SqlError> {
    let sql = sql!("slots");
    let rows = session.rows(&sql, &[]).await?;
    let slot = |row: &Row| {
        let facts = SlotFacts {
            active: column(sql.name, row, "active")?,
            wal_status: column(sql.name, row, "wal_status")?,
            retained_bytes: column::<i64>(sql.name, row, "retained_bytes")?.unsigned_abs(),
            pinned_bytes: column::<i64>(sql.name, row, "pinned_bytes")?.unsigned_abs(),
            confirmed: to_lsn(column(sql.name, row, "confirmed")?),
            sender: column(sql.name, row, "active_pid")?,
            recreated: false,
            blocks_checkpoint: column(sql.name, row, "blocks_checkpoint")?,
        };
        Ok((column(sql.name, row, "slot_name")?, facts))
    };
    rows.iter().map(slot).collect()
}

/// Reads the subscriptions, and [`PostgresFacts::anomalies`].
async fn read_subscriptions(
    session: &Session,
) -> Result<(BTreeMap<String, SubscriptionFacts>, Option<u64>), SqlError> {
    let sql = sql!("subscriptions");
    let rows = session.rows(&sql, &[]).await?;
    let subscription = |row: &Row| {
        let status: Option<i8> = column(sql.name, row, "status")?;
        let facts = SubscriptionFacts {
            provider: column(sql.name, row, "node_name")?,
            slot: column(sql.name, row, "sub_slot_name")?,
            enabled: column(sql.name, row, "sub_enabled")?,
            worker: column(sql.name, row, "worker")?,
            forwards_nothing: column(sql.name, row, "forwards_nothing")?,
            sync_status: status.map(|status| char::from(status.cast_unsigned())),
            origin: column(sql.name, row, "origin")?,
            dsn: column(sql.name, row, "dsn")?,
            position: to_lsn(column(sql.name, row, "position")?),
            order: routes::order_facts(sql.name, row)?,
        };
        Ok((column(sql.name, row, "sub_name")?, facts))
    };
    let count = |row: &Row| row.try_get::<_, &str>("anomalies").ok()?.parse().ok();
    let subscriptions = rows.iter().map(subscription).collect::<Result<_, _>>()?;
    Ok((subscriptions, rows.iter().filter_map(count).max()))
}

async fn read_heartbeats(session: &Session) -> Result<Vec<(NodeId, HeartbeatFacts)>, SqlError> {
    let sql = sql!("heartbeats");
    let rows = session.rows(&sql, &[]).await?;
    let heartbeat = |row: &Row| {
        let facts = HeartbeatFacts {
            epoch: DataEpoch(column(sql.name, row, "epoch")?),
            number: column::<i64>(sql.name, row, "number")?.unsigned_abs(),
            sent_at: Wall(column(sql.name, row, "sent_at")?),
            lag_ms: column(sql.name, row, "lag_ms")?,
            seen_at: Mono::default(),
        };
        Ok((NodeId(column(sql.name, row, "node")?), facts))
    };
    rows.iter().map(heartbeat).collect()
}

/// Adds when this agent first saw each number.
fn stamp_heartbeats(
    heard: &mut BTreeMap<NodeId, (u64, Mono)>,
    found: Vec<(NodeId, HeartbeatFacts)>,
    now: Mono,
) -> BTreeMap<NodeId, HeartbeatFacts> {
    heard.retain(|node, _| found.iter().any(|(other, _)| other == node));
    let stamp = |(node, mut facts): (NodeId, HeartbeatFacts)| {
        let known = heard.entry(node).or_insert((facts.number, now));
        if known.0 != facts.number {
            *known = (facts.number, now);
        }
        facts.seen_at = known.1;
        (node, facts)
    };
    found.into_iter().map(stamp).collect()
}

async fn read_activity(session: &Session) -> Result<i64, SqlError> {
    let sql = sql!("activity");
    scalar(sql.name, &session.row(&sql, &[]).await?)
}

async fn catalog_changes(
    session: &Session,
    migrated: bool,
) -> Result<Option<CatalogChanges>, SqlError> {
    if !migrated {
        return Ok(None);
    }
    let sql = sql!("catalog_changes");
    let row = session.row(&sql, &[]).await?;
    Ok(
        column::<Option<i64>>(sql.name, &row, "changes")?.zip(Some(column(
            sql.name,
            &row,
            "config_loaded_at",
        )?)),
    )
}

async fn read_fingerprint(session: &Session, prepared: bool) -> Result<String, SqlError> {
    let sql = sql!("fingerprint");
    let set = sql!("set_fingerprint");
    let catalogs = session.row(&sql, &[]);
    let (row, sets) = if prepared {
        let (row, sets) = tokio::try_join!(catalogs, session.row(&set, &[]))?;
        (row, scalar::<String>(set.name, &sets)?)
    } else {
        (catalogs.await?, String::new())
    };
    let (classes, columns): (String, String) = (
        column(sql.name, &row, "classes")?,
        column(sql.name, &row, "attributes")?,
    );
    Ok(format!("{classes} {columns} {sets}"))
}

/// Compares the settings with what is needed; nothing differs while nobody has said what is.
/// With it comes the limit that our file sets for what slots hold back, bytes.
async fn read_audit(
    session: &Session,
    needed: Option<&RequiredSettings>,
) -> Result<(Audit, Option<u64>), SqlError> {
    let Some(needed) = needed else {
        return Ok((Audit::default(), None));
    };
    let (settings, files) = setting_rows(session).await?;
    Ok((
        audit::audit_settings(&settings, &files, needed),
        audit::backstop_bytes(&settings),
    ))
}

async fn hba_errors(session: &Session, version_num: u32) -> Result<Vec<String>, SqlError> {
    let mut errors = Vec::new();
    let hba = sql!("hba_errors");
    for row in session.rows(&hba, &[]).await? {
        errors.push(scalar(hba.name, &row)?);
    }
    if version_num >= 150_000 {
        let ident = sql!("ident_errors");
        for row in session.rows(&ident, &[]).await? {
            errors.push(scalar(ident.name, &row)?);
        }
    }
    Ok(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_as_old_as_its_number() {
        let node = NodeId(Uuid::from_u128(1));
        let facts = |number| HeartbeatFacts {
            epoch: DataEpoch(Uuid::from_u128(2)),
            number,
            sent_at: Wall(0),
            lag_ms: 0,
            seen_at: Mono::default(),
        };
        let mut kept = BTreeMap::new();
        let mut read = |number, now| {
            stamp_heartbeats(&mut kept, vec![(node, facts(number))], Mono(now))[&node].seen_at
        };
        assert_eq!(read(5, 100), Mono(100));
        assert_eq!(read(5, 200), Mono(100));
        assert_eq!(read(6, 300), Mono(300));
        // A number that goes back is news as well.
        assert_eq!(read(4, 400), Mono(400));
    }
}
