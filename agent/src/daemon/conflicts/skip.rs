//! `skip-transaction`: the way past a transaction that can't be applied here, by hand. What it has changed is
//! exported before.

use super::bypass::bypass;
use super::transaction::{Stretch, read};
use crate::control::ActOutcome;
use crate::daemon::cluster::membership;
use crate::daemon::local::providers::edge;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::ConflictsContext;
use crate::durable;
use crate::events::{EventKind, Severity};
use anyhow::{Context, bail, ensure};
use pgaa_core::conflicts::{Commit, Failure};
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::rows::Replay;
use serde_json::json;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// Skips the transaction of `provider` that `which` names by its commit's LSN or its number, if it
/// is the one that stops the apply worker here.
pub async fn skip(
    node: &Arc<ConflictsContext>,
    provider: &str,
    which: &str,
) -> anyhow::Result<ActOutcome> {
    let roster = node.cluster.roster();
    let roster = roster.context("this node is in no cluster: nothing is applied here")?;
    let target = membership::find(&roster, provider)?;
    let name = roster.name_of(target);
    let (failure, commit) = stuck_at(node, target, &name, which)?;
    let (subscription, version) = (failure.subscription, failure.schema_version.as_deref());
    let edge = edge(node, target)?;
    let path = export_file(node, &name, commit)?;
    let unwritable = || format!("{} can't be written", path.display());
    let mut export = BufWriter::new(File::create(&path).with_context(unwritable)?);
    let stretch = Stretch {
        edge: &edge,
        commit,
        later: 0,
    };
    let mut contents = read(node, stretch, version, |line| writeln!(export, "{line}"))
        .await
        .with_context(|| format!("it is not skipped; is {name} reachable?"))?;
    let export = export.into_inner().map_err(|error| error.into_error());
    export
        .and_then(|file| file.sync_all())
        .with_context(unwritable)?;
    ensure!(
        contents.changes.only_rows(),
        "transaction {} of {name} changes the schema, or settings of the mesh, and is never skipped: \
         correct here what status shows, and it is applied",
        commit.xid
    );
    // The operator wants none of it applied before the row check.
    contents.replay = Replay::default();
    let end = contents.end;
    let queued = bypass(node, &edge, commit, contents).await?;
    node.conflicts
        .modify_stuck(|stuck| stuck.passed(subscription, commit.lsn));
    let text = format!(
        "transaction {} of {name} (commit {}) was skipped here; {queued}; all that it has changed is in {}",
        commit.xid,
        commit.lsn,
        path.display()
    );
    node.event_with(
        Severity::Critical,
        EventKind::TransactionSkipped,
        text.clone(),
    );
    let document = json!({
        "node": name, "xid": commit.xid, "commit_lsn": commit.lsn, "end_lsn": end,
        "export": path,
    });
    Ok(ActOutcome::done(text).with_json(document))
}

/// The worker's error and the transaction that stops it, if it is the one that
/// was named: no other may be skipped.
fn stuck_at(
    node: &ConflictsContext,
    target: NodeId,
    name: &str,
    which: &str,
) -> anyhow::Result<(Failure, Commit)> {
    let stuck = node.conflicts.stuck();
    let failure = stuck.of(target).map(|stuck| &stuck.failure);
    let found = failure.and_then(|failure| Some((failure.clone(), failure.commit?)));
    let Some((failure, commit)) = found else {
        bail!("no transaction of {name} is stuck here: pgaa-agent status");
    };
    let named = match which.parse::<Lsn>() {
        Ok(lsn) => lsn == commit.lsn,
        Err(_) => which.parse() == Ok(commit.xid),
    };
    ensure!(
        named,
        "the transaction of {name} that is stuck here is {} (commit {}), not {which}: pgaa-agent \
         skip-transaction {name} {}",
        commit.xid,
        commit.lsn,
        commit.lsn
    );
    Ok((failure, commit))
}

fn export_file(node: &AgentState, name: &str, commit: Commit) -> anyhow::Result<PathBuf> {
    let directory = node.settings.paths.skipped_dir();
    durable::make_directory(&directory, 0o700)?;
    let position = commit.lsn.to_string().replace('/', "-");
    Ok(directory.join(format!("{name}-{position}-{}.txt", commit.xid)))
}
