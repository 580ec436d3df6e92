//! Derives a limit for this node's writers from one subscriber's progress: see `docs/design/flow-control.md`. Knows nothing of PostgreSQL.
//!
//! Work is counted in the WAL records of applications' commits, and time in seconds.

use std::collections::VecDeque;

/// A subscriber that confirms nothing for so long is stuck, unless it is applying a large transaction.
const STALL: f64 = 2.0;

/// The slowest rate at which a large transaction counts as being applied, and the longest time for one.
const LARGE_RATE: f64 = 20_000.0;
const LARGE_TIME_MAX: f64 = 60.0;

/// Is added to every limit. So writes never stop, and a node that writes little isn't starved by one that writes much.
const RATE_MIN: f64 = 50.0;

/// Every other sample is dropped when there are more.
const SAMPLES_MAX: usize = 1024;

/// This node at one moment.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    pub at: f64,
    /// The end of the WAL.
    pub position: u64,
    /// All work that was committed.
    pub work: f64,
}

#[derive(Debug, Clone, Copy)]
pub struct Limit {
    /// Work per second.
    pub rate: f64,
    /// When it expires, because the subscriber has stalled.
    pub until: f64,
    /// The age of what the subscriber has confirmed last.
    pub lag: f64,
}

/// A sender's estimate of its subscriber's progress.
#[derive(Default)]
pub struct Follower {
    /// The samples, starting with the last one that the follower has confirmed.
    samples: VecDeque<Sample>,
    confirmed: u64,
    stalls_at: f64,
    /// When the current measurement began, and the work that was applied then.
    window: (f64, f64),
    /// The rate at which the follower applies. It is measured only while the follower lags, or it would be the writers'
    /// rate.
    apply_rate: Option<f64>,
    /// The backlog that an outage has left. Only more than that slows writers.
    excused: f64,
    is_behind: bool,
    /// A join ends only when its backlog is gone, so that must shrink even if it doesn't grow.
    pub is_joining: bool,
}

impl Follower {
    /// Notes that the subscriber has applied the WAL up to `confirmed`. `expected_rate` is the one for its backlog, if the kinds of
    /// that are known. Otherwise its recent rate stands for it.
    pub fn note_applied(
        &mut self,
        now: Sample,
        confirmed: u64,
        expected_rate: Option<f64>,
        max_lag: f64,
    ) -> Option<Limit> {
        let elapsed = self.samples.back().map_or(0.0, |last| now.at - last.at);
        let (applied, next) = self.locate(now, confirmed);
        let (lag, backlog) = (now.at - applied.at, now.work - applied.work);
        let has_moved = confirmed > std::mem::replace(&mut self.confirmed, confirmed);
        let is_away = now.at > self.stalls_at || confirmed < applied.position;
        if has_moved {
            let large = (next.work - applied.work) / LARGE_RATE;
            self.stalls_at = now.at + STALL + large.min(LARGE_TIME_MAX);
        }
        self.is_behind = !is_away && lag >= max_lag / 10.0;
        if !self.is_behind {
            self.excused = if is_away { backlog } else { 0.0 };
            (self.window, self.apply_rate) = ((now.at, applied.work), None);
            return None;
        }
        if has_moved {
            self.measure(now.at, applied.work, max_lag);
        }
        self.excused = self.excused.min(backlog);
        let recent_rate = self.apply_rate.filter(|rate| *rate > 0.0)?;
        let rate = expected_rate.unwrap_or(recent_rate);
        if self.is_joining {
            self.excused = (self.excused - rate * elapsed / 2.0).max(0.0);
        }
        // The lag that a commit of this moment will have. The present lag would follow a limit only seconds later.
        let load = (backlog - self.excused) / rate / max_lag;
        if load < 1.0 / 3.0 || lag < max_lag / 5.0 {
            return None;
        }
        // It isn't catching up by itself.
        self.excused = (self.excused - rate * elapsed / 20.0).max(0.0);
        // Writers match its rate at 60 % of the greatest lag.
        let share = (1.0 + 1.85 * (0.6 - load)).max(0.1);
        Some(Limit {
            rate: rate * share + RATE_MIN,
            until: self.stalls_at,
            lag,
        })
    }

