//! Versions of rows, and their values.
//!
//! Must not know who is right about a row.

use super::Rows;
use super::queries::{
    Queries, WHAT, canonical_keys, number_parameter, table_queries, unexpected_result,
};
use super::queue::as_json;
use super::spellings::other_spellings;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, scalar, sql};
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{ANY_VERSION, Content, RowState, Stamp, ValuePart, Version};
use pgaa_core::verify::Key;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Rows whose key begins like one that was cut, at most: with more the table is compared instead.
const BEGINS_MAX: i64 = 1_000;

/// A request for at least this many rows counts as a batch of a bulk repair.
const BATCH_MIN: usize = 100;

/// The maximum size of one answer's values. A row that exceeds its share is fetched separately.
const VALUES_BYTES: usize = 2 * 1024 * 1024;

/// Commit times of rows that a join has copied, and of rows whose time nobody knows: older than
/// all others (see `postgres/sql/copy_stamp.sql`). Microseconds; 2000-01-02.
pub(crate) const OLD_US: i64 = 946_771_200_000_000;

/// The author of each origin's rows, and whether a repair wrote them.
type Origins = BTreeMap<i64, (NodeId, bool)>;

/// Maps origins to authors, for `senders` and for repairs. Rows of joins are nobody's.
async fn read_origins(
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
        let number: i64 = column(sql.name, &row, "roident")?;
        let name: String = column(sql.name, &row, "roname")?;
        let author = name.strip_prefix(&own).map(Uuid::parse_str);
        if let Some(Ok(author)) = author {
            origins.insert(number, (NodeId(author), true));
        }
    }
    Ok(origins)
}

