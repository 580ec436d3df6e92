//! Holds replication back while the schema `pgaa` is older than this module can work with.
//!
//! After an upgrade with all nodes stopped, the server may start before the agent has migrated the schema.

use super::worker;
use pgrx::pg_sys;

/// Raises an error unless the database has the previous release's tables, or no schema `pgaa`. Needs a transaction.
pub fn require_migrated() {
    let schema = worker::own_schema();
    // SAFETY: a catalog lookup by a constant name.
    let newest_table = unsafe { pg_sys::get_relname_relid(c"lease_term".as_ptr(), schema) };
    if schema != pg_sys::InvalidOid && newest_table == pg_sys::InvalidOid {
        pgrx::error!("replication waits until pgaa-agent has migrated this node's schema");
    }
}
