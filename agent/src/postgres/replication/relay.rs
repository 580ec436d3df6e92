//! The recent changes that a node has applied for others. When their author dies, members that lack them read them here.
//!
//! Must not know who is down, nor for how long changes are needed.

use super::own_slots;
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{Session, SqlError, column, sql};
use crate::postgres::copy::source::{end_of_script, told};
use crate::postgres::{Postgres, Source};
use anyhow::Context;
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::rows::Changes;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio_postgres::types::PgLsn;

const RELAY_SLOT: &str = "pgaa_relay";

/// Transactions don't commit exactly in the order of their commit times; microseconds.
const REORDERED_US: i64 = 1_000_000;

/// Rows that are queued at once.
const BATCH: usize = 5_000;

/// The slot that retains those changes. It is temporary, so that it retains no WAL without an agent.
pub struct RelaySlot(Session);

impl RelaySlot {
    /// The bytes of WAL that it retains, and where they end.
    pub async fn retained(&self) -> Result<(u64, Lsn), SqlError> {
        let sql = sql!(shared "deletes_slot");
        let row = self.0.row(&sql, &[&RELAY_SLOT]).await?;
        let position = |index| column::<PgLsn>(sql.name, &row, index).map(u64::from);
        let (start, end) = (position(1)?, position(2)?);
        Ok((end.saturating_sub(start), Lsn(end)))
    }

    /// Releases the changes before a position, unless a long transaction retains their WAL anyway.
    pub async fn advance(&self, to: Lsn) -> Result<(), SqlError> {
        own_slots::release(&self.0, RELAY_SLOT, to.0.into())
            .await
            .map(drop)
    }
}

impl Postgres {
    /// Begins to retain changes.
    pub async fn relay_slot(&self) -> Result<RelaySlot, SqlError> {
        let session = self.open(Purpose::Decode).await?;
        session
            .rows(&sql!("relay_slot_create"), &[&RELAY_SLOT])
            .await?;
        Ok(RelaySlot(session))
    }

    /// Queues, as skipped here, the changes of `author` that `peer` has and this node may lack. Returns whether the peer
    /// has retained all of them.
    pub async fn queue_missed(&self, peer: &Source, author: NodeId) -> anyhow::Result<bool> {
        let sql = sql!("relay_since");
        let heartbeat = self
            .pooled(Purpose::Change)
            .maybe(&sql, &[&author.0])
            .await?;
        let arrived_us: i64 = heartbeat.map_or(Ok(0), |row| column(sql.name, &row, 0))?;
        let keys = self.replicated_keys().await?;
        let values = [
            ("slot", RELAY_SLOT.to_owned()),
            ("author", author.0.to_string()),
            ("since", (arrived_us - REORDERED_US).to_string()),
        ];
        let mut psql = peer
            .start_script(
                include_str!("sql/relay_changes.sql"),
                &values,
                Stdio::piped(),
            )
            .await?;
        let mut lines = BufReader::new(psql.stdout.take().context("psql has no output")?).lines();
        let (mut complete, mut missed) = (false, Vec::new());
        while let Some(line) = lines.next_line().await? {
            let change = told(&line).context("a relayed change can't be read")?;
            let at_us = change
                .committed_us
                .context("a relayed change has no commit time")?;
            complete |= at_us <= arrived_us;
            missed.extend(Changes::missed(&change.text, &keys, at_us)?);
            if missed.len() >= BATCH {
                self.name_suspects(&std::mem::take(&mut missed)).await?;
            }
        }
        end_of_script(psql).await?;
        self.name_suspects(&missed).await?;
        Ok(complete)
    }
}