impl Rows {
    /// Reads the state of these keys on this node, `me`, in their order. Also returns how many rows and tables were
    /// queued meanwhile for its own deletes. `senders` says whose changes come under which number of an origin. Unless
    /// it `needs_deletes`, the WAL is read only if a row is missing, and a delete may have raced with something.
    pub async fn row_versions(
        &self,
        me: NodeId,
        table: &str,
        keys: &[Key],
        senders: &BTreeMap<u32, NodeId>,
        needs_deletes: bool,
    ) -> Result<(Vec<RowState>, usize), SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let queries = table_queries(&session, table).await?;
        let origins = read_origins(&session, me, senders).await?;
        let mut rows = read_versions(&session, &queries, keys, &origins).await?;
        let mut keys = Cow::from(keys);
        // A key that was found is written as the server writes it.
        if !keys.iter().all(|key| rows.contains_key(key)) {
            let written = canonical_keys(&session, &queries, &keys).await?;
            if keys != written {
                rows = read_versions(&session, &queries, &written, &origins).await?;
                keys = written.into();
            }
        }
        drop(session);
        // Read these after the rows: a delete that isn't queued yet has followed this reading. Batches share one
        // reading for each fence: a later delete makes the two passes of a check differ.
        // A needless reading queues new deletes, whose check would cause the next reading.
        let is_needless = !needs_deletes
            && (keys.iter().all(|key| rows.contains_key(key)) || !self.may_have_raced(me).await?);
        let named = if is_needless || keys.len() >= BATCH_MIN && self.has_read_since_fence().await {
            0
        } else {
            self.queue_own_deletes(None).await?.queued
        };
        let others = match queries.identities {
            Some(_) => {
                let session = self.pool.take(Purpose::Compare).await?;
                other_spellings(&session, (table, &queries), &keys).await?
            }
            None => Vec::new(),
        };
        let session = self.pool.take(Purpose::Queue).await?;
        let deleted = own_deletes(&session, table, &keys, &others).await?;
        let known = sql!("deletes_known");
        let since = match session.optional_row(&known, &[]).await? {
            Some(row) => scalar::<Option<i64>>(known.name, &row)?,
            None => Some(i64::MAX),
        };
        let bulk = sql!("bulk_delete_of");
        let (first_xid, bulk_us): (u32, Option<i64>) =
            match session.optional_row(&bulk, &[&table]).await? {
                Some(row) => (
                    column(bulk.name, &row, "first_xid")?,
                    column(bulk.name, &row, "last_commit_us")?,
                ),
                None => (0, None),
            };
        let seen = keys.iter().enumerate().map(|(index, key)| {
            let deleted = deleted.get(&index).copied().unwrap_or_default();
            let row = rows.get(key).copied();
            // One that went with a dropped table is gone only if the new table with that name has none.
            let dropped_us = deleted.dropped_us.filter(|_| row.is_none());
            RowState {
                row,
                deleted_us: deleted.at_us.max(dropped_us),
                deletes_since_us: since.max(bulk_us.filter(|_| row.is_none())),
                bulk_deleted_us: bulk_us.filter(|_| {
                    row.is_some_and(|it| {
                        !it.repaired && it.token.wrapping_sub(first_xid).cast_signed() > 0
                    })
                }),
                ordered: deleted.ordered,
                skipped_us: deleted.skipped_us,
                ..RowState::default()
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
        let session = self.pool.take(Purpose::Compare).await?;
        let queries = table_queries(&session, table).await?;
        let flat: Vec<&String> = beginnings.iter().flatten().collect();
        let rows = session
            .query_with(
                WHAT,
                &queries.begins,
                &[&flat, &number_parameter(BEGINS_MAX)],
            )
            .await?;
        rows.iter().map(|row| scalar(WHAT, row)).collect()
    }

    /// The columns whose values make a row: all but generated ones.
    pub async fn row_columns(&self, table: &str) -> Result<Vec<String>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let queries = table_queries(&session, table).await?;
        Ok(queries.columns)
    }

    /// Has the table counters, or is it merged by columns?
    pub async fn is_merged(&self, table: &str) -> Result<bool, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Compare), sql!("table_merged"));
        Ok(session.optional_row(&sql, &[&table]).await?.is_some())
    }

    /// The tables that are compared, each with the columns of its primary key.
    pub async fn replicated_keys(&self) -> Result<BTreeMap<String, Vec<String>>, SqlError> {
        let sql = sql!("replicated_keys");
        let rows = self.pool.pooled(Purpose::Compare).rows(&sql, &[]).await?;
        let one = |row| {
            Ok((
                column(sql.name, row, "name")?,
                column(sql.name, row, "key")?,
            ))
        };
        rows.iter().map(one).collect()
    }

    /// These keys as the server would write them, in their order.
    pub async fn canonical_keys(&self, table: &str, keys: &[Key]) -> Result<Vec<Key>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let queries = table_queries(&session, table).await?;
        let keys = canonical_keys(&session, &queries, keys).await?;
        Ok(keys)
    }

    /// Reads the values of these versions, if this node, `me`, still has them. Rows that are too large to travel with
    /// the others are only named.
    pub async fn row_values(
        &self,
        me: NodeId,
        table: &str,
        versions: &[(Key, u32)],
    ) -> Result<Vec<Option<Content>>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let queries = table_queries(&session, table).await?;
        let flat: Vec<&String> = versions.iter().flat_map(|(key, _)| key).collect();
        let names: usize = queries.columns.iter().map(String::len).sum();
        let share = (VALUES_BYTES / versions.len().max(1)).saturating_sub(names);
        let share = vec![share.to_string()];
        let rows = session
            .query_with(WHAT, &queries.values, &[&flat, &share])
            .await?;
        let takes_any = versions.iter().any(|(_, token)| *token == ANY_VERSION)
            && session
                .optional_row(&sql!("table_merged"), &[&table])
                .await?
                .is_none();
        let mut found = BTreeMap::new();
        for row in &rows {
            let token = version_token(column(WHAT, row, 1)?)?;
            let content = match column::<Option<Vec<Option<String>>>>(WHAT, row, 2)? {
                Some(values) => {
                    Content::Values(queries.columns.iter().cloned().zip(values).collect())
                }
                None => Content::At(me, token),
            };
            found.insert(column::<Key>(WHAT, row, 0)?, (token, content));
        }
        let content = |(key, wanted): &(Key, u32)| {
            let (token, content) = found.get(key)?;
            (token == wanted || takes_any && *wanted == ANY_VERSION).then(|| content.clone())
        };
        Ok(versions.iter().map(content).collect())
    }

    /// A part of the value that a version has in a column, from a character on, counted from 0. `None`
    /// where this node doesn't have the version any more.
    pub async fn value_part(
        &self,
        table: &str,
        (key, version): &(Key, u32),
        name: &str,
        from: u64,
    ) -> Result<Option<ValuePart>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let queries = table_queries(&session, table).await?;
        let place = vec![
            name.to_owned(),
            (from + 1).to_string(),
            ValuePart::CHARACTERS.to_string(),
        ];
        let rows = session
            .query_with(WHAT, &queries.part, &[key, &place])
            .await?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        if version_token(column(WHAT, row, 0)?)? != *version {
            return Ok(None);
        }
        let text: Option<String> = column(WHAT, row, 1)?;
        // The server may count bytes as characters. At worst an empty part follows.
        let more = text
            .as_ref()
            .is_some_and(|text| text.len() >= ValuePart::CHARACTERS);
        Ok(Some(ValuePart { text, more }))
    }
}

