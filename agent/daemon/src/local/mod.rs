//! Operations on the local server that several tasks need.

pub mod blockers;
pub mod origins;
pub mod providers;
pub mod server_conf;
