//! Changes of the schema, which travel between the nodes.

pub mod lease;
pub mod order;
pub mod unreplicated;
pub mod untrusted;
