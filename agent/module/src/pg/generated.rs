//! The expressions of stored generated columns, and the executor's compiled forms of them.

use super::{Relation, Row};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, EState, ExprState, ResultRelInfo};
use std::ptr::null_mut;

unsafe extern "C-unwind" {
    fn datumCopy(value: Datum, by_value: bool, length: std::ffi::c_int) -> Datum;
}

/// A `Bitmapset` of columns has each number plus this.
const COLUMN_OFFSET: i32 = -pg_sys::FirstLowInvalidHeapAttributeNumber;

/// Gives the value of a generated column, by its number, for the row that is about to be stored.
pub type Generator<'a> = &'a dyn Fn(Row, i16) -> Option<Datum>;

/// A set of columns in the current memory context.
#[derive(Clone, Copy)]
pub struct ColumnSet(pub(super) *mut pg_sys::Bitmapset);

impl ColumnSet {
    pub fn of(columns: impl Iterator<Item = i16>) -> ColumnSet {
        // SAFETY: the set is null or valid, and the member is positive.
        let add =
            |set, column| unsafe { pg_sys::bms_add_member(set, i32::from(column) + COLUMN_OFFSET) };
        ColumnSet(columns.fold(null_mut(), add))
    }

    pub fn contains(self, column: i16) -> bool {
        // SAFETY: the set is null or valid.
        unsafe { pg_sys::bms_is_member(i32::from(column) + COLUMN_OFFSET, self.0) }
    }
}

/// The numbers of a table's stored generated columns.
pub fn stored_columns(table: &Relation) -> Vec<i16> {
    // SAFETY: the open relation keeps its descriptor.
    let constraints = unsafe { (*table.descriptor()).constr.as_ref() };
    if !constraints.is_some_and(|it| it.has_generated_stored) {
        return Vec::new();
    }
    let all = table.columns();
    let stored = all
        .iter()
        .filter(|it| it.attgenerated.to_ne_bytes() == [pg_sys::ATTRIBUTE_GENERATED_STORED]);
    stored.map(|it| it.attnum).collect()
}

/// The columns that a generated one reads.
pub fn input_columns(table: &Relation, column: i16) -> Vec<i16> {
    let mut read = ColumnSet(null_mut());
    // SAFETY: the expression is a copy, in which the table has the number 1.
    unsafe {
        pg_sys::pull_varattnos(
            pg_sys::build_column_default(table.as_ptr(), column.into()),
            1,
            &mut read.0,
        )
    };
    (1..=table.column_count() as i16)
        .filter(|number| read.contains(*number))
        .collect()
}

/// Evaluates a generated column for a row. The result is in the current memory context. Needs a snapshot.
pub fn compute_value(row: Row, column: i16) -> Option<Datum> {
    let table = row.table().as_ptr();
    let (by_value, length) = row
        .table()
        .columns()
        .get(column as usize - 1)
        .map(|it| (it.attbyval, it.attlen))?;
    // SAFETY: as ExecComputeStoredGenerated(). The value is copied before the executor's state ends.
    unsafe {
        let expression = pg_sys::build_column_default(table, column.into()).as_mut()?;
        let state = pg_sys::CreateExecutorState();
        let context = pg_sys::MakePerTupleExprContext(state);
        let slot = pg_sys::table_slot_create(table, &raw mut (*state).es_tupleTable);
        pg_sys::ExecForceStoreHeapTuple(row.tuple(), slot, false);
        ((*context).ecxt_scantuple, (*slot).tts_tableOid) = (slot, row.table().oid());
        let compiled = pg_sys::ExecPrepareExpr(std::ptr::from_mut(expression).cast(), state);
        let (evaluate, mut is_null) = ((*compiled).evalfunc?, false);
        let value =
            pg_sys::ffi::pg_guard_ffi_boundary(|| evaluate(compiled, context, &mut is_null));
        let value = (!is_null).then(|| {
            pg_sys::ffi::pg_guard_ffi_boundary(|| datumCopy(value, by_value, length.into()))
        });
        pg_sys::ExecResetTupleTable((*state).es_tupleTable, true);
        pg_sys::FreeExecutorState(state);
        value
    }
}

/// A stand-in for a compiled expression.
#[repr(C)]
struct Substitute<'a> {
    expression: ExprState,
    table: &'a Relation,
    column: i16,
    generator: Generator<'a>,
}

