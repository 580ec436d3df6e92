//! The entries that `pgaa.record_conflicts()` takes. Needs a transaction.

use super::message;
use crate::apply::order;
use crate::mesh::json::{self, Json};
use crate::mesh::rule::{Action, Age, Commit, Verdict};
use crate::mesh::worker;
use crate::pg::Row;
use crate::rows::shape::{Column, Shape, Value};

/// A recorded row has its key, and the other values that fit into so many bytes.
const ROW_BYTES_MAX: usize = 64 << 10;

/// The same for the copy from which the agent can write a discarded row again.
const OLDER_ROW_BYTES_MAX: usize = 16 << 20;

type Fields = Vec<(&'static str, Json)>;

/// The transaction that is being applied, as its author knows it.
#[derive(Clone, Copy)]
pub struct Remote {
    pub commit: Commit,
    place: Option<(u64, u32)>,
}

impl Remote {
    /// `context` is that of pglogical's errors.
    pub fn current(context: &[u8]) -> Remote {
        let marked = order::authorship().map(|it| (it.commit_lsn, it.xid));
        Remote {
            commit: worker::remote_commit(),
            place: marked.or_else(|| message::context(context).map(|it| (it.lsn, it.xid))),
        }
    }

    fn fields(self, shape: &Shape) -> Fields {
        let mut fields = names(shape);
        fields.push(("origin", json::plain(self.commit.origin)));
        fields.push(("remote_us", json::time(self.commit.at)));
        if let Some((lsn, xid)) = self.place {
            fields.extend([("lsn", json::lsn(lsn)), ("xid", json::plain(xid))]);
        }
        fields
    }
}

/// A change that has met a row.
pub struct Meeting<'a> {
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
}

