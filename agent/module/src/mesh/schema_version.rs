//! The schema changes that a snapshot sees: see `docs/design/late-rows.md`.

use super::worker;
use crate::pg::{self, OpenRelation, Relation, Row, Scan};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Snapshot};
use std::cell::Cell;
use std::fmt::Write;

/// Concurrent transactions can commit their changes out of order. So many of a node's newest ones are searched for gaps.
/// `pgaa.restate_overtaken()` covers the older ones.
const SEARCHED_MAX: usize = 1000;

type Uuid = [u8; 16];

/// The first columns of `pgaa.schema_change`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    node: Uuid,
    number: u64,
    term: u64,
}

impl Change {
    /// # Safety
    ///
    /// The row must be one of that table.
    unsafe fn of(row: Row) -> Option<Change> {
        Some(Change {
            // SAFETY: the first column is a uuid.
            node: unsafe { *row.datum(1)?.cast_mut_ptr::<Uuid>() },
            number: row.datum(2)?.value() as u64,
            term: row.datum(3)?.value() as u64,
        })
    }
}

thread_local! {
    static INVALIDATIONS: Cell<u64> = const { Cell::new(0) };
    /// The last result of [`current_version`], with the count of invalidations at that time.
    static CURRENT: Cell<Option<(u64, String)>> = const { Cell::new(None) };
}

pub fn install() {
    pg::on_invalidation(on_invalidation)
}

#[pg_guard]
extern "C-unwind" fn on_invalidation(_argument: pg_sys::Datum, _table: pg_sys::Oid) {
    INVALIDATIONS.set(INVALIDATIONS.get() + 1);
}

/// Rises whenever this process learns that a relation has changed.
pub fn invalidation_count() -> u64 {
    INVALIDATIONS.get()
}

/// The [version](read_version) that the latest snapshot sees. Needs a transaction.
pub fn current_version() -> String {
    let now = invalidation_count();
    let known = CURRENT.take().filter(|it| it.0 == now).map(|it| it.1);
    // SAFETY: the snapshot is active.
    let read = || pg::with_latest_snapshot(|| unsafe { read_version(pg_sys::GetActiveSnapshot()) });
    let version = known.unwrap_or_else(read);
    CURRENT.set(Some((now, version.clone())));
    version
}

/// `pgaa.schema_version()`
#[pg_guard]
pub extern "C-unwind" fn schema_version(_call: pg::Call) -> pg_sys::Datum {
    super::json::datum(current_version().as_bytes())
}

/// A JSON object: for each node that has changes, the numbers that are missing, as a multirange. Empty before migration 31.
///
/// # Safety
///
/// The snapshot must be active or historic.
pub unsafe fn read_version(snapshot: Snapshot) -> String {
    let [log, key] = [c"schema_change", c"schema_change_pkey"]
        .map(|name| pg::relation_oid(worker::own_schema(), name));
    if log == pg_sys::InvalidOid {
        return String::new();
    }
    let log = OpenRelation::table(log, pg_sys::AccessShareLock);
    if !log.is_user_catalog() {
        return String::new();
    }
    if let Some(key) =
        OpenRelation::if_exists(key, pg_sys::AccessShareLock).filter(|it| is_current(it))
    {
        // SAFETY: the caller's promise.
        return describe_version(|below| unsafe { search_index(&log, &key, snapshot, below) });
    }
    // SAFETY: the caller's promise. The scan has no keys.
    let mut scan = unsafe { Scan::new(&log, snapshot, pg_sys::InvalidOid, &mut []) };
    // SAFETY: the rows are those of the log.
    let mut all: Vec<Change> =
        std::iter::from_fn(|| unsafe { Change::of(scan.next_row()?) }).collect();
    all.sort_unstable();
    describe_version(|below| {
        newest_changes(all.iter().rev().copied().skip_while(|it| it.node >= *below))
    })
}

