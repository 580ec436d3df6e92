//! Applications that write through the load balancer all the time, and what they have noticed.

use anyhow::{Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_core::time::Mono;
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::NoTls;

/// The role of applications that log in with a password.
pub const POOLED: &str = "pooled";

/// Applications that write all the time, by each way.
pub const WRITERS: usize = 3;

/// How long an application waits for an answer.
const STATEMENT_MAX: Duration = Duration::from_secs(10);

/// Longer than any outage should be. A bound for "never".
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// How an application connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// To HAProxy.
    Balanced,
    /// To PgBouncer, which connects to HAProxy.
    Pooled,
}

const WAYS: [Way; 2] = [Way::Balanced, Way::Pooled];

impl Way {
    fn config(self, host: &Node) -> tokio_postgres::Config {
        let mut config = tokio_postgres::Config::new();
        config.dbname(DATABASE);
        match self {
            Way::Balanced => config.host_path(host.file("haproxy")).user(APPLICATION),
            Way::Pooled => {
                let door = config.host_path(host.file("pgbouncer")).port(6432);
                door.user(POOLED).password("secret")
            }
        };
        config
    }
}

/// When each write was acknowledged, and when one failed.
#[derive(Debug, Default)]
struct Log {
    written: Vec<(Mono, i64, Way)>,
    failed: Vec<(Mono, String, Way)>,
}

/// Applications that write, each on one connection for as long as that lasts.
pub struct Writers {
    pub clocks: Clocks,
    log: Arc<Mutex<Log>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    pub fn start(host: &Node) -> Result<Writers> {
        let mut writers = Writers {
            clocks: Clocks::start(),
            log: Arc::default(),
            stop: Arc::default(),
            threads: Vec::new(),
        };
        let ways = WAYS.repeat(WRITERS);
        for (number, way) in ways.into_iter().enumerate() {
            let (log, stop, clocks) = (writers.log.clone(), writers.stop.clone(), writers.clocks);
            let config = way.config(host);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let first = i64::try_from(number)? * 1_000_000;
            writers.threads.push(std::thread::spawn(move || {
                let mut next = first;
                while !stop.load(Ordering::Relaxed) {
                    let write = write(&config, &stop, &mut next, |id| {
                        lock(&log).written.push((clocks.mono(), id, way));
                    });
                    if let Err(error) = runtime.block_on(write) {
                        let failure = (clocks.mono(), format!("{error:#}"), way);
                        lock(&log).failed.push(failure);
                        sleep(Duration::from_millis(20));
                    }
                }
            }));
        }
        Ok(writers)
    }

    /// Have so many writes succeeded since, by each way?
    pub fn progress(&self, since: Mono, count: usize) -> Result<()> {
        let log = lock(&self.log);
        for way in WAYS {
            let written = log.written.iter();
            let written = written.filter(|(at, _, by)| *at > since && *by == way);
            let written = written.count();
            ensure!(written >= count, "{way:?}: {written} writes since");
        }
        Ok(())
    }

    /// Prints for how long no write succeeded since then, and how many failed.
    pub fn tell(&self, what: &str, since: Mono) -> Result<()> {
        for way in WAYS {
            let log = lock(&self.log);
            let written = log.written.iter().filter(|(.., by)| *by == way);
            let mut times: Vec<Mono> = written.map(|(at, ..)| *at).collect();
            times.sort_unstable();
            let pairs = times.windows(2).filter(|pair| pair[1] > since);
            let outage = pairs
                .map(|pair| pair[1].since(pair[0]))
                .max()
                .unwrap_or_default();
            drop(log);
            eprintln!(
                "{what}, {way:?}: no write succeeded for {:.1} s, {} failed",
                outage.as_secs_f64(),
                self.errors(way, since).len(),
            );
            ensure!(outage < OUTAGE_MAX, "that is too long");
        }
        Ok(())
    }

    pub fn errors(&self, way: Way, since: Mono) -> Vec<String> {
        let log = lock(&self.log);
        let failed = log.failed.iter();
        let failed = failed.filter(|(at, _, by)| *at >= since && *by == way);
        failed.map(|(_, error, _)| error.clone()).collect()
    }

    /// Applications behind PgBouncer have noticed nothing.
    pub fn none_failed(&self, since: Mono) -> Result<()> {
        let errors = self.errors(Way::Pooled, since);
        ensure!(errors.is_empty(), "these failed: {errors:?}");
        Ok(())
    }

    /// Ends them, and returns what was acknowledged.
    pub fn stop(mut self) -> Result<BTreeSet<i64>> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            ensure!(thread.join().is_ok(), "a writer panicked");
        }
        Ok(self.acknowledged())
    }

    pub fn acknowledged(&self) -> BTreeSet<i64> {
        lock(&self.log)
            .written
            .iter()
            .map(|(_, id, _)| *id)
            .collect()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Writes on one connection until it ends. Like a pool, it looks before each transaction whether it has.
async fn write(
    config: &tokio_postgres::Config,
    stop: &AtomicBool,
    next: &mut i64,
    mut written: impl FnMut(i64),
) -> Result<()> {
    let (client, connection) = timeout(STATEMENT_MAX, config.connect(NoTls)).await??;
    tokio::spawn(connection);
    while !stop.load(Ordering::Relaxed) && !client.is_closed() {
        // A write whose answer was lost may have happened: it isn't repeated.
        *next += 1;
        let id = *next;
        let insert = format!("begin; insert into public.written values ({id}); commit");
        timeout(STATEMENT_MAX, client.batch_execute(&insert)).await??;
        written(id);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

fn lock(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}
