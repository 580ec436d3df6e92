//! Sequences of which the nodes take blocks. `functions/sequences/blocks.sql` and `lanes.sql` do the work.

use super::Ddl;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, scalar, sql};
use std::collections::BTreeMap;

/// The batch size, which is limited because a transaction locks each sequence that it shares.
const SHARED_AT_ONCE: i32 = 100;

/// The members, by the numbers in their pglogical names.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LaneHolders {
    /// All that may hold lanes.
    pub members: Vec<i64>,
    /// Those that have joined, and should hold equal shares.
    pub ready: Vec<i64>,
}

/// The OIDs of the shared sequences, and whether each ends at its maximum.
pub(crate) async fn list_shared(session: &Session) -> Result<BTreeMap<u32, bool>, SqlError> {
    let sql = sql!("sequences_shared");
    let rows = session.rows(&sql, &[]).await?;
    rows.iter()
        .map(|row| Ok((column(sql.name, row, 0)?, column(sql.name, row, 1)?)))
        .collect()
}

impl Ddl {
    /// Shares the sequences that have neither blocks nor ranges, if the mesh takes blocks.
    pub async fn share_sequences(&self) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        let (any, share) = (sql!("sequences_unshared"), sql!("sequences_share"));
        while scalar(any.name, &session.row(&any, &[]).await?)? {
            session.begin().await?;
            session.rows(&sql!("schema_lease_need"), &[]).await?;
            session.rows(&share, &[&SHARED_AT_ONCE]).await?;
            session.commit().await?;
            self.pool.note_change();
        }
        Ok(())
    }

    /// Passes on the lanes that others should hold, and those of former members.
    pub async fn pass_lanes(&self, holders: impl Fn() -> LaneHolders) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        let (any, before) = (sql!("lanes_to_pass"), holders());
        let found = session.row(&any, &[&before.members, &before.ready]).await?;
        if scalar(any.name, &found)? {
            session.begin().await?;
            // No node can join while this one holds the schema lease, so the members are final.
            session.rows(&sql!("schema_lease_need"), &[]).await?;
            let LaneHolders { members, ready } = holders();
            session
                .rows(&sql!("lanes_pass"), &[&members, &ready])
                .await?;
            session.commit().await?;
        }
        Ok(())
    }
}
