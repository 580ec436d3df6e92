//! The entries that `pgaa.record_conflicts()` takes. Needs a transaction.

use crate::apply::order;
use crate::apply::refusal::Reason;
use crate::apply::transaction::{self, Change};
use crate::mesh::json::{self, Json};
use crate::mesh::rule::{Action, Age, Verdict};
use crate::mesh::worker;
use crate::pg::Row;
use crate::rows::RowText;
use crate::rows::shape::{Column, Shape, Value};

/// A recorded row has its key, and the other values that fit into so many bytes.
const ROW_BYTES_MAX: usize = 64 << 10;

/// The size limit of the copy from which the agent can restore a discarded row.
const OLDER_ROW_BYTES_MAX: usize = 16 << 20;

/// The size limit of each row of a refused change. The whole entry must stay below the limit of a text.
const REFUSED_ROW_BYTES_MAX: usize = 64 << 20;

/// The maximum size of the row in the detail of a collision.
const CONFLICTING_BYTES_MAX: usize = 200;

const NOT_SHOWN: &[u8] = b"(not shown)";

type Fields = Vec<(&'static str, Json)>;

/// The transaction that is being applied, as its author knows it.
fn author_fields() -> Fields {
    let marked = order::current_authorship().map(|it| (it.commit_lsn, it.xid));
    let (lsn, xid) = marked
        .unwrap_or_else(|| transaction::with_current(|current| (current.commit_lsn, current.xid)));
    let commit = worker::remote_commit();
    vec![
        ("origin", json::plain(commit.origin)),
        ("remote_us", json::time(commit.at)),
        ("lsn", json::lsn(lsn)),
        ("xid", json::plain(xid)),
    ]
}

/// A change that has met a row.
pub struct RowConflict<'a> {
    pub action: Action,
    pub verdict: Verdict,
    pub local: Row<'a>,
    pub age: Age,
    /// `None` for a delete.
    pub remote: Option<Row<'a>>,
    /// For an insert, the index by which it has found the row.
    pub index: Option<&'a [u8]>,
    /// Has an insert met a row with another key?
    pub collides: bool,
    /// Is that insert left to the row check, instead of being merged?
    pub is_refused: bool,
}

pub fn for_conflict(meeting: &RowConflict<'_>) -> Json {
    let RowConflict { local, verdict, .. } = *meeting;
    let shape = Shape::of(local.table());
    let here = local.values(&shape, ROW_BYTES_MAX, true);
    let there = meeting
        .remote
        .map(|row| row.values(&shape, ROW_BYTES_MAX, false));
    // The update that was discarded may have had large values that this node's version lacks.
    let skipped = (!verdict.applies && meeting.action == Action::Update)
        .then_some(worker::remote_commit().at);
    let refused = meeting.is_refused.then_some(worker::remote_commit().at);
    let rows = [
        (Some(&here), skipped),
        (there.as_ref(), skipped.or(refused)),
    ];
    let queued = rows.into_iter().filter_map(|(row, skipped)| {
        Some(queued_key_json(
            &shape.quoted,
            key_json(&shape, row?),
            skipped,
            None,
        ))
    });
    let mut fields = [table_fields(&shape), author_fields()].concat();
    if verdict.is_queued {
        fields.push(("suspects", json::array(queued)));
    }
    if !verdict.is_recorded {
        return json::object(fields);
    }
    let kind = match meeting.action {
        Action::Insert => "insert_insert",
        Action::Update => "update_update",
        Action::Delete => "delete_update",
    };
    let resolution = match verdict.applies {
        true if meeting.collides => "skip",
        true => "apply_remote",
        false => "keep_local",
    };
    let sent = there.as_ref().map(|values| row_json(&shape, values));
    fields.extend(identity_fields(&shape, &here));
    fields.extend([
        ("index", json::text(meeting.index.unwrap_or(&shape.index))),
        ("kind", json::text(kind)),
        ("resolution", json::text(resolution)),
        (
            "concurrent",
            verdict.concurrent.map_or_else(json::null, json::plain),
        ),
        ("local_xid", json::plain(local.raw_xmin())),
        ("local_tuple", row_json(&shape, &here)),
        (
            "remote_tuple",
            sent.unwrap_or_else(|| key_row(&shape, &here)),
        ),
    ]);
    if let Age::Exact(commit) = meeting.age {
        fields.push(("local_origin", json::plain(commit.origin)));
        fields.push(("local_us", json::time(commit.at)));
        let lost = meeting
            .remote
            .filter(|_| commit.origin == 0 && !verdict.applies && !meeting.collides);
        fields.extend(lost.map(|lost| ("older_row", older_row(&shape, lost))));
    }
    json::object(fields)
}

