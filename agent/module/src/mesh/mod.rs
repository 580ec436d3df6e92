//! The mesh's state that all processes share: their own part in it, the schema `pgaa`, positions, and the formats that
//! they exchange.

pub mod anomalies;
pub mod catalog_changes;
pub mod commit_order;
pub mod confirm;
pub mod flow;
pub mod format;
#[cfg(test)]
mod fuzz;
pub mod heap;
pub mod json;
pub mod mark;
pub mod origin;
pub mod origins;
mod own_deletes;
pub mod own_function;
pub mod own_schema;
pub mod own_table;
pub mod position_file;
pub mod prefetch;
pub mod privileges;
pub mod progress;
pub mod record;
pub mod resent_row;
pub mod rule;
pub mod schema_version;
pub mod scope;
pub mod spool;
pub mod stable_hash;
pub mod streams;
pub mod termination;
pub mod unreadable;
pub mod wal_message;
pub mod wire;
pub mod worker;
