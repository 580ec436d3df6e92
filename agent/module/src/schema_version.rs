//! Which schema changes a snapshot sees: see `docs/design/late-rows.md`.

use crate::pg::{self, OpenRelation, Relation, Row};
use crate::worker;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Snapshot};
use std::cell::Cell;
use std::fmt::Write;

/// Concurrent transactions can commit their changes out of order. So many of a node's newest ones are searched for gaps.
/// `pgaa.restate_overtaken()` covers the older ones.
const SEARCHED_MAX: usize = 1000;

type Uuid = [u8; 16];

thread_local! {
    static INVALIDATIONS: Cell<u64> = const { Cell::new(0) };
}

pub fn install() {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::CacheRegisterRelcacheCallback(Some(on_invalidation), 0.into()) }
}

#[pg_guard]
extern "C-unwind" fn on_invalidation(_argument: pg_sys::Datum, _table: pg_sys::Oid) {
    INVALIDATIONS.set(INVALIDATIONS.get() + 1);
}

/// Rises whenever this process learns that a relation has changed.
pub fn invalidations() -> u64 {
    INVALIDATIONS.get()
}

/// A JSON object: for each node that has changes, the numbers that are missing, as a multirange. Empty before migration 31.
///
/// # Safety
///
/// The snapshot must be active or historic.
pub unsafe fn read(snapshot: Snapshot) -> String {
    let [log, key] = [c"schema_change", c"schema_change_pkey"]
        .map(|name| pg::relation_oid(worker::own_schema(), name));
    if key == pg_sys::InvalidOid {
        return String::new();
    }
    let log = OpenRelation::table(log, pg_sys::AccessShareLock);
    // SAFETY: the table is open.
    let options = unsafe { (*log.as_ptr()).rd_options }.cast::<pg_sys::StdRdOptions>();
    // Only a catalog table can be read as of an earlier time.
    // SAFETY: the options of a table are null or have this type.
    if !unsafe { options.as_ref() }.is_some_and(|options| options.user_catalog_table) {
        return String::new();
    }
    let key = OpenRelation::index(key, pg_sys::AccessShareLock);
    let (mut below, mut members) = ([u8::MAX; 16], Vec::new());
    // SAFETY: the caller's promise.
    while let Some((node, numbers)) = unsafe { newest_changes(&log, &key, snapshot, &below) } {
        let name = pgrx::Uuid::from_bytes(node);
        members.push(format!("\"{name}\":\"{}\"", missing(&numbers)));
        below = node;
    }
    format!("{{{}}}", members.join(","))
}

/// The next node below this one, and its numbers in descending order: those of its last lease and one more, or 0 if there is
/// no more. A lease outlasts its transactions, so earlier ones have no gaps that could be filled.
///
/// # Safety
///
/// The relations must be `pgaa.schema_change` and its key, and the snapshot active or historic.
unsafe fn newest_changes(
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
        pg_sys::systable_beginscan_ordered(log.as_ptr(), index.as_ptr(), snapshot, 1, &mut key)
    };
    let backward = pg_sys::ScanDirection::BackwardScanDirection;
    // SAFETY: the first columns are a uuid and two int8. Each row is read before the next is fetched.
    let next = || unsafe {
        let row = Row::new(
            log,
            pg_sys::systable_getnext_ordered(scan, backward).as_mut()?,
        );
        let node = *row.datum(1)?.cast_mut_ptr::<Uuid>();
        Some((node, row.datum(2)?.value() as u64, row.datum(3)?.value()))
    };
    let found = next().map(|(node, newest, last_term)| {
        let mut numbers = vec![newest];
        while numbers.len() < SEARCHED_MAX {
            let earlier = next().filter(|(of, ..)| *of == node);
            numbers.push(earlier.map_or(0, |(_, number, _)| number));
            if earlier.is_none_or(|(.., term)| term != last_term) {
                break;
            }
        }
        (node, numbers)
    });
    // SAFETY: the scan is open.
    unsafe { pg_sys::systable_endscan_ordered(scan) };
    found
}

/// All that lies above or between these descending numbers.
fn missing(numbers: &[u64]) -> String {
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
        assert_eq!(missing(&[2, 1, 0]), "{(2,)}");
        assert_eq!(missing(&[9, 8, 5, 4, 0]), "{(9,),(5,8),(0,4)}");
    }
}
