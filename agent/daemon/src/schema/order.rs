//! Keeps the schema changes in one order when an author is cut off: waits for its last ones, and compares
//! the schema where changes were run in another order. `pgaa_core::schema::order` decides.

use crate::local::providers::provider_server;
use crate::rows::participants::Participants;
use crate::rows::structure;
use crate::state::agent::AgentState;
use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use anyhow::{Context, Result};
use log::warn;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::{EdgeState, NodeRecord};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::conflicts::stuck::StuckEdges;
use pgaa_core::ids::NodeId;
use pgaa_core::observed::ApplyFailure;
use pgaa_core::schema::lease::client::LeaseObstacle;
use pgaa_core::schema::order::{Diverged, SchemaDifference};
use pgaa_postgres::SqlError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const JOB: Job = Job::every(
    "comparing a schema that was changed in another order",
    Duration::from_secs(2),
);

/// How long a schema change waits for those of others, and how often it checks.
const CATCH_UP_MAX: Duration = Duration::from_secs(15);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// A member that answers, and has run more schema changes than `own`.
fn member_ahead(node: &AgentState, own: u64) -> Option<NodeId> {
    let reach = node.cluster.reach(node.clocks.mono());
    let is_ahead = |r: &NodeRecord| {
        r.node != node.id() && r.schema_changes > own && reach.get(&r.node) == Some(&Reach::Up)
    };
    node.cluster.with_roster(|roster| {
        roster
            .records
            .values()
            .find(|it| is_ahead(it))
            .map(|it| it.node)
    })?
}

/// Can't a node send its changes, because it is down or was removed?
pub fn is_absent(node: &AgentState, author: NodeId) -> bool {
    let down = node.cluster.reach(node.clocks.mono()).get(&author) == Some(&Reach::Down);
    // A record has no position while its server doesn't answer.
    let serves = |roster: &Roster| {
        roster
            .records
            .get(&author)
            .is_some_and(|record| record.wal.0 > 0)
    };
    down || node.cluster.with_roster(serves) != Some(true)
}

/// Before this node changes the schema: waits for the changes that another member has, which are relayed if their author is
/// down. Those that don't arrive count as late. `missed` is the number of own changes at which that has happened.
pub async fn catch_up(node: &SchemaContext, missed: &mut Option<u64>) -> Result<()> {
    let began = node.clocks.mono();
    let mut own = node
        .server
        .last_facts()
        .map_or(0, |facts| facts.schema_changes);
    while *missed != Some(own) && member_ahead(node, own).is_some() {
        let newest = node.postgres.ddl.schema_progress().await?.newest;
        own = newest.values().sum::<i64>().unsigned_abs();
        if node.clocks.mono().since(began) > CATCH_UP_MAX {
            warn!(
                "schema changes that another member has run have not arrived; this node no longer waits for them"
            );
            *missed = Some(own);
        } else if let Some(ahead) = member_ahead(node, own) {
            node.schema
                .votes
                .obstacle
                .send_replace(Some(LeaseObstacle::Behind(ahead)));
            sleep(CATCH_UP_POLL).await;
        }
    }
    Ok(())
}

pub(super) async fn run(node: &Arc<SchemaContext>) {
    let (mut runner, mut checked, mut difference) =
        (JOB.runner(node), None, SchemaDifference::default());
    loop {
        runner.await_due().await;
        let own = node.server.last_facts().map(|facts| facts.schema_changes);
        let outcome = if own == checked {
            Ok(true)
        } else {
            check_reordered(node, &mut difference).await
        };
        match outcome {
            Ok(true) => checked = own,
            Ok(false) => {}
            Err(_) => difference = SchemaDifference::default(),
        }
        runner.finish(outcome.map(drop));
    }
}

/// Returns whether nothing is left to compare.
async fn check_reordered(
    node: &Arc<SchemaContext>,
    difference: &mut SchemaDifference,
) -> Result<bool> {
    let Some((author, count)) = node.postgres.ddl.reordered().await? else {
        return Ok(true);
    };
    let found = node
        .cluster
        .with_roster(|roster| reference_member(roster, node.id(), author));
    // Schema changes may still arrive.
    let Some((other, changes)) = found.flatten() else {
        *difference = SchemaDifference::default();
        return Ok(false);
    };
    let columns = node
        .postgres
        .ddl
        .has_columns_like(&provider_server(node, other)?)
        .await?;
    let equal = columns.context("indexes are being created")?
        && structure::is_like(&Participants::gather(&node.for_rows).0, other)
            .await
            .context("no answer")?;
    if equal {
        node.postgres.ddl.clear_reordered(Some(count)).await?;
    }
    let lasts = !equal && difference.note_difference(changes, node.clocks.mono());
    let is_member = node.cluster.lifecycle().stage.took_writes();
    node.schema
        .set_differing_member((lasts && is_member).then_some(other));
    Ok(equal)
}

/// The member whose schema counts, with the changes that this node and it have run: the author of the later change,
/// unless that was removed. `None` while changes may still arrive on either.
fn reference_member(roster: &Roster, me: NodeId, author: NodeId) -> Option<(NodeId, (u64, u64))> {
    let own = roster.records.get(&me)?;
    let any = || roster.records.values().find(|record| record.node != me);
    let other = roster.records.get(&author).or_else(any)?;
    let follows_all = other
        .edges
        .values()
        .all(|edge| edge.state == EdgeState::Replicating);
    let settled = other.state == NodeState::Ready
        && follows_all
        && own.schema_changes >= other.schema_changes;
    settled.then_some((other.node, (own.schema_changes, other.schema_changes)))
}

/// The comparison's result, for the plan.
pub fn divergence_failure(node: &SchemaContext) -> Option<(NodeId, ApplyFailure)> {
    let (other, reason) = match (replaced_by(node), *node.schema.differing_member()) {
        (Some(author), _) => (author, "an operator has requested a new copy"),
        (None, other) => (
            other?,
            "the same schema changes ran in a different order, and produced different schemas",
        ),
    };
    let failure = ApplyFailure {
        reason: reason.to_owned(),
        command: "pgaa-agent verify".to_owned(),
        halts: false,
        diverged: Some(Diverged::Subscriber),
    };
    Some((other, failure))
}

/// The member whose data the operator wants this node to get, until it is emptied.
fn replaced_by(node: &AgentState) -> Option<NodeId> {
    super::failed_statement::resync_source(node)
        .filter(|_| node.cluster.lifecycle().stage.took_writes())
}

/// Has this node found that its own schema has diverged?
pub fn has_diverged(node: &SchemaContext) -> bool {
    let stuck = node.conflicts.stuck();
    let fails = stuck
        .iter()
        .any(|(_, edge)| edge.diverged() == Some(Diverged::Subscriber));
    fails || divergence_failure(node).is_some()
}

/// This node gets the schema of another one: what was found about its own doesn't count any more.
pub async fn start_over(node: &SchemaContext) -> Result<(), SqlError> {
    node.conflicts.set_stuck(StuckEdges::default());
    node.schema.set_differing_member(None);
    node.postgres.ddl.clear_awaited_indexes().await?;
    node.postgres.ddl.clear_reordered(None).await
}
