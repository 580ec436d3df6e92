//! Records an incident when a merge makes a row break a constraint.

use crate::mesh::own_function::{call_with, own_function};
use crate::mesh::rule::Age;
use crate::mesh::scope::Identity;
use crate::mesh::worker;
use crate::pg::{self, Row, copy_bytes, text_datum};
use crate::rows::{Column, Table, commits, encode_row};
use pgrx::pg_sys::{self, INT8OID, OIDOID, TEXTARRAYOID, TEXTOID};
use std::ffi::CString;

/// Call it as the table's owner. A constraint that the row has broken before isn't reported again.
pub fn report_violations(table: &Table, before: Row, after: Row, overflows: &[&Column]) {
    let mut names = violated_checks(table, after);
    if !names.is_empty() {
        let known = violated_checks(table, before);
        names.retain(|name| !known.contains(name));
    }
    names.extend(
        overflows
            .iter()
            .map(|column| [b"the range of ", column.name.as_bytes()].concat()),
    );
    if names.is_empty() {
        return;
    }
    // With the later of both commits, the two authors record one incident.
    let at = match commits::row_age(before) {
        Age::Exact(local) => local.at.max(worker::remote_commit().at),
        Age::NotAfter(_) | Age::Unknown => worker::remote_commit().at,
    };
    let names = CString::new(names.join(&b", "[..])).unwrap_or_default();
    let arguments = [
        table.oid().into(),
        encode_row(&table.print(after)),
        text_datum(&names),
        at.into(),
    ];
    let function = own_function(
        c"record_broken_row",
        &[OIDOID, TEXTARRAYOID, TEXTOID, INT8OID],
    );
    // SAFETY: the arguments have these types.
    Identity::outer().run(|| unsafe { call_with(function, &arguments) });
}

/// The names of the table's checks, and of those of its numeric columns' domains, that a row fails.
fn violated_checks(table: &Table, row: Row) -> Vec<Vec<u8>> {
    let is_domain = |column: &&Column| {
        column.declared_type != column.type_oid
            && crate::rows::merge::amount::finite_amount(column, row.datum(column.number)).is_some()
    };
    let domains: Vec<&Column> = table.columns().filter(is_domain).collect();
    let checks = table.relation.checks();
    if checks.is_empty() && domains.is_empty() {
        return Vec::new();
    }
    // SAFETY: the expressions are those of this table and its domains. All that is made here ends with the executor's state.
    unsafe {
        let state = pg_sys::CreateExecutorState();
        let context = pg_sys::MakePerTupleExprContext(state);
        (*context).ecxt_scantuple =
            pg_sys::table_slot_create(table.relation.as_ptr(), &raw mut (*state).es_tupleTable);
        pg_sys::ExecForceStoreHeapTuple(row.tuple(), (*context).ecxt_scantuple, false);
        pg_sys::PushActiveSnapshot(pg_sys::GetTransactionSnapshot());
        let fails = move |expression| {
            !pg_sys::ExecCheck(
                pg_sys::ExecPrepareCheck(pg_sys::lappend(std::ptr::null_mut(), expression), state),
                context,
            )
        };
        let failed = checks
            .iter()
            .filter(|check| fails(pg_sys::stringToNode(check.ccbin)));
        let mut names: Vec<_> = failed.map(|check| copy_bytes(check.ccname)).collect();
        for column in domains {
            let domain: *mut pg_sys::DomainConstraintRef = pg_sys::MemoryContextAllocZero(
                (*state).es_query_cxt,
                size_of::<pg_sys::DomainConstraintRef>(),
            )
            .cast();
            pg_sys::InitDomainConstraintRef(
                column.declared_type,
                domain,
                (*state).es_query_cxt,
                false,
            );
            (*context).domainValue_datum = row.datum(column.number).unwrap_or(0.into());
            (*context).domainValue_isNull = false;
            let all = pg::list_cells((*domain).constraints)
                .iter()
                .map(|it| &*it.ptr_value.cast::<pg_sys::DomainConstraintState>());
            names.extend(
                all.filter(|it| !it.check_expr.is_null() && fails(it.check_expr.cast()))
                    .map(|it| copy_bytes(it.name)),
            );
        }
        pg_sys::PopActiveSnapshot();
        pg_sys::ExecResetTupleTable((*state).es_tupleTable, true);
        pg_sys::FreeExecutorState(state);
        names
    }
}
