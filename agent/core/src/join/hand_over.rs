//! From one stream through the source to direct streams from every member, at positions that are
//! exact. Steps 2 to 4 of the protocol.

use super::JoinFailure;
use super::host::{Forward, Host, MemberStep, OtherMember, StepAnswer};
use super::leases::HeldLeases;
use crate::ids::{DataEpoch, Lsn, NodeId, pglogical_node_name, subscription_name};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

/// How long nothing of a member may arrive, while its agent answers, before the join starts over.
const PATIENCE: Duration = Duration::from_secs(600);

/// The hand-over begins when a heartbeat of the source takes less.
const BACKLOG_MAX: Duration = Duration::from_secs(5);

/// How long a stream may be without a worker before it is helped.
const REVIVE_EVERY: Duration = Duration::from_millis(1_000);

/// How often the source is made to flush what it applied, while it is waited for.
const NUDGES: usize = 20;

/// Between two such times.
const NUDGE_EVERY: Duration = Duration::from_millis(40);

/// Between two looks while waiting.
const LOOK: Duration = Duration::from_millis(10);

fn me<H: Host>(host: &H) -> Result<(NodeId, DataEpoch), JoinFailure> {
    Ok((host.me(), host.epoch()?))
}

/// Makes this node's subscriptions, disabled: no slot need be there for that.
pub(super) async fn subscribe<H: Host>(
    host: &H,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let me = me(host)?;
    for member in members {
        let name = subscription_name(me, (member.node, member.epoch));
        let forward = match member.node == source.node {
            true => Forward::All,
            false => Forward::Nothing,
        };
        host.subscribe(&name, member, forward).await?;
    }
    Ok(())
}

/// Follows the source from where the copy was taken, with everything it forwards, until its
/// newest heartbeat has arrived.
pub(super) async fn catch_up<H: Host>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    start: Lsn,
) -> Result<(), JoinFailure> {
    let name = subscription_name(me(host)?, (source.node, source.epoch));
    host.start(&name, start).await?;
    // The rest is applied while the schema can't change.
    loop {
        let began = host.now();
        arrival(host, held, source, std::slice::from_ref(&name)).await?;
        if host.now().since(began) < BACKLOG_MAX {
            return Ok(());
        }
    }
}

fn unexpected(member: &OtherMember) -> JoinFailure {
    let name = &member.name;
    JoinFailure(format!("{name} sent an unexpected answer"))
}

/// Has a member write a heartbeat and waits until it is here, by way of `streams`.
async fn arrival<H: Host>(
    host: &H,
    held: &HeldLeases,
    member: &OtherMember,
    streams: &[String],
) -> Result<(), JoinFailure> {
    let StepAnswer::Heartbeat(number) = held.step(host, member, MemberStep::Beat).await? else {
        return Err(unexpected(member));
    };
    let (mut last, mut advanced) = (None, host.now());
    let mut revived = advanced;
    loop {
        let heartbeats = host.heartbeats().await?;
        let newest = heartbeats.get(&member.node);
        if newest.is_some_and(|(epoch, have)| *epoch == member.epoch && *have >= number) {
            return Ok(());
        }
        if newest.copied() != last {
            (last, advanced) = (newest.copied(), host.now());
        } else if host.now().since(advanced) > PATIENCE {
            host.discard_copy()?;
            return Err(JoinFailure(format!(
                "changes of {} do not arrive",
                member.name
            )));
        }
        if host.now().since(revived) > REVIVE_EVERY {
            host.revive(streams).await?;
            revived = host.now();
        }
        host.sleep(LOOK).await;
    }
}

