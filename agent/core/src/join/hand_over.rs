//! Steps 2 to 4 of the join: from one stream through the source to direct streams from every member, at exact positions.

use super::JoinFailure;
use super::host::{Forward, JoinHost, MemberStep, OtherMember, StepAnswer};
use super::leases::HeldLeases;
use crate::deadline::{Delay, Patience, Silence};
use crate::ids::{Lsn, pglogical_node_name, subscription_name};
use futures_util::future::{Either, select, try_join_all};
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

/// An attempt fails if no heartbeat of a member arrives for this long, although its agent answers and nothing is being applied.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// After such a silence a stream is stuck, and only a new copy gets past that.
const STUCK_AFTER: Duration = Duration::from_secs(1800);

/// The schema is frozen when heartbeats take less. That limit rises while a round shrinks the backlog by less than a quarter.
const BACKLOG_MAX: Duration = Duration::from_secs(5);

/// Interval between attempts to start missing apply workers.
const REVIVE_INTERVAL: Duration = Duration::from_millis(1_000);

/// How often the source is asked to flush its WAL while this node waits for relayed heartbeats.
const FLUSH_REQUESTS: usize = 20;
const FLUSH_INTERVAL: Duration = Duration::from_millis(40);

/// The first interval between polls for a heartbeat. It grows, because each member has its own poll.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Positions in the providers' WAL, by the name of this node's subscription.
type Starts = BTreeMap<String, Lsn>;

/// The name of this node's subscription to a member.
fn subscription_to<H: JoinHost>(host: &H, member: &OtherMember) -> Result<String, JoinFailure> {
    let me = (host.me(), host.epoch()?);
    Ok(subscription_name(me, (member.node, member.epoch)))
}

/// Makes this node's subscriptions, disabled: no slot need be there for that.
pub(super) async fn subscribe_disabled<H: JoinHost>(
    host: &H,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    for member in members {
        let name = subscription_to(host, member)?;
        let forward = if member.node == source.node {
            Forward::All
        } else {
            Forward::Nothing
        };
        host.subscribe(&name, member, forward).await?;
    }
    Ok(())
}

/// Follows the source from where the copy was taken, with everything it forwards, until its
/// newest heartbeat has arrived.
pub(super) async fn follow_source<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    start: Lsn,
) -> Result<(), JoinFailure> {
    let name = subscription_to(host, source)?;
    host.start(&name, start).await?;
    await_heartbeat(host, held, source, &[name]).await
}

/// Has an earlier attempt with this copy switched to the direct streams?
pub(super) async fn is_done<H: JoinHost>(host: &H) -> Result<bool, JoinFailure> {
    let roster = host.roster()?;
    match host
        .resumable()
        .and_then(|source| roster.records.get(&source))
    {
        Some(source) => {
            host.is_handed_over(&subscription_to(host, &OtherMember::of(source))?)
                .await
        }
        None => Ok(false),
    }
}

pub(super) async fn first_without_slot<'a, H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &'a [OtherMember],
) -> Result<Option<&'a OtherMember>, JoinFailure> {
    let find = |member| async move {
        held.request_step(
            host,
            member,
            MemberStep::FindSlot {
                subscription: subscription_to(host, member)?,
            },
        )
        .await
    };
    let answers = try_join_all(members.iter().map(find).collect::<Vec<_>>()).await?;
    Ok(answers
        .iter()
        .position(|it| *it == StepAnswer::Absent)
        .and_then(|index| members.get(index)))
}

/// Follows the direct streams until little is left to apply while the schema is frozen. The members' flow control helps.
pub(super) async fn catch_up<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let (mut patience, mut last) = (Patience::default(), Duration::MAX);
    loop {
        let began = host.now();
        await_heartbeats(host, held, members).await?;
        let took = host.now().since(began);
        if took < patience.limit(BACKLOG_MAX) {
            return Ok(());
        } else if took >= std::mem::replace(&mut last, took) / 4 * 3 {
            patience.note_expiry();
        }
    }
}

/// Waits for all that the members have committed so far, on their direct streams.
pub(super) async fn await_heartbeats<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let streams = members
        .iter()
        .map(|it| Ok([subscription_to(host, it)?]))
        .collect::<Result<Vec<_>, _>>()?;
    let waits: Vec<_> = members
        .iter()
        .zip(&streams)
        .map(|(member, stream)| await_heartbeat(host, held, member, stream))
        .collect();
    try_join_all(waits).await.map(drop)
}

