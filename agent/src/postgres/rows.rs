//! Versions of rows, and repairing them under an origin that isn't replicated.
//!
//! Must not know who is right about a row.

use super::Postgres;
use super::purpose::Purpose;
use super::queries::{Queries, WHAT, canonical, number, queries, unexpected};
use super::session::{Session, SqlError, column, sql};
use super::suspects::as_json;
use futures_util::future::join_all;
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{Content, Repair, RepairOutcome, RowValues, Seen, Stamp, ValuePart, Version};
use pgaa_core::verify::Key;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio_postgres::Statement;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

/// Rows whose key begins like one that was cut, at most: with more the table is compared instead.
const BEGINS_MAX: i64 = 1_000;

/// Rows that are repaired without waiting for the answer to each.
const PIPELINE: usize = 50;

/// What the values of one answer may take, bytes: a row that has more than its share is asked for by
/// itself.
const VALUES_BYTES: usize = 2 * 1024 * 1024;

/// Characters of a large value that travel at once. Each part makes the server read the whole value.
const PART_CHARACTERS: usize = 16 * 1024 * 1024;

/// Commit times of rows that a join has copied, and of rows whose time nobody knows: older than
/// all others (see `sql/copy_stamp.sql`). Microseconds; 2000-01-02.
const OLD_US: i64 = 946_771_200_000_000;

/// The origin under which this node writes what another one wrote first. It names both: a node
/// must never have an origin of the same name as one that it copies from.
fn repair_origin(me: NodeId, author: Option<NodeId>) -> String {
    let author = author.map_or_else(|| "nobody".to_owned(), |node| node.0.simple().to_string());
    format!("pgaa_repair_{}_{author}", me.0.simple())
}

/// Whose rows carry an origin's number, and whether a repair wrote them.
type Origins = BTreeMap<i64, (NodeId, bool)>;

/// Whose rows carry which origin's number: those of `senders`, and repairs. Rows of joins are nobody's.
async fn origins(
    session: &Session,
    me: NodeId,
    senders: &BTreeMap<u32, NodeId>,
) -> Result<Origins, SqlError> {
    let sql = sql!("repair_origins");
    let own = format!("pgaa_repair_{}_", me.0.simple());
    let sent = senders.iter();
    let mut origins: Origins = sent
        .map(|(number, node)| (i64::from(*number), (*node, false)))
        .collect();
    origins.insert(0, (me, false));
    for row in session.rows(&sql, &[&own]).await? {
        let number: i64 = column(sql.name, &row, 0)?;
        let name: String = column(sql.name, &row, 1)?;
        let author = name.strip_prefix(&own).map(Uuid::parse_str);
        if let Some(Ok(author)) = author {
            origins.insert(number, (NodeId(author), true));
        }
    }
    Ok(origins)
}

