//! A joiner's lease on this member (see `pgaa_core::join`), kept durably. While it is in force no
//! table enters the replication set, and the schema changes only while the joiner copies.

mod steps;

use crate::state::agent::AgentState;
use crate::state::context::JoinContext;
use crate::state::member_votes::UndecidedChange;
use log::warn;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::NodeId;
use pgaa_core::join::{
    JoinLeaseRequest, Lease, LeaseAnswer, LeaseKind, LeaseVerdict, RequesterState, StepAnswer,
    StepRefusal, StepRequest, relied_on,
};
use pgaa_network::peer::Refusal;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval of the check for an expired lease.
const EXPIRY_PERIOD: Duration = Duration::from_secs(2);

/// How often a joiner's record is looked for while it asks for the lease, and the time between.
const RECORD_POLLS: u32 = 50;
const RECORD_POLL: Duration = Duration::from_millis(20);

/// A failure as a refusal; "later" where asking again may help.
fn to_refusal(error: &anyhow::Error) -> Refusal {
    let sql = error.downcast_ref::<pgaa_postgres::SqlError>();
    let later = sql.is_some_and(pgaa_postgres::SqlError::is_transient)
        || error.is::<steps::InUse>()
        || error.is::<steps::NotYet>()
        || error.is::<UndecidedChange>();
    let code = if later { "later" } else { "failed" };
    Refusal::new(code, &format!("{error:#}"))
}

/// Answers a joiner that asks for the lease, renews it or gives it back.
pub async fn answer_request(
    node: &Arc<JoinContext>,
    from: NodeId,
    request: JoinLeaseRequest,
) -> Result<LeaseAnswer, Refusal> {
    if request.joiner != from {
        return Err(Refusal::new(
            "not_yours",
            "a lease is only given to the node that asks",
        ));
    }
    if matches!(
        request.kind,
        LeaseKind::Acquire | LeaseKind::AcquireForResync
    ) {
        await_record(node, from).await;
    }
    let roster = node
        .cluster
        .roster()
        .ok_or_else(|| Refusal::new("not_a_member", "this node is in no cluster yet"))?;
    let mut lease = node.join_lease.lock().await;
    let now = node.clocks.wall();
    let me = (node.id(), stage_as_source(node, &roster));
    if let Some(next) = lease.contested(me.1, from, request.kind, now) {
        node.join_lease
            .store(&mut lease, next)
            .map_err(|error| to_refusal(&error))?;
    }
    let heard = RequesterState::of(from, &roster);
    let mut verdict = lease.decide(me, (from, heard), &request, now);
    let begins = matches!(
        request.kind,
        LeaseKind::Acquire | LeaseKind::AcquireForResync
    );
    if begins && let Some(reason) = pgaa_core::cluster::versions::join_obstacle(&roster, from) {
        verdict = LeaseVerdict::Denied {
            holder: None,
            reason,
        };
    }
    if verdict == LeaseVerdict::Granted
        && begins
        && !lease.allows_schema
        && let Err(holder) = node
            .for_schema
            .schema
            .votes
            .admit_joiner(from, node.clocks.mono())
    {
        verdict = LeaseVerdict::Denied {
            holder: None,
            reason: format!("the schema is being changed on {}", roster.name_of(holder)),
        };
    }
    if verdict == LeaseVerdict::Granted {
        let next = lease.after_grant(from, &request, now);
        let (before, after) = (lease.holder, next.holder);
        // On disk before it is acted on, and the schema guarded before the joiner hears of it.
        node.join_lease
            .store(&mut lease, next)
            .map_err(|error| to_refusal(&error))?;
        guard_schema(node, &lease)
            .await
            .map_err(|error| to_refusal(&error))?;
        report_holder_change(node, from, before, after);
    }
    Ok(LeaseAnswer {
        verdict,
        epoch: lease.epoch,
        roster: Arc::unwrap_or_clone(roster),
    })
}