pub fn meeting(meeting: &Meeting<'_>) -> Json {
    let Meeting { local, verdict, .. } = *meeting;
    let shape = Shape::of(local.table());
    let author = Remote::current(&worker::context());
    let here = local.values(&shape, ROW_BYTES_MAX, true);
    let there = meeting
        .remote
        .map(|row| row.values(&shape, ROW_BYTES_MAX, false));
    // The update that was discarded may have had large values that this node's version lacks.
    let skipped =
        (!verdict.applies && meeting.action == Action::Update).then_some(author.commit.at);
    let rows = [Some(&here), there.as_ref()].into_iter().flatten();
    let queued = rows.map(|row| suspect(&shape, Some(row.as_slice()), skipped));
    let mut fields = author.fields(&shape);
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
        true => "apply_remote",
        false => "keep_local",
    };
    let sent = there.as_ref().map(|values| row(&shape, values));
    fields.extend(identity(&shape, &here));
    fields.extend([
        ("index", json::text(meeting.index.unwrap_or(&shape.index))),
        ("kind", json::text(kind)),
        ("resolution", json::text(resolution)),
        (
            "concurrent",
            verdict.concurrent.map_or_else(json::null, json::plain),
        ),
        ("local_xid", json::plain(local.raw_xmin())),
        ("local_tuple", row(&shape, &here)),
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

/// A change that has found no row. `values` are `Err` with pglogical's text if that has no certain reading.
pub fn missing(
    action: Action,
    author: Remote,
    shape: &Shape,
    values: Result<&[Value], &[u8]>,
) -> Json {
    let mut fields = author.fields(shape);
    let shown = match (values, action) {
        (Ok(values), Action::Delete) => key_row(shape, values),
        (Ok(values), _) => row(shape, values),
        (Err(text), _) => json::text(text),
    };
    fields.extend(values.iter().flat_map(|values| identity(shape, values)));
    fields.extend(missing_fields(action));
    fields.extend([
        ("index", json::text(&shape.index)),
        ("remote_tuple", shown),
        ("suspects", json::array([suspect(shape, values.ok(), None)])),
    ]);
    json::object(fields)
}

/// The same for a row that the module has itself.
pub fn missing_row(action: Action, remote: Row) -> Json {
    let shape = Shape::of(remote.table());
    let author = Remote::current(&worker::context());
    let values = remote.values(&shape, ROW_BYTES_MAX, false);
    missing(action, author, &shape, Ok(&values))
}

fn missing_fields(action: Action) -> Fields {
    let kind = match action {
        Action::Delete => "delete_missing",
        Action::Insert | Action::Update => "update_missing",
    };
    vec![
        ("kind", json::text(kind)),
        ("resolution", json::text("skip")),
        ("concurrent", json::plain(true)),
        ("local_origin", json::plain(0)),
    ]
}

/// The values in pglogical's text of a row.
pub fn parse(shape: &Shape, text: &[u8]) -> Option<Vec<Value>> {
    let header = |it: &Column| [&it.name[..], b"[", &it.type_name, b"]:"].concat();
    let headers: Vec<_> = shape.columns.iter().map(header).collect();
    let value = |text: &[u8]| match (text, message::beginning(text)) {
        (b"(null)", _) => Value::Null,
        (_, Some(beginning)) => Value::Cut(beginning.to_vec()),
        (_, None) => Value::Text(text.to_vec()),
    };
    Some(
        message::values(text, &headers)?
            .into_iter()
            .map(value)
            .collect(),
    )
}

/// Queues rows that have met no conflict.
pub fn queued<'a>(rows: impl Iterator<Item = Row<'a>>) -> Json {
    let one = |row: Row| {
        let shape = Shape::of(row.table());
        suspect(&shape, Some(&row.values(&shape, 0, false)), None)
    };
    json::object([("suspects", json::array(rows.map(one)))])
}

/// Queues a whole table. `missing` counts changes that have found no row, and aren't recorded one by one.
pub fn whole_table(shape: &Shape, origin: u16, missing: Option<(Action, u64)>) -> Json {
    let mut fields = names(shape);
    fields.push(("origin", json::plain(origin)));
    fields.push(("suspects", json::array([suspect(shape, None, None)])));
    if let Some((action, count)) = missing {
        fields.extend(missing_fields(action));
        fields.push(("amount", json::plain(count)));
    }
    json::object(fields)
}

/// Counts updates whose authors had the rows.
pub fn routine(shape: &Shape, [origin, local_origin]: [u16; 2], count: u64) -> Json {
    let mut fields = names(shape);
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

fn names(shape: &Shape) -> Fields {
    vec![
        ("schema", json::text(&shape.schema)),
        ("table", json::text(&shape.table)),
    ]
}

/// The key for people, `id=5, part=x...`, and for the agent.
fn identity(shape: &Shape, values: &[Value]) -> Fields {
    let Some((key, _)) = key(shape, values) else {
        return Vec::new();
    };
    let part = |place: &usize| {
        let value = shown(&values[*place]).unwrap_or_default();
        [shape.columns[*place].name.clone(), value].join(&b'=')
    };
    let parts: Vec<_> = shape.key.iter().map(part).collect();
    vec![
        ("key_text", json::text(parts.join(&b", "[..]))),
        ("key", key),
    ]
}

/// The values of a row's key, and whether one of them is only a beginning.
fn key(shape: &Shape, values: &[Value]) -> Option<(Json, bool)> {
    let (mut parts, mut is_cut) = (Vec::new(), false);
    for place in &shape.key {
        parts.push(json::text(match values.get(*place)? {
            Value::Text(text) => text,
            Value::Cut(text) => {
                is_cut = true;
                message::before_timestamp(text, &shape.columns[*place].type_name)
            }
            Value::Null | Value::Unchanged | Value::TooLarge => return None,
        }));
    }
    (!parts.is_empty()).then(|| (json::array(parts), is_cut))
}

/// As `suspects_name.sql` takes it. Without a key it stands for the whole table.
fn suspect(shape: &Shape, values: Option<&[Value]>, skipped: Option<i64>) -> Json {
    let key = values.and_then(|values| key(shape, values));
    let (key, is_cut) = key.unwrap_or((json::array([]), true));
    json::object([
        ("table", json::text(&shape.quoted)),
        ("key", key),
        ("cut", json::plain(is_cut)),
        ("by", json::text("conflict")),
        ("skipped_us", skipped.map_or_else(json::null, json::time)),
    ])
}

fn shown(value: &Value) -> Option<Vec<u8>> {
    Some(match value {
        Value::Null => return None,
        Value::Text(text) => text.clone(),
        Value::Cut(text) => [text, &b"..."[..]].concat(),
        Value::Unchanged => b"(unchanged)".to_vec(),
        Value::TooLarge => b"(not shown)".to_vec(),
    })
}

fn columns(shape: &Shape, values: &[Value], places: impl Iterator<Item = usize>) -> Json {
    let value = |place: usize| shown(&values[place]).map_or_else(json::null, json::text);
    json::object(places.map(|place| (&shape.columns[place].name, value(place))))
}

fn row(shape: &Shape, values: &[Value]) -> Json {
    columns(shape, values, 0..values.len())
}

fn key_row(shape: &Shape, values: &[Value]) -> Json {
    columns(shape, values, shape.key.iter().copied())
}

/// All values that the author has sent; none if they are too large.
fn older_row(shape: &Shape, row: Row) -> Json {
    let values = row.values(shape, OLDER_ROW_BYTES_MAX, false);
    let sent = (0..values.len()).filter(|place| values[*place] != Value::Unchanged);
    match values.contains(&Value::TooLarge) {
        true => b"{}".to_vec(),
        false => columns(shape, &values, sent),
    }
}