/// A change that has found no row.
pub fn for_missing_row(action: Action, remote: Row, is_new_key_taken: bool) -> Json {
    let shape = Shape::of(remote.table());
    let values = remote.values(&shape, ROW_BYTES_MAX, false);
    // The row that has the new key has missed this write. So the row check must not treat that row as the latest version.
    let skipped = is_new_key_taken.then(|| worker::remote_commit().at);
    let (kind, shown) = match action {
        Action::Delete => ("delete_missing", key_row(&shape, &values)),
        Action::Insert | Action::Update => ("update_missing", row_json(&shape, &values)),
    };
    let fields = vec![
        ("kind", json::text(kind)),
        ("resolution", json::text("skip")),
        ("concurrent", json::plain(true)),
        ("local_origin", json::plain(0)),
        ("index", json::text(&shape.index)),
        ("remote_tuple", shown),
        (
            "suspects",
            json::array([queued_key_json(
                &shape.quoted,
                key_json(&shape, &values),
                skipped,
                None,
            )]),
        ),
    ];
    json::object(
        [
            table_fields(&shape),
            author_fields(),
            identity_fields(&shape, &values),
            fields,
        ]
        .concat(),
    )
}

/// A change that was not written. Its texts may not fit the table, so they are not parsed.
pub fn for_refused_row(change: &Change, shape: Option<&Shape>, reason: &Reason) -> Json {
    let values = |row: &Option<RowText>| Some(sent_values(shape?, row.as_ref()?));
    let (old, new) = (values(&change.old), values(&change.new));
    let [old_key, new_key] = [&old, &new].map(|values| key_json(shape?, values.as_ref()?));
    let (table, at) = (change.table.to_bytes(), Some(worker::remote_commit().at));
    let mut candidates = Vec::new();
    if change.old.is_some() && (change.new.is_none() || old_key != new_key) {
        candidates.push(queued_key_json(table, old_key, at, at));
    }
    candidates.extend(
        change
            .new
            .is_some()
            .then(|| queued_key_json(table, new_key, at, None)),
    );
    let mut fields = vec![
        ("quoted", json::text(table)),
        ("kind", json::text("skipped_change")),
        ("resolution", json::text("skip")),
        ("sqlstate", json::text(reason.sqlstate())),
        ("message", json::text(&reason.message)),
        ("detail", json::text(&reason.detail)),
        ("suspects", json::array(candidates)),
    ];
    fields.extend(
        change
            .new
            .as_ref()
            .or(change.old.as_ref())
            .map(|row| ("remote_tuple", sent_row(row))),
    );
    // The old values identify a row without a key, and give the increments of a merged one.
    let is_needed = |_: &&RowText| change.is_message && change.new.is_some();
    fields.extend(
        change
            .old
            .as_ref()
            .filter(is_needed)
            .map(|row| ("local_tuple", sent_row(row))),
    );
    fields.extend(
        shape
            .zip(new.or(old))
            .iter()
            .flat_map(|(shape, values)| identity_fields(shape, values)),
    );
    json::object([author_fields(), fields].concat())
}

/// The key's values in the places of the table's columns.
fn sent_values(shape: &Shape, row: &RowText) -> Vec<Value> {
    let value = |(index, column): (usize, &Column)| {
        let sent = row
            .iter()
            .find(|(name, _)| shape.key.contains(&index) && name.as_bytes() == column.name);
        sent.and_then(|(_, text)| text.as_ref())
            .map_or(Value::Null, |text| Value::Text(text.as_bytes().to_vec()))
    };
    shape.columns.iter().enumerate().map(value).collect()
}

fn sent_row(row: &RowText) -> Json {
    let mut left = REFUSED_ROW_BYTES_MAX;
    let mut value = |text: &[u8]| match left.checked_sub(text.len()) {
        Some(rest) => {
            left = rest;
            json::text(text)
        }
        None => json::text(NOT_SHOWN),
    };
    json::object(row.iter().map(|(name, text)| {
        (
            name.as_bytes(),
            text.as_ref()
                .map_or_else(json::null, |text| value(text.as_bytes())),
        )
    }))
}

/// The detail of a collision with this row.
pub fn describe_conflicting(conflicting: Row) -> String {
    let shape = Shape::of(conflicting.table());
    let values = conflicting.values(&shape, CONFLICTING_BYTES_MAX, false);
    let texts: Vec<_> = values
        .iter()
        .map(|value| display_value(value).unwrap_or(b"null".to_vec()))
        .collect();
    format!(
        "The other row contains ({}).",
        String::from_utf8_lossy(&texts.join(&b", "[..]))
    )
}

