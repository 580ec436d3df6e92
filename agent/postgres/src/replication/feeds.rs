//! Keeps this node's copies of users' logical slots: see `schema/functions/feeds/`.

use super::Replication;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};

impl Replication {
    /// Creates and drops the copies, and sends contested rows. `copies` is the number of other nodes that must receive a transaction before
    /// a consumer gets it. Returns whether there is a feed.
    pub async fn tend_feeds(&self, copies: u16) -> Result<bool, SqlError> {
        let (session, tend) = (|| self.pool.pooled(Purpose::Change), sql!("feeds_tend"));
        if !scalar::<bool>(
            tend.name,
            &session().row(&tend, &[&i32::from(copies)]).await?,
        )? {
            return Ok(false);
        }
        let resend = sql!("feeds_resend");
        while scalar::<bool>(resend.name, &session().row(&resend, &[]).await?)? {}
        session().rows(&sql!("feeds_copy"), &[]).await.map(|_| true)
    }

    /// Advances the copies. That reads all WAL which their consumers have confirmed.
    pub async fn advance_feeds(&self) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Long);
        session.rows(&sql!("feeds_advance"), &[]).await.map(drop)
    }

    /// Frees the WAL that this node retains for a consumer. A rollback doesn't undo the drop of a slot, so the slot's row is first deleted
    /// in a separate transaction.
    pub async fn discard_consumer_slot(&self, slot: &str) -> Result<(), SqlError> {
        for sql in [sql!("feed_forget"), sql!("feed_discard")] {
            self.pool
                .pooled(Purpose::Change)
                .rows(&sql, &[&slot])
                .await?;
        }
        Ok(())
    }
}
