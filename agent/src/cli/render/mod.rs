//! Reports as text for people: tables that fit the terminal, colour only where it is wanted.
//!
//! Renders what it is handed and decides nothing. Text from other machines passes
//! [`Page::sanitize`], so that no peer can send escape sequences to an operator's terminal.

pub mod backup;
pub mod clock;
pub mod conflicts;
mod consumers;
pub mod locks;
pub mod lost;
pub mod members;
mod orphans;
pub mod outcome;
mod page;
pub mod proof;
pub mod status;
mod structure;
mod table;
pub mod topology;
mod unreplicated;
pub mod verify;

pub use page::{Page, Tint};
pub use pgaa_base::words;
pub use pgaa_base::words::sanitize_text;
pub use table::{Align, Table};

#[cfg(test)]
mod tests;
