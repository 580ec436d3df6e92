//! `config set`, `unset`, `edit` and `reload`. Each returns when the nodes have applied the change.

use super::{call_agent, fetch_states, print_sanitized};
use crate::cli::args::Global;
use crate::cli::exit::{CommandFailure, Exit};
use crate::cli::reading::parse_report;
use crate::cli::session::connect_to_agent;
use crate::cli::terminal::print_text;
use anyhow::Context;
use pgaa_base::config::mesh::{self, Edit};
use pgaa_network::control::{ConfigAct, MemberConfig};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The agents restart one after the other for some settings.
const APPLIED_MAX: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(150);
const POLL_MAX: Duration = Duration::from_secs(1);

fn configuration_error(text: String) -> CommandFailure {
    CommandFailure::new(Exit::Configuration, text)
}

pub(super) async fn run_set(
    global: &Global,
    mut assignments: Vec<String>,
    dry_run: bool,
) -> Result<Exit, CommandFailure> {
    if let [name, value] = &assignments[..]
        && !name.contains('=')
    {
        assignments = vec![format!("{name}={value}")];
    }
    let edits: Result<_, _> = assignments
        .iter()
        .map(|it| mesh::parse_assignment(it))
        .collect();
    submit_change(global, edits.map_err(configuration_error)?, dry_run).await
}

pub(super) async fn run_unset(
    global: &Global,
    names: &[String],
    dry_run: bool,
) -> Result<Exit, CommandFailure> {
    let edits: Result<_, _> = names
        .iter()
        .map(|it| mesh::parse_name(it).map(Edit::Unset))
        .collect();
    submit_change(global, edits.map_err(configuration_error)?, dry_run).await
}

pub(super) async fn run_edit(global: &Global, yes: bool) -> Result<Exit, CommandFailure> {
    let original = call_agent(global, ConfigAct::Document).await?.text;
    let file = tempfile::Builder::new()
        .prefix("pgaa-config-")
        .suffix(".toml")
        .tempfile();
    let path = file
        .context("no temporary file can be created")?
        .into_temp_path();
    fs::write(&path, &original)?;
    run_editor(&path)?;
    let changed = async {
        let edits = mesh::edits_of_document(&path, &original, &fs::read_to_string(&path)?)?;
        if !yes && !edits.is_empty() && io::stdin().is_terminal() {
            submit_change(global, edits.clone(), true).await?;
            confirm_apply()?;
        }
        submit_change(global, edits, false).await
    };
    changed
        .await
        .map_err(|failure: CommandFailure| match path.keep() {
            Ok(kept) => CommandFailure::new(
                failure.exit,
                format!("{}\nYour text is in {}", failure.text, kept.display()),
            ),
            Err(_) => failure,
        })
}

fn run_editor(path: &Path) -> anyhow::Result<()> {
    let named = ["VISUAL", "EDITOR"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok().filter(|it| !it.is_empty()));
    let editor = named.unwrap_or_else(|| "editor".to_owned());
    // As in git, the variable is a command for the shell.
    let status = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(path)
        .status()?;
    anyhow::ensure!(
        status.success(),
        "nothing was changed: {editor} ended with {status}; set EDITOR to use another editor"
    );
    Ok(())
}

fn confirm_apply() -> Result<(), CommandFailure> {
    print_text("Apply this on all nodes? [y/N] ")?;
    io::Write::flush(&mut io::stdout())?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    match line.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CommandFailure::new(Exit::Degraded, "nothing was changed")),
    }
}

fn has_version(member: &MemberConfig, version: u64) -> bool {
    let applied = member.applied.as_ref();
    applied.is_ok_and(|it| it.version >= version)
}

/// The member's name, and what its change of `[writes]` waits for. `None` also if its server is down: the member makes the change when the
/// server is back.
fn pending_writes(member: &MemberConfig) -> Option<(String, String)> {
    let applied = member.applied.as_ref().ok();
    let applied = applied.filter(|it| it.audit_error.is_none())?;
    Some((member.name.clone(), applied.writes_pending.clone()?))
}

