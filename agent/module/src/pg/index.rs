//! The entries that a row has in an index, and the rows that have an entry.

use super::scratch::Scratch;
use super::{OpenRelation, Relation, Row};
use pgrx::pg_sys::{self, Datum, Oid, TupleTableSlot};
use std::cell::RefCell;
use std::collections::HashMap;
use std::ptr::null_mut;

/// `BTEqualStrategyNumber` and `BTEQUALIMAGE_PROC`
const EQUAL: i16 = 3;
const EQUAL_IMAGE: i16 = 4;

/// A row that the executor is writing. Only a callback of PostgreSQL gets one, as its argument.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub struct Slot(*mut TupleTableSlot);

impl Slot {
    /// `None` for null.
    pub fn datum(self, column: i16) -> Option<Datum> {
        let index = usize::try_from(column - 1).ok()?;
        // SAFETY: afterwards the arrays have so many valid entries. PostgreSQL raises an error for a column that the row lacks.
        unsafe {
            if (*self.0).tts_nvalid < column {
                pg_sys::slot_getsomeattrs_int(self.0, column.into());
            }
            (!*(*self.0).tts_isnull.add(index)).then(|| *(*self.0).tts_values.add(index))
        }
    }
}

/// A key column of a unique index or an exclusion constraint.
pub struct KeyColumn {
    /// The base type of its values.
    pub type_oid: Oid,
    collation: Oid,
    /// Do two values conflict only if they have the same bytes?
    pub is_exact: bool,
    /// Gives conflicting values the same hash.
    hash: Option<Oid>,
}

impl KeyColumn {
    /// `None` if its operator is no equality with a hash function.
    pub fn hash_of(&self, value: Datum) -> Option<u32> {
        // SAFETY: the function is that of the column's operator.
        Some(
            unsafe { pg_sys::OidFunctionCall1Coll(self.hash?, self.collation, value) }.value()
                as u32,
        )
    }
}

/// Needs a unique index or an exclusion constraint of this table.
pub fn key_columns(table: &Relation, index: &Relation) -> Vec<KeyColumn> {
    let (raw, is_exclusion) = (index.as_ptr(), index.index().indisexclusion);
    // SAFETY: the index's arrays have an entry for each key column, and its list an expression for each column without a number.
    unsafe {
        let mut operators = null_mut();
        if is_exclusion {
            pg_sys::RelationGetExclusionInfo(raw, &mut operators, &mut null_mut(), &mut null_mut());
        }
        let mut expressions = super::list_cells(pg_sys::RelationGetIndexExpressions(raw)).iter();
        let describe = |(position, number): (usize, i16)| {
            let (family, operand) = (
                *(*raw).rd_opfamily.add(position),
                *(*raw).rd_opcintype.add(position),
            );
            let collation = *(*raw).rd_indcollation.add(position);
            let type_oid = pg_sys::getBaseType(match number {
                0 => pg_sys::exprType(
                    expressions
                        .next()
                        .map_or(null_mut(), |it| it.ptr_value.cast()),
                ),
                _ => pg_sys::get_atttype(table.oid(), number),
            });
            let (operator, check) = if is_exclusion {
                (*operators.add(position), Oid::INVALID)
            } else {
                (
                    pg_sys::get_opfamily_member(family, operand, operand, EQUAL),
                    pg_sys::get_opfamily_proc(family, operand, operand, EQUAL_IMAGE),
                )
            };
            // Trailing blanks don't count in `bpchar`.
            let is_exact = check != Oid::INVALID
                && type_oid != pg_sys::BPCHAROID
                && pg_sys::OidFunctionCall1Coll(check, collation, operand.into()).value() != 0;
            let mut hash = Oid::INVALID;
            let is_hashable = pg_sys::op_hashjoinable(operator, type_oid)
                && pg_sys::get_op_hash_functions(operator, &mut hash, null_mut());
            KeyColumn {
                type_oid,
                collation,
                is_exact,
                hash: is_hashable.then_some(hash),
            }
        };
        index
            .key_columns()
            .to_vec()
            .into_iter()
            .enumerate()
            .map(describe)
            .collect()
    }
}

