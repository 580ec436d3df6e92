//! The rules and states of merged tables: see `docs/design/merge.md`. `apply/merge` merges the changes that arrive.

pub mod amount;
mod rules;
mod send;
pub mod state;
pub mod store;

pub use rules::{Rules, rules_of};
pub use send::record_parts;
