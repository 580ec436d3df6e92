//! What members say to one another of who belongs to the cluster.

use super::config::{mesh_config, mesh_config_out};
use super::record::{key, key_out};
use super::roster::{tombstone, tombstone_out};
use super::{Taken, bad, counted, node, node_out, optional_node, required, uuid, uuid_out};
use crate::peer::{MembershipAnswer, MembershipQuestion, MembershipRequest};
use pgaa_core::ids::{KeyPrint, LineageId};
use pgaa_core::membership::{KeyChange, MemberAsk, MemberBallot, MemberChange, MemberVerdict};
use pgaa_proto::v1 as wire;
use wire::member_question::Question;

fn link(field: &'static str, bytes: &[u8]) -> Taken<Option<LineageId>> {
    match bytes {
        [] => Ok(None),
        bytes => Ok(Some(LineageId(uuid(field, bytes)?))),
    }
}

fn link_out(link: Option<LineageId>) -> Vec<u8> {
    link.map(|link| uuid_out(link.0)).unwrap_or_default()
}

fn ballot(ballot: Option<wire::MemberBallot>) -> Taken<MemberBallot> {
    let ballot = required("membership.ballot", ballot)?;
    Ok(MemberBallot {
        round: ballot.round,
        by: node("membership.ballot", &ballot.by)?,
    })
}

fn ballot_out(ballot: MemberBallot) -> wire::MemberBallot {
    wire::MemberBallot {
        round: ballot.round,
        by: node_out(ballot.by),
    }
}

fn known_key(bytes: &[u8]) -> Taken<KeyPrint> {
    required("membership.key", key(bytes)?)
}

/// New keys of the cluster.
pub(super) fn key_change(keys: wire::KeyChange) -> Taken<KeyChange> {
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
pub(super) fn key_change_out(keys: &KeyChange) -> wire::KeyChange {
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

fn change(change: wire::MemberChange) -> Taken<MemberChange> {
    let removed = change.removed.map(|removed| {
        let node = node("membership.removed", &removed.node)?;
        Ok((node, tombstone(removed)?))
    });
    Ok(MemberChange {
        link: LineageId(uuid("membership.link", &change.link)?),
        removed: removed.transpose()?,
        keys: change.keys.map(key_change).transpose()?,
        config: change.config.map(mesh_config).transpose()?,
    })
}

fn change_out(change: &MemberChange) -> wire::MemberChange {
    let removed = change.removed.as_ref();
    wire::MemberChange {
        link: uuid_out(change.link.0),
        removed: removed.map(|(node, tombstone)| tombstone_out(*node, tombstone)),
        keys: change.keys.as_ref().map(key_change_out),
        config: change.config.as_ref().map(mesh_config_out),
    }
}

fn ask(ask: wire::MemberAsk) -> Taken<MemberAsk> {
    let members = counted("membership.members", ask.members)?.into_iter();
    Ok(MemberAsk {
        after: link("membership.after", &ask.after)?,
        ballot: ballot(ask.ballot)?,
        members: members
            .map(|bytes| node("membership.members", &bytes))
            .collect::<Taken<_>>()?,
        change: ask.change.map(change).transpose()?,
    })
}

fn ask_out(ask: &MemberAsk) -> wire::MemberAsk {
    wire::MemberAsk {
        after: link_out(ask.after),
        ballot: Some(ballot_out(ask.ballot)),
        members: ask.members.iter().copied().map(node_out).collect(),
        change: ask.change.as_ref().map(change_out),
    }
}

/// A question about the membership.
pub(in crate::peer) fn membership_request(asked: wire::MemberQuestion) -> Taken<MembershipRequest> {
    let question = match required("membership.question", asked.question)? {
        Question::Ask(asked) => MembershipQuestion::Vote(ask(asked)?),
        Question::Decided(decided) => MembershipQuestion::Decided {
            after: link("membership.after", &decided.after)?,
            change: change(required("membership.change", decided.change)?)?,
        },
    };
    Ok(MembershipRequest {
        question,
        about: optional_node("membership.about", &asked.about)?,
    })
}

/// A question about the membership, for the wire.
pub(in crate::peer) fn membership_request_out(asked: &MembershipRequest) -> wire::MemberQuestion {
    let question = match &asked.question {
        MembershipQuestion::Vote(asked) => Question::Ask(ask_out(asked)),
        MembershipQuestion::Decided { after, change } => Question::Decided(wire::MemberDecision {
            after: link_out(*after),
            change: Some(change_out(change)),
        }),
    };
    wire::MemberQuestion {
        question: Some(question),
        about: asked.about.map(node_out).unwrap_or_default(),
        keys: None,
    }
}

/// The answer.
pub(in crate::peer) fn membership_answer(reply: wire::MemberReply) -> Taken<MembershipAnswer> {
    let accepted = |accepted: wire::AcceptedChange| {
        let of = required("membership.change", accepted.change)?;
        Ok((ballot(accepted.ballot)?, change(of)?))
    };
    let verdict = match reply.verdict {
        1 => MemberVerdict::Yes(reply.accepted.map(accepted).transpose()?),
        2 => MemberVerdict::OtherLink,
        3 => MemberVerdict::Uncounted(node("membership.uncounted", &reply.uncounted)?),
        4 => MemberVerdict::Outbid(ballot(reply.outbid)?),
        5 => MemberVerdict::Unable,
        _ => return bad("membership.verdict", "is not a number this version knows"),
    };
    Ok(MembershipAnswer {
        verdict,
        answers: reply.answers,
    })
}

/// The answer for the wire.
pub(in crate::peer) fn membership_answer_out(answer: &MembershipAnswer) -> wire::MemberReply {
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
                    ballot: Some(ballot_out(*ballot)),
                    change: Some(change_out(change)),
                });
        }
        MemberVerdict::OtherLink => reply.verdict = 2,
        MemberVerdict::Uncounted(member) => {
            reply.verdict = 3;
            reply.uncounted = node_out(*member);
        }
        MemberVerdict::Outbid(ballot) => {
            reply.verdict = 4;
            reply.outbid = Some(ballot_out(*ballot));
        }
        MemberVerdict::Unable => reply.verdict = 5,
    }
    reply
}
