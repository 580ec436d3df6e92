//! The history of terms, and the replay of the commits that it excludes: see `docs/design/late-commits.md`.

use super::Home;
use super::lease::number_of;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};
use pgaa_core::failover::home::HomeKey;
use std::collections::BTreeSet;

impl Home {
    /// Records that this node is about to open its term. `missing` is the number of servers that reported no position in the election, or
    /// `None` if the election was forced.
    pub async fn begin_term(
        &self,
        key: &HomeKey,
        term: u64,
        missing: Option<usize>,
    ) -> Result<(), SqlError> {
        let (session, term) = (self.pool.pooled(Purpose::Record), term.cast_signed());
        let missing = missing.and_then(|it| i32::try_from(it).ok());
        session
            .row(&sql!("begin_term"), &[&number_of(key), &term, &missing])
            .await
            .map(drop)
    }

    /// Are late commits of this home waiting on this node to be replayed?
    pub async fn has_pending_commits(&self, key: &HomeKey) -> Result<bool, SqlError> {
        self.call_for(&sql!(shared "has_pending_commits"), &[&number_of(key)])
            .await
    }

    /// Replays or withdraws the pending commits of the homes that this server holds. `leased` are the homes of the present settings.
    pub async fn replay_late_commits(&self, leased: &BTreeSet<HomeKey>) -> Result<(), SqlError> {
        let (due, replay) = (sql!("late_commits_due"), sql!("replay_late_commits"));
        let leased: Vec<i64> = leased.iter().map(number_of).collect();
        let found = self
            .pool
            .pooled(Purpose::Record)
            .row(&due, &[&leased])
            .await?;
        for home in scalar::<Vec<i64>>(due.name, &found)? {
            // Not from the pool: code of users runs in it.
            let session = self.pool.open(Purpose::Apply).await?;
            while scalar(replay.name, &session.row(&replay, &[&home]).await?)? {}
        }
        Ok(())
    }
}