fn unexpected_answer(member: &OtherMember) -> JoinFailure {
    let name = &member.name;
    JoinFailure::new(format!("{name} sent an unexpected answer"))
}

/// Has a member write a heartbeat and waits until it is here, through one of `streams`.
async fn await_heartbeat<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    member: &OtherMember,
    streams: &[String],
) -> Result<(), JoinFailure> {
    let StepAnswer::Heartbeat(number) = held.request_step(host, member, MemberStep::Beat).await?
    else {
        return Err(unexpected_answer(member));
    };
    let (mut silence, began) = (Silence::default(), host.now());
    let mut revived = began;
    loop {
        let heartbeats = host.heartbeats().await?;
        let newest = heartbeats.get(&member.node);
        if newest.is_some_and(|(epoch, have)| *epoch == member.epoch && *have >= number) {
            return Ok(());
        }
        let silent_for = silence.observe(newest.copied(), host.is_applying(), host.now());
        if silent_for > held.patience.limit(STALL_TIMEOUT).min(STUCK_AFTER) {
            if silent_for > STUCK_AFTER {
                host.discard_copy()?;
            }
            return Err(JoinFailure {
                text: format!("changes of {} do not arrive", member.name),
                delay: Some(Delay::Expired),
            });
        }
        if host.now().since(revived) > REVIVE_INTERVAL {
            host.revive(streams).await?;
            revived = host.now();
        }
        host.sleep((host.now().since(began) / 4).clamp(POLL_INTERVAL, POLL_INTERVAL * 50))
            .await;
    }
}

/// Replaces the stream through the source by a direct stream from each member.
pub(super) async fn hand_over<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let others: Vec<&OtherMember> = members.iter().filter(|m| m.node != source.node).collect();
    let slots = try_join_all(others.iter().map(|m| create_slot(host, held, source, m))).await?;
    host.show(Vec::new());
    // Without causal order a row could overtake the schema change that it needs.
    let roster = host.roster()?;
    if !members
        .iter()
        .all(|it| roster.record(it.node).is_some_and(|it| it.is_ordered))
    {
        held.request_of_all(host, MemberStep::FreezeSchema).await?;
    }
    host.reached("prepared").await;
    let through = subscription_to(host, source)?;
    let StepAnswer::Position(since) = held
        .request_step(host, source, MemberStep::InsertPosition)
        .await?
    else {
        return Err(unexpected_answer(source));
    };
    // The source keeps relaying what it applies of absent members, and that advances their origins.
    let absent = super::absent_members(host)?;
    let absent: Vec<&OtherMember> = absent.iter().collect();
    let relayed = call_source(host, held, source, &absent, MemberStep::AppliedPositions).await?;
    // The heartbeats follow the slots in their members' WAL, but also the source's whole backlog.
    let heartbeats = await_relayed_heartbeats(host, held, source, &others, &through);
    select(
        pin!(heartbeats),
        pin!(await_own_positions(host, &others, &slots)),
    )
    .await
    .factor_first()
    .0?;
    // Relayed transactions advance their authors' origins. Only one of the source's own advances that of `through`.
    await_heartbeat(host, held, source, std::slice::from_ref(&through)).await?;
    let until = host.stop(&through).await?;
    host.reached("stopped").await;
    try_join_all(
        others
            .iter()
            .map(|member| ensure_no_gap(host, held, source, member)),
    )
    .await?;
    let mut starts = match own_positions(host, &others, &slots).await? {
        Some(starts) => starts,
        None => {
            let step = MemberStep::OriginPositions { since, until };
            call_source(host, held, source, &others, step).await?
        }
    };
    host.reached("placed").await;
    starts.extend(relayed.clone());
    host.hand_over(&through, &starts, &relayed.into_keys().collect())
        .await
}

/// Waits for a heartbeat of every other member through the source. The source relays a transaction when it has flushed
/// it, which takes up to 200 ms unless a commit of its own does so earlier.
async fn await_relayed_heartbeats<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    others: &[&OtherMember],
    through: &String,
) -> Result<(), JoinFailure> {
    let stream = std::slice::from_ref(through);
    let all = pin!(try_join_all(
        others
            .iter()
            .map(|m| await_heartbeat(host, held, m, stream))
    ));
    let flushing = pin!(async {
        for _ in 0..FLUSH_REQUESTS {
            host.sleep(FLUSH_INTERVAL).await;
            // If this fails, so does the next step, which reports it.
            let _ = held.request_step(host, source, MemberStep::Beat).await;
        }
        std::future::pending::<JoinFailure>().await
    });
    match select(all, flushing).await {
        Either::Left((arrived, _)) => arrived.map(drop),
        Either::Right((failure, _)) => Err(failure),
    }
}

