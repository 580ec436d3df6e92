//! Slots, subscriptions, replication sets and heartbeats.

pub(super) mod durability;
pub(super) mod edges;
pub(super) mod heartbeat;
pub(super) mod own_slots;
pub(super) mod routes;
pub(super) mod slot_times;
pub mod streams;
pub(super) mod tables;
