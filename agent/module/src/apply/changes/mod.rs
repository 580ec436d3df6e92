//! Replicates the updates and deletes that pglogical can't: see `docs/design/row-changes.md`.

mod apply;
mod late;
mod merged;
mod write;

pub use apply::{apply_row_change, receive_row_change};
pub use late::{read_row, write_late_row};
pub use write::{as_owner, write, write_unchecked};
