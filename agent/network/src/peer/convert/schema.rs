//! Converts the messages of the schema lease.

use super::{Decoded, decode_node, encode_node, invalid_field, limit_count};
use pgaa_core::ids::NodeId;
use pgaa_core::schema::lease::{
    Announcement, Denial, RequestKind, SchemaRequest, SchemaResponse, Term,
};
use pgaa_proto::v1 as wire;
use wire::schema_lease_reply::Denial as WireDenial;
use wire::schema_lease_request::Kind;

/// Above every number that is ever reached: PostgreSQL must be able to store what follows it.
const TERM_MAX: u64 = 1 << 62;

fn decode_term(field: &'static str, number: u64) -> Decoded<Term> {
    if number < TERM_MAX {
        Ok(Term(number))
    } else {
        invalid_field(field, "is too large")
    }
}

fn decode_announcement(announced: wire::SchemaAnnouncement) -> Decoded<Announcement> {
    Ok(Announcement {
        term: decode_term("schema_lease.announcement", announced.term)?,
        change: announced.change,
        is_concurrent: announced.is_concurrent,
    })
}

fn encode_announcement(announced: Announcement) -> wire::SchemaAnnouncement {
    wire::SchemaAnnouncement {
        term: announced.term.0,
        change: announced.change,
        is_concurrent: announced.is_concurrent,
    }
}

/// A question for a vote.
pub(in crate::peer) fn decode_schema_request(
    request: wire::SchemaLeaseRequest,
) -> Decoded<SchemaRequest> {
    let kind = match Kind::try_from(request.kind) {
        Ok(Kind::Take) => RequestKind::Take,
        Ok(Kind::Keep) => RequestKind::Keep,
        Ok(Kind::Return) => RequestKind::Return { ended: false },
        Ok(Kind::End) => RequestKind::Return { ended: true },
        Err(_) => return invalid_field("schema_lease.kind", "is not a number this version knows"),
    };
    let known = limit_count("schema_lease.known", request.known)?.into_iter();
    Ok(SchemaRequest {
        kind,
        term: decode_term("schema_lease.term", request.term)?,
        last: decode_term("schema_lease.last", request.last)?,
        announcement: request.announcement.map(decode_announcement).transpose()?,
        known: known
            .map(|bytes| decode_node("schema_lease.known", &bytes))
            .collect::<Decoded<_>>()?,
    })
}

/// A question for a vote, for the wire.
pub(in crate::peer) fn encode_schema_request(request: &SchemaRequest) -> wire::SchemaLeaseRequest {
    let kind = match request.kind {
        RequestKind::Take => Kind::Take,
        RequestKind::Keep => Kind::Keep,
        RequestKind::Return { ended: false } => Kind::Return,
        RequestKind::Return { ended: true } => Kind::End,
    };
    wire::SchemaLeaseRequest {
        kind: kind.into(),
        term: request.term.0,
        last: request.last.0,
        announcement: request.announcement.map(encode_announcement),
        known: request.known.iter().copied().map(encode_node).collect(),
    }
}

/// A vote.
pub(in crate::peer) fn decode_schema_answer(
    reply: wire::SchemaLeaseReply,
) -> Decoded<SchemaResponse> {
    let named = || decode_node("schema_lease.node", &reply.node);
    let denial = match WireDenial::try_from(reply.denial) {
        Ok(WireDenial::None) => None,
        Ok(WireDenial::Held) => Some(Denial::Held(named()?)),
        Ok(WireDenial::Waits) => Some(Denial::Waits(named()?)),
        Ok(WireDenial::Joins) => Some(Denial::Joins(named()?)),
        Ok(WireDenial::Unknown) => Some(Denial::Unknown(named()?)),
        Ok(WireDenial::Outdated) => Some(Denial::Outdated),
        // A reason that this version doesn't know is a denial all the same.
        Ok(WireDenial::Unable) | Err(_) => Some(Denial::Unable),
    };
    Ok(SchemaResponse {
        denial,
        newest: decode_term("schema_lease.newest", reply.newest)?,
        last: decode_term("schema_lease.last", reply.last)?,
        leases: limit_count("schema_lease.leases", reply.leases)?
            .into_iter()
            .map(|number| decode_term("schema_lease.leases", number))
            .collect::<Decoded<_>>()?,
        awaited: reply.awaited,
        announcement: reply.announcement.map(decode_announcement).transpose()?,
    })
}

/// A vote for the wire.
pub(in crate::peer) fn encode_schema_answer(answer: &SchemaResponse) -> wire::SchemaLeaseReply {
    let (denial, named): (WireDenial, Option<NodeId>) = match answer.denial {
        None => (WireDenial::None, None),
        Some(Denial::Held(holder)) => (WireDenial::Held, Some(holder)),
        Some(Denial::Waits(other)) => (WireDenial::Waits, Some(other)),
        Some(Denial::Joins(joiner)) => (WireDenial::Joins, Some(joiner)),
        Some(Denial::Unknown(member)) => (WireDenial::Unknown, Some(member)),
        Some(Denial::Outdated) => (WireDenial::Outdated, None),
        Some(Denial::Unable) => (WireDenial::Unable, None),
    };
    wire::SchemaLeaseReply {
        denial: denial.into(),
        node: named.map(encode_node).unwrap_or_default(),
        newest: answer.newest.0,
        last: answer.last.0,
        leases: answer.leases.iter().map(|term| term.0).collect(),
        awaited: answer.awaited,
        announcement: answer.announcement.map(encode_announcement),
    }
}