/// Queues rows that have met no conflict.
pub fn for_queued_rows<'a>(rows: impl Iterator<Item = Row<'a>>) -> Json {
    json::object([("suspects", json::array(rows.map(table_and_key)))])
}

/// Notes a row for the feeds only.
pub fn for_merged_row(row: Row, is_insert: bool) -> Json {
    json::object([
        ("merged", table_and_key(row)),
        ("is_insert", json::plain(is_insert)),
    ])
}

fn table_and_key(row: Row) -> Json {
    let shape = Shape::of(row.table());
    let key = key_json(&shape, &row.values(&shape, 0, false));
    queued_key_json(&shape.quoted, key, None, None)
}

/// Counts updates whose authors had the rows.
pub fn for_routine_updates(shape: &Shape, [origin, local_origin]: [u16; 2], count: u64) -> Json {
    let mut fields = table_fields(shape);
    fields.extend([
        ("origin", json::plain(origin)),
        ("local_origin", json::plain(local_origin)),
        ("kind", json::text("update_update")),
        ("resolution", json::text("apply_remote")),
        ("concurrent", json::plain(false)),
        ("amount", json::plain(count)),
    ]);
    json::object(fields)
}

fn table_fields(shape: &Shape) -> Fields {
    vec![
        ("schema", json::text(&shape.schema)),
        ("table", json::text(&shape.table)),
    ]
}

/// The key for people, `id=5, part=x...`, and for the agent.
fn identity_fields(shape: &Shape, values: &[Value]) -> Fields {
    let Some(key) = key_json(shape, values) else {
        return Vec::new();
    };
    let part = |index: &usize| {
        let value = display_value(&values[*index]).unwrap_or_default();
        [shape.columns[*index].name.clone(), value].join(&b'=')
    };
    let parts: Vec<_> = shape.key.iter().map(part).collect();
    vec![
        ("key_text", json::text(parts.join(&b", "[..]))),
        ("key", key),
    ]
}

/// `None` unless the row has all values of a key.
fn key_json(shape: &Shape, values: &[Value]) -> Option<Json> {
    let part = |index: &usize| match values.get(*index)? {
        Value::Text(text) => Some(json::text(text)),
        Value::Null | Value::Unchanged | Value::TooLarge => None,
    };
    let parts: Vec<_> = shape.key.iter().map(part).collect::<Option<_>>()?;
    (!parts.is_empty()).then(|| json::array(parts))
}

/// As `suspects_name.sql` takes it. Without a key it stands for the whole table. The times are those of a change that this
/// node has not written, and of such a delete.
fn queued_key_json(
    table: &[u8],
    key: Option<Json>,
    skipped: Option<i64>,
    deleted: Option<i64>,
) -> Json {
    json::object([
        ("table", json::text(table)),
        ("cut", json::plain(key.is_none())),
        ("key", key.unwrap_or_else(|| json::array([]))),
        ("by", json::text("conflict")),
        ("skipped_us", skipped.map_or_else(json::null, json::time)),
        ("deleted_us", deleted.map_or_else(json::null, json::time)),
    ])
}

fn display_value(value: &Value) -> Option<Vec<u8>> {
    Some(match value {
        Value::Null => return None,
        Value::Text(text) => text.clone(),
        Value::Unchanged => b"(unchanged)".to_vec(),
        Value::TooLarge => NOT_SHOWN.to_vec(),
    })
}

fn columns_json(shape: &Shape, values: &[Value], indexes: impl Iterator<Item = usize>) -> Json {
    let value = |index: usize| display_value(&values[index]).map_or_else(json::null, json::text);
    json::object(indexes.map(|index| (&shape.columns[index].name, value(index))))
}

fn row_json(shape: &Shape, values: &[Value]) -> Json {
    columns_json(shape, values, 0..values.len())
}

fn key_row(shape: &Shape, values: &[Value]) -> Json {
    columns_json(shape, values, shape.key.iter().copied())
}

/// All values that the author has sent; none if they are too large.
fn older_row(shape: &Shape, row: Row) -> Json {
    let values = row.values(shape, OLDER_ROW_BYTES_MAX, false);
    let sent = (0..values.len()).filter(|index| values[*index] != Value::Unchanged);
    if values.contains(&Value::TooLarge) {
        b"{}".to_vec()
    } else {
        columns_json(shape, &values, sent)
    }
}
