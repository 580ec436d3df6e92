//! The extra steps of a resynchronisation: stop the applications, confirm that others have this node's changes, and
//! export its data.

use crate::local::providers::own_server;
use crate::local::server_conf::set_gate;
use crate::state::agent::AgentState;
use crate::state::context::JoinContext;
use anyhow::{Context, bail};
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::record::JoinPhase;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{DataEpoch, Lsn, NodeId, pglogical_node_name, subscription_name};
use pgaa_core::join::{EXPIRING_SUFFIX, ExportDisk, UNSENT};
use pgaa_postgres::Gate;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// An export has this name until it is complete and on disk.
const UNFINISHED: &str = "unfinished";

/// Terminated sessions take a moment to exit, and may still commit.
const GONE_WITHIN: Duration = Duration::from_secs(30);

/// The next observation shows the change; a server that hangs must not hold everybody's lease.
const KNOWN_WITHIN: Duration = Duration::from_secs(30);

/// The polling interval.
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// Blocks client connections, and returns when only the mesh can commit.
pub async fn block_applications(node: &Arc<JoinContext>) -> anyhow::Result<()> {
    set_gate(node, Gate::Closed).await?;
    let began = node.clocks.mono();
    while node.postgres.instance.end_application_sessions().await? > 0 {
        if node.clocks.mono().since(began) > GONE_WITHIN {
            bail!("application sessions have not ended; see pg_stat_activity");
        }
        sleep(POLL_PERIOD).await;
    }
    let prepared = node.postgres.copier.join_facts(true).await?.prepared;
    if let Some(prepared) = prepared.first() {
        bail!("a prepared transaction is on no other member yet: {prepared}");
    }
    Ok(node.postgres.copier.begin_drain().await?)
}

/// Turns a quarantined node into a joiner, on its operator's command. Its data no longer reaches the others, so it is
/// exported, and the node joins with a new epoch.
pub(super) async fn give_up(node: &Arc<JoinContext>) -> anyhow::Result<()> {
    if node.cluster.lifecycle().quarantined.is_none() {
        return Ok(());
    }
    block_applications(node).await?;
    if let Err(error) = export_database(node).await {
        node.postgres.copier.end_drain().await?;
        return Err(error);
    }
    // Its state was put back as well, and others take no frame of a generation that they know.
    let seen = |roster: &Roster| roster.history.generation;
    let seen = node.cluster.with_roster(seen).unwrap_or_default();
    node.identity.raise_generation(seen)?;
    node.cluster.update_lifecycle(|lifecycle| {
        lifecycle.quarantined = None;
        lifecycle.renew = true;
        lifecycle.stage = Stage::Joining(JoinPhase::Leasing);
    })?;
    let text = "the operator replaces the data of this node: it joins again";
    node.record_event(EventKind::Reinitialising, text);
    Ok(())
}

/// Makes this database another one, of which nobody has seen anything. Returns when this node
/// speaks of it as that.
pub(super) async fn begin_new_epoch(node: &JoinContext) -> anyhow::Result<()> {
    let epoch = node.postgres.copier.renew_epoch().await?;
    let mut local = node.server.watch_summary();
    let known = local.wait_for(|known| known.epoch == Some(epoch));
    let known = tokio::time::timeout(KNOWN_WITHIN, known).await;
    known
        .context("the new epoch of the database is not known yet")?
        .context("the agent ends")?;
    node.cluster
        .update_lifecycle(|lifecycle| lifecycle.renew = false)?;
    Ok(())
}

/// The position up to which a member has this node's WAL on disk, if its slot here is still whole.
pub(super) async fn confirmed_position(
    node: &JoinContext,
    member: (NodeId, DataEpoch),
) -> anyhow::Result<Option<Lsn>> {
    Ok(node
        .postgres
        .copier
        .find_slot(&slot_of(node, member).await?)
        .await?)
}

/// The name of the slot that a member reads here.
async fn slot_of(node: &AgentState, member: (NodeId, DataEpoch)) -> anyhow::Result<String> {
    let epoch = node.server.summary().epoch;
    let me = (node.id(), epoch.context("the database is not prepared")?);
    let subscription = subscription_name(member, me);
    let provider = pglogical_node_name(me.0, me.1);
    Ok(node
        .postgres
        .replication
        .slot_name(&provider, &subscription)
        .await?)
}

