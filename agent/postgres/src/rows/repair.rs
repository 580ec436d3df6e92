//! Repairs rows under an origin that isn't replicated.
//!
//! Must not know who is right about a row.

mod collision;

use super::Rows;
use super::queries::{Queries, WHAT, number_parameter, table_queries};
use super::queue::as_json;
use super::versions::OLD_US;
use crate::client::error::SqlError;
use crate::client::pool::PooledSession;
use crate::client::purpose::Purpose;
use crate::client::session::{Params, scalar, sql};
use collision::{CollisionStatements, ConflictingRowSearch};
use futures_util::future::join_all;
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{Content, Repair, RepairOutcome, RowValues, Stamp};
use pgaa_core::verify::Key;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio_postgres::Statement;
use tokio_postgres::types::ToSql;

/// Rows that are repaired without waiting for the answer to each.
const PIPELINE: usize = 250;

/// The number of one commit's missing rows from which one statement inserts them. For fewer, planning it takes longer
/// than it saves.
const TOGETHER_MIN: usize = 10;

/// The origin under which this node writes what another one wrote first. It names both: a node
/// must never have an origin of the same name as one that it copies from.
fn repair_origin(me: NodeId, author: Option<NodeId>) -> String {
    let author = author.map_or_else(|| "nobody".to_owned(), |node| node.0.simple().to_string());
    format!("pgaa_repair_{}_{author}", me.0.simple())
}

impl Rows {
    /// Repairs rows of this node, each with the commit time of its version; the outcomes in the same order.
    /// `valid` says for how long each may still be done in the table with this OID.
    pub async fn repair(
        &self,
        me: NodeId,
        valid: impl Fn(&Repair, Option<u32>) -> Option<Duration>,
        table: &str,
        repairs: &[Repair],
    ) -> Result<Vec<RepairOutcome>, SqlError> {
        // The sessions hold their origins: a second one would be refused.
        let _one_at_a_time = self.repairing.lock().await;
        let keys = as_json(&Vec::from_iter(repairs.iter().map(|it| &it.key)))?;
        let session = self.pool.pooled(Purpose::Queue);
        session.rows(&sql!("repair_note"), &[&table, &keys]).await?;
        let mut outcomes = vec![RepairOutcome::Raced; repairs.len()];
        let mut by_author: BTreeMap<Option<NodeId>, Vec<usize>> = BTreeMap::new();
        for (index, repair) in repairs.iter().enumerate() {
            let stamp = collision::last_written(repair).and_then(|right| right.stamp);
            let list = by_author
                .entry(stamp.map(|stamp| stamp.author))
                .or_default();
            list.push(index);
        }
        let search = ConflictingRowSearch::new(&self.pool, table);
        for (author, indexes) in by_author {
            let origin = repair_origin(me, author);
            let mut session = self.open_repairs(table, &origin).await?;
            // The statements write to no other table than the one that had the name just now.
            let oid = self.table_oid(table).await?;
            let valid = |repair: &Repair| valid(repair, oid);
            let inserted = session.insert_missing(repairs, &indexes, &valid).await?;
            let mut queue = VecDeque::new();
            for index in indexes {
                match outcomes.get_mut(index) {
                    Some(outcome) if inserted.contains(&index) => *outcome = RepairOutcome::Done,
                    Some(_) | None => queue.push_back(index),
                }
            }
            // A repair that another row blocks is retried after that row's repair.
            let mut waiting: BTreeMap<Key, Vec<usize>> = BTreeMap::new();
            while !queue.is_empty() {
                let part: Vec<usize> = queue
                    .drain(..queue.len().min(session.pipeline_depth()))
                    .collect();
                let attempts = session.repair_part(repairs, &part, &valid).await?;
                let failed = attempts.iter().any(|(_, _, done)| done.is_err());
                for (index, repair, outcome) in search.outcomes(attempts).await? {
                    match &outcome {
                        RepairOutcome::Done => {
                            let next = waiting.remove(&repair.key).into_iter().flatten();
                            next.for_each(|index| queue.push_front(index));
                        }
                        RepairOutcome::Blocked(conflicting) => {
                            waiting.entry(conflicting.clone()).or_default().push(index);
                        }
                        RepairOutcome::Raced
                        | RepairOutcome::Refused(_)
                        | RepairOutcome::Expired => {}
                    }
                    if let Some(place) = outcomes.get_mut(index) {
                        *place = outcome;
                    }
                }
                if failed && session.queries.runs_code {
                    session.close().await?;
                    session = self.open_repairs(table, &origin).await?;
                    if self.table_oid(table).await? != oid {
                        queue.clear();
                    }
                }
            }
            session.close().await?;
        }
        Ok(outcomes)
    }

