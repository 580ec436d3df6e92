//! Carries out plans. It makes no choices: each action is one call, and a failure is reported and left to the next
//! iteration.

use crate::cluster::membership;
use crate::failover::durability;
use crate::local::origins;
use crate::local::server_conf::{run_blocking, set_gate, write_settings};
use crate::rows::check;
use crate::schema::lease;
use crate::state::agent::AgentState;
use crate::state::context::DaemonContext;
use crate::{config, join};
use anyhow::Context;
use pgaa_base::events::{EventKind, Severity};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::ids::{Lsn, NodeId, pglogical_node_name};
use pgaa_core::join::Forward;
use pgaa_core::plan::action::Action;
use pgaa_core::reconcile::PlanOutcome;
use pgaa_core::rows::QueueReason;
use pgaa_postgres::{self as postgres, Gate};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// The DSNs by which servers reach one another.
pub type Dsns = BTreeMap<NodeId, String>;

/// Carries out `actions` in order; neighbours of the same kind side by side. Stops at the first
/// failure: what comes later may rest on it.
pub async fn perform_actions(
    node: &Arc<DaemonContext>,
    actions: &[Action],
    dsns: &Dsns,
) -> PlanOutcome {
    let mut outcome = PlanOutcome::default();
    for group in actions.chunk_by(can_run_concurrently) {
        let mut running = JoinSet::new();
        for action in group.iter().cloned() {
            let (node, dsns) = (Arc::clone(node), dsns.clone());
            running.spawn(async move {
                let result = perform_action(&node, &action, &dsns).await;
                (action, result)
            });
        }
        while let Some(finished) = running.join_next().await {
            match finished {
                Ok((action, Ok(()))) => note_done_action(node, &action, &mut outcome),
                Ok((action, Err(error))) => {
                    outcome
                        .failure
                        .get_or_insert(format!("{action}: {error:#}"));
                }
                Err(error) => {
                    outcome
                        .failure
                        .get_or_insert(format!("a task ended early: {error}"));
                }
            }
        }
        if outcome.failure.is_some() {
            break;
        }
    }
    outcome
}

fn can_run_concurrently(a: &Action, b: &Action) -> bool {
    matches!(
        (a, b),
        (Action::CreateSlot { .. }, Action::CreateSlot { .. })
            | (
                Action::CreateSubscription { .. },
                Action::CreateSubscription { .. }
            )
            | (
                Action::EnableSubscription { .. },
                Action::EnableSubscription { .. }
            )
            | (
                Action::KickSubscription { .. },
                Action::KickSubscription { .. }
            )
    )
}

fn note_done_action(node: &AgentState, action: &Action, outcome: &mut PlanOutcome) {
    // The join task emits its own events.
    if !outcome.note_done(action) {
        return;
    }
    if let Action::GiveUpSlot {
        subscriber, reason, ..
    } = action
    {
        report_dropped_slot(node, *subscriber, reason);
    }
    if let Action::EndTransaction { reason, .. } = action {
        return node.record_event(
            EventKind::WalHolderEnded,
            format!("the agent has ended {reason}"),
        );
    }
    let severity = if action.is_destructive() {
        Severity::Warning
    } else {
        Severity::Info
    };
    node.event_with(severity, EventKind::Acted, action.to_string());
}

/// Reports a dropped slot as an event of its own, with the cause: its subscriber has to resynchronise.
fn report_dropped_slot(node: &AgentState, subscriber: NodeId, reason: &str) {
    let name = node
        .cluster
        .with_roster(|roster| roster.name_of(subscriber));
    let name = name.unwrap_or_else(|| subscriber.short());
    node.record_event(
        EventKind::SlotDropped,
        format!("the slot of {name} was dropped, and {name} lacks changes of this node until it is resynchronised: {reason}"),
    );
}

