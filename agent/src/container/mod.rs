//! A whole node in one container: what cloud-init and systemd do on a machine.
//!
//! It must not know the mesh: the agent is a child process.

pub mod environment;
pub mod remedies;
mod server_log;
pub mod supervisor;
mod watchdog;