/// The hand-over itself.
pub(super) async fn hand_over<H: Host>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let others: Vec<&OtherMember> = members.iter().filter(|m| m.node != source.node).collect();
    try_join_all(others.iter().map(|m| prepare(host, held, m))).await?;
    host.reached("prepared").await;
    let through = subscription_name(me(host)?, (source.node, source.epoch));
    // From here on the source's WAL tells how far it has applied each member.
    let StepAnswer::Position(since) = held.step(host, source, MemberStep::InsertPosition).await?
    else {
        return Err(unexpected(source));
    };
    // What the source applies of them later comes through it, and advances their origins.
    let absent = super::absent(host)?;
    let mut relayed = BTreeMap::new();
    if !absent.is_empty() {
        relayed = starts(
            host,
            held,
            source,
            &absent.iter().collect::<Vec<_>>(),
            MemberStep::AppliedPositions,
        )
        .await?;
    }
    // Through the source: so it has passed the slot made above.
    arrivals_through(host, held, source, &others, &through).await?;
    // Relayed transactions advance their authors' origins. Only one of the source's own advances that of `through`.
    arrival(host, held, source, std::slice::from_ref(&through)).await?;
    host.discard_copy()?;
    let until = host.stop(&through).await?;
    host.reached("stopped").await;
    for member in &others {
        complete(host, held, source, member).await?;
    }
    let mut starts = starts(
        host,
        held,
        source,
        &others,
        MemberStep::OriginPositions { since, until },
    )
    .await?;
    host.reached("placed").await;
    let streams: Vec<String> = starts.keys().cloned().chain([through.clone()]).collect();
    starts.extend(relayed.clone());
    host.hand_over(&through, &starts, &relayed.into_keys().collect())
        .await?;
    try_join_all(members.iter().map(|m| arrival(host, held, m, &streams))).await?;
    Ok(())
}

/// Waits for news of every other member by way of the source. What the source applies it flushes,
/// and so forwards, 200 ms later at most, unless something else of its own is flushed before.
async fn arrivals_through<H: Host>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    others: &[&OtherMember],
    through: &String,
) -> Result<(), JoinFailure> {
    let stream = std::slice::from_ref(through);
    let all = pin!(try_join_all(
        others.iter().map(|m| arrival(host, held, m, stream))
    ));
    let nudged = pin!(async {
        for _ in 0..NUDGES {
            host.sleep(NUDGE_EVERY).await;
            // Whoever fails here fails at the next step as well, and there it is told.
            let _ = held.step(host, source, MemberStep::Beat).await;
        }
        std::future::pending::<JoinFailure>().await
    });
    match futures_util::future::select(all, nudged).await {
        futures_util::future::Either::Left((arrived, _)) => arrived.map(drop),
        futures_util::future::Either::Right((failure, _)) => Err(failure),
    }
}

/// Has the source read from its first slot on a member up to now? If that was lost, or made anew,
/// there may be a gap in what came through the source, and its record may not say so yet.
async fn complete<H: Host>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    member: &OtherMember,
) -> Result<(), JoinFailure> {
    let theirs = (member.node, member.epoch);
    let subscription = subscription_name((source.node, source.epoch), theirs);
    match held
        .step(host, member, MemberStep::FindSlot { subscription })
        .await?
    {
        StepAnswer::Absent => Err(JoinFailure(format!(
            "{} lacks changes of {}: its slot there was lost",
            source.name, member.name
        ))),
        StepAnswer::Done
        | StepAnswer::Position(_)
        | StepAnswer::Heartbeat(_)
        | StepAnswer::Origins(_)
        | StepAnswer::Facts(_)
        | StepAnswer::Dump(_) => Ok(()),
    }
}

/// A slot on a member.
async fn prepare<H: Host>(
    host: &H,
    held: &HeldLeases,
    member: &OtherMember,
) -> Result<(), JoinFailure> {
    let subscription = subscription_name(me(host)?, (member.node, member.epoch));
    let step = MemberStep::CreateSlot { subscription };
    held.step(host, member, step).await.map(drop)
}

/// Where each member's direct stream begins: after the last commit that the source had applied
/// when this node stopped to follow it.
async fn starts<H: Host>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    others: &[&OtherMember],
    step: MemberStep,
) -> Result<BTreeMap<String, Lsn>, JoinFailure> {
    if others.is_empty() {
        return Ok(BTreeMap::new());
    }
    let StepAnswer::Origins(positions) = held.step(host, source, step).await? else {
        return Err(unexpected(source));
    };
    let me = me(host)?;
    let mut starts = BTreeMap::new();
    for member in others {
        let theirs = (member.node, member.epoch);
        let provider = pglogical_node_name(member.node, member.epoch);
        let subscription = subscription_name((source.node, source.epoch), theirs);
        let suffix = format!("_{provider}_{subscription}");
        let found = positions
            .iter()
            .find(|(origin, _)| origin.ends_with(&suffix));
        let Some((_, start)) = found else {
            return Err(JoinFailure(format!(
                "{} doesn't know how far it has applied the changes of {}",
                source.name, member.name
            )));
        };
        starts.insert(subscription_name(me, theirs), *start);
    }
    Ok(starts)
}
