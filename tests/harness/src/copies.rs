//! Chooses whether a scenario's commits wait for the default copy in their site.
//!
//! Most scenarios make commits that no other node has. So their agents get `durability.copies = 1`, unless their files mention
//! copies, or `PGAA_TEST_DEFAULT_COPIES` is set. Booted machines always have the default.

use std::fs;
use std::path::Path;

/// A scenario adds this line to an agent's file to get the product's default.
pub const DEFAULT_COPIES: &str = "# The default number of copies.\n";

pub(crate) fn environment(config_file: &Path) -> Option<(&'static str, &'static str)> {
    let is_mentioned = fs::read_to_string(config_file).is_ok_and(|it| it.contains("copies"));
    let keeps_default = is_mentioned || std::env::var_os("PGAA_TEST_DEFAULT_COPIES").is_some();
    (!keeps_default).then_some(("PGAA_DURABILITY__COPIES", "1"))
}
