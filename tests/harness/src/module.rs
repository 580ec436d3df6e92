//! Puts the server module's libraries beside a copy of the agent, where it looks for them.

use crate::cluster::built_agent;
use anyhow::{Context, Result, ensure};
use pgaa_agent::postgres::instance::library::shipped_with;
use std::fs;
use std::path::Path;

/// Copies the libraries of the agent under test into `directory`. One that `PGAA_TEST_AGENT` names may have none.
pub fn ship(directory: &Path) -> Result<()> {
    let libraries = shipped_with(&built_agent()?);
    ensure!(
        !libraries.is_empty() || std::env::var_os("PGAA_TEST_AGENT").is_some(),
        "the server module is missing: make module"
    );
    for library in libraries {
        fs::copy(
            &library,
            directory.join(library.file_name().context("no file name")?),
        )?;
    }
    Ok(())
}
