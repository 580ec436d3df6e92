//! Replicates the updates and deletes that pglogical can't: see `docs/design/row-changes.md`.

mod apply;
mod cache;
mod late;
mod message;
mod scan;
mod search;
mod send;
mod table;
mod write;

pub use apply::{apply_row_change, receive_row_change};
pub use cache::{install, key_index};
pub use late::{read_row, write_late_row};
pub use message::{RowText, decode, encode, text};
pub use send::send_row_change;