/// Waits until relayed transactions advance this node's origins, and all of those are past their `slots`.
async fn await_own_positions<H: JoinHost>(
    host: &H,
    members: &[&OtherMember],
    slots: &[Lsn],
) -> Result<(), JoinFailure> {
    let origins = host.origins().await?;
    let mut floors = Vec::new();
    for (member, slot) in members.iter().zip(slots) {
        let origin = position_in(&origins, member, &subscription_to(host, member)?);
        floors.push(origin.map_or(*slot, |it| it.max(*slot)));
    }
    loop {
        host.sleep(POLL_INTERVAL * 50).await;
        if own_positions(host, members, &floors).await?.is_some() {
            return Ok(());
        }
    }
}

/// Fails if the source has lost its original slot on a member. What it has relayed may then have a gap, which its record
/// may not show yet.
async fn ensure_no_gap<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    member: &OtherMember,
) -> Result<(), JoinFailure> {
    let theirs = (member.node, member.epoch);
    let subscription = subscription_name((source.node, source.epoch), theirs);
    match held
        .request_step(host, member, MemberStep::FindSlot { subscription })
        .await?
    {
        StepAnswer::Absent => {
            host.discard_copy()?;
            Err(JoinFailure::new(format!(
                "{} lacks changes of {}: its slot there was lost",
                source.name, member.name
            )))
        }
        StepAnswer::Done
        | StepAnswer::Position(_)
        | StepAnswer::Heartbeat(_)
        | StepAnswer::Origins(_)
        | StepAnswer::Facts(_)
        | StepAnswer::Dump(_) => Ok(()),
    }
}

/// Creates this node's slot on a member as a copy of the source's, and returns its position.
async fn create_slot<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    member: &OtherMember,
) -> Result<Lsn, JoinFailure> {
    let subscription = subscription_to(host, member)?;
    let original = Some(subscription_name(
        (source.node, source.epoch),
        (member.node, member.epoch),
    ));
    let step = MemberStep::CreateSlot {
        subscription,
        original,
    };
    let StepAnswer::Position(position) = held.request_step(host, member, step).await? else {
        return Err(unexpected_answer(member));
    };
    Ok(position)
}

/// How far this node has applied each of these members. `None` unless all its origins have passed their `slots`: without a
/// server module that relays, the source forwards transactions under its own origin.
async fn own_positions<H: JoinHost>(
    host: &H,
    members: &[&OtherMember],
    slots: &[Lsn],
) -> Result<Option<Starts>, JoinFailure> {
    let origins = host.origins().await?;
    let mut starts = Starts::new();
    for (member, slot) in members.iter().zip(slots) {
        let subscription = subscription_to(host, member)?;
        match position_in(&origins, member, &subscription) {
            Some(position) if position > *slot => starts.insert(subscription, position),
            Some(_) | None => return Ok(None),
        };
    }
    Ok(Some(starts))
}

/// How far the source has applied each of these members, by its answer to `step`.
async fn call_source<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[&OtherMember],
    step: MemberStep,
) -> Result<Starts, JoinFailure> {
    let mut starts = Starts::new();
    if members.is_empty() {
        return Ok(starts);
    }
    let StepAnswer::Origins(origins) = held.request_step(host, source, step).await? else {
        return Err(unexpected_answer(source));
    };
    for member in members {
        let subscription =
            subscription_name((source.node, source.epoch), (member.node, member.epoch));
        let Some(start) = position_in(&origins, member, &subscription) else {
            return Err(JoinFailure::new(format!(
                "{} doesn't know how far it has applied the changes of {}",
                source.name, member.name
            )));
        };
        starts.insert(subscription_to(host, member)?, start);
    }
    Ok(starts)
}

/// The position of a subscription's origin. pglogical names an origin after the database, the provider and the subscription.
fn position_in(
    origins: &BTreeMap<String, Lsn>,
    provider: &OtherMember,
    subscription: &str,
) -> Option<Lsn> {
    let provider = pglogical_node_name(provider.node, provider.epoch);
    let suffix = format!("_{provider}_{subscription}");
    let found = origins.iter().find(|(origin, _)| origin.ends_with(&suffix));
    found.map(|(_, position)| *position)
}
