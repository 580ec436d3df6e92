//! `config set`, `unset` and `edit`: every member that answers checks the new version, and then a majority decides.

use super::{REFUSED, ask_all};
use crate::config::mesh::{Edit, apply_edits};
use crate::config::{Loaded, Settings};
use crate::control::ActOutcome;
use crate::daemon::cluster::membership;
use crate::daemon::local::server_conf::blocking;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::ConfigContext;
use crate::peer::{ConfigureAsk, Refusal};
use crate::postgres::instance::{held, next_start};
use anyhow::{Context, bail, ensure};
use pgaa_core::mesh_config::{BYTES_MAX, MeshConfig};
use pgaa_core::roster::Roster;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;

pub(super) const NO_CLUSTER: &str =
    "this node is in no cluster yet: until then, its settings are in /etc/pgaa/agent.toml";

/// How often a change is derived again because another one has come first.
const TRIES_MAX: u32 = 10;

/// The releases whose agents would drop the settings.
const OUTDATED: [&str; 2] = ["0.1.", "0.2."];

/// The outcome has the difference as its text, and the new version as its JSON.
pub(super) async fn change(
    node: &Arc<ConfigContext>,
    edits: &[Edit],
    dry_run: bool,
) -> anyhow::Result<ActOutcome> {
    for _ in 0..TRIES_MAX {
        let roster = node.cluster.roster().context(NO_CLUSTER)?;
        let mut records = roster.all_records();
        if let Some(old) = records.find(|record| {
            OUTDATED
                .iter()
                .any(|it| record.versions.agent.starts_with(it))
        }) {
            bail!("upgrade pgaa-agent on {} first", old.name);
        }
        let next = apply_edits(&roster.config, &node.config.loaded().files, edits);
        ensure!(
            next.bytes() <= BYTES_MAX,
            "the mesh's settings can't have more than {} KiB",
            BYTES_MAX / 1024
        );
        let difference = roster.config.difference(&next).join("\n");
        if difference.is_empty() && is_newest(node, &roster).await {
            return Ok(ActOutcome::done(
                "the mesh's settings already have these values",
            ));
        }
        check_everywhere(node, &roster, &next).await?;
        if dry_run {
            return Ok(ActOutcome::done(difference));
        }
        let version = next.version;
        if membership::change_config(&node.for_cluster, next).await? {
            node.config.woken.notify_one();
            return Ok(ActOutcome::done(difference).with_json(version.into()));
        }
    }
    bail!("other changes of the settings are being decided; try again in a moment")
}

/// Does a majority confirm that this node has missed no change?
async fn is_newest(node: &Arc<ConfigContext>, roster: &Roster) -> bool {
    let answers = ask_all(node, &ConfigureAsk::State).await;
    let versions: Vec<u64> = answers
        .iter()
        .filter_map(|(it, _)| Some(it.applied.as_ref().ok()?.version))
        .collect();
    2 * versions.len() > answers.len() && versions.iter().all(|it| *it <= roster.config.version)
}

async fn check_everywhere(
    node: &Arc<ConfigContext>,
    roster: &Roster,
    next: &MeshConfig,
) -> anyhow::Result<()> {
    let answers = ask_all(node, &ConfigureAsk::Check(next.clone())).await;
    let mut refusals: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (member, _) in answers.iter().filter(|(_, is_refused)| *is_refused) {
        let why = member.applied.as_ref().err().map_or("", String::as_str);
        refusals.entry(why).or_default().push(&member.name);
    }
    let lines: Vec<String> = refusals
        .iter()
        .map(|(why, names)| format!("{}: {why}", names.join(", ")))
        .collect();
    ensure!(
        lines.is_empty(),
        "nothing was changed, because of\n{}",
        lines.join("\n")
    );
    let servers = || answers.iter().filter(|(it, _)| !roster.is_witness(it.node));
    if !servers().any(|(it, _)| it.applied.is_ok()) {
        let why = servers().find_map(|(it, _)| it.applied.as_ref().err());
        bail!(
            "nothing was changed: no node with PostgreSQL can check it: {}",
            why.map_or("", String::as_str)
        );
    }
    Ok(())
}

/// Could this node apply the version? What it refuses already is no reason against another change.
pub(super) async fn check(node: &AgentState, mesh: &MeshConfig) -> Result<(), Refusal> {
    let refused = |why: String| Refusal::new(REFUSED, &why);
    let current = node.config.loaded();
    let next = current
        .with_mesh(mesh)
        .map_err(|error| refused(error.to_string()))?;
    check_machine(&current.settings, &next).map_err(|error| refused(format!("{error:#}")))?;
    if node.settings.policy.is_witness
        || next.settings.postgres.parameters == current.settings.postgres.parameters
    {
        return Ok(());
    }
    let objection = blocking(node, move |current| {
        let (known, mut parameters) = (
            held::refused(current)?,
            next.settings.postgres.parameters.clone(),
        );
        parameters.retain(|name, value| {
            !known.contains_key(name) || current.postgres.parameters.get(name) != Some(value)
        });
        next_start::objection(&next.settings, &parameters)
    });
    match objection.await {
        Ok(objection) => objection.map_or(Ok(()), |why| Err(refused(why))),
        Err(error) => Err(Refusal::new("unable", &format!("{error:#}"))),
    }
}

/// What the new settings need of this machine.
fn check_machine(current: &Settings, loaded: &Loaded) -> anyhow::Result<()> {
    let (next, network) = (&loaded.settings, &current.network);
    let in_use = [network.http, network.probes].map(|it| it.map(|address| address.port()));
    for address in [next.network.http, next.network.probes]
        .into_iter()
        .flatten()
    {
        if !in_use.contains(&Some(address.port())) {
            TcpListener::bind(address).with_context(|| format!("{address} can't be bound"))?;
        }
    }
    let needs_key = next
        .backup
        .repository
        .as_ref()
        .is_some_and(|it| it.has_key());
    let has_key = loaded.mesh.files.contains_key("backup.key_file")
        || next.backup.key_files.iter().any(|it| it.exists());
    ensure!(
        has_key || !needs_key || next.backup == current.backup,
        "the repository needs its secret key: add backup.key_file=FILE, whose content all nodes get"
    );
    Ok(())
}
