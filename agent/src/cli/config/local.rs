//! `config check` and `config show`, which need no agent.

use crate::cli::args::Global;
use crate::cli::exit::{CommandFailure, Exit};
use crate::cli::session;
use crate::cli::terminal::print_text;
use pgaa_base::config::{self, Loaded, Merged};
use pgaa_postgres::instance::next_start::parameter_objection;
use pgaa_postgres::instance::owner_password::Verifier;
use std::io::Write;

pub(super) fn run_check(global: &Global) -> Result<Exit, CommandFailure> {
    let Loaded {
        settings,
        mut warnings,
        ..
    } = session::load_config(global)?;
    // Without a data directory, or without the right to read it, PostgreSQL can't be asked.
    if let Ok(Some(why)) = parameter_objection(&settings, &settings.postgres.parameters) {
        return Err(CommandFailure::new(
            Exit::Configuration,
            format!("[parameters]: {why}"),
        ));
    }
    let is_member = settings.paths.state_dir.join("roster.json").exists();
    warnings.extend(config::token_warning(&settings).filter(|_| !is_member));
    for warning in &warnings {
        print_text(&format!("warning: {warning}\n"))?;
    }
    if let Err(error) = Verifier::configured(&settings.postgres) {
        print_text(&format!("warning: postgres.owner_password_file: {error}\n"))?;
    }
    if let Err(error) = Verifier::read_site_passwords(&settings.postgres) {
        print_text(&format!("warning: {error}\n"))?;
    }
    let cluster = &settings.policy.cluster_name;
    print_text(&format!(
        "the configuration is right: node {} of cluster {cluster}, database {}\n",
        settings.node.name, settings.policy.database
    ))?;
    Ok(Exit::Ok)
}

/// Shows what counts even where it is wrong, and says on standard error what is wrong.
pub(super) fn run_show(global: &Global, origin: bool) -> Result<Exit, CommandFailure> {
    let (files, mut problems) = Merged::read_all(&session::config_sources(global));
    let mut warnings = Vec::new();
    let mesh = config::applied_mesh(&files, &mut problems, &mut warnings);
    print_text(&config::show_effective(
        &files.with_mesh(&mesh, &mut problems),
        origin,
    ))?;
    for warning in warnings {
        let _ = writeln!(std::io::stderr(), "pgaa-agent: {warning}");
    }
    session::load_config(global).map(|_| Exit::Ok)
}
