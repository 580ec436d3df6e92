//! Founding, membership, keys, and the exchange of records.

pub mod address;
pub mod certificates;
pub mod clones;
pub mod erasure;
pub mod exchange;
pub mod founding;
pub mod gossip;
pub mod heartbeat;
pub mod keys;
pub mod membership;
pub mod restore;
pub mod roster;
pub mod rotation;
pub mod stranded;
pub mod vacancy;
