//! How late a server answers, apart from its flush and its copies. A lossy link or a lack of processor time shows here.

use super::SLOW_FLUSH;
use std::collections::VecDeque;
use std::time::Duration;

/// So many probes are remembered.
const WINDOW: usize = 8;

/// The least ratio of a slow server's delay to that of every other. It is low, because a lost packet costs only 200 ms.
const LATE_FACTOR: u32 = 5;

/// So many late probes in a row can't be due to one partition.
const CRAWLING_PROBES: usize = 3;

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
    /// How long the probing session has waited for a processor, if the kernel counts that.
    pub run_queue_ms: Option<u64>,
}

impl ServerUsage {
    /// How much of a probe's delay the server's own load explains. It has consumed `before` an `interval` ago.
    pub(super) fn excused_delay(self, before: ServerUsage, interval: Duration) -> Duration {
        let exceeds_interval = |ms: u64| Duration::from_millis(ms) > interval;
        let processor = self.processor_ms.saturating_sub(before.processor_ms);
        let network = self.network_bytes.saturating_sub(before.network_bytes);
        if exceeds_interval(network / BUSY_NETWORK_BYTES_PER_MS) {
            Duration::MAX
        } else if exceeds_interval(processor.saturating_mul(BUSY_PROCESSOR_DIVISOR)) {
            let counters = self.run_queue_ms.zip(before.run_queue_ms);
            let waited = counters.and_then(|(now, before)| now.checked_sub(before));
            waited.map_or(Duration::MAX, Duration::from_millis)
        } else {
            Duration::ZERO
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct RoundTrips {
    time: Duration,
    excused: Duration,
}

/// The round trips of one server's probes.
#[derive(Debug, Default)]
pub(super) struct Latency {
    /// The newest comes first.
    recent: VecDeque<RoundTrips>,
    /// Distance explains this much.
    pub(super) shortest: Option<Duration>,
}

/// Lost packets spare many probes, so the median would miss them. The maximum would count a single stall.
fn upper_quartile(delays: impl Iterator<Item = Duration>) -> Duration {
    let mut delays: Vec<Duration> = delays.collect();
    delays.sort_unstable();
    let quartile = delays.into_iter().nth_back(WINDOW / 4 - 1);
    quartile.unwrap_or_default()
}

impl Latency {
    pub(super) fn note(&mut self, time: Duration, excused: Duration) {
        self.recent.truncate(WINDOW - 1);
        self.recent.push_front(RoundTrips { time, excused });
        self.shortest = Some(self.shortest.map_or(time, |it| it.min(time)));
    }

    pub(super) fn last(&self) -> Option<Duration> {
        self.recent.front().map(|it| it.time)
    }

    /// The recent times beyond the shortest.
    fn delays(&self) -> impl Iterator<Item = Duration> {
        let shortest = self.shortest.unwrap_or_default();
        self.recent
            .iter()
            .map(move |it| it.time.saturating_sub(shortest))
    }

    pub(super) fn frequent_delay(&self) -> Duration {
        upper_quartile(self.delays())
    }

    pub(super) fn was_late_recently(&self) -> bool {
        self.delays().any(|it| it >= SLOW_FLUSH)
    }

    pub(super) fn was_once_far_above(&self, others: Duration) -> bool {
        let late = SLOW_FLUSH.max(others * LATE_FACTOR);
        self.delays().any(|it| it >= late)
    }

    /// Does it keep answering, but late?
    pub(super) fn is_crawling(&self) -> bool {
        let late = SLOW_FLUSH.max(self.shortest.unwrap_or_default());
        self.delays().take_while(|it| *it >= late).count() >= CRAWLING_PROBES
    }

    /// `others` is the highest frequent delay of the other servers. A somewhat longer route to a distant site doesn't count.
    pub(super) fn is_far_above(&self, others: Duration) -> bool {
        let usual = others.max(self.shortest.unwrap_or_default());
        let probes = self.delays().zip(&self.recent);
        let unexcused = probes.map(|(delay, it)| delay.saturating_sub(it.excused));
        upper_quartile(unexcused) >= SLOW_FLUSH.max(usual * LATE_FACTOR)
    }
}
