//! `config set`, `unset` and `edit`: every member that answers checks the new version, and then a majority decides.

use super::request_all;
use crate::cluster::membership;
use crate::state::context::ConfigContext;
use anyhow::{Context, bail, ensure};
use pgaa_base::config::mesh::{Edit, apply_edits, describe_difference};
use pgaa_base::config::{Settings, WriteSettings};
use pgaa_core::cluster::membership::membership_voters;
use pgaa_core::cluster::mesh_config::{BYTES_MAX, MeshConfig};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::quorum::is_majority;
use pgaa_network::control::ActOutcome;
use pgaa_network::peer::ConfigRequest;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const NO_CLUSTER: &str =
    "this node is in no cluster yet: until then, its settings are in /etc/pgaa/agent.toml";

/// How often a change is derived again because another one has come first.
const TRIES_MAX: u32 = 10;

/// The outcome has the difference as its text, and the new version as its JSON.
pub(super) async fn apply_change(
    node: &Arc<ConfigContext>,
    edits: &[Edit],
    dry_run: bool,
) -> anyhow::Result<ActOutcome> {
    for _ in 0..TRIES_MAX {
        let roster = node.cluster.roster().context(NO_CLUSTER)?;
        let loaded = node.config.loaded();
        let next = apply_edits(&roster.config, &loaded.files, edits).map_err(anyhow::Error::msg)?;
        ensure!(
            next.bytes() <= BYTES_MAX,
            "the mesh's settings can't have more than {} KiB",
            BYTES_MAX / 1024
        );
        check_clients(&loaded.settings, &roster.config, &next)?;
        let mut difference = describe_difference(&roster.config, &next, &loaded.files).join("\n");
        if difference.is_empty() && is_newest(node, &roster).await {
            return Ok(ActOutcome::done(
                "the mesh's settings already have these values",
            ));
        }
        check_everywhere(node, &roster, &next).await?;
        if let Ok(next) = loaded.with_mesh(&next) {
            check_copies(&loaded.settings, &next.settings, &roster)?;
            difference += &check_writes(node, &roster, &next.settings.writes).await?;
            if loaded.settings.restore.target.is_some()
                && !loaded
                    .settings
                    .backup
                    .has_same_access(&next.settings.backup)
            {
                difference += "\nChange [backup] in the user-data too, with pgaa-agent cloud-init current: new machines restore from the repository that it names.";
            }
        }
        if dry_run {
            return Ok(ActOutcome::done(difference));
        }
        let version = next.version;
        // Otherwise this agent could restart for the new version before it has answered.
        let _busy = node.config.busy.try_lock();
        if membership::change_config(&node.for_cluster, next).await? {
            node.config.woken.notify_one();
            return Ok(ActOutcome::done(difference).with_json(version.into()));
        }
    }
    bail!("other changes of the settings are being decided; try again in a moment")
}

/// The proxies of Compose and of the chart don't follow the mesh, so they would go on admitting the former networks.
fn check_clients(
    settings: &Settings,
    current: &MeshConfig,
    next: &MeshConfig,
) -> anyhow::Result<()> {
    let [current, next] = [current, next].map(|it| it.values.get("postgres.clients"));
    ensure!(
        next.is_none() || next == current || !settings.paths.is_container(),
        "nothing was changed, because the proxy in front of containers would not follow postgres.clients: set \
         PGAA_POSTGRES__CLIENTS, or the chart's value `clients`"
    );
    Ok(())
}

/// Does a majority confirm that this node has missed no change?
async fn is_newest(node: &Arc<ConfigContext>, roster: &Roster) -> bool {
    let answers = request_all(node, &ConfigRequest::State).await;
    let versions: Vec<u64> = answers
        .iter()
        .filter_map(|(it, _)| Some(it.applied.as_ref().ok()?.version))
        .collect();
    is_majority(versions.len(), answers.len())
        && versions.iter().all(|it| *it <= roster.config.version)
}

async fn check_everywhere(
    node: &Arc<ConfigContext>,
    roster: &Roster,
    next: &MeshConfig,
) -> anyhow::Result<()> {
    let answers = request_all(node, &ConfigRequest::Check(next.clone())).await;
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

/// Refuses a change of `[writes]` that needs a new lease, unless all members answer and are ready. Returns a note for the operator.
///
/// The first election after the change needs every server, so writes would stop until a missing server is back. A witness that misses that
/// election would make the next election need every server too.
async fn check_writes(
    node: &Arc<ConfigContext>,
    roster: &Roster,
    next: &WriteSettings,
) -> anyhow::Result<String> {
    let current = &node.settings.writes;
    let changed = next.changed_homes(current);
    let mut notes = String::new();
    if changed.iter().any(|key| next.has_lease_for(key)) {
        notes += &check_site_roles(node, roster, next).await?;
        let voters = membership_voters(roster);
        for (member, _) in request_all(node, &ConfigRequest::State).await {
            let answers = member.applied.is_ok_and(|it| it.audit_error.is_none());
            let state = roster.record(member.node).map(|it| it.state);
            ensure!(
                !voters.contains(&member.node) || answers && state.is_some_and(can_be_fenced),
                "nothing was changed: {} doesn't answer or isn't ready, and the first home needs all members. \
                 Start it or remove it first",
                member.name
            );
        }
    }
    Ok(notes)
}

/// Refuses settings in which a role belongs to two homes. Returns a note for each site without a server and for each missing role, because
/// those names may be misspelt.
async fn check_site_roles(
    node: &ConfigContext,
    roster: &Roster,
    next: &WriteSettings,
) -> anyhow::Result<String> {
    if !next.has_site_lease() {
        return Ok(String::new());
    }
    if !node.settings.policy.is_witness
        && let Some((role, homes)) = node
            .for_failover
            .postgres
            .home
            .shared_roles(next)
            .await?
            .first()
    {
        bail!(
            "nothing was changed: the role {role} would belong to {homes}, and can have only one home. Revoke one of its memberships first"
        );
    }
    let is_empty = |site: &&String| roster.records.values().all(|it| it.site != **site);
    let note = |site| {
        format!(
            "\nNo server has node.site = {site:?}, so another site's server takes the writes of its roles."
        )
    };
    let mut notes: String = next.site_roles.keys().filter(is_empty).map(note).collect();
    if !node.settings.policy.is_witness {
        for role in node.for_failover.postgres.home.missing_roles(next).await? {
            notes += &format!("\nNo role is named {role}. Create it, or correct the name.");
        }
    }
    Ok(notes)
}

/// Can a member in this state answer a fence request soon? An agent that has just restarted is ready in a moment.
fn can_be_fenced(state: NodeState) -> bool {
    matches!(
        state,
        NodeState::Ready | NodeState::Leaving | NodeState::Booting | NodeState::Configuring
    )
}

/// Commits would wait for nodes that don't exist.
fn check_copies(current: &Settings, next: &Settings, roster: &Roster) -> anyhow::Result<()> {
    let (copies, servers) = (next.policy.durability.copies, roster.members().len());
    ensure!(
        usize::from(copies) <= servers || copies <= current.policy.durability.copies,
        "nothing was changed: {copies} copies need as many servers, and the mesh has {servers}. Add the nodes first"
    );
    Ok(())
}