async fn perform_action(
    node: &Arc<DaemonContext>,
    action: &Action,
    dsns: &Dsns,
) -> anyhow::Result<()> {
    let sql = &node.postgres;
    match action {
        Action::Prepare => discard_value(sql.setup.prepare(node.id()).await),
        Action::WriteSettings => write_settings(&node.agent).await,
        Action::RestartPostgres { .. } => config::restart::of_new_node(&node.for_config).await,
        Action::AdmitMembers { members } => {
            postgres::admit_members(&node.config.loaded().settings, members)?;
            discard_value(sql.instance.reload_conf().await)
        }
        Action::DropSubscription {
            subscription,
            compare,
        } => {
            // The node's rows stay, and its subscription identifies their author.
            origins::read_and_store(node, &node.postgres.conflicts).await?;
            // Before: what isn't dropped yet is found again after a crash.
            if let Some(gone) = compare {
                sql.replication.disable(&[subscription.as_str()]).await?;
                check::enqueue_all_tables(&node.for_rows, QueueReason::Lost).await?;
                let text = format!(
                    "{gone} was removed, and its last changes may have reached only some members: all \
                     tables are compared"
                );
                node.record_event(EventKind::ComparedWithout, text);
            }
            discard_value(sql.replication.drop_subscription(subscription).await)
        }
        Action::DropSlot { slot, .. } => discard_value(sql.replication.drop_slot(slot, true).await),
        Action::GiveUpSlot { slot, .. } => {
            sql.replication.drop_retaining_slot(slot).await?;
            // It retains some WAL on a disk that is about to fill, and is recreated later.
            discard_value(sql.rows.forget_deletes().await)
        }
        Action::DiscardConsumerWal { slot, .. } => {
            discard_value(sql.replication.discard_consumer_slot(slot).await)
        }
        Action::EndTransaction { xid, .. } => {
            sql.instance.end_transaction(*xid).await?;
            discard_value(sql.rows.log_running_transactions().await)
        }
        Action::Checkpoint => discard_value(sql.instance.checkpoint().await),
        Action::EnsureLocalNode => {
            let dsn = node.postgres.replication.local_conninfo()?;
            discard_value(sql.replication.ensure_local_node(node.id(), &dsn).await)
        }
        Action::CreateSlot { subscription, .. } => {
            discard_value(create_slot(node, subscription).await)
        }
        Action::CreateLateSlot {
            subscriber,
            subscription,
        } => {
            let start = create_slot(node, subscription).await?;
            discard_value(node.cluster.update_lifecycle(|lifecycle| {
                lifecycle.late_slots.insert(*subscriber, start);
            }))
        }
        Action::NoteLinked { member } => {
            discard_value(node.cluster.update_lifecycle(|lifecycle| {
                lifecycle.joined_without.remove(member);
            }))
        }
        Action::CreateSubscription {
            provider,
            subscription,
        } => {
            let dsn = dsns
                .get(provider)
                .context("the provider's address is not known")?;
            let epoch = node
                .cluster
                .with_roster(|roster| roster.epoch(*provider))
                .flatten();
            let provider =
                pglogical_node_name(*provider, epoch.context("the provider is not a member")?);
            discard_value(
                sql.replication
                    .create_subscription_disabled(subscription, &provider, dsn, Forward::Nothing)
                    .await,
            )
        }
        Action::RedirectSubscription {
            provider,
            subscription,
        } => {
            let dsn = dsns
                .get(provider)
                .context("the provider's address is not known")?;
            discard_value(
                sql.replication
                    .redirect_subscription(subscription, dsn)
                    .await,
            )
        }
        Action::EnableSubscription { subscription, .. } => {
            discard_value(sql.replication.enable(&[subscription.as_str()]).await)
        }
        Action::DisableSubscription { subscription, .. } => {
            discard_value(sql.replication.disable(&[subscription.as_str()]).await)
        }
        Action::Quarantine { reason } => enter_quarantine(node, reason),
        Action::SetRoutes { routes, .. } => discard_value(sql.replication.set_routes(routes).await),
        Action::KickSubscription { subscription, .. } => {
            discard_value(sql.replication.reconnect(subscription).await)
        }
        Action::ReconnectReceiver { subscription, .. } => {
            discard_value(sql.replication.reconnect_receiver(subscription).await)
        }
        Action::EndStaleSender { slot, .. } => {
            discard_value(sql.replication.end_sender(slot).await)
        }
        Action::AddTable {
            table,
            send_existing,
        } => {
            pgaa_base::failpoint::reached("add_table").await;
            // No table enters the set of one member while another copies from it.
            let _free = node.for_join.join_lease.lock_unless_leased().await?;
            discard_value(sql.tables.add_table(table, *send_existing).await)
        }
        Action::DeclareReady => {
            node.cluster.enter_stage(Stage::Ready)?;
            node.record_event(EventKind::Ready, "this node is ready: it is in the mesh");
            Ok(())
        }
        Action::OpenGate => {
            // Before anybody can change the schema here.
            let lifecycle = node.cluster.lifecycle();
            let replicated = lease::replicates_schema(lifecycle.stage);
            sql.ddl
                .replicate_schema(replicated, lifecycle.ordinal)
                .await?;
            durability::initialise_standbys(&node.for_failover).await?;
            sql.copier.end_drain().await?;
            set_gate(node, Gate::Open).await
        }
        Action::CloseGate => set_gate(node, Gate::Closed).await,
        Action::StartJoin => {
            join::request_join(&node.for_join);
            Ok(())
        }
        Action::StartResync => {
            join::start_resync(&node.for_join);
            Ok(())
        }
        Action::CommitJoin => {
            node.for_join.join.notify_linked();
            Ok(())
        }
        Action::AnnounceLeaving { unsettled } => {
            membership::announce_leaving(&node.for_cluster, *unsettled).await
        }
        Action::FinishLeaving => drop_own_edges(node).await,
        Action::TakeOrdinal { ordinal } => {
            // Event triggers need it as soon as the schema can change.
            let replicated = lease::replicates_schema(node.cluster.lifecycle().stage);
            sql.ddl.replicate_schema(replicated, Some(*ordinal)).await?;
            node.cluster
                .update_lifecycle(|lifecycle| lifecycle.ordinal = Some(*ordinal))?;
            Ok(())
        }
    }
}

