//! The decisions of `pgaa-agent`.
//!
//! Everything here is a function of its arguments: the current time, random numbers, files,
//! sockets, SQL and the environment are handed in by the shell (`agent/`), so that the
//! simulation in `tests/` can run the very same decisions in virtual time. What this crate must
//! not do is listed in ARCHITECTURE.md; that it has no I/O dependency is what keeps it so.

pub mod action;
pub mod admission;
pub mod backup;
pub mod beats;
pub mod births;
pub mod check;
pub mod clock;
pub mod conflicts;
pub mod doctor;
pub mod durability;
pub mod flow;
pub mod founding;
pub mod guard;
pub mod history;
pub mod home;
pub mod home_lease;
pub mod idle;
pub mod ids;
pub mod join;
pub mod keyless;
pub mod lifecycle;
pub mod membership;
pub mod memory;
pub mod mesh_config;
pub mod observed;
pub mod plan;
pub mod policy;
pub mod publish;
pub mod quorum;
pub mod reachability;
pub mod reconcile;
pub mod record;
pub mod relay;
pub mod report;
pub mod restore;
pub mod roles;
pub mod roster;
pub mod rows;
pub mod schema;
pub mod server_module;
pub mod sizing;
pub mod stall;
pub mod state;
pub mod status;
pub mod sweep;
pub mod tables;
pub mod text;
pub mod time;
pub mod unreplicated;
pub mod untrusted;
pub mod upgrade;
pub mod verify;
