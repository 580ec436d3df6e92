//! The backup commands: show or move the owner, list the backups, and take one.

use super::report::announcement_for;
use crate::cluster::membership;
use crate::state::agent::AgentState;
use crate::state::context::BackupContext;
use anyhow::{Context, bail};
use pgaa_backup::{Listing, PgBackRest};
use pgaa_base::events::EventKind;
use pgaa_core::backup::BackupKind;
use pgaa_core::backup::claim::OwnerRequest;
use pgaa_core::backup::meshes::OwnMesh;
use pgaa_core::backup::repository::{StanzaContents, with_announcements};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::NodeId;
use pgaa_network::control::ActOutcome;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time for which the command waits for a move.
const MOVED_WITHIN: Duration = Duration::from_secs(8);

fn require_tool(node: &BackupContext) -> anyhow::Result<&PgBackRest> {
    node.backups.tool.as_ref().context(
        "backups are off: set backup.repository (pgaa-agent config sample shows how), then: systemctl \
         restart pgaa-agent",
    )
}

fn require_roster(node: &AgentState) -> anyhow::Result<Arc<Roster>> {
    node.cluster.roster().context("this node is in no cluster")
}

/// Shows the backup owner, as this node knows it.
pub fn show_owner(node: &BackupContext) -> anyhow::Result<ActOutcome> {
    require_tool(node)?;
    let report = node
        .backups
        .report()
        .context("the owner is not known yet; try again")?;
    let document = serde_json::to_value(&report.owners)?;
    let lines = report.owners.iter().map(|owner| {
        let reach = if owner.reachable {
            ""
        } else {
            ", which does not answer"
        };
        let covered = if owner.covered {
            ""
        } else {
            ", and has not taken a full backup yet"
        };
        format!(
            "{} owns the backups (epoch {}){reach}{covered}",
            owner.name, owner.epoch
        )
    });
    let text = if report.owners.is_empty() {
        "no node owns the backups yet: pgaa-agent backup status".to_owned()
    } else {
        lines.collect::<Vec<_>>().join("\n")
    };
    Ok(ActOutcome::done(text).with_json(document))
}

/// Has another node own the backups. The request travels in this node's record, and the named node takes over when it
/// reads it.
pub async fn move_to(node: &Arc<BackupContext>, wanted: &str) -> anyhow::Result<ActOutcome> {
    require_tool(node)?;
    let roster = require_roster(node)?;
    let target = membership::find_member(&roster, wanted)?;
    let name = roster.name_of(target);
    check_can_own(node, &roster, target)?;
    let report = node.backups.report().unwrap_or_default();
    if report
        .owners
        .first()
        .is_some_and(|owner| owner.node == target)
    {
        return Ok(ActOutcome::done(format!("{name} owns the backups already")));
    }
    let claims = roster
        .records
        .values()
        .filter_map(|record| record.backup.claim);
    let own = node.backups.announcement.borrow().claim;
    let requests = roster
        .records
        .values()
        .filter_map(|record| record.backup.owner_request);
    let epochs = claims
        .chain(own)
        .map(|claim| claim.epoch)
        .chain(requests.map(|request| request.epoch));
    let epoch = epochs.max().unwrap_or(0) + 1;
    node.backups.requests().owner_request = Some(OwnerRequest { target, epoch });
    node.backups.wake();
    let text = format!("the backups were moved to {name} by command");
    node.record_event(EventKind::BackupMove, text);
    let moved = async {
        while !owns_backups(node, target) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let text = match timeout(MOVED_WITHIN, moved).await {
        Ok(()) => format!(
            "{name} owns the backups now, and takes a full backup; the previous owner keeps archiving until that is \
             complete: pgaa-agent backup status"
        ),
        Err(_) => format!("{name} was asked to own the backups: pgaa-agent backup owner"),
    };
    Ok(ActOutcome::done(text))
}

fn owns_backups(node: &BackupContext, target: NodeId) -> bool {
    let report = node.backups.report().unwrap_or_default();
    report
        .owners
        .first()
        .is_some_and(|owner| owner.node == target)
}

/// Can it own them?
fn check_can_own(node: &BackupContext, roster: &Roster, target: NodeId) -> anyhow::Result<()> {
    let name = roster.name_of(target);
    if target == node.id() {
        if let Some(why) = node.backups.report().and_then(|report| report.unable) {
            bail!("this node can't own the backups: {why}");
        }
        return Ok(());
    }
    let reach = node.cluster.reach(node.clocks.mono());
    if reach.get(&target) != Some(&Reach::Up) {
        bail!("{name} does not answer: pgaa-agent node list");
    }
    let record = roster.records.get(&target);
    let record =
        record.with_context(|| format!("{name} has reported nothing yet: pgaa-agent node list"))?;
    if record.state != NodeState::Ready {
        bail!("{name} is {}: wait until it is ready", record.state.label());
    }
    if !record.backup.able {
        bail!("{name} can't own the backups; pgaa-agent backup status there shows why");
    }
    Ok(())
}

/// Lists all nodes' backups now, and adds their announcements.
pub async fn read_contents(node: &BackupContext) -> anyhow::Result<Vec<StanzaContents>> {
    let contents = require_tool(node)?
        .clone()
        .for_restores()?
        .contents()
        .await?;
    let roster = node.cluster.roster();
    Ok(with_announcements(contents, &|stanza| {
        announcement_for(node, roster.as_deref(), stanza)
    }))
}

/// Lists the repository's current contents.
pub async fn list_backups(node: &Arc<BackupContext>) -> anyhow::Result<ActOutcome> {
    let own = node.cluster.with_roster(OwnMesh::of);
    Listing::new(read_contents(node).await?, own.as_ref()).into_outcome()
}

/// A backup outside the schedule.
pub fn run_now(node: &Arc<BackupContext>, kind: BackupKind) -> anyhow::Result<ActOutcome> {
    require_tool(node)?;
    if node.settings.restore.is_drill {
        bail!(
            "this mesh is a drill, and takes no backups: remove restore.drill on all nodes, and restart the agents"
        );
    }
    let report = node.backups.report().unwrap_or_default();
    let own = report.owners.first();
    if own.is_none_or(|owner| owner.node != node.id()) {
        let owner = own.map_or("another node", |owner| owner.name.as_str());
        bail!("{owner} owns the backups: run the command there");
    }
    if let Some(running) = report.running {
        bail!(
            "a {} backup is running: pgaa-agent backup status",
            running.kind.label()
        );
    }
    node.backups.requests().backup = Some(kind);
    node.backups.wake();
    Ok(ActOutcome::done(format!(
        "a {} backup begins: pgaa-agent backup status shows the progress",
        kind.label()
    )))
}
