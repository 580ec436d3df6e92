//! Conflicts as rows of `pgaa.conflict_history`.

use crate::postgres::conflicts::history::{ConflictRow, LateChange, TallyRow};
use pgaa_core::conflicts::digest::{ConflictCounts, KeptConflict, LogDigest, TallyKey};
use pgaa_core::conflicts::judge::ConflictVerdict;
use pgaa_core::conflicts::tuple::{self, KeyPart, RowShape, TupleValue, Unclear};
use pgaa_core::conflicts::undecided::Undecided;
use pgaa_core::conflicts::{Conflict, Failure, Kind, Relation, Resolution};
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{NamedBy, Suspect};
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A longer row is kept as the beginning of the log's text, bytes: so many conflicts never take
/// more than so much room.
const TUPLE_BYTES_MAX: usize = 8 << 10;

/// What tables' rows look like, by schema and name.
pub type Shapes = BTreeMap<(String, String), RowShape>;

/// What a table is found by.
#[must_use]
pub fn name(relation: &Relation) -> (String, String) {
    (relation.schema.clone(), relation.table.clone())
}

/// Can the rows of a conflict be read by the columns that are known?
#[must_use]
pub fn fits(conflict: &Conflict<'_>, shapes: &Shapes) -> bool {
    let fits = |shape: &RowShape| {
        let read = |text: &[u8]| tuple::read(text, &shape.columns) != Err(Unclear::None);
        let local = conflict.local.as_ref();
        read(&conflict.remote) && local.is_none_or(|local| read(&local.tuple))
    };
    shapes.get(&name(&conflict.relation)).is_none_or(fits)
}

/// A row that was read.
struct Tuple {
    shown: Json,
    key: Option<Vec<KeyPart>>,
}

fn read(text: &[u8], shape: Option<&RowShape>) -> Tuple {
    let values = shape
        .filter(|_| text.len() <= TUPLE_BYTES_MAX)
        .and_then(|shape| Some((shape, tuple::read(text, &shape.columns).ok()?)));
    let Some((shape, values)) = values else {
        let text = text.get(..TUPLE_BYTES_MAX).unwrap_or(text);
        return Tuple {
            shown: Json::String(String::from_utf8_lossy(text).into_owned()),
            key: None,
        };
    };
    let mut shown = Map::new();
    for (column, value) in shape.columns.iter().zip(&values) {
        let value = match value {
            TupleValue::Null => Json::Null,
            TupleValue::Whole(text) => Json::String(text.clone()),
            TupleValue::Cut(text) => Json::String(format!("{text}...")),
            TupleValue::Hidden => Json::String("(not shown)".to_owned()),
        };
        shown.insert(column.name.clone(), value);
    }
    Tuple {
        shown: Json::Object(shown),
        key: tuple::key(shape, &values),
    }
}

/// "id=5, part=x..."
fn key_text(key: &[KeyPart]) -> String {
    let part = |part: &KeyPart| {
        let dots = if part.cut { "..." } else { "" };
        format!("{}={}{dots}", part.column, part.text)
    };
    key.iter().map(part).collect::<Vec<_>>().join(", ")
}

/// The row of one conflict. `names` tells what nodes are called.
#[must_use]
pub fn row(kept: &KeptConflict, shapes: &Shapes, names: &dyn Fn(NodeId) -> String) -> ConflictRow {
    let conflict = &kept.conflict;
    let shape = shapes.get(&name(&conflict.relation));
    let remote = read(&conflict.remote, shape);
    let here = conflict.local.as_ref();
    let local = here.map(|local| read(&local.tuple, shape));
    let key = local.as_ref().and_then(|local| local.key.as_ref());
    let key = key.or(remote.key.as_ref());
    ConflictRow {
        apply_xid: Some(conflict.apply_xid.to_string()),
        logged_us: conflict.logged,
        schema: Some(conflict.relation.schema.clone()),
        table: Some(conflict.relation.table.clone()),
        index: Some(conflict.index.clone()),
        key: key.map(|key| key_text(key)),
        remote_node: kept.remote,
        remote_name: kept.remote.map(names),
        remote_xid: Some(conflict.commit.xid.to_string()),
        remote_us: Some(conflict.commit.at.0),
        remote_lsn: Some(conflict.commit.lsn),
        kind: conflict.kind.word(),
        resolution: conflict.resolution.word(),
        local_tuple: local.map(|local| local.shown),
        remote_tuple: Some(remote.shown),
        local_xid: here.map(|local| local.xid.to_string()),
        local_node: kept.local,
        local_name: kept.local.map(names),
        local_us: here.and_then(|local| local.at).map(|at| at.0),
        concurrent: match kept.verdict {
            ConflictVerdict::Concurrent => Some(true),
            ConflictVerdict::Ordered => Some(false),
            ConflictVerdict::Unknown => None,
        },
        clock_trusted: kept.clock_trusted,
        ..ConflictRow::default()
    }
}