impl Postgres {
    /// What this node, `me`, knows of these keys, in their order; and how many rows and tables were
    /// named on the way, because it has deleted them itself. `senders` says whose changes come under
    /// which number of an origin.
    pub async fn row_versions(
        &self,
        me: NodeId,
        table: &str,
        (keys, senders): (&[Key], &BTreeMap<u32, NodeId>),
    ) -> Result<(Vec<Seen>, usize), SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        let keys = canonical(&session, &queries, keys).await?;
        let origins = origins(&session, me, senders).await?;
        let rows = versions(&session, &queries, (&keys, &origins)).await?;
        self.give_back(session);
        // After the rows: a delete that is not in the list yet is one after this look.
        let named = self.name_deletes(None).await?.named;
        let session = self.take(Purpose::Compare).await?;
        let deleted = own_deletes(&session, table, &keys).await?;
        let known = sql!("deletes_known");
        let since = match session.maybe(&known, &[]).await? {
            Some(row) => column::<Option<i64>>(known.name, &row, 0)?,
            None => Some(i64::MAX),
        };
        self.give_back(session);
        let seen = keys.iter().enumerate().map(|(place, key)| {
            let deleted = deleted.get(&place).copied().unwrap_or_default();
            let row = rows.get(key).copied();
            // One that went with a dropped table is gone only if the new table with that name has none.
            let dropped_us = deleted.dropped_us.filter(|_| row.is_none());
            Seen {
                row,
                deleted_us: deleted.at_us.max(dropped_us),
                deletes_since_us: since,
                ordered: deleted.ordered,
                skipped_us: deleted.skipped_us,
            }
        });
        Ok((seen.collect(), named))
    }

    /// All keys that begin like these, of which only the beginnings are known.
    pub async fn keys_that_begin(
        &self,
        table: &str,
        beginnings: &[Key],
    ) -> Result<BTreeSet<Key>, SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        let flat: Vec<&String> = beginnings.iter().flatten().collect();
        let rows = session
            .rows_by(WHAT, &queries.begins, &[&flat, &number(BEGINS_MAX)])
            .await?;
        self.give_back(session);
        rows.iter().map(|row| column(WHAT, row, 0)).collect()
    }

    /// The columns whose values make a row: all but generated ones.
    pub async fn row_columns(&self, table: &str) -> Result<Vec<String>, SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        self.give_back(session);
        Ok(queries.columns)
    }

    /// The tables that are compared, each with the columns of its primary key.
    pub async fn replicated_keys(&self) -> Result<BTreeMap<String, Vec<String>>, SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let sql = sql!("replicated_keys");
        let rows = session.rows(&sql, &[]).await?;
        self.give_back(session);
        let one = |row| Ok((column(sql.name, row, 0)?, column(sql.name, row, 1)?));
        rows.iter().map(one).collect()
    }

    /// Tables that were renamed: their names before and now.
    pub async fn former_tables(&self) -> Result<BTreeMap<String, String>, SqlError> {
        let session = self.take(Purpose::Look).await?;
        let sql = sql!("former_tables");
        let rows = session.rows(&sql, &[]).await?;
        self.give_back(session);
        let one = |row| Ok((column(sql.name, row, 0)?, column(sql.name, row, 1)?));
        rows.iter().map(one).collect()
    }

    /// These keys as the server would write them, in their order.
    pub async fn canonical_keys(&self, table: &str, keys: &[Key]) -> Result<Vec<Key>, SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        let keys = canonical(&session, &queries, keys).await?;
        self.give_back(session);
        Ok(keys)
    }

    /// What these versions contain, as far as this node, `me`, still has them. Rows that are too large to
    /// travel with the others are only named.
    pub async fn row_values(
        &self,
        me: NodeId,
        table: &str,
        versions: &[(Key, u32)],
    ) -> Result<Vec<Option<Content>>, SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        let flat: Vec<&String> = versions.iter().flat_map(|(key, _)| key).collect();
        let names: usize = queries.columns.iter().map(String::len).sum();
        let share = (VALUES_BYTES / versions.len().max(1)).saturating_sub(names);
        let share = vec![share.to_string()];
        let rows = session
            .rows_by(WHAT, &queries.values, &[&flat, &share])
            .await?;
        let mut found = BTreeMap::new();
        for row in &rows {
            let token = token(column(WHAT, row, 1)?)?;
            let content = match column::<Option<Vec<Option<String>>>>(WHAT, row, 2)? {
                Some(values) => {
                    Content::Values(queries.columns.iter().cloned().zip(values).collect())
                }
                None => Content::At(me, token),
            };
            found.insert((column::<Key>(WHAT, row, 0)?, token), content);
        }
        self.give_back(session);
        Ok(versions
            .iter()
            .map(|version| found.get(version).cloned())
            .collect())
    }

    /// A part of the value that a version has in a column, from a character on, counted from 0. `None`
    /// where this node doesn't have the version any more.
    pub async fn value_part(
        &self,
        table: &str,
        (key, version): &(Key, u32),
        (name, from): (&str, u64),
    ) -> Result<Option<ValuePart>, SqlError> {
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        let place = vec![
            name.to_owned(),
            (from + 1).to_string(),
            PART_CHARACTERS.to_string(),
        ];
        let rows = session.rows_by(WHAT, &queries.part, &[key, &place]).await?;
        self.give_back(session);
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        if token(column(WHAT, row, 0)?)? != *version {
            return Ok(None);
        }
        let text: Option<String> = column(WHAT, row, 1)?;
        let characters = text.as_ref().map_or(0, |text| text.chars().count());
        let more = characters == PART_CHARACTERS;
        Ok(Some(ValuePart { text, more }))
    }

    /// Repairs rows of this node, each in a transaction of its own; the outcomes in the same order.
    /// `valid` says for how long each may still be done.
    pub async fn repair(
        &self,
        (me, valid): (NodeId, impl Fn(&Repair) -> Option<Duration>),
        table: &str,
        repairs: &[Repair],
    ) -> Result<Vec<RepairOutcome>, SqlError> {
        // The sessions hold their origins: a second one would be refused.
        let _one_at_a_time = self.inner.repairing.lock().await;
        let mut outcomes = vec![RepairOutcome::Raced; repairs.len()];
        let mut by_author: BTreeMap<Option<NodeId>, Vec<usize>> = BTreeMap::new();
        for (place, repair) in repairs.iter().enumerate() {
            let stamp = repair.right.as_ref().and_then(|right| right.stamp);
            let list = by_author
                .entry(stamp.map(|stamp| stamp.author))
                .or_default();
            list.push(place);
        }
        for (author, places) in by_author {
            let origin = repair_origin(me, author);
            let mut session = self.open_repairs(table, &origin).await?;
            let mut queue = VecDeque::from(places);
            // Those that another row keeps from being repaired are tried again when that one is repaired.
            let mut waiting: BTreeMap<Key, Vec<usize>> = BTreeMap::new();
            while !queue.is_empty() {
                let part: Vec<usize> = queue.drain(..queue.len().min(session.at_once())).collect();
                let mut failed = false;
                for (place, repair, done) in session.mend_part(repairs, &part, &valid).await? {
                    failed |= done.is_err();
                    let outcome = match done {
                        Ok(outcome) => outcome,
                        Err(error) => self.failed(table, repair, &error).await?,
                    };
                    match &outcome {
                        RepairOutcome::Done => {
                            let next = waiting.remove(&repair.key).into_iter().flatten();
                            next.for_each(|place| queue.push_front(place));
                        }
                        RepairOutcome::Blocked(rival) => {
                            waiting.entry(rival.clone()).or_default().push(place);
                        }
                        RepairOutcome::Raced | RepairOutcome::Refused(_) => {}
                    }
                    if let Some(place) = outcomes.get_mut(place) {
                        *place = outcome;
                    }
                }
                if failed && session.queries.runs_code {
                    session.close().await?;
                    session = self.open_repairs(table, &origin).await?;
                }
            }
            session.close().await?;
        }
        Ok(outcomes)
    }

    /// Locks and transactions that met are a race; a unique column has a rival; anything else won't
    /// pass by itself.
    async fn failed(
        &self,
        table: &str,
        repair: &Repair,
        error: &SqlError,
    ) -> Result<RepairOutcome, SqlError> {
        if error.retry() {
            return Ok(RepairOutcome::Raced);
        }
        let refused = RepairOutcome::Refused(error.to_string());
        let (Some(right), true) = (&repair.right, error.has_rival()) else {
            return Ok(refused);
        };
        let Content::Values(right) = &right.content else {
            return Ok(refused);
        };
        let session = self.take(Purpose::Compare).await?;
        let queries = queries(&session, table).await?;
        let values = in_order(&queries, right);
        let rivals = session
            .rows_by(WHAT, &queries.rivals, &[&values, &repair.key])
            .await?;
        let rival = rivals.first().map(|row| column(WHAT, row, 0)).transpose()?;
        self.give_back(session);
        Ok(rival.map_or(refused, RepairOutcome::Blocked))
    }

    async fn open_repairs(&self, table: &str, origin: &str) -> Result<Repairs, SqlError> {
        let inner = &self.inner;
        let session = Session::open(&inner.place, &inner.database, Purpose::Repair).await?;
        let queries = queries(&session, table).await?;
        session.rows(&sql!("repair_session"), &[&origin]).await?;
        session.rows(&sql!("copy_origin"), &[&origin]).await?;
        let update = match &queries.update {
            Some(text) => Some(session.prepare(WHAT, text).await?),
            None => None,
        };
        Ok(Repairs {
            table: table.to_owned(),
            insert: session.prepare(WHAT, &queries.insert).await?,
            update,
            delete: session.prepare(WHAT, &queries.delete).await?,
            queries,
            session,
        })
    }
}

