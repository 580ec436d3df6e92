//! Slows polling down on an overloaded machine, where it would take the processors from the work that it waits for.

use std::time::Duration;

/// The pause between two polls, as a multiple of an observation's duration.
const PAUSE_FACTOR: u32 = 10;

const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The durations of the last observations. One slow observation doesn't show overload, because a schema change causes that too.
#[derive(Debug, Default)]
pub struct ObservationDurations([Duration; 3]);

impl ObservationDurations {
    /// Notes an observation's duration.
    pub fn note(&mut self, duration: Duration) {
        self.0 = [duration, self.0[0], self.0[1]];
    }

    /// The last observation's duration.
    #[must_use]
    pub fn last(&self) -> Duration {
        self.0[0]
    }

    /// The least pause between two polls of tables.
    #[must_use]
    pub fn poll_pause(&self) -> Duration {
        let shortest = self.0.into_iter().min().unwrap_or_default();
        PAUSE_MAX.min(shortest * PAUSE_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_slowness_lengthens_the_pause() {
        let mut times = ObservationDurations::default();
        let pauses = [5, 5, 5, 3000, 200, 300, 900, 900, 900, 5].map(|ms| {
            times.note(Duration::from_millis(ms));
            times.poll_pause().as_millis()
        });
        assert_eq!(pauses, [0, 0, 50, 50, 50, 2000, 2000, 3000, 4000, 50]);
    }
}
