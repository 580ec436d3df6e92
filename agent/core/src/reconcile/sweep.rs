//! Decides how often the agent reads the whole schema although the server has announced no change.

use std::time::Duration;

/// The number of tables up to which a sweep has its shortest period.
const TABLES_PER_PERIOD: usize = 200;

/// Grows with the schema, so that the cost of sweeps doesn't.
#[must_use]
pub fn sweep_period(shortest: Duration, tables: usize) -> Duration {
    shortest.saturating_mul(
        u32::try_from(tables.div_ceil(TABLES_PER_PERIOD))
            .unwrap_or(u32::MAX)
            .max(1),
    )
}
