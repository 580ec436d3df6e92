//! Converts the messages of the home's lease.

use super::{
    Decoded, SHORT_BYTES_MAX, decode_node, decode_text, encode_node, invalid_field, limit_count,
    require_field,
};
use crate::peer::CallerWrites;
use pgaa_base::config::WriteMode;
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease::{Electorate, Floor, HomeRequest, HomeResponse, SiteId, Vote};
use pgaa_core::ids::Lsn;
use pgaa_core::time::Wall;
use pgaa_proto::v1 as wire;
use wire::home_lease_request::Kind;

/// Above every number that is ever reached: PostgreSQL must be able to store what follows it.
const TERM_MAX: u64 = 1 << 62;

pub(super) fn decode_term(number: u64) -> Decoded<u64> {
    if number < TERM_MAX {
        Ok(number)
    } else {
        invalid_field("home_lease.term", "is too large")
    }
}

pub(in crate::peer) fn decode_home_key(site: Option<String>) -> Decoded<HomeKey> {
    let site = site.map(|it| decode_text("site", it, SHORT_BYTES_MAX));
    Ok(site.transpose()?.map_or(HomeKey::Mesh, HomeKey::Site))
}

fn decode_electorate(electorate: wire::Electorate) -> Electorate {
    electorate
        .site
        .map_or(Electorate::Mesh, |it| Electorate::Site(SiteId(it)))
}

/// `None` for the default, which is what older agents send.
fn encode_electorate(electorate: Electorate) -> Option<wire::Electorate> {
    match electorate {
        Electorate::Mesh => None,
        Electorate::Site(site) => Some(wire::Electorate { site: Some(site.0) }),
    }
}

fn decode_floor(floor: &wire::HomeFloor) -> Decoded<Floor> {
    let position = require_field("home_lease.floor", floor.position.as_ref())?;
    Ok(Floor {
        term: decode_term(floor.term)?,
        number: decode_term(floor.number)?,
        author: decode_node("home_lease.floor", &position.author)?,
        position: Lsn(position.lsn),
    })
}

fn encode_floor(floor: Floor) -> wire::HomeFloor {
    wire::HomeFloor {
        term: floor.term,
        number: floor.number,
        position: Some(wire::AppliedPosition {
            author: encode_node(floor.author),
            lsn: floor.position.0,
        }),
    }
}

pub(in crate::peer) fn decode_home_request(
    request: &wire::HomeLeaseRequest,
) -> Decoded<(HomeRequest, CallerWrites)> {
    let number = decode_term(request.term)?;
    let question = match Kind::try_from(request.kind) {
        Ok(Kind::Poll) => HomeRequest::Poll,
        Ok(Kind::Vote) => {
            let home = super::optional_node("home_lease.released_by", &request.released_by)?;
            let released = Vote {
                term: decode_term(request.released_term)?,
                home,
            };
            HomeRequest::Vote {
                term: number,
                released: home.map(|_| released),
                electorate: decode_electorate(request.electorate.unwrap_or_default()),
            }
        }
        Ok(Kind::Fence) => HomeRequest::Fence,
        Ok(Kind::Release) => HomeRequest::Release,
        Ok(Kind::TakeOver) => HomeRequest::TakeOver {
            term: number,
            is_pinned: request.is_pinned,
        },
        Ok(Kind::Store) => HomeRequest::Store(decode_floor(require_field(
            "home_lease.floor",
            request.floor.as_ref(),
        )?)?),
        Err(_) => return invalid_field("home_lease.kind", "is not a number this version knows"),
    };
    let caller = CallerWrites {
        home: decode_home_key(request.site.clone())?,
        mode: if request.all_roles {
            WriteMode::Home
        } else {
            WriteMode::Any
        },
        roles: request.roles,
        is_changing: request.is_changing,
    };
    Ok((question, caller))
}

pub(in crate::peer) fn encode_home_request(
    request: HomeRequest,
    caller: &CallerWrites,
) -> wire::HomeLeaseRequest {
    let (kind, term, released) = match request {
        HomeRequest::Poll => (Kind::Poll, 0, None),
        HomeRequest::Vote { term, released, .. } => (Kind::Vote, term, released),
        HomeRequest::Fence => (Kind::Fence, 0, None),
        HomeRequest::Release => (Kind::Release, 0, None),
        HomeRequest::TakeOver { term, .. } => (Kind::TakeOver, term, None),
        HomeRequest::Store(_) => (Kind::Store, 0, None),
    };
    let released = released.unwrap_or_default();
    wire::HomeLeaseRequest {
        kind: kind.into(),
        term,
        released_term: released.term,
        released_by: released.home.map(encode_node).unwrap_or_default(),
        all_roles: caller.mode == WriteMode::Home,
        roles: caller.roles,
        is_changing: caller.is_changing,
        site: caller.home.site().map(str::to_owned),
        electorate: if let HomeRequest::Vote { electorate, .. } = request {
            encode_electorate(electorate)
        } else {
            None
        },
        is_pinned: matches!(
            request,
            HomeRequest::TakeOver {
                is_pinned: true,
                ..
            }
        ),
        floor: if let HomeRequest::Store(floor) = request {
            Some(encode_floor(floor))
        } else {
            None
        },
    }
}

pub(in crate::peer) fn decode_home_answer(reply: wire::HomeLeaseReply) -> Decoded<HomeResponse> {
    let read = |what, positions: Vec<wire::AppliedPosition>| {
        let positions = limit_count(what, positions)?.into_iter();
        positions
            .map(|it| Ok((decode_node(what, &it.author)?, Lsn(it.lsn))))
            .collect::<Decoded<_>>()
    };
    let positions = read("home_lease.positions", reply.positions)?;
    Ok(HomeResponse {
        granted: reply.granted,
        term: decode_term(reply.term)?,
        is_home: reply.is_home,
        lacks_majority: reply.lacks_majority,
        able: reply.able,
        is_newcomer: reply.is_newcomer,
        positions: reply.has_positions.then_some(positions),
        spooled: read("home_lease.spooled", reply.spooled)?,
        clock: Wall(reply.clock_ms),
        sequences: reply.sequences,
        floor: reply.floor.as_ref().map(decode_floor).transpose()?,
        changed_in: reply.changed_in.map(decode_term).transpose()?,
        electorate: decode_electorate(reply.electorate.unwrap_or_default()),
        earlier_electorates: limit_count(
            "home_lease.earlier_electorates",
            reply.earlier_electorates,
        )?
        .into_iter()
        .map(decode_electorate)
        .collect(),
    })
}

pub(in crate::peer) fn encode_home_answer(answer: HomeResponse) -> wire::HomeLeaseReply {
    let position = |(author, lsn): (_, Lsn)| wire::AppliedPosition {
        author: encode_node(author),
        lsn: lsn.0,
    };
    wire::HomeLeaseReply {
        granted: answer.granted,
        term: answer.term,
        is_home: answer.is_home,
        lacks_majority: answer.lacks_majority,
        able: answer.able,
        is_newcomer: answer.is_newcomer,
        has_positions: answer.positions.is_some(),
        positions: answer
            .positions
            .into_iter()
            .flatten()
            .map(position)
            .collect(),
        spooled: answer.spooled.into_iter().map(position).collect(),
        clock_ms: answer.clock.0,
        sequences: answer.sequences,
        floor: answer.floor.map(encode_floor),
        changed_in: answer.changed_in,
        electorate: encode_electorate(answer.electorate),
        earlier_electorates: answer
            .earlier_electorates
            .into_iter()
            .map(|it| encode_electorate(it).unwrap_or_default())
            .collect(),
    }
}
