//! Replicates the updates and deletes that pglogical can't: see `docs/design/row-changes.md`.

mod apply;
mod cache;
mod late;
mod merged;
mod message;
mod scan;
mod search;
mod send;
mod table;
mod write;

pub use apply::{apply_row_change, receive_row_change};
pub use cache::{MERGE_RULES, cached, install, key_index};
pub use late::{read_row, write_late_row};
pub use message::{RowText, decode, encode, text};
pub use scan::lock_row;
pub use send::{emit_change, send_row_change};
pub use table::{Column, Table, Values, value_in};
pub use write::{as_owner, write, write_unchecked};
