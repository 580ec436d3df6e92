//! Tests in virtual time: many machines on one thread, every schedule a function of its seed.
//!
//! `SEEDS=20000` tries more seeds, `SEED=7` replays one and prints what happened;
//! `SIM_HOURS=24` watches gossip for longer.

mod backup;
mod clocks;
mod founding;
mod gossip;
mod home;
mod home_lease;
mod join;
mod locks;
mod membership;
mod mesh;
mod relay;
mod rows;
mod schema;
mod seeds;
mod world;
