//! The queries that compare and repair one table, as the server itself writes them.

use super::session::{Session, SqlError, column, sql};
use pgaa_core::verify::Key;
use tokio::sync::Mutex;

/// What all of them do is in `sql/table_queries.sql`.
#[derive(Clone)]
pub(super) struct Queries {
    pub(super) shape: i64,
    /// Do they run code of users? Then no statement may be sent before the answer to the last one.
    pub(super) runs_code: bool,
    pub(super) digest: String,
    pub(super) bound: String,
    pub(super) rows: String,
    pub(super) look: String,
    pub(super) versions: String,
    pub(super) canonical: String,
    pub(super) begins: String,
    pub(super) values: String,
    pub(super) rivals: String,
    pub(super) part: String,
    pub(super) written: String,
    pub(super) insert: String,
    /// `None` where each row needs a statement of its own.
    pub(super) insert_many: Option<String>,
    /// `None` for a table that has only its key.
    pub(super) update: Option<String>,
    pub(super) delete: String,
    pub(super) key: Vec<String>,
    pub(super) columns: Vec<String>,
    /// Has it a constraint that the server doesn't check in a session that repairs rows?
    pub(super) deferrable: bool,
}

/// The queries that a session has used last, with their table and its version (`sql/table_version.sql`). Writing
/// them takes longer than comparing a batch of rows.
pub(super) type LastQueries = Mutex<Option<((String, String), Queries)>>;

/// Step and table, for messages.
pub(super) const WHAT: &str = "comparing a table";

/// That something doesn't fit.
pub(super) fn unexpected(found: String) -> SqlError {
    SqlError::Unexpected { what: WHAT, found }
}

/// The queries of a replicated table.
pub(super) async fn queries(session: &Session, table: &str) -> Result<Queries, SqlError> {
    let found = queries_if_any(session, table).await?;
    found.ok_or_else(|| {
        unexpected(format!(
            "{table} is not replicated here, or has no primary key; see: pgaa-agent status"
        ))
    })
}

/// The same; `None` for a table that is not replicated here, or has no primary key.
pub(super) async fn queries_if_any(
    session: &Session,
    table: &str,
) -> Result<Option<Queries>, SqlError> {
    // The version is read first: after a change in between, the next call writes the queries again.
    let version = session
        .written(&sql!("table_version"), &[&table])
        .await?
        .pop();
    let version = version.map(|version| (table.to_owned(), version));
    let mut last = session.last_queries.lock().await;
    if let Some((_, queries)) = last.as_ref().filter(|(of, _)| Some(of) == version.as_ref()) {
        return Ok(Some(queries.clone()));
    }
    let queries = write_queries(session, table).await?;
    *last = version.zip(queries.clone());
    Ok(queries)
}

async fn write_queries(session: &Session, table: &str) -> Result<Option<Queries>, SqlError> {
    let sql = sql!("table_queries" of columns);
    let Some(row) = session.maybe(&sql, &[&table]).await? else {
        return Ok(None);
    };
    let reading: Vec<String> = column(sql.name, &row, 2)?;
    let repairing: Vec<Option<String>> = column(sql.name, &row, 3)?;
    let (Ok(reading), Ok([insert, update, delete, insert_many])) = (
        <[String; 11]>::try_from(reading),
        <[_; 4]>::try_from(repairing),
    ) else {
        return Err(unexpected("another number of queries".to_owned()));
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
        rivals,
        part,
        written,
    ] = reading;
    let missing = || unexpected("a query is missing".to_owned());
    Ok(Some(Queries {
        shape: column(sql.name, &row, 0)?,
        runs_code: column(sql.name, &row, 1)?,
        digest,
        bound,
        rows,
        look,
        versions,
        canonical,
        begins,
        values,
        rivals,
        part,
        written,
        insert: insert.ok_or_else(missing)?,
        insert_many,
        update,
        delete: delete.ok_or_else(missing)?,
        key: column(sql.name, &row, 4)?,
        columns: column(sql.name, &row, 5)?,
        deferrable: column(sql.name, &row, 6)?,
    }))
}

/// A number as the queries take it.
pub(super) fn number(number: i64) -> Vec<String> {
    vec![number.to_string()]
}

/// These keys as this server itself would write them, in the same order: `true` for `t`.
pub(super) async fn canonical(
    session: &Session,
    queries: &Queries,
    keys: &[Key],
) -> Result<Vec<Key>, SqlError> {
    let flat: Vec<&String> = keys.iter().flatten().collect();
    let rows = session.rows_by(WHAT, &queries.canonical, &[&flat]).await?;
    let found: Vec<Key> = rows
        .iter()
        .map(|row| column(WHAT, row, 0))
        .collect::<Result<_, _>>()?;
    match found.len() == keys.len() {
        true => Ok(found),
        false => Err(unexpected("a key has another number of columns".to_owned())),
    }
}
