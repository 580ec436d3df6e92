//! Keeps vacuum from destroying commit times while a member is behind: see `docs/design/maintenance.md`.

use crate::mesh::own_function::call_typed;
use crate::mesh::worker;
use crate::pg::Relation;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, TransactionId, VacuumParams};
use std::ffi::c_int;

/// The default of `vacuum_freeze_min_age`.
const FREEZE_AGE_MIN: c_int = 50_000_000;

fn is_member_behind() -> bool {
    call_typed(c"is_member_behind", []).is_some_and(|it| it.value() != 0)
}

/// PostgreSQL discards the commit times before the lowest `relfrozenxid`. So while a member is behind, `pgaa.migration`, which never
/// changes, isn't vacuumed and keeps its `relfrozenxid`, until autovacuum would force a freeze.
#[pg_guard]
pub extern "C-unwind" fn keeps_frozen_id(table: &Relation) -> bool {
    // SAFETY: the function takes its own lock, and the other is a setting.
    let (next, age_max) = unsafe {
        (
            pg_sys::ReadNextFullTransactionId().value as u32,
            pg_sys::autovacuum_freeze_max_age.cast_unsigned(),
        )
    };
    table.name() == c"migration"
        && table.schema() == worker::own_schema()
        && next.wrapping_sub(table.class().relfrozenxid.into()) < age_max
        && is_member_behind()
}

/// Call it after `VACUUM FULL` or `CLUSTER` has copied a table.
pub fn limit_frozen_id(table: &Relation, frozen_id: &mut TransactionId) {
    if keeps_frozen_id(table) {
        *frozen_id = table.class().relfrozenxid;
    }
}

/// Makes vacuum leave recent rows unfrozen. After 2³² transactions, a frozen row's ID no longer proves its commit time.
#[pg_guard]
pub extern "C-unwind" fn spare_recent_rows(table: &Relation, options: &mut VacuumParams) {
    let age = match options.freeze_min_age {
        -1 => crate::pg::freeze_min_age(),
        age => age,
    };
    let is_users = table.oid().to_u32() >= pg_sys::FirstNormalObjectId
        && table.is_ordinary_table()
        && table.schema() != worker::own_schema();
    if age < FREEZE_AGE_MIN && is_users && !table.is_temporary() && is_member_behind() {
        options.freeze_min_age = FREEZE_AGE_MIN;
        let name = table.name().to_string_lossy();
        pgrx::notice!("recent rows of \"{name}\" stay unfrozen, because another node is behind");
    }
}
