//! The numbers of heartbeats. Each grows by one from the last. An agent begins a new series, from a much higher round
//! number, after it has first observed its slots, and whenever one was dropped or recreated. Its record names the
//! series. Who hears a heartbeat of a series that the record it knows does not tell of, knows an old record: the slot
//! that it reads may be another one by now, and what comes through it hides a gap.
//!
//! Must not know how a heartbeat travels, or how one of an unannounced series is treated.

/// The size of a series: enough for one heartbeat a second for 136 years.
const SERIES_BITS: u32 = 32;

/// Later series share the numbers of this one: a number is an `int8` in the database.
const SERIES_MAX: u64 = (1 << 31) - 2;

/// The number above which the heartbeats of a series lie.
#[must_use]
pub fn series_floor(series: u64) -> u64 {
    series.min(SERIES_MAX) << SERIES_BITS
}

/// The series that a heartbeat belongs to; 0 for those of agents that numbered them from 1.
#[must_use]
pub fn series_of(number: u64) -> u64 {
    number >> SERIES_BITS
}

#[cfg(test)]
mod tests {
    use super::{series_floor, series_of};

    #[test]
    fn each_series_lies_above_the_one_before() {
        assert_eq!(series_of(1_234), 0);
        assert_eq!(series_of(series_floor(3)), 3);
        assert_eq!(series_of(series_floor(3) + 1_000_000), 3);
        assert!(series_floor(4) > series_floor(3) + u64::from(u32::MAX));
        // A damaged row may claim anything: there is room above it all the same.
        assert!(series_floor(u64::MAX) < i64::MAX.unsigned_abs() - u64::from(u32::MAX));
    }
}
