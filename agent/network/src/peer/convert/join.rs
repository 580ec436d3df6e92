//! Converts the messages of a join: leases and steps.

use super::roster::{decode_roster, encode_roster};
use super::{
    Decoded, TEXT_BYTES_MAX, decode_node, decode_text, encode_node, encode_text, invalid_field,
    limit_count, optional_node, require_field,
};
use pgaa_core::ids::Lsn;
use pgaa_core::join::{
    JoinLeaseRequest, LeaseAnswer, LeaseKind, LeaseVerdict, MemberStep, ServerFacts, StepAnswer,
    StepRequest,
};
use pgaa_proto::v1 as wire;
use std::time::Duration;
use wire::join_step_reply::Reply;
use wire::join_step_request::Step as WireStep;
use wire::lease_request::Kind;

/// Longest name of a subscription, slot or origin, in bytes (NAMEDATALEN - 1).
const NAME_BYTES_MAX: usize = 63;

/// A question for a lease.
pub(in crate::peer) fn decode_join_lease_request(
    request: wire::LeaseRequest,
) -> Decoded<JoinLeaseRequest> {
    let kind = match Kind::try_from(request.kind) {
        Ok(Kind::Acquire) => LeaseKind::Acquire,
        Ok(Kind::AcquireAnew) => LeaseKind::AcquireForResync,
        Ok(Kind::Renew) => LeaseKind::Renew,
        Ok(Kind::Release) => LeaseKind::Release,
        Err(_) => return invalid_field("lease.kind", "is not a number this version knows"),
    };
    Ok(JoinLeaseRequest {
        joiner: decode_node("lease.joiner", &request.joiner)?,
        epoch: request.epoch,
        kind,
        ttl: Duration::from_secs(u64::from(request.ttl_s)),
    })
}

/// A question for a lease for the wire.
pub(in crate::peer) fn encode_join_lease_request(request: &JoinLeaseRequest) -> wire::LeaseRequest {
    let kind = match request.kind {
        LeaseKind::Acquire => Kind::Acquire,
        LeaseKind::AcquireForResync => Kind::AcquireAnew,
        LeaseKind::Renew => Kind::Renew,
        LeaseKind::Release => Kind::Release,
    };
    wire::LeaseRequest {
        joiner: encode_node(request.joiner),
        epoch: request.epoch,
        ttl_s: u32::try_from(request.ttl.as_secs()).unwrap_or(u32::MAX),
        kind: kind.into(),
    }
}

/// The answer to it.
pub(in crate::peer) fn decode_lease_answer(reply: wire::LeaseReply) -> Decoded<LeaseAnswer> {
    let verdict = if reply.granted {
        LeaseVerdict::Granted
    } else {
        LeaseVerdict::Denied {
            holder: optional_node("lease.holder", &reply.holder)?,
            reason: decode_text("lease.reason", reply.reason, TEXT_BYTES_MAX)?,
        }
    };
    Ok(LeaseAnswer {
        verdict,
        epoch: reply.epoch,
        roster: decode_roster(reply.roster)?,
    })
}

/// The answer to it for the wire.
pub(in crate::peer) fn encode_lease_answer(answer: &LeaseAnswer) -> wire::LeaseReply {
    let (granted, holder, reason) = match &answer.verdict {
        LeaseVerdict::Granted => (true, None, ""),
        LeaseVerdict::Denied { holder, reason } => (false, *holder, reason.as_str()),
    };
    wire::LeaseReply {
        granted,
        epoch: answer.epoch,
        holder: holder.map(encode_node).unwrap_or_default(),
        roster: Some(encode_roster(&answer.roster)),
        reason: encode_text(reason, TEXT_BYTES_MAX),
    }
}

