//! Finds the agent that is meant, and the configuration that counts.

use super::args::Global;
use super::exit::CommandFailure;
use pgaa_base::config::{self, Loaded, MachineFacts, Merged, Sources};
use pgaa_network::control::client::{Client, Sockets};
use std::fmt::Display;
use std::io::Write;
use std::path::Path;

/// Where packages and units put the sockets.
const RUN_DIR: &str = "/run/pgaa";

/// Set in the environment when the program runs itself again as another user, so that no notice appears twice.
pub const NOTICES_PRINTED: &str = "PGAA_OLD_NAMES_REPORTED";

/// Prints a notice about the configuration on standard error.
pub fn print_notice(notice: &impl Display) {
    if std::env::var_os(NOTICES_PRINTED).is_none() {
        let _ = writeln!(std::io::stderr(), "pgaa-agent: {notice}");
    }
}

/// Does this command run in a node's container? That is known even if the configuration is wrong.
#[must_use]
pub fn is_container() -> bool {
    config::container_layer(Path::new(RUN_DIR)).exists()
}

/// The layers that the arguments choose.
#[must_use]
pub fn config_sources(global: &Global) -> Sources {
    let root = Path::new("/");
    let sources = match (&global.config, &global.config_dir) {
        (Some(file), _) => Sources::single(file),
        (None, Some(directory)) => Sources::layered(root, directory),
        (None, None) => Sources::of_machine(root),
    };
    sources.with_variables(std::env::vars_os())
}

/// The configuration that counts, checked. Old names in it are reported on standard error.
pub fn load_config(global: &Global) -> Result<Loaded, CommandFailure> {
    let sources = config_sources(global);
    let loaded = config::load(&sources, &MachineFacts::of_machine(&sources))?;
    for notice in loaded.merged.old_names() {
        print_notice(notice);
    }
    Ok(loaded)
}

/// Where to look for the agent. The configuration is read only when it was named, or when there
/// is no socket in the usual place: `status` shall not wait for files it doesn't need.
#[must_use]
pub fn agent_sockets(global: &Global) -> Sockets {
    if let Some(path) = &global.socket {
        return Sockets::One(path.clone());
    }
    let usual = Path::new(RUN_DIR);
    let named = global.config.is_some() || global.config_dir.is_some();
    if !named && (usual.join("agent.sock").exists() || usual.join("read.sock").exists()) {
        return Sockets::Directory(usual.to_owned());
    }
    // A configuration that is wrong elsewhere may still tell where the agent is.
    let (merged, _) = Merged::read_all(&config_sources(global));
    Sockets::Directory(
        merged
            .path("paths.run_dir")
            .unwrap_or_else(|| usual.to_owned()),
    )
}

/// Connects to the agent that is meant.
pub async fn connect_to_agent(global: &Global) -> Result<Client, CommandFailure> {
    Ok(Client::connect(&agent_sockets(global)).await?)
}
