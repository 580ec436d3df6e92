//! What members say to one another of who belongs to the cluster.

use super::config::{mesh_config, mesh_config_out};
use super::record::{key, key_out};
use super::roster::{decode_tombstone, encode_tombstone};
use super::{Taken, bad, counted, node, node_out, optional_node, required, uuid, uuid_out};
use crate::peer::{MembershipAnswer, MembershipQuestion, MembershipRequest};
use pgaa_core::ids::{KeyPrint, LineageId};
use pgaa_core::membership::{KeyChange, MemberBallot, MemberChange, MemberVerdict, VoteRequest};
use pgaa_proto::v1 as wire;
use wire::member_question::Question;

fn decode_link(field: &'static str, bytes: &[u8]) -> Taken<Option<LineageId>> {
    match bytes {
        [] => Ok(None),
        bytes => Ok(Some(LineageId(uuid(field, bytes)?))),
    }
}

fn encode_link(link: Option<LineageId>) -> Vec<u8> {
    link.map(|link| uuid_out(link.0)).unwrap_or_default()
}

fn decode_ballot(ballot: Option<wire::MemberBallot>) -> Taken<MemberBallot> {
    let ballot = required("membership.ballot", ballot)?;
    Ok(MemberBallot {
        round: ballot.round,
        by: node("membership.ballot", &ballot.by)?,
    })
}

fn encode_ballot(ballot: MemberBallot) -> wire::MemberBallot {
    wire::MemberBallot {
        round: ballot.round,
        by: node_out(ballot.by),
    }
}

fn known_key(bytes: &[u8]) -> Taken<KeyPrint> {
    required("membership.key", key(bytes)?)
}

/// New keys of the cluster.
pub(super) fn decode_key_change(keys: wire::KeyChange) -> Taken<KeyChange> {
    let members = counted("keys.members", keys.members)?.into_iter();
    let member = |member: wire::MemberKey| {
        let node = node("keys.member", &member.node)?;
        Ok((node, known_key(&member.key)?))
    };
    Ok(KeyChange {
        ca: known_key(&keys.ca)?,
        members: members.map(member).collect::<Taken<_>>()?,
        routine_after: key(&keys.routine_after)?,
    })
}

/// New keys of the cluster, for the wire.
pub(super) fn encode_key_change(keys: &KeyChange) -> wire::KeyChange {
    let members = keys.members.iter();
    wire::KeyChange {
        ca: key_out(Some(keys.ca)),
        routine_after: key_out(keys.routine_after),
        members: members
            .map(|(node, key)| wire::MemberKey {
                node: node_out(*node),
                key: key_out(Some(*key)),
            })
            .collect(),
    }
}

fn decode_change(change: wire::MemberChange) -> Taken<MemberChange> {
    let removed = change.removed.map(|removed| {
        let node = node("membership.removed", &removed.node)?;
        Ok((node, decode_tombstone(removed)?))
    });
    Ok(MemberChange {
        link: LineageId(uuid("membership.link", &change.link)?),
        removed: removed.transpose()?,
        keys: change.keys.map(decode_key_change).transpose()?,
        config: change.config.map(mesh_config).transpose()?,
    })
}

fn encode_change(change: &MemberChange) -> wire::MemberChange {
    let removed = change.removed.as_ref();
    wire::MemberChange {
        link: uuid_out(change.link.0),
        removed: removed.map(|(node, tombstone)| encode_tombstone(*node, tombstone)),
        keys: change.keys.as_ref().map(encode_key_change),
        config: change.config.as_ref().map(mesh_config_out),
    }
}

fn decode_request(request: wire::MemberAsk) -> Taken<VoteRequest> {
    let members = counted("membership.members", request.members)?.into_iter();
    Ok(VoteRequest {
        after: decode_link("membership.after", &request.after)?,
        ballot: decode_ballot(request.ballot)?,
        members: members
            .map(|bytes| node("membership.members", &bytes))
            .collect::<Taken<_>>()?,
        change: request.change.map(decode_change).transpose()?,
    })
}

fn encode_request(request: &VoteRequest) -> wire::MemberAsk {
    wire::MemberAsk {
        after: encode_link(request.after),
        ballot: Some(encode_ballot(request.ballot)),
        members: request.members.iter().copied().map(node_out).collect(),
        change: request.change.as_ref().map(encode_change),
    }
}

/// A question about the membership.
pub(in crate::peer) fn decode_membership_request(
    request: wire::MemberQuestion,
) -> Taken<MembershipRequest> {
    let question = match required("membership.question", request.question)? {
        Question::Ask(request) => MembershipQuestion::Vote(decode_request(request)?),
        Question::Decided(decided) => MembershipQuestion::Decided {
            after: decode_link("membership.after", &decided.after)?,
            change: decode_change(required("membership.change", decided.change)?)?,
        },
    };
    Ok(MembershipRequest {
        question,
        about: optional_node("membership.about", &request.about)?,
    })
}

/// A question about the membership, for the wire.
pub(in crate::peer) fn encode_membership_request(
    request: &MembershipRequest,
) -> wire::MemberQuestion {
    let question = match &request.question {
        MembershipQuestion::Vote(request) => Question::Ask(encode_request(request)),
        MembershipQuestion::Decided { after, change } => Question::Decided(wire::MemberDecision {
            after: encode_link(*after),
            change: Some(encode_change(change)),
        }),
    };
    wire::MemberQuestion {
        question: Some(question),
        about: request.about.map(node_out).unwrap_or_default(),
        keys: None,
    }
}

/// The answer.
pub(in crate::peer) fn decode_membership_answer(
    reply: wire::MemberReply,
) -> Taken<MembershipAnswer> {
    let accepted = |accepted: wire::AcceptedChange| {
        let of = required("membership.change", accepted.change)?;
        Ok((decode_ballot(accepted.ballot)?, decode_change(of)?))
    };
    let verdict = match reply.verdict {
        1 => MemberVerdict::Yes(reply.accepted.map(accepted).transpose()?),
        2 => MemberVerdict::OtherLink,
        3 => MemberVerdict::Uncounted(node("membership.uncounted", &reply.uncounted)?),
        4 => MemberVerdict::Outbid(decode_ballot(reply.outbid)?),
        5 => MemberVerdict::Unable,
        _ => return bad("membership.verdict", "is not a number this version knows"),
    };
    Ok(MembershipAnswer {
        verdict,
        answers: reply.answers,
    })
}

/// The answer for the wire.
pub(in crate::peer) fn encode_membership_answer(answer: &MembershipAnswer) -> wire::MemberReply {
    let mut reply = wire::MemberReply {
        answers: answer.answers,
        ..wire::MemberReply::default()
    };
    match &answer.verdict {
        MemberVerdict::Yes(accepted) => {
            reply.verdict = 1;
            reply.accepted = accepted
                .as_ref()
                .map(|(ballot, change)| wire::AcceptedChange {
                    ballot: Some(encode_ballot(*ballot)),
                    change: Some(encode_change(change)),
                });
        }
        MemberVerdict::OtherLink => reply.verdict = 2,
        MemberVerdict::Uncounted(member) => {
            reply.verdict = 3;
            reply.uncounted = node_out(*member);
        }
        MemberVerdict::Outbid(ballot) => {
            reply.verdict = 4;
            reply.outbid = Some(encode_ballot(*ballot));
        }
        MemberVerdict::Unable => reply.verdict = 5,
    }
    reply
}
