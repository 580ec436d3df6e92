//! A deadline detects silence, and never bounds work: see `docs/design/deadlines.md`.
//!
//! A wait that can see progress uses [`Silence`]. Work that can't show any gets more time at each retry, by [`Patience`].

use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// So many expiries in a row are a finding.
const REPORTED_EXPIRIES: u32 = 3;

/// Work that isn't retried within this time is no longer wanted.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Why something isn't done, although nothing is wrong with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// The other side answers, and is still at work.
    Slow,
    /// A lease or deadline has passed.
    Expired,
    /// The other side doesn't answer.
    Gone,
}

/// How often a deadline has been doubled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Patience(u32);

impl Patience {
    /// A minute becomes an hour.
    pub const MAX: Patience = Patience(6);

    /// At most [`Patience::MAX`].
    #[must_use]
    pub fn from_doublings(doublings: u32) -> Patience {
        Patience(doublings).min(Patience::MAX)
    }

    /// For messages between nodes.
    #[must_use]
    pub fn doublings(self) -> u32 {
        self.0
    }

    /// The deadline, if that of the first attempt is `first`.
    #[must_use]
    pub fn limit(self, first: Duration) -> Duration {
        first.saturating_mul(1 << self.0)
    }

    /// The next attempt gets twice the time.
    pub fn note_expiry(&mut self) {
        *self = Patience::from_doublings(self.0 + 1);
    }

    /// Halves the deadline if that would have been ample.
    pub fn note_success(&mut self, first: Duration, took: Duration) {
        self.0 = self.0.saturating_sub((took < self.limit(first) / 4).into());
    }
}

/// A delay that doubles with each retry.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    /// The delay before the first retry.
    pub min: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Backoff {
    /// The delay that follows so many earlier retries.
    #[must_use]
    pub fn after(self, retries: u32) -> Duration {
        self.min
            .saturating_mul(2_u32.saturating_pow(retries))
            .min(self.max)
    }
}

/// Measures for how long a mark of progress has stood still.
#[derive(Debug)]
pub struct Silence<T> {
    last: Option<(T, Mono)>,
    length: Duration,
}

impl<T> Default for Silence<T> {
    fn default() -> Self {
        Silence {
            last: None,
            length: Duration::ZERO,
        }
    }
}

impl<T: PartialEq> Silence<T> {
    /// Returns the silence so far. Time during which the other side `is_busy`, such as with one large transaction, doesn't count.
    pub fn observe(&mut self, mark: T, is_busy: bool, now: Mono) -> Duration {
        self.length = match &self.last {
            Some((last, _)) if *last == mark && is_busy => self.length,
            Some((last, at)) if *last == mark => self.length + now.since(*at),
            Some(_) | None => Duration::ZERO,
        };
        self.last = Some((mark, now));
        self.length
    }
}

#[derive(Debug, Default)]
struct Overrun {
    patience: Patience,
    /// Since the last success.
    expiries: u32,
    limit: Duration,
    at: Mono,
}

/// The kinds of work that have needed more time than usual, by their names.
#[derive(Debug, Default)]
pub struct Deadlines(BTreeMap<&'static str, Overrun>);

impl Deadlines {
    /// For the next attempt.
    #[must_use]
    pub fn patience(&self, work: &str) -> Patience {
        self.0.get(work).map(|it| it.patience).unwrap_or_default()
    }

    /// An attempt with this patience has expired. Concurrent attempts count once.
    pub fn note_expiry(
        &mut self,
        work: &'static str,
        (first, mut patience): (Duration, Patience),
        now: Mono,
    ) {
        let overrun = self.0.entry(work).or_default();
        if patience >= overrun.patience {
            patience.note_expiry();
            *overrun = Overrun {
                patience,
                expiries: overrun.expiries + 1,
                limit: patience.limit(first),
                at: now,
            };
        }
    }

    /// An attempt has ended in time. Less work of the same name, such as the batch before the large one, doesn't take away what a
    /// retry needs.
    pub fn note_success(&mut self, work: &str, (first, took): (Duration, Duration), now: Mono) {
        if let Some(overrun) = self.0.get_mut(work) {
            overrun.expiries = 0;
            if took > first {
                overrun.at = now;
            } else if now.since(overrun.at) > overrun.limit + RETRY_MAX {
                overrun.patience.note_success(first, took);
            }
        }
    }

    /// One for each kind of work that keeps expiring.
    #[must_use]
    pub fn findings(&self, now: Mono) -> Vec<Finding> {
        let repeated = self.0.iter().filter(|(_, it)| {
            it.expiries >= REPORTED_EXPIRIES && now.since(it.at) < it.limit + RETRY_MAX
        });
        let finding = |(work, it): (&&str, &Overrun)| Finding {
            severity: Health::Degraded,
            code: FindingCode::DeadlineExpired.into(),
            text: format!(
                "the step \"{work}\" has timed out {} times in a row; the next attempt gets {} s",
                it.expiries,
                it.limit.as_secs()
            ),
            command: "look for an overloaded node or a long transaction in pg_stat_activity"
                .to_owned(),
            subject: Subject::default(),
        };
        repeated.map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backoff_doubles_up_to_its_maximum() {
        let backoff = Backoff {
            min: Duration::from_secs(2),
            max: Duration::from_secs(9),
        };
        let delays = [0, 1, 2, 3, u32::MAX].map(|retries| backoff.after(retries).as_secs());
        assert_eq!(delays, [2, 4, 8, 9, 9]);
    }

    const FIRST: Duration = Duration::from_secs(5);

    #[test]
    fn long_work_gets_its_time_and_is_reported_meanwhile() {
        let (mut deadlines, mut reported) = (Deadlines::default(), Vec::new());
        while deadlines.patience("scan").limit(FIRST) < Duration::from_secs(70) {
            let patience = deadlines.patience("scan");
            (0..2).for_each(|_| deadlines.note_expiry("scan", (FIRST, patience), Mono(0)));
            reported.push(deadlines.findings(Mono(0)).len());
        }
        assert_eq!(reported, [0, 0, 1, 1]);
        let finding = &deadlines.findings(Mono(0))[0];
        assert_eq!(finding.code, "deadline_expired");
        assert!(
            finding
                .text
                .contains("4 times in a row; the next attempt gets 80 s")
        );
        let limits = [1_000, 200_000, 200_000].map(|at| {
            deadlines.note_success("scan", (FIRST, Duration::ZERO), Mono(at));
            deadlines.patience("scan").limit(FIRST).as_secs()
        });
        assert_eq!(
            (limits, deadlines.findings(Mono(0))),
            ([80, 40, 20], Vec::new())
        );
    }

    #[test]
    fn neither_progress_nor_a_large_transaction_is_silence() {
        let mut silence = Silence::default();
        let story = [
            (1, false, 0),
            (1, false, 2),
            (1, true, 900),
            (1, false, 901),
            (2, false, 905),
        ];
        assert_eq!(
            story.map(|(mark, is_busy, at)| silence
                .observe(mark, is_busy, Mono(at * 1000))
                .as_secs()),
            [0, 2, 2, 3, 0]
        );
    }
}
