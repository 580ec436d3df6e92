//! Refuses the commits of superusers and background workers while this node sends its last changes to the others: see
//! `docs/design/join.md`. `pg_hba.conf` keeps the other roles out.

use crate::mesh::own_table::KeyedTable;
use crate::mesh::scope;
use crate::pg::{self, Scan};
use pgrx::pg_sys::{self, BackendType, XactEvent};
use pgrx::{PgSqlErrorCode, ereport};

pub fn install() {
    pg::on_transaction(|event| {
        let ends = [
            XactEvent::XACT_EVENT_PRE_COMMIT,
            XactEvent::XACT_EVENT_PRE_PREPARE,
        ];
        if ends.contains(&event) && pg::has_written() && bypasses_gate() && is_draining() {
            ereport!(
                ERROR,
                PgSqlErrorCode::ERRCODE_READ_ONLY_SQL_TRANSACTION,
                "cannot commit on a node that is being resynchronised or leaves the mesh",
                "The other nodes would not get this transaction. Run it on one of them."
            );
        }
    });
}

fn bypasses_gate() -> bool {
    scope::is_application()
        && (pg::backend_type() != BackendType::B_BACKEND || pg::is_superuser(pg::login_user()))
}

/// The table's lock lasts until the commit, so the agent's conflicting lock waits for all transactions that have passed this check.
fn is_draining() -> bool {
    KeyedTable::open(c"drain", pg_sys::RowExclusiveLock)
        .is_some_and(|table| Scan::latest(table.relation()).next_row().is_some())
}
