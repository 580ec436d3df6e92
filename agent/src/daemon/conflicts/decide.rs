//! Conflicts that `cluster.conflict_resolution` doesn't leave to the later commit.
//!
//! All nodes have the later row. The node that has written it notices the conflict when the older row arrives, and
//! asks that row's author for it. With `apply_remote` it writes the older row as a new change, which all nodes get.
//! With `error` it stops applying changes of that author, until a person has decided.

use crate::control::ActOutcome;
use crate::daemon::local::providers::edge;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::ConflictsContext;
use crate::events::EventKind;
use crate::postgres::CONFLICTS_SLOT;
use anyhow::{Context, bail};
use log::warn;
use pgaa_core::conflicts::undecided::Undecided;
use pgaa_core::ids::Lsn;
use pgaa_core::policy::ConflictResolution;
use pgaa_core::rows::{RowValues, key_of, written};
use pgaa_core::time::Mono;
use pgaa_core::verify::Key;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks. New conflicts are looked at when they are found.
const PAUSE: Duration = Duration::from_secs(10);

/// For so long the WAL is kept that others have: they may ask for a row of it.
const WAL_KEPT: Duration = Duration::from_secs(60);

/// How often the author of an older row is asked for it.
const TRIES: u32 = 5;

/// For as long as the agent runs.
pub async fn run(node: Arc<ConflictsContext>) {
    let mut state = DecisionState::default();
    loop {
        let ready = *node.server.migrated() && node.server.summary().epoch.is_some();
        if ready && let Err(error) = state.turn(&node).await {
            let text = format!("conflicts can't be decided at the moment: {error:#}");
            if state.told.replace(text.clone()) != Some(text.clone()) {
                warn!("{text}");
            }
        }
        tokio::select! {
            () = node.clocks.pulse(if ready { PAUSE } else { Duration::from_secs(1) }) => {}
            () = node.conflicts.found() => {}
        }
    }
}

#[derive(Default)]
struct DecisionState {
    /// Up to where all others had this node's WAL, and when.
    confirmed: VecDeque<(Mono, Lsn)>,
    /// Was all cleared away that this policy has no need for?
    cleared: bool,
    /// How often the author of an older row could not tell it.
    tries: u32,
    told: Option<String>,
}

impl DecisionState {
    async fn turn(&mut self, node: &Arc<ConflictsContext>) -> anyhow::Result<()> {
        let policy = node.settings.policy.conflict_resolution;
        if !policy.needs_older_row() {
            if !self.cleared {
                node.postgres.forget_wal_of_conflicts().await?;
                node.postgres.forget_undecided(None).await?;
                self.cleared = true;
            }
            return Ok(());
        }
        self.keep_wal(node).await?;
        for mut one in node.postgres.undecided().await? {
            if one.row.is_none() && !self.ask(node, &mut one).await? {
                continue;
            }
            if policy == ConflictResolution::ApplyRemote {
                apply_remote(&node.agent, &one).await?;
            }
        }
        show(node).await?;
        self.told = None;
        Ok(())
    }

    async fn keep_wal(&mut self, node: &ConflictsContext) -> anyhow::Result<()> {
        let now = node.clocks.mono();
        if self
            .confirmed
            .back()
            .is_some_and(|(at, _)| now.since(*at) < PAUSE)
        {
            return Ok(());
        }
        let confirmed = node.postgres.keep_wal_of_conflicts().await?;
        self.confirmed.push_back((now, confirmed));
        let mut release = None;
        while let Some((at, upto)) = self.confirmed.front()
            && now.since(*at) >= WAL_KEPT
        {
            release = Some(*upto);
            self.confirmed.pop_front();
        }
        match release {
            Some(upto) => Ok(node.postgres.release_wal_of_conflicts(upto).await?),
            None => Ok(()),
        }
    }

    /// Asks the author of the older row for it. Says whether it is known now.
    async fn ask(
        &mut self,
        node: &Arc<ConflictsContext>,
        one: &mut Undecided,
    ) -> anyhow::Result<bool> {
        let row = match older_row(&node.agent, one).await {
            Ok(Some(row)) => row,
            Ok(None) => {
                give_up(node, one, "its author doesn't know it any more").await?;
                return Ok(false);
            }
            Err(error) => {
                self.tries += 1;
                if self.tries >= TRIES {
                    self.tries = 0;
                    give_up(node, one, &format!("{error:#}")).await?;
                }
                return Err(error);
            }
        };
        self.tries = 0;
        node.postgres.keep_older_row(one.id, &row).await?;
        one.row = Some(row);
        Ok(true)
    }
}

