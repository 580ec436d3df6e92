//! The observer's queries, and the facts in their rows.

use super::CatalogChanges;
use crate::client::error::SqlError;
use crate::client::session::{Session, column, scalar, sql, to_lsn};
use crate::instance::audit::{self, Audit};
use crate::instance::required::RequiredSettings;
use crate::instance::setting_rows;
use crate::replication::routes;
use pgaa_core::ids::{DataEpoch, NodeId};
use pgaa_core::observed::storage::StorageFacts;
use pgaa_core::observed::{HeartbeatFacts, PostgresFacts, SlotFacts, SubscriptionFacts};
use pgaa_core::time::{Mono, Wall};
use std::collections::BTreeMap;
use tokio_postgres::Row;
use tokio_postgres::types::Json;
use uuid::Uuid;

/// Fills in what the server says of itself; returns whether our schema is there.
pub(super) async fn read_server(
    session: &Session,
    facts: &mut PostgresFacts,
) -> Result<bool, SqlError> {
    let sql = sql!(shared "server");
    let row = session.row(&sql, &[]).await?;
    facts.version_num = column::<i32>(sql.name, &row, "version_num")?.unsigned_abs();
    facts.in_recovery = column(sql.name, &row, "in_recovery")?;
    facts.system_identifier = column::<i64>(sql.name, &row, "system_identifier")?.cast_unsigned();
    facts.wal = to_lsn(column(sql.name, &row, "wal")?);
    facts.pglogical = column(sql.name, &row, "pglogical")?;
    facts.is_ordered = column(sql.name, &row, "is_ordered")?;
    column(sql.name, &row, "has_schema")
}

pub(super) type Local = (Option<DataEpoch>, Option<(String, String)>);

pub(super) async fn read_local(session: &Session) -> Result<Local, SqlError> {
    let sql = sql!(shared "local");
    let row = session.row(&sql, &[]).await?;
    let epoch: Option<Uuid> = column(sql.name, &row, "epoch")?;
    let name: Option<String> = column(sql.name, &row, "node_name")?;
    let dsn: Option<String> = column(sql.name, &row, "if_dsn")?;
    Ok((epoch.map(DataEpoch), name.zip(dsn)))
}

pub(super) async fn read_storage(session: &Session) -> Result<StorageFacts, SqlError> {
    let sql = sql!(shared "storage");
    scalar(sql.name, &session.row(&sql, &[]).await?).map(|Json(facts)| facts)
}

pub(super) async fn read_slots(session: &Session) -> Result<BTreeMap<String, SlotFacts>, SqlError> {
    let sql = sql!(shared "slots");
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
pub(super) async fn read_subscriptions(
    session: &Session,
) -> Result<(BTreeMap<String, SubscriptionFacts>, Option<u64>), SqlError> {
    let sql = sql!(shared "subscriptions");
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

pub(super) async fn read_heartbeats(
    session: &Session,
) -> Result<Vec<(NodeId, HeartbeatFacts)>, SqlError> {
    let sql = sql!(shared "heartbeats");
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
pub(super) fn stamp_heartbeats(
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

pub(super) async fn read_activity(session: &Session) -> Result<i64, SqlError> {
    let sql = sql!(shared "activity");
    scalar(sql.name, &session.row(&sql, &[]).await?)
}

pub(super) async fn catalog_changes(
    session: &Session,
    migrated: bool,
) -> Result<Option<CatalogChanges>, SqlError> {
    if !migrated {
        return Ok(None);
    }
    let sql = sql!(shared "catalog_changes");
    let row = session.row(&sql, &[]).await?;
    Ok(
        column::<Option<i64>>(sql.name, &row, "changes")?.zip(Some(column(
            sql.name,
            &row,
            "config_loaded_at",
        )?)),
    )
}

pub(super) async fn read_fingerprint(
    session: &Session,
    prepared: bool,
) -> Result<String, SqlError> {
    let sql = sql!(shared "fingerprint");
    let set = sql!(shared "set_fingerprint");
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
pub(super) async fn read_audit(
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

pub(super) async fn hba_errors(
    session: &Session,
    version_num: u32,
) -> Result<Vec<String>, SqlError> {
    let mut errors = Vec::new();
    let hba = sql!(shared "hba_errors");
    for row in session.rows(&hba, &[]).await? {
        errors.push(scalar(hba.name, &row)?);
    }
    if version_num >= 150_000 {
        let ident = sql!(shared "ident_errors");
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
