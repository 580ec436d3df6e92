//! The library that pgaa preloads into PostgreSQL: see `docs/design/server-module.md`.
//!
//! A fault here takes the database down. So it has no threads and no network, and never waits
//! for the agent. Each hook calls its predecessor outside of `pg_guard`, which would rewrite that one's errors.

mod anomalies;
mod arrival;
#[cfg(feature = "pg15")]
mod barriers;
mod builtins;
mod changes;
mod commits;
mod confine;
mod conflicts;
mod continuity;
mod copies;
mod deferred;
mod executor;
mod foreign_origin;
mod gate;
mod home;
mod hooks;
mod index_builds;
mod internal_trigger;
mod jobs;
mod large_objects;
mod lock_policy;
mod merge;
mod mesh_settings;
mod native;
mod notify;
mod order;
mod origin;
mod own_function;
mod own_table;
mod parameters;
mod patch;
mod pg;
mod raw_text;
mod restored_copy;
mod routine;
mod row;
mod row_time;
mod rule;
mod run_as;
mod scaffolding;
mod schema_version;
mod scratch;
mod sender;
mod setval;
mod statement;
mod supervisor;
mod timer;
mod trigger;
mod unreadable;
mod utility;
mod worker;

use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, pg_guard, pg_sys};

pgrx::pg_module_magic!();

/// Raise it with each change of behaviour after a release: agents then ask for a restart.
const VERSION: i32 = include!("../VERSION");

static SHOWN_VERSION: GucSetting<i32> = GucSetting::<i32>::new(VERSION);

/// Installs the hooks, if the server preloads the library.
#[pg_guard]
pub extern "C-unwind" fn _PG_init() {
    // SAFETY: a process of the server has one thread.
    if !unsafe { pg_sys::process_shared_preload_libraries_in_progress } {
        gate::refuse_session();
        return;
    }
    GucRegistry::define_int_guc(
        c"pgaa.module_version",
        c"Shows the version of pgaa's server module.",
        c"",
        &SHOWN_VERSION,
        VERSION,
        VERSION,
        GucContext::Internal,
        GucFlags::default(),
    );
    order::install();
    restored_copy::install();
    mesh_settings::install();
    supervisor::install();
    worker::install();
    schema_version::install();
    changes::install();
    hooks::install();
    confine::install();
    deferred::install();
    executor::install();
    statement::stack::install();

    utility::install();
    builtins::install();
    scaffolding::decoding::install();

    home::install();
    foreign_origin::install();
    copies::install();
    anomalies::install();
    conflicts::install();
    jobs::install();
    notify::install();
}
