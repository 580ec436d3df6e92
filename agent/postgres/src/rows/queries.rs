//! The queries that compare and repair one table, as the server itself writes them.

use crate::client::error::SqlError;
use crate::client::session::{Session, column, scalar, sql};
use pgaa_core::verify::Key;
use std::collections::BTreeMap;
use tokio_postgres::Row;

/// A table's queries, which `sql/table_queries.sql` documents.
#[derive(Clone)]
pub(crate) struct Queries {
    pub(crate) shape: i64,
    /// Do they run code of users? Then no statement may be sent before the answer to the last one.
    pub(crate) runs_code: bool,
    pub(crate) digest: String,
    pub(crate) bound: String,
    pub(crate) rows: String,
    pub(crate) hashes_by_key: String,
    pub(crate) versions: String,
    pub(crate) canonical: String,
    pub(crate) begins: String,
    pub(crate) values: String,
    pub(crate) conflicting: String,
    pub(crate) part: String,
    /// `None` for large objects.
    pub(crate) lock: Option<String>,
    /// `None` if equal keys always have the same text.
    pub(crate) identities: Option<String>,
    pub(crate) insert: String,
    /// `None` where each row needs a statement of its own.
    pub(crate) insert_many: Option<String>,
    /// `None` for a table that has only its key.
    pub(crate) update: Option<String>,
    pub(crate) delete: String,
    pub(crate) key: Vec<String>,
    pub(crate) columns: Vec<String>,
    /// Has it a constraint that the server doesn't check in a session that repairs rows?
    pub(crate) deferrable: bool,
}

/// The queries that a session has used, by table, each with the table's version (`sql/table_version.sql`). Writing
/// them takes longer than comparing a batch of rows.
type KnownQueries = BTreeMap<String, (String, Queries)>;

/// The maximum number of cached tables.
const KNOWN_MAX: usize = 32;

/// The maximum number of keys in one statement.
pub(super) const KEYS_AT_ONCE: usize = 500;

/// The name under which large objects are compared.
pub const LARGE_OBJECTS: &str = "pg_catalog.pg_largeobject";

/// Step and table, for messages.
pub(crate) const WHAT: &str = "comparing a table";

/// The error for an unexpected result.
pub(crate) fn unexpected_result(found: String) -> SqlError {
    SqlError::Unexpected { what: WHAT, found }
}

/// The queries of a replicated table.
pub(crate) async fn table_queries(session: &Session, table: &str) -> Result<Queries, SqlError> {
    let found = queries_if_any(session, table).await?;
    found.ok_or_else(|| {
        unexpected_result(format!(
            "{table} is not replicated here, or has no primary key; see: pgaa-agent status"
        ))
    })
}

/// A table's queries; `None` if it is not replicated here, or has no primary key.
pub(crate) async fn queries_if_any(
    session: &Session,
    table: &str,
) -> Result<Option<Queries>, SqlError> {
    // The version is read first: after a change in between, the next call writes the queries again.
    let version = session
        .generate_statements(&sql!("table_version"), &[&table])
        .await?
        .pop();
    let mut cache = session.cache.lock().await;
    let stored = cache
        .take()
        .and_then(|it| it.downcast::<KnownQueries>().ok());
    let mut known = stored.unwrap_or_default();
    let queries = match known
        .remove(table)
        .filter(|it| Some(&it.0) == version.as_ref())
    {
        Some((_, queries)) => Some(queries),
        None => write_queries(session, table).await?,
    };
    if known.len() >= KNOWN_MAX {
        known.clear();
    }
    known.extend(
        version
            .zip(queries.clone())
            .map(|entry| (table.to_owned(), entry)),
    );
    *cache = Some(known);
    Ok(queries)
}

async fn write_queries(session: &Session, table: &str) -> Result<Option<Queries>, SqlError> {
    let sql = match table {
        LARGE_OBJECTS => sql!("large_object_queries"),
        _ => sql!("table_queries" of columns),
    };
    let Some(row) = session.optional_row(&sql, &[&table]).await? else {
        return Ok(None);
    };
    let mut reading: Vec<String> = column(sql.name, &row, "reading_queries")?;
    let identities = reading.pop_if(|_| table != LARGE_OBJECTS);
    let has_spellings = identities.is_some() && column(sql.name, &row, "has_spellings")?;
    let lock = reading.pop_if(|_| table != LARGE_OBJECTS);
    let repairing: Vec<Option<String>> = column(sql.name, &row, "repairing_queries")?;
    let (Ok(reading), Ok([insert, update, delete, insert_many])) = (
        <[String; 10]>::try_from(reading),
        <[_; 4]>::try_from(repairing),
    ) else {
        return Err(unexpected_result("another number of queries".to_owned()));
    };
    let [
        digest,
        bound,
        rows,
        look,
        versions,
        canonical,
        begins,
        values,
        conflicting_rows,
        part,
    ] = reading;
    let missing = || unexpected_result("a query is missing".to_owned());
    Ok(Some(Queries {
        shape: column(sql.name, &row, "shape")?,
        runs_code: column(sql.name, &row, "of_users")?,
        digest,
        bound,
        rows,
        hashes_by_key: look,
        versions,
        canonical,
        begins,
        values,
        conflicting: conflicting_rows,
        part,
        lock,
        identities: identities.filter(|_| has_spellings),
        insert: insert.ok_or_else(missing)?,
        insert_many,
        update,
        delete: delete.ok_or_else(missing)?,
        key: column(sql.name, &row, "key_names")?,
        columns: column(sql.name, &row, "columns")?,
        deferrable: column(sql.name, &row, "deferrable")?,
    }))
}

/// A number as the queries take it.
pub(crate) fn number_parameter(number: i64) -> Vec<String> {
    vec![number.to_string()]
}

/// These keys as this server itself would write them, in the same order: `true` for `t`.
pub(crate) async fn canonical_keys(
    session: &Session,
    queries: &Queries,
    keys: &[Key],
) -> Result<Vec<Key>, SqlError> {
    let mut found: Vec<Key> = Vec::with_capacity(keys.len());
    for keys in keys.chunks(KEYS_AT_ONCE) {
        let flat: Vec<&String> = keys.iter().flatten().collect();
        for row in session
            .query_with(WHAT, &queries.canonical, &[&flat])
            .await?
        {
            found.push(scalar(WHAT, &row)?);
        }
    }
    if found.len() == keys.len() {
        Ok(found)
    } else {
        Err(unexpected_result(
            "a key has another number of columns".to_owned(),
        ))
    }
}

/// Runs a query that returns a row for each key. The result is `None` for a key whose text is not valid for its type. All keys must have as
/// many columns as the table's key.
pub(super) async fn query_readable_keys(
    session: &Session,
    query: &str,
    keys: &[Key],
) -> Result<Vec<Option<Row>>, SqlError> {
    let mut parts: Vec<&[Key]> = keys.chunks(KEYS_AT_ONCE).rev().collect();
    let mut found = Vec::with_capacity(keys.len());
    while let Some(part) = parts.pop() {
        let flat: Vec<&String> = part.iter().flatten().collect();
        match session.query_with(WHAT, query, &[&flat]).await {
            Ok(rows) => found.extend(rows.into_iter().map(Some)),
            Err(error) if !error.is_refused() => return Err(error),
            Err(_) if part.len() == 1 => found.push(None),
            Err(_) => parts.extend(part.chunks(part.len().div_ceil(2)).rev()),
        }
    }
    Ok(found)
}
