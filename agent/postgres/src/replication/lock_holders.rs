//! Sessions whose locks keep changes of other nodes waiting.

use super::Replication;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{column, sql};

/// Such a session, or a prepared transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockHolder {
    /// pglogical's number of the subscription whose change waits.
    pub subscription: u32,
    /// 0: a prepared transaction.
    pid: i32,
    role: String,
    /// As in `pg_stat_activity`.
    state: String,
    query: String,
    /// Is it the session of an application?
    pub can_end: bool,
}

impl LockHolder {
    /// "shop (process 4711, idle in transaction: SELECT 1)"
    #[must_use]
    pub fn in_words(&self) -> String {
        match self.pid {
            0 => "a prepared transaction (SELECT * FROM pg_prepared_xacts)".to_owned(),
            pid => {
                let query = self.query.split_whitespace().collect::<Vec<_>>().join(" ");
                format!("{} (process {pid}, {}: {query})", self.role, self.state)
            }
        }
    }
}

impl Replication {
    /// Lists the sessions that block a schema change, and with `of_rows` also those that block rows. A schema change waits for a lock for
    /// three seconds at a time, and shows no blocker between its attempts.
    pub async fn lock_holders(&self, of_rows: bool) -> Result<Vec<LockHolder>, SqlError> {
        let sql = sql!("lock_holders");
        let rows = self
            .pool
            .pooled(Purpose::Observe)
            .rows(&sql, &[&of_rows])
            .await?;
        let one = |row| {
            Ok(LockHolder {
                subscription: column(sql.name, row, "subscription")?,
                pid: column(sql.name, row, "pid")?,
                role: column(sql.name, row, "role")?,
                state: column(sql.name, row, "state")?,
                query: column(sql.name, row, "query")?,
                can_end: column(sql.name, row, "can_end")?,
            })
        };
        rows.iter().map(one).collect()
    }

    /// Ends its transaction if that still blocks a worker, and returns whether it did.
    pub async fn end_lock_holder(&self, holder: &LockHolder) -> Result<bool, SqlError> {
        let session = self.pool.pooled(Purpose::Change);
        let ended = session
            .optional_row(&sql!("lock_holder_end"), &[&holder.pid])
            .await?;
        Ok(ended.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_holder_is_described_on_one_line() {
        let holder = LockHolder {
            subscription: 1,
            pid: 4711,
            role: "shop".to_owned(),
            state: "active".to_owned(),
            query: "SELECT *\n  FROM work".to_owned(),
            can_end: true,
        };
        let expected = "shop (process 4711, active: SELECT * FROM work)";
        assert_eq!(holder.in_words(), expected);
        let prepared = LockHolder { pid: 0, ..holder };
        assert!(prepared.in_words().starts_with("a prepared transaction"));
    }
}