/// A step of a join.
pub(in crate::peer) fn decode_step_request(request: wire::JoinStepRequest) -> Decoded<StepRequest> {
    let step = match require_field("step", request.step)? {
        WireStep::CreateSlot(create) => MemberStep::CreateSlot {
            subscription: object_name("step.subscription", create.subscription)?,
            original: create
                .original
                .map(|it| object_name("step.original", it))
                .transpose()?,
        },
        WireStep::DropSlots(_) => MemberStep::DropSlots,
        WireStep::Beat(_) => MemberStep::Beat,
        WireStep::Arrived(_) => MemberStep::Arrived,
        WireStep::InsertPosition(_) => MemberStep::InsertPosition,
        WireStep::OriginPositions(asked) => MemberStep::OriginPositions {
            since: Lsn(asked.since),
            until: Lsn(asked.until),
        },
        WireStep::Commit(_) => MemberStep::Commit,
        WireStep::Withdraw(_) => MemberStep::Withdraw,
        WireStep::AllowSchema(_) => MemberStep::AllowSchema,
        WireStep::FreezeSchema(_) => MemberStep::FreezeSchema,
        WireStep::DumpStructure(snapshot) => MemberStep::DumpStructure {
            snapshot: decode_text("step.snapshot", snapshot, NAME_BYTES_MAX)?,
        },
        WireStep::AppliedPositions(_) => MemberStep::AppliedPositions,
        WireStep::SuspendAbsent(_) => MemberStep::SuspendAbsent,
        WireStep::Facts(_) => MemberStep::Facts,
        WireStep::FindSlot(find) => MemberStep::FindSlot {
            subscription: object_name("step.subscription", find.subscription)?,
        },
    };
    Ok(StepRequest {
        joiner: decode_node("step.joiner", &request.joiner)?,
        epoch: request.epoch,
        sequence: request.sequence,
        step,
    })
}

/// A step of a join for the wire.
pub(in crate::peer) fn encode_step_request(request: &StepRequest) -> wire::JoinStepRequest {
    let step = match &request.step {
        MemberStep::CreateSlot {
            subscription,
            original,
        } => WireStep::CreateSlot(wire::CreateSlot {
            original: original.clone(),
            subscription: subscription.clone(),
        }),
        MemberStep::DropSlots => WireStep::DropSlots(wire::DropSlots {}),
        MemberStep::Beat => WireStep::Beat(wire::Beat {}),
        MemberStep::Arrived => WireStep::Arrived(wire::Arrived {}),
        MemberStep::InsertPosition => WireStep::InsertPosition(wire::InsertPosition {}),
        MemberStep::OriginPositions { since, until } => {
            WireStep::OriginPositions(wire::OriginPositions {
                since: since.0,
                until: until.0,
            })
        }
        MemberStep::Commit => WireStep::Commit(wire::CommitJoin {}),
        MemberStep::Withdraw => WireStep::Withdraw(wire::WithdrawCommit {}),
        MemberStep::AllowSchema => WireStep::AllowSchema(wire::StepDone {}),
        MemberStep::FreezeSchema => WireStep::FreezeSchema(wire::StepDone {}),
        MemberStep::DumpStructure { snapshot } => WireStep::DumpStructure(snapshot.clone()),
        MemberStep::AppliedPositions => WireStep::AppliedPositions(wire::StepDone {}),
        MemberStep::SuspendAbsent => WireStep::SuspendAbsent(wire::StepDone {}),
        MemberStep::Facts => WireStep::Facts(wire::FactsRequest {}),
        MemberStep::FindSlot { subscription } => WireStep::FindSlot(wire::FindSlot {
            subscription: subscription.clone(),
        }),
    };
    wire::JoinStepRequest {
        joiner: encode_node(request.joiner),
        epoch: request.epoch,
        sequence: request.sequence,
        step: Some(step),
    }
}

/// Decodes a step's result.
pub(in crate::peer) fn decode_step_answer(reply: wire::JoinStepReply) -> Decoded<StepAnswer> {
    Ok(match require_field("step.reply", reply.reply)? {
        Reply::Done(_) => StepAnswer::Done,
        Reply::Absent(_) => StepAnswer::Absent,
        Reply::Dump(archive) => StepAnswer::Dump(archive),
        Reply::Facts(told) => StepAnswer::Facts(Box::new(decode_facts(told)?)),
        Reply::Position(position) => StepAnswer::Position(Lsn(position)),
        Reply::Heartbeat(number) => StepAnswer::Heartbeat(number),
        Reply::Origins(origins) => {
            let origins = limit_count("step.origins", origins.origins)?.into_iter();
            let origins = origins.map(|origin| {
                Ok((
                    object_name("origin.provider", origin.provider)?,
                    Lsn(origin.position),
                ))
            });
            StepAnswer::Origins(origins.collect::<Decoded<_>>()?)
        }
    })
}

