//! The consumers of logical slots.

use super::{Align, Page, Table, Tint, words};
use pgaa_core::observed::consumer::Consumer;

/// Writes a table with a row for each consumer, or nothing if there are none.
pub fn write_list(page: &mut Page, consumers: &[Consumer]) {
    if consumers.is_empty() {
        return;
    }
    page.heading(
        "CONSUMERS",
        "of logical slots; the sizes are this node's WAL",
    );
    let mut table = Table::new(&[
        ("SLOT", Align::Left),
        ("READS ON", Align::Left),
        ("LAST READ", Align::Right),
        ("LAG", Align::Right),
        ("RETAINED", Align::Right),
    ]);
    for consumer in consumers {
        let cells = [
            consumer.slot.clone(),
            consumer.served_by.clone().unwrap_or_default(),
            words::format_age(consumer.unread_ms),
            words::format_bytes(consumer.lag_bytes),
            words::format_bytes(consumer.retained_bytes),
        ];
        table.add_row(cells.map(|cell| (cell, Tint::Plain)).into());
    }
    table.write(page);
}
