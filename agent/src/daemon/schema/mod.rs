//! Changes of the schema, which travel between the nodes.

pub mod aside;
pub mod generated;
pub mod history;
pub mod indexes;
pub mod lease;
pub mod locks;
pub mod order;
pub mod owners;
pub mod ranges;
pub mod servers;
mod tell;
pub mod triggers;
pub mod views;
mod votes;
pub mod way_out;

pub use tell::{allow_without, findings};
pub use votes::{Votes, answer};
