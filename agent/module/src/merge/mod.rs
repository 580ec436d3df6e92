//! Merges concurrent changes of a row, where comments ask for that: see `docs/design/merge.md`.

mod amount;
mod apply;
mod constraints;
mod rules;
mod send;
mod state;
mod store;

pub use apply::{Change, Merger};
pub use rules::{Rules, rules};
pub use send::parts;