/// A founder that has data is ready at once, but counts as founding until it has taken its ordinal, which is the last
/// action of its first plan. An earlier copy would lack the rows of its tables, and share its sequence ranges.
fn stage_as_source(node: &JoinContext, roster: &Roster) -> Stage {
    let lifecycle = node.cluster.lifecycle();
    let has_founded = roster.decree.founder_holds_data && roster.decree.founder == node.id();
    if has_founded && lifecycle.stage == Stage::Ready && lifecycle.ordinal.is_none() {
        Stage::Founding
    } else {
        lifecycle.stage
    }
}

/// Waits briefly for the requester's record, which travels separately.
async fn await_record(node: &AgentState, from: NodeId) {
    let unheard = |roster: &Roster| RequesterState::of(from, roster) == RequesterState::Nothing;
    for _ in 0..RECORD_POLLS {
        if node.cluster.with_roster(unheard) != Some(true) {
            break;
        }
        sleep(RECORD_POLL).await;
    }
}

/// Refuses schema changes here for as long as the lease lasts, or no longer.
async fn guard_schema(node: &JoinContext, lease: &Lease) -> anyhow::Result<()> {
    match lease.schema_frozen_for() {
        _ if node.settings.policy.is_witness => {}
        Some(joiner) => {
            let name = node.cluster.with_roster(|roster| roster.name_of(joiner));
            let name = name.unwrap_or_else(|| joiner.short());
            node.postgres
                .copier
                .guard_schema(&name, lease.expires)
                .await?;
        }
        None => node.postgres.copier.release_schema().await?,
    }
    Ok(())
}

fn report_holder_change(
    node: &AgentState,
    from: NodeId,
    before: Option<NodeId>,
    after: Option<NodeId>,
) {
    if before == after {
        return;
    }
    let text = match after {
        Some(joiner) => format!("{} joins: no other node can meanwhile", joiner.short()),
        None => format!("the join of {} is over", from.short()),
    };
    node.record_event(EventKind::Lease, text);
}

/// Does one step for the joiner that holds the lease.
pub async fn perform_step(
    node: &Arc<JoinContext>,
    from: NodeId,
    request: StepRequest,
) -> Result<StepAnswer, Refusal> {
    // Held throughout: the lease can't change hands while a step runs.
    let mut lease = node.join_lease.lock().await;
    let fenced = lease.admit_step(from, &request, node.clocks.wall());
    fenced.map_err(|why| match why {
        StepRefusal::Lapsed => {
            Refusal::new("fenced", "this lease has expired; start the join again")
        }
        StepRefusal::Late => Refusal::new("late", "a newer step has superseded this one"),
    })?;
    let result = steps::execute_step(node, lease, from, request.step).await;
    result.map_err(|error| to_refusal(&error))
}

/// Cleans up after joiners whose lease has expired.
pub async fn expire_leases(node: Arc<JoinContext>) {
    loop {
        node.clocks.pulse(EXPIRY_PERIOD).await;
        let mut lease = node.join_lease.lock().await;
        let Some(joiner) = lease.expired_joiner(node.clocks.wall()) else {
            continue;
        };
        let ready = node
            .cluster
            .with_roster(|roster| roster.record(joiner).is_some_and(relied_on));
        let thawed = lease.thawed(ready == Some(true), node.clocks.wall());
        let kept = thawed.is_some() || lease.keeps_slots(joiner, ready == Some(true));
        if !kept && let Err(error) = steps::drop_slots(&node.agent, joiner).await {
            warn!("slots for a node that has stopped joining can't be dropped yet: {error:#}");
            continue;
        }
        let next = thawed.unwrap_or_else(|| Lease {
            holder: None,
            allows_schema: false,
            ..lease.clone()
        });
        let stored = node.join_lease.store(&mut lease, next);
        let told = match stored {
            Ok(()) => guard_schema(&node, &lease).await,
            Err(error) => Err(error),
        };
        match told {
            Ok(()) => {
                let text = format!("{} did not finish joining in time", joiner.short());
                node.record_event(EventKind::LeaseExpired, text);
            }
            Err(error) => warn!("an expired join lease can't be cleaned up: {error:#}"),
        }
    }
}
