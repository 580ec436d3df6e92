//! Real PostgreSQL and real agents in network namespaces.
//!
//! Bounds are generous: they say "never came", not "was slow". What took how long is printed.

mod absence;
mod address;
mod anew;
mod assembly;
mod backup;
mod clocks;
mod config;
mod conflicts;
mod container;
mod crashes;
mod deferrable;
mod demo;
mod departure;
mod django;
mod durability;
mod every_backend;
mod every_row;
mod evidence;
mod expelling;
mod failed_statements;
mod failover;
mod feeds;
mod findings;
mod forgetting;
mod gate;
mod gossip;
mod grantors;
mod hand_over;
mod harness;
mod home;
mod idle;
mod intruders;
mod join;
mod judge;
mod keyless;
mod keys;
mod large;
mod last_write;
mod late_rows;
mod late_stream;
mod leaving;
mod merge;
mod monitoring;
mod order;
mod ordinary;
mod other_databases;
mod own_functions;
mod parser;
mod partitions;
mod passwords;
mod provision;
mod random;
mod receiver;
mod releases;
mod repack;
mod restore;
mod resume;
mod resync;
mod revocations;
mod roles;
mod rollback;
mod row_locks;
mod rows;
mod same_result;
mod schema_changes;
mod schema_judge;
mod schema_lease;
mod schema_order;
mod schema_rules;
mod sequences;
mod settings;
mod setval;
mod site_homes;
mod slots;
mod slow_repairs;
mod spool;
mod sql;
mod statements;
mod strategies;
mod stream;
mod structure;
mod stuck;
mod tables;
mod trespass;
mod upgrade;
mod upkeep;
mod vacancies;
mod verify;
mod views;
mod whole;
mod writes;

use std::time::Duration;

/// How long nodes may take from boot to a full mesh.
const ASSEMBLY_MAX: Duration = Duration::from_secs(60);

/// How long a mesh may take to be whole again after a fault ended.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
