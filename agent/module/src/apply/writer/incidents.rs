//! Records a row that has lost a collision in a table without a key, or in one whose rows this node has yet to send.

use crate::mesh::own_function::{call_typed, call_with, own_function};
use crate::mesh::rule::Age;
use crate::mesh::worker;
use crate::pg::Row;
use crate::rows::{Table, commits, encode_row};
use pgrx::pg_sys::{INT8OID, OIDOID, TEXTARRAYOID};

/// Is the table in no replication set here? Then no peer has seen this node's rows, however much of this node's WAL it has applied.
pub fn has_unsent_rows(table: &Table) -> bool {
    call_typed(c"set_of", [table.oid().into()]).is_none()
}

/// Every node that meets both rows records the same incident.
pub fn record_collision(table: &Table, local: Row, remote: Row, remote_wins: bool) {
    // Nothing is lost if the two rows are equal.
    if !table
        .base_columns()
        .any(|column| column.differs(local, remote))
    {
        return;
    }
    let (lost, committed_at) = match commits::row_age(local) {
        _ if !remote_wins => (remote, worker::remote_commit().at),
        Age::Exact(commit) => (local, commit.at),
        Age::NotAfter(_) | Age::Unknown => (local, 0),
    };
    let function = own_function(c"record_removed_row", &[OIDOID, TEXTARRAYOID, INT8OID]);
    // SAFETY: the arguments have these types, and the function returns nothing.
    unsafe {
        call_with(
            function,
            &[
                table.oid().into(),
                encode_row(&table.print(lost)),
                committed_at.into(),
            ],
        )
    };
}
