//! Gives `pg_dump` the highest value of a sequence on any node. This node's own value may be lower than keys in the dump.

use super::numbering::Numbering;
use crate::mesh::own_function::call_typed;
use crate::pg::planner::Unplanned;
use pgrx::{pg_guard, pg_sys};

const QUERY: &[u8] = b"SELECT last_value, is_called FROM ";

#[pg_guard]
pub extern "C-unwind" fn amend_query(query: &Unplanned) {
    if query
        .text
        .is_some_and(|it| it.to_bytes().starts_with(QUERY))
        && let Some(sequence) = query.only_relation()
        && Numbering::of(sequence).is_some()
        && let Some(given) = call_typed(c"last_given", [sequence.into()])
    {
        query.replace_columns(&[(pg_sys::INT8OID, given), (pg_sys::BOOLOID, true.into())]);
    }
}
