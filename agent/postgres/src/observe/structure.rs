//! The slow part of an observation: tables, settings and untrusted code, which are cached until a catalog changes.

use super::queries::{hba_errors, read_audit};
use super::{ObservationCache, ObservationContext, Observer, REREAD, Version};
use crate::client::error::SqlError;
use crate::client::session::Session;
use crate::instance::audit::Audit;
use crate::tables::{self, Structure};
use pgaa_core::observed::PostgresFacts;
use pgaa_core::reconcile::sweep;
use pgaa_core::time::Mono;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Applications that create tables all the time must not make each observation slow.
const REREAD_PAUSE: Duration = Duration::from_millis(500);

/// With many tables the slow part takes long. While changes go on, as during a migration, the pause is this many times as
/// long, so that the server has its processors for the migration.
const REREAD_SHARE: u32 = 8;

/// How old the catalogue may be while nothing is committed: `nextval` takes a transaction ID only once in 32 calls.
const REREAD_IDLE: Duration = Duration::from_secs(60);

/// How old the list of untrusted code may be: it takes all constraints, defaults and indexes.
const REREAD_CODE: Duration = Duration::from_secs(60);

pub(super) struct SlowFacts {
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
pub(super) struct CatalogFacts {
    version: Option<Version>,
    catalog_changes: Option<i64>,
    read_at: Mono,
    /// How long it is not read again while changes go on.
    pause: Duration,
    structure: Structure,
    new_owners: bool,
    access_wrong: Vec<String>,
}

impl Observer {
    /// Refreshes the slow part, unless nothing indicates a change.
    pub(super) async fn refresh_structure(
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
            facts.new_owners = slow.catalog.new_owners;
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
            if is_unchanged && self.pool.is_copying.load(Ordering::Relaxed) {
                true
            } else if version.is_some() && known.version == version {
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
        // A join notes the owners after its copy. Until then the catalogs have no statistics, and the query can take seconds.
        let new_owners = migrated
            && !self.pool.is_copying.load(Ordering::Relaxed)
            && session
                .with_long_timeout(tables::new_owners(session))
                .await?;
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
            new_owners,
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
