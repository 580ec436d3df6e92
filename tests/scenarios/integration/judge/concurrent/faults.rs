//! Faults that strike within transactions. Each ends with all nodes running.

use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;
use rand::RngExt;
use rand::rngs::StdRng;
use std::thread::sleep;
use std::time::Duration;

/// Only a bulk statement makes a worker sleep.
const BUSY_WORKERS: &str =
    "from pg_stat_activity where backend_type ~ '^pglogical apply' and wait_event = 'PgSleep'";

const BUSY_CLIENTS: &str =
    "from pg_stat_activity where usename = 'app' and backend_xid is not null";

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    None,
    KillServer,
    CancelWorker,
    TerminateWorker,
    TerminateClients,
    Isolate,
}

impl Fault {
    pub fn of_seed(seed: u64) -> Fault {
        let all = [
            Fault::None,
            Fault::KillServer,
            Fault::CancelWorker,
            Fault::TerminateWorker,
            Fault::TerminateClients,
            Fault::Isolate,
        ];
        all[seed as usize % all.len()]
    }

    pub fn ends_sessions(self) -> bool {
        matches!(self, Fault::KillServer | Fault::TerminateClients)
    }

    /// The victim must be no author of a bulk statement.
    pub fn inject(self, cluster: &Cluster, victim: &Node, random: &mut StdRng) -> Result<()> {
        let admin = Session::open_as_admin(victim)?;
        let strike = |times: u32, action: &str, processes: &str| {
            (0..times).try_for_each(|_| {
                cluster.eventually(seconds(60), action, |_| {
                    ensure!(
                        !admin
                            .query(&format!("select {action} {processes}"))?
                            .is_empty()
                    );
                    Ok(())
                })?;
                sleep(Duration::from_millis(100));
                anyhow::Ok(())
            })
        };
        match self {
            Fault::None => Ok(()),
            Fault::CancelWorker => strike(4, "pg_cancel_backend(pid)", BUSY_WORKERS),
            Fault::TerminateWorker => strike(
                random.random_range(1..=2),
                "pg_terminate_backend(pid)",
                BUSY_WORKERS,
            ),
            Fault::TerminateClients => strike(15, "pg_terminate_backend(pid)", BUSY_CLIENTS),
            Fault::KillServer => {
                strike(1, "pid", BUSY_WORKERS)?;
                victim.kill9_postmaster()?;
                victim.start_postgres()
            }
            Fault::Isolate => {
                strike(1, "pid", BUSY_WORKERS)?;
                cluster.net.isolate(victim.name())?;
                sleep(Duration::from_millis(random.random_range(500..3000)));
                cluster.net.heal()
            }
        }
    }
}
