//! Removes the copies of rows that conflicts, repairs and incidents have left in the database.

use super::Conflicts;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{column, scalar, sql};
use serde::Serialize;
use std::time::Duration;

/// The history keeps so many conflicts, of about a kilobyte each.
const CONFLICTS_MAX: i64 = 200_000;

/// Rows of each table in one transaction.
const BATCH: i64 = 10_000;

/// The entries that expire together with conflicts.
#[derive(Debug, Clone, Copy)]
pub struct Expiry {
    /// Younger entries stay.
    pub age: Duration,
    /// Entries of `pgaa.repairs`?
    pub repairs: bool,
    /// Decided incidents? Their table is replicated.
    pub incidents: bool,
    /// Whether to count without deleting.
    pub dry_run: bool,
}

/// How many entries were removed.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Expired {
    /// The count in `pgaa.conflict_history`.
    pub conflicts: i64,
    /// The count in `pgaa.repairs`.
    pub repairs: i64,
    /// The count in `pgaa.incident`.
    pub incidents: i64,
}

impl Conflicts {
    /// Expires what merges store, as far as that is possible now. Returns how long nothing more is due, or `None` if the
    /// next step waits for [`Conflicts::note_merge_fence`].
    pub async fn expire_merge_states(&self) -> Result<Option<Duration>, SqlError> {
        let sql = sql!("expire_merge_states");
        loop {
            let row = self.pool.pooled(Purpose::Record).row(&sql, &[]).await?;
            let seconds: Option<i32> = scalar(sql.name, &row)?;
            if seconds != Some(0) {
                return Ok(seconds.map(|it| Duration::from_secs(it.unsigned_abs().into())));
            }
        }
    }

    /// Notes that all members have passed a comparison fence.
    pub async fn note_merge_fence(&self) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Record);
        session
            .rows(&sql!("merge_horizon_fenced"), &[])
            .await
            .map(drop)
    }

    /// Is an incident open, or do rows that were set aside wait for a person?
    pub async fn awaits_decision(&self) -> Result<bool, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Record), sql!("awaits_decision"));
        scalar(sql.name, &session.row(&sql, &[]).await?)
    }

    /// Removes them in batches, until none is left.
    pub async fn expire(&self, expiry: Expiry) -> Result<Expired, SqlError> {
        let sql = sql!("expire");
        let (age_s, batch) = (expiry.age.as_secs_f64(), (!expiry.dry_run).then_some(BATCH));
        let mut total = Expired::default();
        loop {
            let session = self.pool.pooled(Purpose::Queue);
            let row = session
                .row(
                    &sql,
                    &[
                        &age_s,
                        &CONFLICTS_MAX,
                        &expiry.repairs,
                        &expiry.incidents,
                        &batch,
                    ],
                )
                .await?;
            let mut is_full = false;
            for (name, sum) in [
                ("conflicts", &mut total.conflicts),
                ("repairs", &mut total.repairs),
                ("incidents", &mut total.incidents),
            ] {
                let count: i64 = column(sql.name, &row, name)?;
                *sum += count;
                is_full |= Some(count) == batch;
            }
            if !is_full {
                return Ok(total);
            }
        }
    }
}
