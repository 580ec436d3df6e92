//! The code that runs in any session: the capture of schema changes, the home's fence, copies, and the confinement of
//! users' code.

pub mod analyze;
pub mod builtins;
pub mod confine;
pub mod copies;
pub mod databases;
pub mod drain;
pub mod feeds;
pub mod flow;
pub mod foreign_origin;
mod freezing;
pub mod gate;
pub mod heap_writes;
pub mod home;
pub mod index_builds;
mod job_pace;
pub mod jobs;
pub mod large_objects;
mod logical_messages;
pub mod mesh_locks;
pub mod mesh_settings;
pub mod notify;
pub mod pooled;
pub mod position;
pub mod raw_text;
pub mod roles;
pub mod row_time;
pub mod run_as;
pub mod scaffolding;
pub mod setval;
pub mod statement;
pub mod suspended_roles;
