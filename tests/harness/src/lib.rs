//! What the integration tests and benchmarks share: a network of namespaces with a real
//! PostgreSQL server and a real agent in each.
//!
//! Must not touch the host's own network, and must not end a process that it did not start.

pub mod administrator;
pub mod answers;
pub mod attack;
pub mod balancer;
pub mod cgroup;
pub mod cluster;
pub mod command;
pub mod contention;
pub mod copies;
pub mod deadline;
pub mod disk;
pub mod load;
mod module;
pub mod net;
pub mod node;
pub mod poll;
pub mod power;
pub mod process;
pub mod release;
pub mod row_locks;
pub mod scenario;
pub mod server;
pub mod session;
pub mod sickness;
pub mod sites;
pub mod stale;
mod template;
pub mod tenants;
pub mod time;
pub mod timers;
pub mod twin;
pub mod workload;
