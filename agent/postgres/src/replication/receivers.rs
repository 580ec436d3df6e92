//! The server module's receivers, which write the streams to their spools.

use super::Replication;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, scalar, sql};
use pgaa_core::ids::Lsn;
use pgaa_core::observed::{AwaitedPosition, OrderFacts, ReceiverFacts};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Under load a receiver waits for the others all the time, but only for moments.
const WAIT_MS_MIN: u64 = 100;

/// As `agent/module/src/mesh/streams/catalog.rs` writes it.
#[derive(Deserialize)]
pub(crate) struct ReceiverRow {
    provider: String,
    is_refused: bool,
    has_worker: bool,
    runs: bool,
    is_bypassed: bool,
    requested: Option<BTreeSet<String>>,
    silent_ms: Option<u64>,
    lacks: Option<(String, u64, u64)>,
    received: u64,
    has_backlog: bool,
    unread_bytes: u64,
    is_full: bool,
}

impl ReceiverRow {
    /// A receiver's wait counts as the stream's, and comes before its worker's: only a relay can end it.
    pub(crate) fn add_to(self, order: &mut OrderFacts) {
        if let Some((author, position, ms)) = self.lacks.filter(|(_, _, ms)| *ms >= WAIT_MS_MIN) {
            let (position, time) = (Lsn(position), Duration::from_millis(ms));
            order.awaited = Some(AwaitedPosition {
                author,
                position,
                time,
            });
            order.is_in_transaction = true;
        }
        order.requested = self.requested;
        order.receiver = ReceiverFacts {
            runs: self.runs,
            is_bypassed: self.is_bypassed,
            silent_for: self.silent_ms.map(Duration::from_millis),
            received: Lsn(self.received),
            has_backlog: self.has_backlog,
            unread_bytes: self.unread_bytes,
            is_full: self.is_full,
        };
    }
}

/// Reads the receivers, by subscription; empty without the server module.
pub(crate) async fn read_receivers(
    session: &Session,
    refreshes: bool,
) -> Result<BTreeMap<String, ReceiverRow>, SqlError> {
    let sql = sql!("receivers");
    let row = session.row(&sql, &[&refreshes]).await?;
    serde_json::from_str(scalar(sql.name, &row)?).map_err(|error| SqlError::Unexpected {
        what: sql.name,
        found: error.to_string(),
    })
}

impl Replication {
    /// How far each provider's spool goes, by its name in pglogical. Those that this node refuses are left out, and unless
    /// `even_stopped` also those without a worker.
    pub async fn spooled_positions(
        &self,
        even_stopped: bool,
    ) -> Result<BTreeMap<String, Lsn>, SqlError> {
        let session = self.pool.take(Purpose::Lease).await?;
        let rows = read_receivers(&session, false).await?.into_values();
        let counted = rows.filter(|it| !it.is_refused && (even_stopped || it.has_worker));
        Ok(counted.map(|it| (it.provider, Lsn(it.received))).collect())
    }

    /// Replaces a subscription's connection to its provider, and leaves its worker alone.
    pub async fn reconnect_receiver(&self, subscription: &str) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Change);
        session
            .rows(&sql!("receiver_reconnect"), &[&subscription])
            .await
            .map(drop)
    }
}