/// A session that repairs rows of one table that one author has written. Each row is one statement
/// and so a transaction of its own: one that fails takes nothing with it.
struct Repairs {
    session: Session,
    table: String,
    queries: Queries,
    insert: Statement,
    /// `None` for a table that has only its key.
    update: Option<Statement>,
    delete: Statement,
}

/// A repair with its place in the list, and what has become of it.
type Tried<'a> = (usize, &'a Repair, Result<RepairOutcome, SqlError>);

impl Repairs {
    /// How many rows are repaired without waiting for the answer to each. After an error in code of
    /// users nothing more may run in the session (see `schema/functions/security/run_as.sql`). Where a constraint has to be
    /// checked from here, each row has a transaction of several statements.
    fn at_once(&self) -> usize {
        match self.queries.runs_code || self.queries.deferrable {
            true => 1,
            false => PIPELINE,
        }
    }

    /// Repairs those of `repairs` that lie at `part`, as far as it isn't too late.
    async fn mend_part<'a>(
        &self,
        repairs: &'a [Repair],
        part: &[usize],
        valid: impl Fn(&Repair) -> Option<Duration>,
    ) -> Result<Vec<Tried<'a>>, SqlError> {
        let due = self.server_clock_us().await?;
        let in_time = |place: &usize| {
            let repair = repairs.get(*place)?;
            let left = valid(repair)?;
            let left_us = i64::try_from(left.as_micros()).ok()?;
            Some((*place, repair, due.saturating_add(left_us)))
        };
        let part: Vec<_> = part.iter().filter_map(in_time).collect();
        // One after the other in the server, without a pause for the answer to each.
        let done = part
            .iter()
            .map(|(_, repair, until_us)| self.repair_one(repair, *until_us));
        let done = join_all(done).await;
        let tried = part.into_iter().zip(done);
        Ok(tried
            .map(|((place, repair, _), done)| (place, repair, done))
            .collect())
    }

    /// Microseconds since 1970-01-01 UTC, by the server.
    async fn server_clock_us(&self) -> Result<i64, SqlError> {
        let sql = sql!("server_clock");
        column(sql.name, &self.session.row(&sql, &[]).await?, 0)
    }

    /// Repairs one row, if it still is what was seen, and it isn't later than `until_us` by the
    /// server's clock.
    async fn repair_one(&self, repair: &Repair, until_us: i64) -> Result<RepairOutcome, SqlError> {
        let seen = repair.seen.map(|seen| number(seen.into()));
        let statement = match (&repair.right, &seen, &self.update) {
            (None, _, _) => &self.delete,
            (Some(_), None, _) => &self.insert,
            (Some(_), Some(_), Some(update)) => update,
            (Some(_), Some(_), None) => return Ok(RepairOutcome::Raced),
        };
        let values = match repair.right.as_ref().map(|right| &right.content) {
            Some(Content::Values(values)) => Some(in_order(&self.queries, values)),
            // Whoever repairs a large row fetches its values first.
            Some(Content::At(..)) => return Ok(RepairOutcome::Raced),
            None => None,
        };
        let stamp = repair.right.as_ref().and_then(|right| right.stamp);
        let author = stamp.map(|stamp| stamp.author.0);
        let known_us = stamp.map(|stamp| stamp.at_us);
        let at_us = known_us.unwrap_or(OLD_US);
        let (key, rule) = (&repair.key, &repair.rule);
        let params: [&(dyn ToSql + Sync); 9] = [
            key,
            &values,
            &seen,
            &self.table,
            rule,
            &author,
            &known_us,
            &at_us,
            &until_us,
        ];
        match &values {
            Some(values) if self.queries.deferrable => {
                self.mend_checked((statement, &params), (values, key)).await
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
            Some(row) => column(WHAT, row, 0)?,
            None => 0,
        };
        Ok(match repaired {
            0 => RepairOutcome::Raced,
            _ => RepairOutcome::Done,
        })
    }

    /// The same where the server doesn't check a deferrable constraint, because its check is a trigger that
    /// doesn't fire here. What others insert later waits for this transaction. What they have inserted and not
    /// committed yet isn't seen here: it is compared when it arrives on the other nodes.
    async fn mend_checked(
        &self,
        (statement, params): (&Statement, &[&(dyn ToSql + Sync)]),
        (values, key): (&Vec<Option<&str>>, &Key),
    ) -> Result<RepairOutcome, SqlError> {
        self.session.begin().await?;
        let repaired = self.repair_by(statement, params).await;
        let rival = match &repaired {
            Ok(RepairOutcome::Done) => {
                let rivals = &self.queries.rivals;
                let found = self.session.rows_by(WHAT, rivals, &[values, key]).await?;
                found.first().map(|row| column(WHAT, row, 0)).transpose()?
            }
            Ok(_) | Err(_) => None,
        };
        if repaired.is_ok() && rival.is_none() {
            self.session.commit().await?;
            return repaired;
        }
        self.session.script(WHAT, "ROLLBACK").await?;
        rival.map_or(repaired, |rival| Ok(RepairOutcome::Blocked(rival)))
    }

    /// Leaves its origin to the next one.
    async fn close(self) -> Result<(), SqlError> {
        // Not by a name: it would have to be prepared in a session in which code of users ran.
        let sql = sql!("repair_over");
        self.session.script(sql.name, sql.text).await
    }
}