/// The exports that nobody has removed yet, and the marker files of exports and skipped transactions that expire soon.
#[must_use]
pub fn list_exports(node: &AgentState) -> Vec<String> {
    let paths = &node.settings.paths;
    // Most nodes have neither directory.
    let directories = [paths.exports_dir(), paths.skipped_dir()].map(std::fs::read_dir);
    let entries = directories.into_iter().flatten().flatten().flatten();
    let is_listed = |name: &String| match name.strip_suffix(EXPIRING_SUFFIX) {
        Some(export) => Path::new(export).exists(),
        None => name.ends_with(".dump") || name.ends_with(UNSENT),
    };
    let names = entries.map(|entry| entry.path().display().to_string());
    let mut names: Vec<String> = names.filter(is_listed).collect();
    names.sort();
    names
}

/// Writes everything this database holds to a file that stays until somebody removes it.
pub(super) async fn export_database(node: &JoinContext) -> anyhow::Result<()> {
    let directory = export_directory(node)?;
    let file = directory.join(format!("{}.dump", node.clocks.wall().0));
    let needed = node.postgres.copier.join_facts(true).await?.database_bytes;
    if let Some(problem) = export_disk(node)?.shortage(needed) {
        bail!("{}: {}", problem.text, problem.command);
    }
    dump_readable(node, &directory.join(UNFINISHED)).await?;
    finish_export(&directory, &file)?;
    let text = format!(
        "this node is emptied and resynchronises; its former data is in {} (pg_restore)",
        file.display()
    );
    node.record_event(EventKind::Exported, text);
    Ok(())
}

/// A damaged node must not need its damaged tables in order to get rid of them.
async fn dump_readable(node: &JoinContext, file: &std::path::Path) -> anyhow::Result<()> {
    let mut omitted = Vec::new();
    while let Err(error) = own_server(node)?.dump_everything(file, &omitted).await {
        let is_damaged = node
            .server
            .last_facts()
            .is_some_and(|it| it.storage.checksum_failures > 0);
        let table = error.unreadable_table().map(str::to_owned);
        let Some(table) = table.filter(|it| is_damaged && !omitted.contains(it)) else {
            return Err(error.into());
        };
        node.record_event(
            EventKind::Exported,
            format!("the export omits the rows of {table}: {error}"),
        );
        omitted.push(table);
    }
    Ok(())
}

/// Writes the changes of this node that a member has not applied to a file beside the export.
pub(super) async fn export_unsent(
    node: &AgentState,
    member: (NodeId, DataEpoch),
) -> anyhow::Result<()> {
    let directory = export_directory(node)?;
    let file = directory.join(format!("{}{UNSENT}", node.clocks.wall().0));
    let applied = |roster: &Roster| {
        Some(
            roster
                .records
                .get(&member.0)?
                .edges
                .get(&node.id())?
                .position,
        )
    };
    let applied = node
        .cluster
        .with_roster(applied)
        .flatten()
        .unwrap_or_default();
    // Only WAL that is on disk is decoded.
    node.write_heartbeat().await?;
    let part = File::create(directory.join(UNFINISHED));
    let part = part.with_context(|| format!("{} can't be written", file.display()))?;
    own_server(node)?
        .dump_unsent(&slot_of(node, member).await?, applied, part)
        .await?;
    finish_export(&directory, &file)?;
    let text = format!(
        "the changes of this node that the others lack are in {}",
        file.display()
    );
    node.record_event(EventKind::Exported, text);
    Ok(())
}

pub(super) fn export_disk(node: &AgentState) -> anyhow::Result<ExportDisk> {
    let directory = export_directory(node)?;
    let disk = nix::sys::statvfs::statvfs(&directory).context("the disk can't be checked")?;
    let device = |path: &Path| path.metadata().map(|it| it.dev()).ok();
    Ok(ExportDisk {
        free_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
        has_database: device(&directory) == device(&node.settings.postgres.data_dir),
        directory: directory.display().to_string(),
    })
}

fn export_directory(node: &AgentState) -> anyhow::Result<PathBuf> {
    let directory = node.settings.paths.exports_dir();
    let made = std::fs::create_dir_all(&directory);
    made.with_context(|| format!("{} can't be created", directory.display()))?;
    Ok(directory)
}

/// Gives a complete export its name.
fn finish_export(directory: &Path, file: &Path) -> anyhow::Result<()> {
    let part = directory.join(UNFINISHED);
    File::open(&part)
        .and_then(|whole| whole.sync_all())
        .and_then(|()| std::fs::rename(&part, file))
        .and_then(|()| File::open(directory)?.sync_all())
        .with_context(|| format!("{} can't be written", file.display()))
}
