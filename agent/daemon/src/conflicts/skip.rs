//! `conflict skip-transaction`: exports a transaction that stops a stream, and lets the worker refuse those of its rows that fail.

use crate::cluster::membership;
use crate::local::providers::{Edge, inbound_edge};
use crate::state::agent::AgentState;
use crate::state::context::ConflictsContext;
use anyhow::{Context, bail, ensure};
use pgaa_base::durable;
use pgaa_base::events::{EventKind, Severity};
use pgaa_core::conflicts::{Commit, WorkerFailure};
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_network::control::ActOutcome;
use serde_json::json;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How long the command waits for the worker, and how often it checks.
const APPLIED_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Skips the transaction of `provider` that `which` names by its commit's LSN or its number, if it
/// is the one that stops the apply worker here.
pub async fn skip_transaction(
    node: &Arc<ConflictsContext>,
    provider: &str,
    which: &str,
) -> anyhow::Result<ActOutcome> {
    let roster = node.cluster.roster();
    let roster = roster.context("this node is in no cluster: nothing is applied here")?;
    let target = membership::find_member(&roster, provider)?;
    let name = roster.name_of(target);
    let (failure, commit) = stuck_at(node, target, &name, which)?;
    ensure!(
        !failure.is_of_mesh(),
        "transaction {} of {name} changes the schema, or settings of the mesh, and is never skipped: \
         correct here what status shows, and it is applied",
        commit.xid
    );
    let (edge, path) = (
        inbound_edge(node, target)?,
        export_file(node, &name, commit)?,
    );
    let end = export_transaction(&edge, commit, &path)
        .await
        .with_context(|| format!("it is not skipped; is {name} reachable?"))?;
    node.postgres
        .conflicts
        .skip(&edge.subscription, commit.lsn)
        .await?;
    await_applied(node, commit).await?;
    node.conflicts
        .modify_stuck(|stuck| stuck.note_passed(failure.subscription, commit.lsn));
    let text = format!(
        "transaction {} of {name} (commit {}) was skipped here for the rows that fail; those rows are compared on \
         all nodes instead; all its changes are saved in {}",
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

/// Returns where the transaction ends in its provider's WAL.
async fn export_transaction(edge: &Edge, commit: Commit, path: &Path) -> anyhow::Result<Lsn> {
    let unwritable = || format!("{} can't be written", path.display());
    let mut file = BufWriter::new(File::create(path).with_context(unwritable)?);
    let (mut end, mut written) = (Lsn(0), Ok(()));
    let keep = |at: Lsn, line: &str| {
        end = if line.starts_with("COMMIT") { at } else { end };
        if written.is_ok() {
            written = writeln!(file, "{line}");
        }
    };
    edge.source
        .read_transaction(&edge.slot, commit, keep)
        .await?;
    written
        .and_then(|()| file.flush())
        .and_then(|()| file.get_ref().sync_all())
        .with_context(unwritable)?;
    ensure!(end > commit.lsn, "its provider has sent only a part of it");
    Ok(end)
}

async fn await_applied(node: &ConflictsContext, commit: Commit) -> anyhow::Result<()> {
    let began = node.clocks.mono();
    while !node.postgres.conflicts.is_applied(commit).await? {
        ensure!(
            node.clocks.mono().since(began) < APPLIED_WITHIN,
            "it is marked to be skipped, but the stream has not passed it yet: pgaa-agent status"
        );
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The worker's error and the transaction that stops it, if it is the one that
/// was named: no other may be skipped.
fn stuck_at(
    node: &ConflictsContext,
    target: NodeId,
    name: &str,
    which: &str,
) -> anyhow::Result<(WorkerFailure, Commit)> {
    let stuck = node.conflicts.stuck();
    let failure = stuck.of_provider(target).map(|stuck| &stuck.failure);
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
         conflict skip-transaction {name} {}",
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
