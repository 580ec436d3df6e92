//! What is measured only for operators.

use parking_lot::Mutex;
use pgaa_core::status::Finding;
use pgaa_core::time::Mono;

#[derive(Default)]
pub struct HealthState {
    /// Why inbound edges are late.
    pub stalls: Mutex<Vec<Finding>>,
    /// The age of the oldest transaction of an application.
    pub oldest_transaction_ms: Mutex<Option<u64>>,
    /// When the metrics were last read.
    pub scraped: Mutex<Option<Mono>>,
}
