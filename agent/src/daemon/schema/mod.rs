//! Changes of the schema, which travel between the nodes.

pub mod failed_statement;
pub mod history;
pub mod indexes;
pub mod lease;
pub mod locks;
pub mod order;
pub mod owners;
pub mod ranges;
mod report;
pub mod servers;
pub mod structure;
pub mod triggers;
pub mod views;

pub use report::{allow_without, findings};
