//! The mesh doesn't replicate another database, so its creator has to ask for one that stays on this node.

use crate::mesh::scope;
use crate::pg::{self, tree::Tree};
use pgrx::pg_sys::panic::ErrorReport;
use pgrx::prelude::*;

/// Call it before a utility statement. Tools such as `rails db:prepare` expect PostgreSQL's own error if the database exists.
#[pg_guard]
pub extern "C-unwind" fn refuse_unreplicated(statement: Tree) {
    // SAFETY: the tag has named this type, and the lookup only reads the name.
    let is_new = statement.tag() == pg_sys::NodeTag::T_CreatedbStmt
        && unsafe {
            let name = (*statement.as_ptr().cast::<pg_sys::CreatedbStmt>()).dbname;
            pg_sys::get_database_oid(name, true) == pg_sys::InvalidOid
        };
    if !is_new || !is_member() || pg::read_setting(c"pgaa.replicate_schema") == b"off" {
        return;
    }
    ErrorReport::new(
        PgSqlErrorCode::ERRCODE_FEATURE_NOT_SUPPORTED,
        "this database would exist only on this node, because a pgaa mesh replicates one database",
        pgrx::function_name!(),
    )
    .set_detail("It would have no failover. Give another application a schema in the mesh's database instead.")
    .set_hint(
        "To create it anyway, run SET pgaa.replicate_schema = off first. For createdb or a test runner, connect to one node \
         with PGOPTIONS='-c pgaa.replicate_schema=off'.",
    )
    .report(PgLogLevel::ERROR);
}

/// The agent adds this library to `session_preload_libraries` once the node is a member: see `gate.rs`. Any database can read that.
fn is_member() -> bool {
    let libraries = pg::read_setting(c"session_preload_libraries");
    libraries.windows(4).any(|part| part == b"pgaa")
}

/// Call it after `CREATE DATABASE`.
#[pg_guard]
pub extern "C-unwind" fn warn_unreplicated() {
    if !scope::is_mesh_connection() && !crate::mesh::scope::is_mesh_process() {
        ereport!(
            WARNING,
            PgSqlErrorCode::ERRCODE_WARNING,
            "this database exists only on this node, because a pgaa mesh replicates one database",
            "It has no failover, and the load balancers don't lead to it. Give another application a schema in the mesh's database instead."
        );
    }
}
