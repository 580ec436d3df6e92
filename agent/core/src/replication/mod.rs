//! The replicated tables, and the streams that carry their changes.

pub mod flow;
pub mod locks;
pub mod relay;
pub mod slot_identity;
pub mod stall;
pub mod stragglers;
pub mod tables;