#[pg_guard]
unsafe extern "C-unwind" fn evaluate_substitute(
    expression: *mut ExprState,
    context: *mut pg_sys::ExprContext,
    is_null: *mut bool,
) -> Datum {
    // SAFETY: `substitute_generator` has made the expression, and the executor passes a row of its table.
    unsafe {
        let it = &*expression.cast::<Substitute>();
        let tuple = pg_sys::ExecFetchSlotHeapTuple((*context).ecxt_scantuple, false, null_mut());
        let value = (it.generator)(Row::new(it.table, tuple), it.column);
        *is_null = value.is_none();
        value.unwrap_or(Datum::null())
    }
}

/// Makes the executor ask `generator` instead of evaluating the table's expressions.
///
/// # Safety
///
/// The target must be new, and must not be used after the generator or the state has ended.
pub(super) unsafe fn substitute_generator(
    state: *mut EState,
    target: *mut ResultRelInfo,
    generator: Generator,
) {
    // SAFETY: fills the fields that ExecInitStoredGenerated() would, in the state's memory.
    unsafe {
        let (table, target) = (Relation::from_ptr((*target).ri_RelationDesc), &mut *target);
        let generated = stored_columns(table);
        if generated.is_empty() {
            return;
        }
        let allocate = |bytes| pg_sys::MemoryContextAllocZero((*state).es_query_cxt, bytes);
        let all: *mut *mut ExprState = allocate(size_of::<usize>() * table.column_count()).cast();
        for &column in &generated {
            let one: *mut Substitute = allocate(size_of::<Substitute>()).cast();
            let expression = ExprState {
                evalfunc: Some(evaluate_substitute),
                ..Default::default()
            };
            one.write(Substitute {
                expression,
                table,
                column,
                generator,
            });
            *all.add(column as usize - 1) = one.cast();
        }
        let compiled = (all, generated.len() as i32);
        #[cfg(feature = "pg15")]
        {
            (target.ri_GeneratedExprs, target.ri_NumGeneratedNeeded) = compiled;
            let extra: *mut pg_sys::ResultRelInfoExtra =
                allocate(size_of::<pg_sys::ResultRelInfoExtra>()).cast();
            (*extra).rinfo = target;
            (*state).es_resultrelinfo_extra = pg_sys::lappend(null_mut(), extra.cast());
        }
        #[cfg(not(feature = "pg15"))]
        {
            (target.ri_GeneratedExprsI, target.ri_NumGeneratedNeededI) = compiled;
            (target.ri_GeneratedExprsU, target.ri_NumGeneratedNeededU) = compiled;
        }
        #[cfg(feature = "pg18")]
        {
            target.ri_extraUpdatedCols_valid = true;
        }
    }
}

/// Makes an `UPDATE` keep the generated values whose inputs it doesn't set. PostgreSQL does that only for a table without
/// a `BEFORE` trigger.
///
/// # Safety
///
/// The statement must be an `UPDATE` that is about to run, and no trigger of the target may change a row.
#[pg_guard]
pub unsafe extern "C-unwind" fn skip_unaffected(state: *mut EState, target: *mut ResultRelInfo) {
    // SAFETY: the caller's promise. ExecGetExtraUpdatedCols() compiles the expressions, and returns the target's own set.
    unsafe {
        let table = Relation::from_ptr((*target).ri_RelationDesc);
        for column in stored_columns(table) {
            let updated = ColumnSet(pg_sys::ExecGetUpdatedCols(target, state));
            if input_columns(table, column)
                .iter()
                .any(|input| updated.contains(*input))
            {
                continue;
            }
            let computed = pg_sys::ExecGetExtraUpdatedCols(target, state);
            // PostgreSQL 15 changes the set in place. Later versions free an empty one.
            let _rest = pg_sys::bms_del_member(computed, i32::from(column) + COLUMN_OFFSET);
            #[cfg(feature = "pg15")]
            let compiled = (*target).ri_GeneratedExprs;
            #[cfg(not(feature = "pg15"))]
            let compiled = {
                (*target).ri_extraUpdatedCols = _rest;
                (*target).ri_GeneratedExprsU
            };
            *compiled.add(column as usize - 1) = null_mut();
        }
    }
}