/// Without the older row there is nothing to decide: a person can still write it.
async fn give_up(node: &AgentState, one: &Undecided, why: &str) -> anyhow::Result<()> {
    node.postgres.forget_undecided(Some(one.id)).await?;
    let text = format!(
        "a conflict was left to the later commit, because the older row can't be had ({why}): {}",
        one.rows(&name(node, one))
    );
    node.event(EventKind::ConflictLeft, text);
    Ok(())
}

fn name(node: &AgentState, one: &Undecided) -> String {
    let roster = node.cluster.roster();
    roster.map_or_else(|| one.provider.short(), |r| r.name_of(one.provider))
}

/// The older row, as its author's WAL tells it.
async fn older_row(node: &Arc<AgentState>, one: &Undecided) -> anyhow::Result<Option<RowValues>> {
    let keys = node.postgres.replicated_keys().await?;
    let Some(names) = keys.get(&one.quoted) else {
        return Ok(None);
    };
    let key = match one.cut {
        true => one.key.clone(),
        false => {
            let keys = node
                .postgres
                .canonical_keys(&one.quoted, std::slice::from_ref(&one.key));
            keys.await?.pop().unwrap_or_default()
        }
    };
    let mut found = None;
    let edge = edge(node, one.provider)?;
    let take = |told: crate::postgres::DecodedTransaction| {
        if let Ok(Some(row)) = written(&told.text)
            && row.table == one.quoted
            && key_of(&row.columns, names).is_some_and(|its| is_meant(&its, &key, one.cut))
        {
            found = Some(row.columns);
        }
    };
    let transaction = (one.commit, one.xid);
    edge.source
        .read_transaction(CONFLICTS_SLOT, transaction, 0, take)
        .await
        .with_context(|| format!("{} doesn't know a row that it has written", edge.provider))?;
    Ok(found)
}

/// Is it the key that was logged? The log cuts long values.
fn is_meant(key: &Key, logged: &Key, cut: bool) -> bool {
    let same = |(one, logged): (&String, &String)| one == logged || cut && one.starts_with(logged);
    key.len() == logged.len() && key.iter().zip(logged).all(same)
}

/// Writes the older row, unless somebody has changed the later one since: he knew that one.
async fn apply_remote(node: &Arc<AgentState>, one: &Undecided) -> anyhow::Result<()> {
    let written = write(node, one, true).await?;
    node.postgres.forget_undecided(Some(one.id)).await?;
    let what = match written {
        true => "the older row was written again",
        false => "the later row stays: it has been changed since",
    };
    let text = format!(
        "a conflict is decided, {what}: {}",
        one.rows(&name(node, one))
    );
    node.event(EventKind::ConflictDecided, text);
    Ok(())
}

async fn write(node: &AgentState, one: &Undecided, unless_changed: bool) -> anyhow::Result<bool> {
    let row = one
        .row
        .as_ref()
        .context("the older row is not known yet: try again")?;
    let keys = node.postgres.replicated_keys().await?;
    let key = keys.get(&one.quoted).and_then(|names| key_of(row, names));
    let key = key.with_context(|| format!("{} has another primary key now", one.quoted))?;
    Ok(node
        .postgres
        .write_older_row(one, row, &key, unless_changed)
        .await?)
}

/// Has status name those that a person decides, and their streams stopped.
async fn show(node: &ConflictsContext) -> anyhow::Result<()> {
    let asks = node.settings.policy.conflict_resolution == ConflictResolution::Error;
    let waiting = match asks {
        true => node.postgres.undecided().await?,
        false => Vec::new(),
    };
    let changed = node.conflicts.update_undecided(|known| {
        let changed = *known != waiting;
        *known = waiting;
        changed
    });
    if changed {
        node.cluster.changed.notify_one();
    }
    Ok(())
}

/// `conflict decide`: a person decides.
pub async fn decide(
    node: &Arc<ConflictsContext>,
    id: i64,
    apply_remote: bool,
) -> anyhow::Result<ActOutcome> {
    let waiting = node.postgres.undecided().await?;
    let Some(one) = waiting.iter().find(|one| one.id == id) else {
        bail!("no conflict {id} waits for a decision on this node: pgaa-agent status");
    };
    if apply_remote && !write(node, one, false).await? {
        bail!("{} is being changed at the moment: try again", one.quoted);
    }
    node.postgres.forget_undecided(Some(id)).await?;
    show(node).await?;
    let which = match apply_remote {
        true => "the older row was written again, on all nodes",
        false => "the later row stays, on all nodes",
    };
    let text = format!(
        "conflict {id} is decided, {which}: {}",
        one.rows(&name(node, one))
    );
    node.event(EventKind::ConflictDecided, text.clone());
    Ok(ActOutcome::done(text))
}
