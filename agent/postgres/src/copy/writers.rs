//! Stops the writers that `pg_hba.conf` doesn't: superusers, background workers and users' subscriptions.

use super::Copier;
use super::join::{GONE_WITHIN, POLL_PERIOD};
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};
use std::time::Duration;
use tokio::time::sleep;

impl Copier {
    /// Returns when none of these writers can commit any more. That lasts until [`Copier::end_drain`], or until the database is emptied.
    pub async fn begin_drain(&self) -> Result<(), SqlError> {
        let sql = sql!("drain_begin");
        let session = self.pool.pooled(Purpose::Long);
        session.script(sql.name, sql.text).await?;
        self.stop_subscriptions().await
    }

    /// Lets these writers commit again. Subscriptions stay disabled until [`Copier::tend_subscriptions`].
    pub async fn end_drain(&self) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Change);
        session.rows(&sql!("drain_end"), &[]).await.map(drop)
    }

    /// Enables the subscriptions that were stopped, and notes those that keep failing.
    pub async fn tend_subscriptions(&self) -> Result<(), SqlError> {
        let (session, sql) = (
            self.pool.pooled(Purpose::Change),
            sql!("subscriptions_tend"),
        );
        session.rows(&sql, &[]).await.map(drop)
    }

    pub(super) async fn stop_subscriptions(&self) -> Result<(), SqlError> {
        let (session, sql) = (
            self.pool.take(Purpose::Long).await?,
            sql!("subscriptions_stop"),
        );
        let mut waited = Duration::ZERO;
        while !scalar::<bool>(sql.name, &session.row(&sql, &[]).await?)? {
            if waited >= GONE_WITHIN {
                return Err(SqlError::TimedOut {
                    what: "stopping the subscriptions in pg_stat_subscription",
                    after: waited,
                });
            }
            sleep(POLL_PERIOD).await;
            waited += POLL_PERIOD;
        }
        Ok(())
    }
}
