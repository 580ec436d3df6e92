//! Runs one application at the same time on a primary with a physical standby, and on a mesh with one writing node.
//!
//! Collects what an administrator sees on each server. Must not judge the figures.

mod application;
mod figures;
mod servers;
mod watch;

pub use application::Workload;
pub use figures::{Figures, TableFigures};
pub use servers::{NAMES, Twin, start_control};
pub use watch::Peaks;

use crate::scenario::play_unstarted;
use anyhow::{Result, anyhow};
use std::thread;

/// Starts the five servers, and plays a scenario on them. `settings` replace the packaged ones with those of a test's small
/// server and these lines.
pub fn play(settings: Option<&str>, scenario: impl FnOnce(&Twin) -> Result<()>) -> Result<()> {
    play_unstarted(NAMES.len(), |cluster| {
        scenario(&Twin::start(cluster, settings)?)
    })
}

/// Runs a job for each item in a thread of its own.
fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    job: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let threads: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(|| job(item)))
            .collect();
        threads
            .into_iter()
            .map(|one| one.join().map_err(|_| anyhow!("a thread panicked"))?)
            .collect()
    })
}
