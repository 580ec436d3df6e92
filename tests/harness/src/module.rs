//! Puts the server module's libraries beside a copy of the agent, where it looks for them.

use crate::cluster::built_agent;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;

/// Copies the libraries of the agent under test into `directory`. One that `PGAA_TEST_AGENT` names may have none.
pub fn ship(directory: &Path) -> Result<()> {
    ensure!(
        copy_libraries(&built_agent()?, directory)? > 0
            || std::env::var_os("PGAA_TEST_AGENT").is_some(),
        "the server module is missing: make module"
    );
    Ok(())
}

/// Copies those of any version of the agent, and returns their number.
pub fn copy_libraries(agent: &Path, directory: &Path) -> Result<usize> {
    let beside = agent.parent().context("the agent is in no directory")?;
    let packaged = fs::read_dir(beside.join("../lib/pgaa"))
        .into_iter()
        .flatten();
    let mut count = 0;
    for file in fs::read_dir(beside)?.chain(packaged) {
        let file = file?;
        if file
            .file_name()
            .to_string_lossy()
            .starts_with("pgaa-module-")
        {
            fs::copy(file.path(), directory.join(file.file_name()))?;
            count += 1;
        }
    }
    Ok(count)
}