fn token(xmin: i64) -> Result<u32, SqlError> {
    u32::try_from(xmin).map_err(|_| unexpected(format!("{xmin} is no transaction number")))
}

/// The values in the order in which the queries take them.
fn in_order<'a>(queries: &Queries, values: &'a RowValues) -> Vec<Option<&'a str>> {
    let value = |name: &String| values.get(name)?.as_deref();
    queries.columns.iter().map(value).collect()
}

async fn versions(
    session: &Session,
    queries: &Queries,
    (keys, origins): (&[Key], &Origins),
) -> Result<BTreeMap<Key, Version>, SqlError> {
    let flat: Vec<&String> = keys.iter().flatten().collect();
    let rows = session.rows_by(WHAT, &queries.versions, &[&flat]).await?;
    let one = |row: &tokio_postgres::Row| {
        let at_us: Option<i64> = column(WHAT, row, 4)?;
        let origin: Option<i64> = column(WHAT, row, 5)?;
        let author = origin.and_then(|number| origins.get(&number).copied());
        let stamp = match (at_us, author) {
            (Some(at_us), Some((author, _))) if at_us > OLD_US => Some(Stamp { at_us, author }),
            _ => None,
        };
        let version = Version {
            stamp,
            hash: [column(WHAT, row, 1)?, column(WHAT, row, 2)?],
            token: token(column(WHAT, row, 3)?)?,
            repaired: author.is_some_and(|(_, repaired)| repaired),
        };
        Ok((column(WHAT, row, 0)?, version))
    };
    rows.iter().map(one).collect()
}

/// What the list of queued rows says of one. Times in microseconds.
#[derive(Clone, Copy, Default)]
struct OwnDelete {
    at_us: Option<i64>,
    ordered: bool,
    skipped_us: Option<i64>,
    /// When it went with its table.
    dropped_us: Option<i64>,
}

async fn own_deletes(
    session: &Session,
    table: &str,
    keys: &[Key],
) -> Result<BTreeMap<usize, OwnDelete>, SqlError> {
    let sql = sql!("own_deletes_of");
    let keys = as_json(keys)?;
    let mut found = BTreeMap::new();
    for row in session.rows(&sql, &[&table, &keys]).await? {
        let place: i64 = column(sql.name, &row, 0)?;
        let place = usize::try_from(place - 1).unwrap_or(usize::MAX);
        let delete = OwnDelete {
            at_us: column(sql.name, &row, 1)?,
            ordered: column(sql.name, &row, 2)?,
            skipped_us: column(sql.name, &row, 3)?,
            dropped_us: column(sql.name, &row, 4)?,
        };
        found.insert(place, delete);
    }
    Ok(found)
}