    /// The table that has this name now.
    pub async fn table_oid(&self, table: &str) -> Result<Option<u32>, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Queue), sql!("table_oid"));
        scalar(sql.name, &session.row(&sql, &[&table]).await?)
    }

    async fn open_repairs(&self, table: &str, origin: &str) -> Result<Repairs, SqlError> {
        let session = self.pool.take(Purpose::Repair).await?;
        // It gets a replication origin.
        session.mark_dirty();
        let queries = table_queries(&session, table).await?;
        session.rows(&sql!("repair_session"), &[&origin]).await?;
        session
            .rows(&sql!(shared "copy_origin"), &[&origin])
            .await?;
        let update = match &queries.update {
            Some(text) => Some(session.prepare(WHAT, text).await?),
            None => None,
        };
        Ok(Repairs {
            table: table.to_owned(),
            insert: session.prepare(WHAT, &queries.insert).await?,
            update,
            delete: session.prepare(WHAT, &queries.delete).await?,
            collisions: OnceCell::new(),
            queries,
            session,
        })
    }
}

/// A session that repairs rows of one table that one author has written. Each statement is
/// a transaction of its own: one that fails takes nothing with it.
struct Repairs {
    session: PooledSession,
    table: String,
    queries: Queries,
    insert: Statement,
    /// `None` for a table that has only its key.
    update: Option<Statement>,
    delete: Statement,
    collisions: OnceCell<CollisionStatements>,
}

/// A repair with its place in the list, and what has become of it.
type RepairAttempt<'a> = (usize, &'a Repair, Result<RepairOutcome, SqlError>);

impl Repairs {
    /// How many rows are repaired without waiting for the answer to each. After an error in code of
    /// users nothing more may run in the session (see `schema/functions/security/run_as.sql`). Where a constraint has to be
    /// checked from here, each row has a transaction of several statements.
    fn pipeline_depth(&self) -> usize {
        if self.queries.runs_code || self.queries.deferrable {
            1
        } else {
            PIPELINE
        }
    }

    /// Inserts missing rows that share a commit time together, and returns their places. The others are left to
    /// [`Repairs::repair_part`], which also finds out why a row wasn't inserted.
    async fn insert_missing(
        &self,
        repairs: &[Repair],
        indexes: &[usize],
        valid: impl Fn(&Repair) -> Option<Duration>,
    ) -> Result<BTreeSet<usize>, SqlError> {
        let mut commits: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for index in indexes {
            if let Some(repair) = repairs.get(*index)
                && let (None, None, Some(right)) = (repair.seen, &repair.collision, &repair.right)
                && let Some(values) = right.content.values()
            {
                let rows = commits.entry((right.stamp, &repair.rule)).or_default();
                rows.push((*index, repair, values));
            }
        }
        commits.retain(|_, rows| rows.len() >= TOGETHER_MIN);
        let mut inserted = BTreeSet::new();
        for ((stamp, rule), rows) in commits {
            let now_us = self.server_clock_us().await?;
            let left = rows
                .iter()
                .map(|(_, repair, _)| valid(repair))
                .min()
                .flatten();
            let Some(left_us) = left.and_then(|left| i64::try_from(left.as_micros()).ok()) else {
                continue;
            };
            let values: Vec<_> = rows
                .iter()
                .map(|(_, _, values)| in_order(&self.queries, values))
                .collect();
            let keys = self
                .insert_many(&values, stamp, rule, now_us.saturating_add(left_us))
                .await?;
            let done = rows
                .iter()
                .filter(|(_, repair, _)| keys.contains(&repair.key));
            inserted.extend(done.map(|(index, ..)| *index));
        }
        Ok(inserted)
    }

