//! Finds out which kinds of transactions take a subscriber's time: see `docs/design/flow-control.md`. Knows nothing of PostgreSQL.
//!
//! Like a sampling profiler, it charges the time since the last sample to the transaction that the subscriber is applying.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Samples lose their weight with this time constant, seconds.
const MEMORY: f64 = 5.0;

/// A kind gets a weight of its own when it has taken so long, which one or two samples don't show.
const TIME_MIN: f64 = 0.25;

/// All other kinds count as having taken so much more at the average cost. So few samples change little.
const PRIOR_TIME: f64 = 0.05;

/// Further kinds count as one.
const KINDS_MAX: usize = 1024;

/// The maximum number of tracked commits in the backlog.
const UPCOMING_MAX: usize = 1 << 16;

/// A kind that costs less than this part of the average isn't the cause of the lag, and is never delayed.
const HARMLESS: f64 = 0.5;

/// Stands for the set of tables that a transaction has written.
pub type Kind = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Commit {
    /// The end of its record.
    pub end: u64,
    pub kind: Kind,
    pub work: u64,
}

#[derive(Default, Clone, Copy)]
struct Usage {
    time: f64,
    work: f64,
}

/// The cost of a unit of work.
#[derive(Debug)]
pub struct Weights {
    /// The work per second at which the subscriber will apply its backlog. The weights are relative to that.
    pub rate: f64,
    /// The kinds of transactions, the most expensive first.
    pub kinds: Vec<(Kind, f64)>,
    pub others: f64,
}

#[derive(Default)]
pub struct Costs {
    upcoming: BinaryHeap<Reverse<Commit>>,
    /// The first one that the subscriber hasn't applied.
    current: Option<Commit>,
    /// Commits before this position are missing from the log.
    unknown_until: u64,
    usage: BTreeMap<Kind, Usage>,
}

impl Costs {
    /// The log has dropped commits before this position.
    pub fn note_gap(&mut self, end: u64) {
        self.unknown_until = end;
    }

    /// Notes that the subscriber has applied the WAL up to `confirmed`. `log` continues where the last call has left it.
    pub fn note_applied(
        &mut self,
        elapsed: f64,
        confirmed: u64,
        mut log: impl Iterator<Item = Commit>,
    ) {
        let decay = (-elapsed / MEMORY).exp();
        self.usage.retain(|_, usage| {
            (usage.time, usage.work) = (usage.time * decay, usage.work * decay);
            usage.work > 0.01 || usage.time > 0.01
        });
        loop {
            // Sessions log their commits only roughly in the order of the WAL.
            let room = UPCOMING_MAX - self.upcoming.len();
            self.upcoming.extend(log.by_ref().take(room).map(Reverse));
            if self.current.is_some_and(|it| it.end > confirmed) {
                break;
            }
            self.current = self.upcoming.pop().map(|it| it.0);
            let Some(next) = self.current else {
                return;
            };
            self.usage_of(next.kind).work += next.work as f64;
        }
        if let Some(current) = self.current.filter(|_| confirmed >= self.unknown_until) {
            self.usage_of(current.kind).time += elapsed;
        }
    }

    /// Call it while the subscriber keeps up. Its samples then show only what was committed last.
    pub fn forget(&mut self) {
        self.usage.clear();
    }

    fn usage_of(&mut self, kind: Kind) -> &mut Usage {
        let has_room = self.usage.len() < KINDS_MAX || self.usage.contains_key(&kind);
        self.usage
            .entry(if has_room { kind } else { 0 })
            .or_default()
    }

    /// Names up to `count` kinds. `None` without a sample.
    pub fn weights(&self, count: usize) -> Option<Weights> {
        let mut all: Vec<(Kind, Usage)> = self.usage.iter().map(|(k, it)| (*k, *it)).collect();
        all.sort_by(|one, other| other.1.time.total_cmp(&one.1.time));
        let sum = |some: &[(Kind, Usage)]| {
            let add = |(time, work), (_, it): &(Kind, Usage)| (time + it.time, work + it.work);
            some.iter().fold((0.0, 0.0), add)
        };
        let (time, work) = sum(&all);
        let average = (time > 0.0 && work > 0.0).then(|| time / work)?;
        let named = all.partition_point(|it| it.1.time >= TIME_MIN).min(count);
        let (time, work) = sum(&all[named..]);
        let others = (time + PRIOR_TIME) / (work + PRIOR_TIME / average);
        let kinds = all[..named]
            .iter()
            .map(|(kind, it)| (*kind, it.time / it.work));
        let kinds: Vec<(Kind, f64)> = kinds.collect();
        let rate = self.backlog_rate(|kind| {
            let own = kinds.iter().find(|it| it.0 == kind);
            own.map_or(others, |it| it.1)
        })?;
        let weight = |price: f64| {
            if price < HARMLESS * average {
                0.0
            } else {
                price * rate
            }
        };
        Some(Weights {
            rate,
            kinds: kinds.iter().map(|it| (it.0, weight(it.1))).collect(),
            others: weight(others),
        })
    }

    /// `price` gives the seconds for a unit of a kind's work. `None` without a backlog.
    fn backlog_rate(&self, price: impl Fn(Kind) -> f64) -> Option<f64> {
        let backlog = self.upcoming.iter().map(|it| it.0).chain(self.current);
        let add = |(time, work), it: Commit| {
            (
                time + price(it.kind) * it.work as f64,
                work + it.work as f64,
            )
        };
        let (time, work) = backlog.fold((0.0, 0.0), add);
        (time > 0.0).then(|| work / time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The subscriber applies these kinds in turn for a minute, each with its work and in its time.
    fn weights(pattern: &[(Kind, u64, f64)]) -> (BTreeMap<Kind, f64>, f64) {
        let turns = || (1..).zip(pattern.iter().cycle());
        let mut log = turns().map(|(end, &(kind, work, _))| Commit { end, kind, work });
        let (mut costs, mut now, mut sampled) = (Costs::default(), 0.0, 0.0);
        for (end, (_, _, time)) in turns() {
            now += time;
            while sampled + 0.1 < now {
                sampled += 0.1;
                costs.note_applied(0.1, end - 1, &mut log);
            }
            if now > 60.0 {
                break;
            }
        }
        let weights = costs.weights(8);
        weights.map_or_else(Default::default, |it| {
            (it.kinds.into_iter().collect(), it.others)
        })
    }

    #[test]
    fn a_lock_wait_is_charged_to_its_own_kind() {
        let mut pattern = vec![(1, 3, 0.000_05); 20];
        pattern.push((2, 2, 0.3));
        let (kinds, others) = weights(&pattern);
        assert!((25.0..35.0).contains(&kinds[&2]), "{kinds:?}");
        assert!(kinds.len() == 1 && others == 0.0, "{kinds:?}, {others}");
    }

    #[test]
    fn kinds_of_equal_cost_have_equal_weights() {
        let (kinds, _) = weights(&[(1, 10, 0.0071), (2, 30, 0.0213)]);
        assert!(
            kinds.len() == 2 && kinds.values().all(|it| (0.7..1.4).contains(it)),
            "{kinds:?}"
        );
    }

    #[test]
    fn nothing_is_charged_within_a_gap() {
        let (mut costs, end) = (Costs::default(), 1000);
        costs.note_gap(end);
        costs.note_applied(
            1.0,
            10,
            [Commit {
                end,
                kind: 1,
                work: 1,
            }]
            .into_iter(),
        );
        assert!(costs.weights(8).is_none());
    }
}
