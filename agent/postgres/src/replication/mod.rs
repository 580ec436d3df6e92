//! Slots, subscriptions and heartbeats.

pub(super) mod durability;
pub(super) mod edges;
mod feeds;
mod flow;
pub(super) mod heartbeat;
pub(super) mod lock_holders;
mod locks;
pub(super) mod new_slots;
pub(super) mod own_slots;
pub(super) mod receivers;
pub(super) mod routes;
mod slot_times;
pub mod streams;

use crate::client::conninfo;
use crate::client::pool::Pool;
use crate::client::session::{ServerAddress, Session};
use pgaa_base::config::Settings;
use std::sync::Arc;

/// Slots, subscriptions and heartbeats.
pub struct Replication {
    pool: Arc<Pool>,
    beat: tokio::sync::Mutex<Option<Session>>,
    slot_times: tokio::sync::Mutex<slot_times::SlotCreationTimes>,
}

impl Replication {
    pub(crate) fn new(pool: Arc<Pool>, settings: &Settings) -> Replication {
        Replication {
            pool,
            beat: tokio::sync::Mutex::default(),
            slot_times: tokio::sync::Mutex::new(slot_times::SlotCreationTimes::new(settings)),
        }
    }

    /// The connection string that the local pglogical node announces.
    pub fn local_conninfo(&self) -> Result<String, conninfo::BadConninfo> {
        let ServerAddress {
            socket_dir,
            port,
            role,
        } = &self.pool.address;
        conninfo::local_dsn(socket_dir, *port, &self.pool.database, role)
    }
}