/// The columns of its table that decide a row's entry. `None` if it reads the whole row.
pub fn input_columns(index: &Relation) -> Option<Vec<i16>> {
    let (mut numbers, mut set) = (index.key_columns().to_vec(), null_mut());
    numbers.retain(|it| *it != 0);
    // SAFETY: both are lists of expressions on the one table.
    unsafe {
        pg_sys::pull_varattnos(
            pg_sys::RelationGetIndexExpressions(index.as_ptr()).cast(),
            1,
            &mut set,
        );
        pg_sys::pull_varattnos(
            pg_sys::RelationGetIndexPredicate(index.as_ptr()).cast(),
            1,
            &mut set,
        );
        let members = std::iter::successors(Some(-1), |last| {
            Some(pg_sys::bms_next_member(set, *last)).filter(|it| *it >= 0)
        });
        numbers.extend(
            members
                .skip(1)
                .map(|it| (it + pg_sys::FirstLowInvalidHeapAttributeNumber) as i16),
        );
    }
    numbers.iter().all(|it| *it > 0).then_some(numbers)
}

/// Do two versions of a row differ in a column that a foreign key could refer to?
pub fn changes_unique_value(old: Row, new: Slot) -> bool {
    unsafe extern "C-unwind" {
        fn datum_image_eq(one: Datum, other: Datum, is_by_value: bool, length: i32) -> bool;
    }
    // SAFETY: the set has the numbers of the table's columns, and both values have their column's type.
    let compare = || unsafe {
        let unique = pg_sys::RelationGetIndexAttrBitmap(
            old.table().as_ptr(),
            pg_sys::IndexAttrBitmapKind::INDEX_ATTR_BITMAP_KEY,
        );
        let differs = |column: &pg_sys::FormData_pg_attribute| match (
            old.datum(column.attnum),
            new.datum(column.attnum),
        ) {
            (Some(old), Some(new)) => !pg_sys::ffi::pg_guard_ffi_boundary(|| {
                datum_image_eq(old, new, column.attbyval, column.attlen.into())
            }),
            (old, new) => old != new,
        };
        let is_unique = |number: i16| {
            pg_sys::bms_is_member(
                i32::from(number) - pg_sys::FirstLowInvalidHeapAttributeNumber,
                unique,
            )
        };
        old.table()
            .columns()
            .iter()
            .any(|it| is_unique(it.attnum) && differs(it))
    };
    // SAFETY: the result is a boolean.
    unsafe { Scratch::new(c"pgaa row key").run(compare) }
}

/// An index's compiled expressions and predicate, in the transaction's memory.
struct Compiled {
    state: *mut pg_sys::EState,
    context: *mut pg_sys::ExprContext,
    info: *mut pg_sys::IndexInfo,
    predicate: *mut pg_sys::ExprState,
}

thread_local! {
    static COMPILED: RefCell<HashMap<Oid, Compiled>> = RefCell::default();
}

pub fn install() {
    super::on_transaction(|_| _ = COMPILED.try_with(|all| all.borrow_mut().clear()));
}

fn compile(oid: Oid) -> Compiled {
    let index = OpenRelation::index(oid, pg_sys::AccessShareLock);
    // SAFETY: all is allocated in the state's memory, which ends with the transaction.
    unsafe {
        let outer = pg_sys::MemoryContextSwitchTo(pg_sys::TopTransactionContext);
        let state = pg_sys::CreateExecutorState();
        pg_sys::MemoryContextSwitchTo((*state).es_query_cxt);
        let info = pg_sys::BuildIndexInfo(index.as_ptr());
        let (predicate, context) = (
            pg_sys::ExecPrepareQual((*info).ii_Predicate, state),
            pg_sys::MakePerTupleExprContext(state),
        );
        pg_sys::MemoryContextSwitchTo(outer);
        Compiled {
            state,
            context,
            info,
            predicate,
        }
    }
}