pub(super) fn version_token(xmin: i64) -> Result<u32, SqlError> {
    u32::try_from(xmin).map_err(|_| unexpected_result(format!("{xmin} is no transaction number")))
}

async fn read_versions(
    session: &Session,
    queries: &Queries,
    keys: &[Key],
    origins: &Origins,
) -> Result<BTreeMap<Key, Version>, SqlError> {
    let flat: Vec<&String> = keys.iter().flatten().collect();
    let rows = session
        .query_with(WHAT, &queries.versions, &[&flat])
        .await?;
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
            token: version_token(column(WHAT, row, 3)?)?,
            repaired: author.is_some_and(|(_, repaired)| repaired),
        };
        Ok((column(WHAT, row, 0)?, version))
    };
    rows.iter().map(one).collect()
}

/// A row's entry in the queue. Times in microseconds.
#[derive(Clone, Copy, Default)]
struct OwnDelete {
    at_us: Option<i64>,
    ordered: bool,
    skipped_us: Option<i64>,
    /// When it went with its table.
    dropped_us: Option<i64>,
}

/// This node's deletes of `keys`, by the key's index. `others` has equal keys with different texts, each with the index of its key in
/// `keys`.
async fn own_deletes(
    session: &Session,
    table: &str,
    keys: &[Key],
    others: &[(usize, Key)],
) -> Result<BTreeMap<usize, OwnDelete>, SqlError> {
    let (any, sql) = (sql!("has_queued_rows"), sql!("own_deletes_of"));
    let whole = session.row(&any, &[&table]).await?;
    if !column::<bool>(any.name, &whole, "has_more")? {
        let entry = OwnDelete {
            ordered: column(any.name, &whole, "ordered")?,
            ..OwnDelete::default()
        };
        return Ok((0..keys.len()).map(|index| (index, entry)).collect());
    }
    let others = others.iter().map(|(place, key)| (*place, key));
    let (places, keys): (Vec<usize>, Vec<&Key>) = keys.iter().enumerate().chain(others).unzip();
    let mut found: BTreeMap<usize, OwnDelete> = BTreeMap::new();
    for row in session.rows(&sql, &[&table, &as_json(&keys)?]).await? {
        let index: i64 = column(sql.name, &row, "place")?;
        let place = usize::try_from(index - 1)
            .ok()
            .and_then(|it| places.get(it));
        let known = found
            .entry(place.copied().unwrap_or(usize::MAX))
            .or_default();
        *known = OwnDelete {
            at_us: known.at_us.max(column(sql.name, &row, "at_us")?),
            ordered: known.ordered || column(sql.name, &row, "ordered")?,
            skipped_us: known.skipped_us.max(column(sql.name, &row, "skipped_us")?),
            dropped_us: known.dropped_us.max(column(sql.name, &row, "dropped_us")?),
        };
    }
    Ok(found)
}