/// Returns where the slot begins.
async fn create_slot(node: &AgentState, subscription: &str) -> anyhow::Result<Lsn> {
    let epoch = node
        .server
        .summary()
        .epoch
        .context("the database has no epoch yet")?;
    let slot = node
        .postgres
        .replication
        .slot_name(&pglogical_node_name(node.id(), epoch), subscription)
        .await?;
    Ok(node.postgres.replication.create_slot(&slot).await?.position)
}

fn discard_value<T, E: Into<anyhow::Error>>(result: Result<T, E>) -> anyhow::Result<()> {
    result.map(|_| ()).map_err(Into::into)
}

fn enter_quarantine(node: &AgentState, reason: &str) -> anyhow::Result<()> {
    node.cluster
        .update_lifecycle(|lifecycle| lifecycle.quarantined = Some(reason.to_owned()))?;
    node.record_event(
        EventKind::Quarantined,
        format!("this node is quarantined until an operator decides: {reason}"),
    );
    Ok(())
}

/// Has the server load this agent's module at its next start.
pub async fn upgrade_module(node: &AgentState) -> anyhow::Result<()> {
    if run_blocking(node, postgres::instance::provision::upgrade_module).await? {
        // A server that is down reads the settings when it starts.
        let _ = node.postgres.instance.reload_conf().await;
    }
    Ok(())
}

/// Drops every edge of ours. Origins stay, so that their numbers are never given to another.
async fn drop_own_edges(node: &DaemonContext) -> anyhow::Result<()> {
    if join::replacement::quarantine_if_replaced(node)? {
        return Ok(());
    }
    if node.settings.policy.is_witness {
        node.cluster.enter_stage(Stage::Left)?;
        node.record_event(EventKind::Left, "this witness is no longer in the mesh");
        return Ok(());
    }
    node.postgres.copier.drop_all_edges().await?;
    node.postgres.ddl.drop_code_guard().await?;
    node.postgres.copier.end_drain().await?;
    node.cluster.enter_stage(Stage::Left)?;
    let own_owner_request = node.cluster.with_roster(|roster| {
        let tombstone = roster.tombstones.get(&node.id())?;
        Some(tombstone.left)
    });
    let text = match own_owner_request.flatten() {
        Some(false) => {
            "this node was removed from the mesh; its database is kept. The machine can only join again \
             as a new node, with an empty data directory and state directory"
        }
        Some(true) | None => "this node has left the mesh; its database is kept",
    };
    node.record_event(EventKind::Left, text);
    Ok(())
}