    /// Returns the keys of the inserted rows: none if the server refuses one.
    async fn insert_many(
        &self,
        rows: &[Vec<Option<&str>>],
        stamp: Option<Stamp>,
        rule: &str,
        until_us: i64,
    ) -> Result<BTreeSet<Key>, SqlError> {
        let Some(statement) = &self.queries.insert_many else {
            return Ok(BTreeSet::new());
        };
        let (author, known_us) = stamp.map(|stamp| (stamp.author.0, stamp.at_us)).unzip();
        let (rows, at_us) = (as_json(rows)?, known_us.unwrap_or(OLD_US));
        let params: Params<'_> = &[
            &rows,
            &self.table,
            &rule,
            &author,
            &known_us,
            &at_us,
            &until_us,
        ];
        match self.session.query_with(WHAT, statement, params).await {
            Ok(keys) => keys.iter().map(|row| scalar(WHAT, row)).collect(),
            Err(SqlError::Refused { .. } | SqlError::TimedOut { .. }) => Ok(BTreeSet::new()),
            Err(error) => Err(error),
        }
    }

    /// Repairs those of `repairs` that lie at `part`, as far as it isn't too late.
    async fn repair_part<'a>(
        &self,
        repairs: &'a [Repair],
        part: &[usize],
        valid: impl Fn(&Repair) -> Option<Duration>,
    ) -> Result<Vec<RepairAttempt<'a>>, SqlError> {
        let due = self.server_clock_us().await?;
        let in_time = |index: &usize| {
            let repair = repairs.get(*index)?;
            let left = valid(repair)?;
            let left_us = i64::try_from(left.as_micros()).ok()?;
            Some((*index, repair, due.saturating_add(left_us)))
        };
        let part: Vec<_> = part.iter().filter_map(in_time).collect();
        // One after the other in the server, without a pause for the answer to each. Transactions can't overlap like that.
        let mut done = Vec::new();
        let is_statement = |repair: &Repair| collision::winner_of(repair).is_none();
        for run in part.chunk_by(|one, next| is_statement(one.1) && is_statement(next.1)) {
            let repairs: Vec<_> = run
                .iter()
                .map(|(_, repair, until_us)| self.repair_one(repair, *until_us))
                .collect();
            done.extend(join_all(repairs).await);
        }
        let tried = part.into_iter().zip(done);
        Ok(tried
            .map(|((index, repair, _), done)| (index, repair, done))
            .collect())
    }

    /// Microseconds since 1970-01-01 UTC, by the server.
    async fn server_clock_us(&self) -> Result<i64, SqlError> {
        let sql = sql!("server_clock");
        scalar(sql.name, &self.session.row(&sql, &[]).await?)
    }

    /// Repairs one row, if it still is what was seen, and it isn't later than `until_us` by the
    /// server's clock.
    async fn repair_one(&self, repair: &Repair, until_us: i64) -> Result<RepairOutcome, SqlError> {
        let winner = collision::winner_of(repair);
        if winner.is_none() && !self.queries.deferrable {
            return self.write(repair, until_us).await;
        }
        self.session.begin().await?;
        let outcome = match winner {
            Some(winner) => self.displace(repair, winner, until_us).await,
            None => self.write(repair, until_us).await,
        };
        match outcome {
            Ok(RepairOutcome::Done) => self.session.commit().await?,
            Ok(_) | Err(_) => self.session.rollback().await?,
        }
        outcome
    }

    /// Repairs a row in one statement. For a table with a deferrable constraint the caller rolls back unless it is
    /// done.
    async fn write(&self, repair: &Repair, until_us: i64) -> Result<RepairOutcome, SqlError> {
        let seen = repair.seen.map(|seen| number_parameter(seen.into()));
        let statement = match (&repair.right, &seen, &self.update) {
            (None, _, _) => &self.delete,
            (Some(_), None, _) => &self.insert,
            (Some(_), Some(_), Some(update)) => update,
            (Some(_), Some(_), None) => return Ok(RepairOutcome::Raced),
        };
        let values = match repair.right.as_ref().map(|right| &right.content) {
            Some(Content::Values(values)) => Some(in_order(&self.queries, values)),
            // The caller fetches a large row's values first.
            Some(Content::At(..)) => return Ok(RepairOutcome::Raced),
            None => None,
        };
        let stamp = repair.right.as_ref().and_then(|right| right.stamp);
        let author = stamp.map(|stamp| stamp.author.0);
        let known_us = stamp.map(|stamp| stamp.at_us);
        let at_us = known_us.unwrap_or(OLD_US);
        let lost = repair.collision.as_ref();
        let (key, rule) = (&repair.key, &repair.rule);
        let params: [&(dyn ToSql + Sync); 12] = [
            key,
            &values,
            &seen,
            &self.table,
            rule,
            &author,
            &known_us,
            &at_us,
            &until_us,
            &lost.map(|lost| &lost.winner),
            &lost.map(|lost| lost.lost_us),
            &repair.must_check_counters(),
        ];
        match &values {
            Some(values) if self.queries.deferrable => {
                self.repair_checked(statement, &params, values, key).await
            }
            Some(_) | None => self.repair_by(statement, &params).await,
        }
    }

    async fn repair_by(
        &self,
        statement: &Statement,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<RepairOutcome, SqlError> {
        let rows = self.session.rows_prepared(WHAT, statement, params).await?;
        let repaired: i64 = match rows.first() {
            Some(row) => scalar(WHAT, row)?,
            None => 0,
        };
        Ok(match repaired {
            0 => RepairOutcome::Raced,
            _ => RepairOutcome::Done,
        })
    }

    /// Repairs a row and checks its deferrable constraints, whose triggers don't fire here. What others insert later
    /// waits for this transaction. What they have inserted and not committed yet isn't seen here: it is compared when
    /// it arrives on the other nodes.
    async fn repair_checked(
        &self,
        statement: &Statement,
        params: &[&(dyn ToSql + Sync)],
        values: &[Option<&str>],
        key: &Key,
    ) -> Result<RepairOutcome, SqlError> {
        let outcome = self.repair_by(statement, params).await?;
        let conflicting = if outcome == RepairOutcome::Done {
            self.conflicting_keys(values, key).await?.into_iter().next()
        } else {
            None
        };
        Ok(conflicting.map_or(outcome, RepairOutcome::Blocked))
    }

    /// Leaves its origin to the next one.
    async fn close(self) -> Result<(), SqlError> {
        // Not by a name: it would have to be prepared in a session in which code of users ran.
        let sql = sql!("repair_over");
        self.session.script(sql.name, sql.text).await?;
        if !self.queries.runs_code {
            self.session.mark_clean();
        }
        Ok(())
    }
}

/// The values in the order in which the queries take them.
fn in_order<'a>(queries: &Queries, values: &'a RowValues) -> Vec<Option<&'a str>> {
    let value = |name: &String| values.get(name)?.as_deref();
    queries.columns.iter().map(value).collect()
}
