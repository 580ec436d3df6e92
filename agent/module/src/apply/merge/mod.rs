//! Merges concurrent changes of a row, where comments ask for that: see `docs/design/merge.md`.

mod apply;
mod constraints;

pub use crate::rows::merge::rules_of;
pub use apply::{Change, Merger};
