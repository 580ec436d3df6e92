//! The metrics of users' logical slots.

use super::{Scrape, to_labels};
use pgaa_core::observed::consumer::Consumer;

pub(super) fn consumer_metrics(text: &mut Scrape, consumers: &[Consumer]) {
    let samples = |value: fn(&Consumer) -> f64| -> Vec<_> {
        let sample = |it: &Consumer| (to_labels(&[("slot", &it.slot)]), value(it));
        consumers.iter().map(sample).collect()
    };
    text.metric(
        "consumer_lag_bytes",
        "This node's WAL that the slot's consumer has yet to confirm.",
        &samples(|it| it.lag_bytes as f64),
    );
    text.metric(
        "consumer_retained_bytes",
        "WAL retained here for this slot.",
        &samples(|it| it.retained_bytes as f64),
    );
    text.metric(
        "consumer_unread_seconds",
        "The time since the slot was last read on any node.",
        &samples(|it| it.unread_ms as f64 / 1e3),
    );
}