/// A conflict that this node has to see to where it isn't left to the later commit.
#[must_use]
pub fn undecided(kept: &KeptConflict, shapes: &Shapes) -> Option<Undecided> {
    let local = kept.conflict.local.as_ref()?;
    let shape = shapes.get(&name(&kept.conflict.relation));
    let (later, older) = (
        read(&local.tuple, shape),
        read(&kept.conflict.remote, shape),
    );
    let key = older.key?;
    let cut = key.iter().any(|part| part.cut);
    let key = key.into_iter().map(|part| part.text).collect();
    Undecided::of(kept, (key, cut), (&later.shown, &older.shown))
}

/// With one writer at a time, a change that loses to a row of this node, or finds none on the home, is part of a
/// transaction that its home had not sent when the next one began. The rest of that transaction was applied.
pub fn late_change(
    kept: &KeptConflict,
    shapes: &Shapes,
    me: NodeId,
    is_home: bool,
) -> Option<LateChange> {
    let conflict = &kept.conflict;
    let has_lost = conflict.resolution == Resolution::KeepLocal && kept.local == Some(me);
    let is_late = has_lost || is_home && conflict.kind == Kind::UpdateMissing;
    let shape = shapes
        .get(&name(&conflict.relation))
        .filter(|_| is_late && conflict.relation.schema != "pgaa")?;
    let values = tuple::read(&conflict.remote, &shape.columns).ok();
    let key = values.and_then(|values| tuple::key(shape, &values));
    Some(LateChange {
        table: conflict.relation.quoted.clone(),
        key: key.into_iter().flatten().map(|part| part.text).collect(),
        lsn: conflict.commit.lsn,
    })
}

/// The rows that a conflict says may differ now: those with the keys of both tuples. The whole table,
/// where its keys can't be read in one way only.
#[must_use]
pub fn suspects(kept: &KeptConflict, shapes: &Shapes) -> Vec<Suspect> {
    if !kept.suspect {
        return Vec::new();
    }
    let (conflict, by) = (&kept.conflict, NamedBy::Conflict);
    let table = &conflict.relation.quoted;
    // A table that isn't here any more has no rows.
    let Some(shape) = shapes.get(&name(&conflict.relation)) else {
        return Vec::new();
    };
    let local = conflict.local.as_ref().map(|local| local.tuple.as_ref());
    let texts = [Some(conflict.remote.as_ref()), local];
    let mut suspects = Vec::new();
    for text in texts.into_iter().flatten() {
        let values = tuple::read(text, &shape.columns);
        let Some(key) = values.ok().and_then(|values| tuple::key(shape, &values)) else {
            return vec![Suspect::whole(table, by)];
        };
        let suspect = Suspect {
            table: table.clone(),
            cut: key.iter().any(|part| part.cut),
            key: key.into_iter().map(|part| part.text).collect(),
            by,
            deleted_us: None,
            // The update that was discarded may have had large values that this node's version lacks.
            skipped_us: (conflict.resolution == Resolution::KeepLocal
                && conflict.kind == Kind::UpdateUpdate)
                .then_some(conflict.commit.at.0),
            moved_to: None,
        };
        if !suspects.contains(&suspect) {
            suspects.push(suspect);
        }
    }
    suspects
}

/// The row of an apply worker that gave up.
#[must_use]
pub fn failure_row(
    failure: &Failure,
    remote: Option<NodeId>,
    names: &dyn Fn(NodeId) -> String,
) -> ConflictRow {
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    ConflictRow {
        logged_us: failure.logged,
        table: failure.relation.clone(),
        remote_node: remote,
        remote_name: remote.map(names),
        remote_xid: failure.commit.map(|commit| commit.xid.to_string()),
        remote_us: failure.commit.map(|commit| commit.at.0),
        remote_lsn: failure.commit.map(|commit| commit.lsn),
        kind: "apply_error",
        resolution: "none",
        clock_trusted: true,
        message: text(&failure.message),
        sqlstate: text(&failure.sqlstate),
        detail: text(&failure.detail),
        ..ConflictRow::default()
    }
}

/// The counts.
#[must_use]
pub fn tallies(digest: &LogDigest) -> Vec<TallyRow> {
    let row = |(key, tally): (&TallyKey, &ConflictCounts)| TallyRow {
        logged_us: key.since,
        schema: key.relation.schema.clone(),
        table: key.relation.table.clone(),
        remote_node: key.remote.map_or(Uuid::nil(), |node| node.0),
        local_node: key.local.map_or(Uuid::nil(), |node| node.0),
        kind: key.kind.word(),
        resolution: key.resolution.word(),
        lines: tally.lines,
        conflicts: tally.conflicts,
        unsure: tally.unsure,
    };
    digest.tallies.iter().map(row).collect()
}