/// Returns the members' states when those that are up have applied this version, or have had their time.
pub(super) async fn await_version(global: &Global, version: u64) -> Vec<MemberConfig> {
    let is_awaited =
        |it: &MemberConfig| it.is_up && !has_version(it, version) || pending_writes(it).is_some();
    let mut members = Vec::new();
    let applied = async {
        let mut pause = POLL;
        while members.is_empty() || members.iter().any(is_awaited) {
            // Back off, because each poll makes all servers read their settings.
            sleep(pause).await;
            pause = POLL_MAX.min(pause + pause / 10);
            // This node's agent may be restarting.
            members = fetch_states(global).await.unwrap_or_default();
        }
    };
    let _ = timeout(APPLIED_MAX, applied).await;
    members
}

async fn submit_change(
    global: &Global,
    edits: Vec<Edit>,
    dry_run: bool,
) -> Result<Exit, CommandFailure> {
    let outcome = call_agent(global, ConfigAct::Change { edits, dry_run }).await?;
    print_sanitized(&outcome.text)?;
    let Some(version) = outcome.json.as_u64() else {
        return Ok(Exit::Ok);
    };
    let members = await_version(global, version).await;
    let (done, absent): (Vec<MemberConfig>, _) =
        members.into_iter().partition(|it| has_version(it, version));
    let names = |all: &[MemberConfig]| {
        all.iter()
            .map(|it| it.name.clone())
            .collect::<Vec<_>>()
            .join(", ")
    };
    print_sanitized(&format!(
        "version {version} of the mesh's settings has reached {}",
        names(&done)
    ))?;
    if !absent.is_empty() {
        print_sanitized(&format!("{} will get it later", names(&absent)))?;
    }
    let exit = report_effects(&done, "cluster")?;
    match done.iter().find_map(pending_writes) {
        None => Ok(exit),
        Some((name, why)) => Err(CommandFailure::new(
            Exit::Degraded,
            crate::cli::acting::sanitize_lines(&format!(
                "the change of [writes] is not complete on {name}: {why}\nIt continues: see pgaa-agent status"
            )),
        )),
    }
}

/// Names the restart that is due, and fails if a setting has no effect somewhere.
fn report_effects(members: &[MemberConfig], scope: &str) -> Result<Exit, CommandFailure> {
    let applied = || {
        members
            .iter()
            .filter_map(|it| Some((&it.name, it.applied.as_ref().ok()?)))
    };
    let pending: BTreeSet<&str> = applied()
        .flat_map(|(_, it)| &it.restart_pending)
        .map(String::as_str)
        .collect();
    if !pending.is_empty() {
        let names = Vec::from_iter(pending).join(", ");
        print_sanitized(&format!(
            "PostgreSQL must be restarted for {names}: pgaa-agent {scope} restart"
        ))?;
    }
    for (name, why) in applied().filter_map(|(name, it)| Some((name, it.audit_error.as_ref()?))) {
        print_sanitized(&format!(
            "{name} may need a restart, but can't be checked: {why}"
        ))?;
    }
    let problems = applied().flat_map(|(name, it)| {
        it.problems
            .iter()
            .map(move |problem| format!("{name}: {problem}"))
    });
    let problems: Vec<String> = problems.collect();
    if problems.is_empty() {
        Ok(Exit::Ok)
    } else {
        Err(CommandFailure::new(
            Exit::Degraded,
            crate::cli::acting::sanitize_lines(&problems.join("\n")),
        ))
    }
}

pub(super) async fn run_reload(global: &Global) -> Result<Exit, CommandFailure> {
    let report = async || parse_report(&connect_to_agent(global).await?.status().await?);
    let before = report().await?;
    let outcome = call_agent(global, ConfigAct::Reload).await?;
    let is_new = |generation: u64| outcome.json != true || generation > before.node.generation;
    let restarted = async {
        while !report().await.is_ok_and(|it| is_new(it.node.generation)) {
            sleep(POLL).await;
        }
    };
    timeout(APPLIED_MAX, restarted)
        .await
        .context("the agent has not come back: journalctl -u pgaa-agent")?;
    let mut own = fetch_states(global).await?;
    own.retain(|it| it.node == before.answered_by.node);
    report_effects(&own, "node")?;
    print_sanitized(&outcome.text)?;
    Ok(Exit::Ok)
}
