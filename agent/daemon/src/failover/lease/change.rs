//! Makes a change of `[writes]` on this node's server: see `docs/design/mode-change.md`.

use super::host::lease_pace;
use super::{LeaseHost, report};
use crate::local::server_conf::write_settings;
use crate::state::context::FailoverContext;
use crate::state::home_lease::has_written;
use anyhow::{Context, anyhow, ensure};
use log::{debug, info};
use pgaa_base::config::{WriteMode, WriteSettings};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease::{self, Release};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between two checks whether transactions have ended.
const WRITERS_PERIOD: Duration = Duration::from_millis(50);

/// How long a node waits for another to divide the sequences before it asks the members again. Each request makes every member read all its
/// sequences.
const DIVISION_WAIT: Duration = Duration::from_secs(10);

/// Returns when the server enforces this agent's `[writes]`.
pub(super) async fn apply_settings(node: &FailoverContext) {
    if node.settings.policy.is_witness {
        return;
    }
    let mut migrated = node.server.watch_migrated();
    // The wait can't fail, because the node owns the channel's sender.
    let _ = migrated.wait_for(|migrated| *migrated).await;
    while let Err(error) = attempt(node).await {
        let why = format!("{error:#}");
        debug!("[writes] is applied to the server later: {why}");
        node.home_lease.update_change(|it| it.why = why);
        sleep(lease_pace(node).period).await;
    }
    node.home_lease.finish_change();
    node.cluster.changed.notify_one();
}

async fn attempt(node: &FailoverContext) -> anyhow::Result<()> {
    let (writes, home) = (&node.settings.writes, &node.postgres.home);
    let pending = node.home_lease.pending_change();
    let former = pending.as_ref().and_then(|it| it.former.as_ref());
    if let Some(pending) = pending.as_ref().filter(|it| !it.is_closed) {
        write_settings(&node.agent).await?;
        let closing = pending
            .homes
            .iter()
            .map(|key| close_term(node, key, former));
        futures_util::future::try_join_all(closing).await?;
        node.home_lease.update_change(|it| it.is_closed = true);
    }
    if let Some(former) = former {
        release(node, former).await?;
        node.home_lease.store_writes(|it| it.former = None)?;
        node.home_lease.update_change(|it| it.former = None);
        info!("this node admits the writes that its former [writes] refused");
    }
    if writes.has_lease() || home.enforces_home(true).await? || home.enforces_home(false).await? {
        write_settings(&node.agent).await?;
    }
    if let Some(pending) = pending.filter(|_| writes.has_lease()) {
        end_unfenced(node, &pending.homes).await?;
    }
    if writes.mode == WriteMode::Any && node.cluster.lifecycle().stage == Stage::Ready {
        home.end_forgotten_term().await?;
    }
    Ok(())
}

async fn close_term(
    node: &FailoverContext,
    key: &HomeKey,
    former: Option<&WriteSettings>,
) -> anyhow::Result<()> {
    let (host, home) = (LeaseHost::new(node, key), &node.postgres.home);
    // Without a vote, or without the module, the server has no term.
    let vote = host.state.vote();
    if vote.home.is_some() && home.has_lease_functions().await? {
        let closed = home_lease::close_own_term(&host).await;
        closed.context("its server has yet to close its term as the home")?;
    }
    if let Some(former) = former.filter(|_| vote.home == Some(node.id())) {
        // The home's sessions can't commit any more, and their locks would block the division of the sequences into ranges.
        home.end_stateful_sessions(former.roles_of(key)).await?;
    }
    Ok(())
}

/// Succeeds when this node has the commits of each home that loses roles. After a change from one writer, it must also have its own ranges
/// of the sequences.
async fn release(node: &FailoverContext, former: &WriteSettings) -> anyhow::Result<()> {
    if !has_written(node.cluster.lifecycle().stage) {
        return Ok(());
    }
    for key in former.leased_homes() {
        if node.settings.writes.keeps_roles_of(&key, former) {
            continue;
        }
        let release = home_lease::catch_up_for_release(&LeaseHost::new(node, &key))
            .await
            .map_err(|obstacle| anyhow!(report::in_words(node, obstacle)))?;
        if former.mode == WriteMode::Home {
            take_own_ranges(node, &release).await?;
        }
    }
    Ok(())
}

async fn take_own_ranges(node: &FailoverContext, release: &Release) -> anyhow::Result<()> {
    let home = &node.postgres.home;
    let _suspended = node.postgres.copier.suspend_schema_observation();
    if release.divider == Some(node.id()) && !home.has_divided_sequences().await? {
        let step = "it gives each node its own range of the sequences";
        // The error of an earlier attempt stays in `status`, or a step that is stuck would look like one in progress.
        node.home_lease.update_change(|it| {
            if !it.why.starts_with(step) {
                step.clone_into(&mut it.why);
            }
        });
        home.follow_sequences(&release.values, release.succession)
            .await
            .context(step)?;
        home.divide_sequences().await.context(step)?;
    }
    let (why, began) = (
        "it has yet to get its own range of the sequences",
        node.clocks.mono(),
    );
    while !home.has_divided_sequences().await? {
        ensure!(node.clocks.mono().since(began) < DIVISION_WAIT, why);
        node.home_lease.update_change(|it| it.why = why.to_owned());
        sleep(WRITERS_PERIOD).await;
    }
    Ok(home.align_stepped_sequences().await?)
}

/// Waits for the transactions that began before the server read its new settings, because they can commit without the lease. After
/// `network.drain_s` their sessions are ended.
async fn end_unfenced(node: &FailoverContext, changed: &BTreeSet<HomeKey>) -> anyhow::Result<()> {
    let (home, writes) = (&node.postgres.home, &node.settings.writes);
    let roles: Option<Vec<_>> = changed.iter().map(|key| writes.roles_of(key)).collect();
    let roles = roles.map(|it| it.concat());
    let roles = roles.as_deref();
    let (fenced_at, began) = (home.await_reload().await?, node.clocks.mono());
    ensure!(
        home.enforces_all(writes).await?,
        "its server doesn't enforce [writes] yet, and may await a restart"
    );
    loop {
        let ends = node.clocks.mono().since(began) > node.settings.network.drain;
        if !home.has_unfenced_sessions(fenced_at, roles, ends).await? {
            break;
        }
        sleep(WRITERS_PERIOD).await;
    }
    let prepared = home.prepared_transaction(roles).await?;
    prepared.map_or(Ok(()), |name| {
        Err(anyhow!(
            "the prepared transaction {name:?} must be committed or rolled back"
        ))
    })
}

/// What this node's change of `[writes]` waits for. That includes the election of the first home after the change.
pub fn pending_reason(node: &FailoverContext) -> Option<String> {
    if let Some(pending) = node.home_lease.pending_change() {
        return Some(pending.why);
    }
    let hosts = LeaseHost::all(node);
    let vacant = hosts
        .iter()
        .find(|it| super::own_writes(node, &it.state).is_changing)?;
    Some(match vacant.state.view().0.obstacle {
        Some(obstacle) => report::in_words(node, obstacle),
        None => "no home is elected yet".to_owned(),
    })
}
