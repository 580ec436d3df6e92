//! Chooses whether a scenario's servers take row locks across nodes.
//!
//! Most scenarios provoke conflicts on a whole network, which the locks prevent. So their servers have `pgaa.row_locks = off`, unless
//! the scenario runs [`with_row_locks`], or `PGAA_TEST_ROW_LOCKS` is set.

use std::cell::Cell;

thread_local! {
    static ARE_ON: Cell<bool> = const { Cell::new(false) };
}

/// Runs a scenario whose servers have the product's default.
pub fn with_row_locks<T>(scenario: impl FnOnce() -> T) -> T {
    let before = ARE_ON.replace(true);
    let outcome = scenario();
    ARE_ON.set(before);
    outcome
}

pub(crate) fn are_on() -> bool {
    ARE_ON.get() || std::env::var_os("PGAA_TEST_ROW_LOCKS").is_some()
}