    /// Was the subscriber behind at the last note, and not stuck?
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    fn measure(&mut self, now: f64, applied: f64, max_lag: f64) {
        let (since, before) = self.window;
        if now - since >= (max_lag / 12.0).min(1.0) {
            let rate = (applied - before) / (now - since);
            self.apply_rate = Some(self.apply_rate.map_or(rate, |old| old + (rate - old) / 4.0));
            self.window = (now, applied);
        }
    }

    /// Adds a sample. Returns this node's state when it wrote `confirmed`, or else the oldest that is known, and the next sample.
    fn locate(&mut self, now: Sample, confirmed: u64) -> (Sample, Sample) {
        if self.samples.len() >= SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.samples.push_back(now);
        while self
            .samples
            .get(1)
            .is_some_and(|next| next.position <= confirmed)
        {
            self.samples.pop_front();
        }
        let first = self.samples.front().copied().unwrap_or(now);
        let Some(&next) = self.samples.get(1).filter(|_| first.position <= confirmed) else {
            return (first, first);
        };
        let part = (confirmed - first.position) as f64 / (next.position - first.position) as f64;
        let between = Sample {
            at: first.at + part * (next.at - first.at),
            position: confirmed,
            work: first.work + part * (next.work - first.work),
        };
        (between, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_LAG: f64 = 3.0;
    const TICK: f64 = 0.1;

    /// A unit of work is a byte of WAL.
    #[derive(Default)]
    struct Stream {
        follower: Follower,
        now: f64,
        written: f64,
        applied: f64,
        limit: Option<Limit>,
    }

    impl Stream {
        /// Returns the share of the demand that was written, and the greatest backlog in seconds.
        fn run(&mut self, seconds: u32, demand: f64, capacity: f64) -> (f64, f64) {
            let (before, mut worst) = (self.written, 0.0_f64);
            for _ in 0..seconds * 10 {
                self.now += TICK;
                self.applied = (self.applied + capacity * TICK).min(self.written);
                let limit = self.limit.filter(|limit| self.now < limit.until);
                self.written += limit.map_or(demand, |limit| limit.rate.min(demand)) * TICK;
                let sample = Sample {
                    at: self.now,
                    position: self.written as u64,
                    work: self.written,
                };
                self.limit = self
                    .follower
                    .note_applied(sample, self.applied as u64, None, MAX_LAG);
                worst = worst.max((self.written - self.applied) / capacity);
            }
            ((self.written - before) / demand / f64::from(seconds), worst)
        }
    }

    #[test]
    fn writers_get_the_rate_of_the_subscriber() {
        for capacity in [200.0, 5_000.0, 300_000.0] {
            let mut stream = Stream::default();
            assert!(stream.run(10, capacity * 0.9, capacity).0 > 0.999);
            let (share, lag) = stream.run(120, capacity * 3.0, capacity);
            assert!(
                share * 3.0 > 0.99 && lag < MAX_LAG,
                "{capacity}: {share}, {lag}"
            );
        }
    }

    #[test]
    fn a_subscriber_that_is_stuck_or_catches_up_slows_nobody() {
        let mut stream = Stream::default();
        stream.run(5, 1000.0, 1200.0);
        assert!(stream.run(600, 1000.0, 0.0).0 > 0.999);
        assert!(stream.run(600, 1000.0, 1200.0).0 > 0.999);
    }

    #[test]
    fn a_joiner_that_only_keeps_pace_catches_up() {
        let mut stream = Stream::default();
        stream.follower.is_joining = true;
        stream.run(80, 1000.0, 0.0);
        assert!(stream.run(180, 1000.0, 1000.0).0 > 0.45);
        assert!(stream.run(10, 1000.0, 1000.0).1 < MAX_LAG);
    }

    #[test]
    fn a_limit_ends_when_its_subscriber_stalls() {
        let mut stream = Stream::default();
        stream.run(20, 3000.0, 1000.0);
        stream.run(3, 3000.0, 0.0);
        assert!(stream.run(20, 3000.0, 0.0).0 > 0.999);
    }

    #[test]
    fn after_an_outage_the_lag_still_stops_growing() {
        let mut stream = Stream::default();
        stream.run(5, 500.0, 1000.0);
        stream.run(10, 2000.0, 0.0);
        assert!(stream.run(600, 2000.0, 1000.0).1 < 30.0);
        assert!(stream.run(60, 2000.0, 1000.0).1 < MAX_LAG);
    }
}