/// Passes on the values of a row's entry. `None` if it fails the index's predicate. The row must be of the index's table.
pub fn with_entry<T>(index: Oid, row: Slot, work: impl FnOnce(&[Option<Datum>]) -> T) -> Option<T> {
    // An error leaves no state behind that was in use.
    let compiled = COMPILED
        .with_borrow_mut(|all| all.remove(&index))
        .unwrap_or_else(|| compile(index));
    let Compiled {
        state,
        context,
        info,
        predicate,
    } = compiled;
    let (mut values, mut nulls) = (
        [Datum::null(); pg_sys::INDEX_MAX_KEYS as usize],
        [false; pg_sys::INDEX_MAX_KEYS as usize],
    );
    // SAFETY: as `ExecInsertIndexTuples()`. The values last until the next call.
    let count = unsafe {
        pg_sys::MemoryContextReset((*context).ecxt_per_tuple_memory);
        (*context).ecxt_scantuple = row.0;
        let outer = pg_sys::MemoryContextSwitchTo((*context).ecxt_per_tuple_memory);
        let holds = |code: unsafe extern "C-unwind" fn(_, _, _) -> Datum| {
            pg_sys::ffi::pg_guard_ffi_boundary(|| code(predicate, context, &raw mut nulls[0]))
                .value()
                != 0
        };
        let is_indexed = predicate
            .as_ref()
            .and_then(|it| it.evalfunc)
            .is_none_or(holds);
        pg_sys::MemoryContextSwitchTo(outer);
        is_indexed.then(|| {
            pg_sys::FormIndexDatum(info, row.0, state, values.as_mut_ptr(), nulls.as_mut_ptr());
            (*info).ii_NumIndexKeyAttrs as usize
        })
    };
    let entry = values
        .into_iter()
        .zip(nulls)
        .map(|(value, is_null)| (!is_null).then_some(value));
    let result = count.map(|count| work(&entry.take(count).collect::<Vec<_>>()));
    COMPILED.with_borrow_mut(|all| all.insert(index, compiled));
    result
}

/// The places of the versions with these keys that are live, or that a running transaction is writing or replacing.
///
/// # Safety
///
/// The keys must have been made for this index of this table, with the index's column numbers.
pub unsafe fn dirty_versions(
    table: &Relation,
    index: &Relation,
    keys: &mut [pg_sys::ScanKeyData],
) -> Vec<pg_sys::ItemPointerData> {
    let mut snapshot = pg_sys::SnapshotData {
        snapshot_type: pg_sys::SnapshotType::SNAPSHOT_DIRTY,
        ..Default::default()
    };
    let (count, mut places) = (keys.len() as i32, Vec::new());
    // SAFETY: the caller's promise. The snapshot outlives the scan.
    unsafe {
        let slot = pg_sys::table_slot_create(table.as_ptr(), null_mut());
        #[cfg(not(feature = "pg18"))]
        let scan =
            pg_sys::index_beginscan(table.as_ptr(), index.as_ptr(), &raw mut snapshot, count, 0);
        #[cfg(feature = "pg18")]
        let scan = pg_sys::index_beginscan(
            table.as_ptr(),
            index.as_ptr(),
            &raw mut snapshot,
            null_mut(),
            count,
            0,
        );
        pg_sys::index_rescan(scan, keys.as_mut_ptr(), count, null_mut(), 0);
        while pg_sys::index_getnext_slot(scan, pg_sys::ScanDirection::ForwardScanDirection, slot) {
            places.push((*slot).tts_tid);
        }
        pg_sys::index_endscan(scan);
        pg_sys::ExecDropSingleTupleTableSlot(slot);
    }
    places
}
