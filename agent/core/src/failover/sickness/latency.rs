//! How late a server answers, apart from its flush and its copies. A lossy link or a lack of processor time shows here.

use super::{SLOW_FACTOR, SLOW_FLUSH};
use std::collections::VecDeque;
use std::time::Duration;

/// So many probes are remembered.
const WINDOW: usize = 8;

/// A server that uses a fifth of a core, or moves 5 MB a second, answers late because of its load.
const BUSY_PROCESSOR_DIVISOR: u64 = 5;
const BUSY_NETWORK_BYTES_PER_MS: u64 = 5000;

/// What a server has consumed so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerUsage {
    /// The processor time of all its processes.
    pub processor_ms: u64,
    /// The traffic of its machine, in both directions.
    pub network_bytes: u64,
}

impl ServerUsage {
    /// Does the consumption within `interval` explain late answers?
    pub(super) fn is_heavy_since(self, before: ServerUsage, interval: Duration) -> bool {
        let processor = self.processor_ms.saturating_sub(before.processor_ms);
        let network = self.network_bytes.saturating_sub(before.network_bytes);
        let explained_ms = processor
            .saturating_mul(BUSY_PROCESSOR_DIVISOR)
            .max(network / BUSY_NETWORK_BYTES_PER_MS);
        Duration::from_millis(explained_ms) > interval
    }
}

/// The round trips of one server's probes.
#[derive(Debug, Default)]
pub(super) struct Latency {
    /// The newest comes first.
    recent: VecDeque<Duration>,
    /// Distance explains this much.
    pub(super) shortest: Option<Duration>,
}

impl Latency {
    pub(super) fn note(&mut self, time: Duration) {
        self.recent.truncate(WINDOW - 1);
        self.recent.push_front(time);
        self.shortest = Some(self.shortest.map_or(time, |it| it.min(time)));
    }

    pub(super) fn last(&self) -> Option<Duration> {
        self.recent.front().copied()
    }

    /// The recent times beyond the shortest.
    fn delays(&self) -> impl Iterator<Item = Duration> {
        let shortest = self.shortest.unwrap_or_default();
        self.recent
            .iter()
            .map(move |it| it.saturating_sub(shortest))
    }

    /// The upper quartile of the delays. Lost packets spare many probes, and a single stall must not count.
    pub(super) fn frequent_delay(&self) -> Duration {
        let mut delays: Vec<Duration> = self.delays().collect();
        delays.sort_unstable();
        let quartile = delays.into_iter().nth_back(WINDOW / 4 - 1);
        quartile.unwrap_or_default()
    }

    pub(super) fn was_late_recently(&self) -> bool {
        self.delays().any(|it| it >= SLOW_FLUSH)
    }

    /// `others` is the highest frequent delay of the other servers. A somewhat longer route to a distant site doesn't count.
    pub(super) fn is_far_above(&self, others: Duration) -> bool {
        let usual = others.max(self.shortest.unwrap_or_default());
        self.frequent_delay() >= SLOW_FLUSH.max(usual * SLOW_FACTOR)
    }
}
