//! Controls where applications write, and whom their commits wait for.

pub mod admission;
pub mod drain;
pub mod durability;
pub mod flow;
pub mod home;
pub mod jobs;
pub mod knock;
pub mod lease;
pub mod locks;
pub mod pings;
pub mod sickness;
pub mod silence;
pub mod turns;
