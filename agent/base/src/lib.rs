//! What all other crates of the agent need: settings, clocks, files, events and credentials.
//!
//! Must not know PostgreSQL or the network.

pub mod clock;
pub mod config;
pub mod deadlines;
pub mod durable;
pub mod events;
pub mod failpoint;
pub mod login_rule;
pub mod machine;
pub mod trust;
pub mod user_data;
pub mod words;