/// Encodes a step's result.
pub(in crate::peer) fn encode_step_answer(answer: &StepAnswer) -> wire::JoinStepReply {
    let reply = match answer {
        StepAnswer::Done => Reply::Done(wire::StepDone {}),
        StepAnswer::Absent => Reply::Absent(wire::StepDone {}),
        StepAnswer::Dump(archive) => Reply::Dump(archive.clone()),
        StepAnswer::Facts(facts) => Reply::Facts(encode_facts(facts)),
        StepAnswer::Position(position) => Reply::Position(position.0),
        StepAnswer::Heartbeat(number) => Reply::Heartbeat(*number),
        StepAnswer::Origins(origins) => {
            let origins = origins
                .iter()
                .map(|(provider, position)| wire::OriginPosition {
                    provider: provider.clone(),
                    position: position.0,
                });
            Reply::Origins(wire::Origins {
                origins: origins.collect(),
            })
        }
    };
    wire::JoinStepReply { reply: Some(reply) }
}

/// The name of a subscription, slot or origin: never anything that would need quoting.
fn object_name(field: &'static str, name: String) -> Decoded<String> {
    let allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'_';
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed) {
        Ok(name)
    } else {
        invalid_field(field, "is not a name that this program makes")
    }
}

fn decode_text_list<T: FromIterator<String>>(field: &'static str, list: Vec<String>) -> Decoded<T> {
    // Some have an entry for each table, so only the size of the message limits them.
    let list = list.into_iter();
    list.map(|word| decode_text(field, word, TEXT_BYTES_MAX))
        .collect()
}

/// Decodes a server's facts.
fn decode_facts(told: wire::ServerFacts) -> Decoded<ServerFacts> {
    Ok(ServerFacts {
        version_num: told.version_num,
        locale: decode_text("facts.locale", told.locale, TEXT_BYTES_MAX)?,
        superuser: decode_text("facts.superuser", told.superuser, TEXT_BYTES_MAX)?,
        collation_version: decode_text("facts.collation", told.collation_version, TEXT_BYTES_MAX)?,
        database_bytes: told.database_bytes,
        free_bytes: told.free_bytes,
        slots_free: told.slots_free,
        senders_free: told.senders_free,
        workers_free: told.workers_free,
        wal_can_be_read: told.wal_can_be_read,
        replicated: decode_text_list("facts.replicated", told.replicated)?,
        blockers: decode_text_list("facts.blockers", told.blockers)?,
        prepared: decode_text_list("facts.prepared", told.prepared)?,
        extensions: decode_text_list("facts.extensions", told.extensions)?,
        collation_recorded: decode_text(
            "facts.collation_recorded",
            told.collation_recorded,
            TEXT_BYTES_MAX,
        )?,
        untrusted_code: decode_text_list("facts.untrusted_code", told.untrusted_code)?,
    })
}

fn encode_facts(facts: &ServerFacts) -> wire::ServerFacts {
    let said = |text: &String| encode_text(text, TEXT_BYTES_MAX);
    wire::ServerFacts {
        version_num: facts.version_num,
        locale: said(&facts.locale),
        superuser: said(&facts.superuser),
        collation_version: said(&facts.collation_version),
        database_bytes: facts.database_bytes,
        free_bytes: facts.free_bytes,
        slots_free: facts.slots_free,
        senders_free: facts.senders_free,
        workers_free: facts.workers_free,
        wal_can_be_read: facts.wal_can_be_read,
        replicated: facts.replicated.iter().map(said).collect(),
        blockers: facts.blockers.iter().map(said).collect(),
        prepared: facts.prepared.iter().map(said).collect(),
        extensions: facts.extensions.iter().map(said).collect(),
        collation_recorded: said(&facts.collation_recorded),
        untrusted_code: facts.untrusted_code.iter().map(said).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_list_any_number_of_tables() {
        let sent = ServerFacts {
            replicated: (0..10_000).map(|n| format!("public.t{n}")).collect(),
            ..ServerFacts::default()
        };
        assert_eq!(decode_facts(encode_facts(&sent)).unwrap(), sent);
    }
}
