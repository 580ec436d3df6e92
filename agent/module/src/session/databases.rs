//! Warns the creator of a database that the mesh doesn't replicate the new database.

use crate::mesh::scope;
use pgrx::prelude::*;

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
