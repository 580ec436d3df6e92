//! The state that all tasks of one agent share. Imports no task.

pub mod agent;
pub mod backups;
pub mod clock_pairs;
pub mod cluster;
pub mod config;
pub mod conflicts;
pub mod context;
pub mod failover;
pub mod formation;
pub mod health;
pub mod home_lease;
pub mod join;
pub mod join_lease;
pub mod last_answers;
pub mod member_votes;
pub mod misconfigured;
mod open;
pub mod periodic;
pub mod progress;
pub mod rows;
pub mod schema;
pub mod schema_votes;
pub mod server;
pub mod skew;
mod startup;
pub mod store;
pub mod trust;