/// Under a historic snapshot PostgreSQL opens the present file of a catalog table, but the former file of its index. That one is
/// gone after `REINDEX`, `VACUUM FULL`, `CLUSTER` or a move to another tablespace.
fn is_current(index: &Relation) -> bool {
    let identity =
        |it: &pg_sys::FormData_pg_class| (it.relfilenode, it.reltablespace, it.relname.data);
    let classes = OpenRelation::table(pg_sys::RelationRelationId, pg_sys::AccessShareLock);
    let mut key = [pg_sys::ScanKeyData::default()];
    let (equal, function) = (pg_sys::BTEqualStrategyNumber as u16, pg_sys::F_OIDEQ.into());
    // SAFETY: reads a row of pg_class by its OID, as ScanPgRelation() does. The snapshot outlives the scan.
    unsafe {
        pg_sys::ScanKeyInit(&mut key[0], 1, equal, function, index.oid().into());
        let now = pg_sys::RegisterSnapshot(pg_sys::GetNonHistoricCatalogSnapshot(classes.oid()));
        let present = Scan::new(&classes, now, pg_sys::ClassOidIndexId.into(), &mut key)
            .next_row()
            .map(|row| identity(&*pg_sys::GETSTRUCT!(row.tuple()).get().cast()));
        pg_sys::UnregisterSnapshot(now);
        present == Some(identity(index.class()))
    }
}

/// `next_below` returns the [`newest_changes`] of the next node below this one.
fn describe_version(next_below: impl Fn(&Uuid) -> Option<(Uuid, Vec<u64>)>) -> String {
    let (mut below, mut members) = ([u8::MAX; 16], Vec::new());
    while let Some((node, numbers)) = next_below(&below) {
        let name = pgrx::Uuid::from_bytes(node);
        members.push(format!("\"{name}\":\"{}\"", missing_ranges(&numbers)));
        below = node;
    }
    format!("{{{}}}", members.join(","))
}

/// # Safety
///
/// The relations must be `pgaa.schema_change` and its key, and the snapshot active or historic.
unsafe fn search_index(
    log: &Relation,
    index: &Relation,
    snapshot: Snapshot,
    below: &Uuid,
) -> Option<(Uuid, Vec<u64>)> {
    let mut key = pg_sys::ScanKeyData::default();
    let less = pg_sys::BTLessStrategyNumber as u16;
    let function = pg_sys::F_UUID_LT.into();
    // SAFETY: the first column of the index is a uuid.
    let scan = unsafe {
        pg_sys::ScanKeyInit(&mut key, 1, less, function, below.as_ptr().into());
        // Older minor releases forget this, and then refuse the scan while a running transaction is decoded.
        pg_sys::bsysscan = true;
        pg_sys::systable_beginscan_ordered(log.as_ptr(), index.as_ptr(), snapshot, 1, &mut key)
    };
    let backward = pg_sys::ScanDirection::BackwardScanDirection;
    // SAFETY: each row is read before the next is fetched.
    let found = newest_changes(std::iter::from_fn(|| unsafe {
        Change::of(Row::new(
            log,
            pg_sys::systable_getnext_ordered(scan, backward).as_mut()?,
        ))
    }));
    // SAFETY: the scan is open.
    unsafe {
        pg_sys::systable_endscan_ordered(scan);
        pg_sys::bsysscan = false;
    }
    found
}

/// The first node, and its numbers in descending order: those of its last lease and one more, or 0 if there is
/// no more. A lease outlasts its transactions, so earlier ones have no gaps that could be filled.
fn newest_changes(mut descending: impl Iterator<Item = Change>) -> Option<(Uuid, Vec<u64>)> {
    let newest = descending.next()?;
    let mut numbers = vec![newest.number];
    while numbers.len() < SEARCHED_MAX {
        let earlier = descending.next().filter(|it| it.node == newest.node);
        numbers.push(earlier.map_or(0, |it| it.number));
        if earlier.is_none_or(|it| it.term != newest.term) {
            break;
        }
    }
    Some((newest.node, numbers))
}

/// All that lies above or between these descending numbers.
fn missing_ranges(numbers: &[u64]) -> String {
    let mut ranges = format!("{{({},)", numbers.first().unwrap_or(&0));
    for pair in numbers.windows(2).filter(|pair| pair[0] > pair[1] + 1) {
        let _ = write!(ranges, ",({},{})", pair[1], pair[0]);
    }
    ranges + "}"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_was_overtaken_is_missing() {
        assert_eq!(missing_ranges(&[2, 1, 0]), "{(2,)}");
        assert_eq!(missing_ranges(&[9, 8, 5, 4, 0]), "{(9,),(5,8),(0,4)}");
    }
}
