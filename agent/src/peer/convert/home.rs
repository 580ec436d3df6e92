//! What members say to one another of the home's lease.

use super::{Taken, bad, counted, node, node_out, required};
use crate::config::WriteMode;
use pgaa_core::home_lease::{Answer, Ask, Floor, Vote};
use pgaa_core::ids::Lsn;
use pgaa_core::time::Wall;
use pgaa_proto::v1 as wire;
use wire::home_lease_request::Kind;

/// Above every number that is ever reached: PostgreSQL must be able to store what follows it.
const TERM_MAX: u64 = 1 << 62;

fn term(number: u64) -> Taken<u64> {
    match number < TERM_MAX {
        true => Ok(number),
        false => bad("home_lease.term", "is too large"),
    }
}

fn floor(floor: &wire::HomeFloor) -> Taken<Floor> {
    let position = required("home_lease.floor", floor.position.as_ref())?;
    Ok(Floor {
        term: term(floor.term)?,
        number: term(floor.number)?,
        author: node("home_lease.floor", &position.author)?,
        position: Lsn(position.lsn),
    })
}

fn floor_out(floor: Floor) -> wire::HomeFloor {
    wire::HomeFloor {
        term: floor.term,
        number: floor.number,
        position: Some(wire::AppliedPosition {
            author: node_out(floor.author),
            lsn: floor.position.0,
        }),
    }
}

pub(in crate::peer) fn home_ask(request: &wire::HomeLeaseRequest) -> Taken<(Ask, WriteMode)> {
    let number = term(request.term)?;
    let ask = match Kind::try_from(request.kind) {
        Ok(Kind::Poll) => Ask::Poll,
        Ok(Kind::Vote) => {
            let home = super::optional_node("home_lease.released_by", &request.released_by)?;
            let released = Vote {
                term: term(request.released_term)?,
                home,
            };
            Ask::Vote {
                term: number,
                released: home.map(|_| released),
            }
        }
        Ok(Kind::Fence) => Ask::Fence,
        Ok(Kind::TakeOver) => Ask::TakeOver { term: number },
        Ok(Kind::Store) => Ask::Store(floor(required(
            "home_lease.floor",
            request.floor.as_ref(),
        )?)?),
        Err(_) => return bad("home_lease.kind", "is not a number this version knows"),
    };
    Ok((
        ask,
        if request.all_roles {
            WriteMode::Home
        } else {
            WriteMode::Any
        },
    ))
}

pub(in crate::peer) fn home_ask_out(ask: Ask, mode: WriteMode) -> wire::HomeLeaseRequest {
    let (kind, term, released) = match ask {
        Ask::Poll => (Kind::Poll, 0, None),
        Ask::Vote { term, released } => (Kind::Vote, term, released),
        Ask::Fence => (Kind::Fence, 0, None),
        Ask::TakeOver { term } => (Kind::TakeOver, term, None),
        Ask::Store(_) => (Kind::Store, 0, None),
    };
    let released = released.unwrap_or_default();
    wire::HomeLeaseRequest {
        kind: kind.into(),
        term,
        released_term: released.term,
        released_by: released.home.map(node_out).unwrap_or_default(),
        all_roles: mode == WriteMode::Home,
        floor: if let Ask::Store(floor) = ask {
            Some(floor_out(floor))
        } else {
            None
        },
    }
}

pub(in crate::peer) fn home_answer(reply: wire::HomeLeaseReply) -> Taken<Answer> {
    let read = |what, positions: Vec<wire::AppliedPosition>| {
        let positions = counted(what, positions)?.into_iter();
        positions
            .map(|it| Ok((node(what, &it.author)?, Lsn(it.lsn))))
            .collect::<Taken<_>>()
    };
    let positions = read("home_lease.positions", reply.positions)?;
    Ok(Answer {
        granted: reply.granted,
        term: term(reply.term)?,
        is_home: reply.is_home,
        able: reply.able,
        positions: reply.has_positions.then_some(positions),
        spooled: read("home_lease.spooled", reply.spooled)?,
        clock: Wall(reply.clock_ms),
        sequences: reply.sequences,
        floor: reply.floor.as_ref().map(floor).transpose()?,
    })
}

pub(in crate::peer) fn home_answer_out(answer: Answer) -> wire::HomeLeaseReply {
    let position = |(author, lsn): (_, Lsn)| wire::AppliedPosition {
        author: node_out(author),
        lsn: lsn.0,
    };
    wire::HomeLeaseReply {
        granted: answer.granted,
        term: answer.term,
        is_home: answer.is_home,
        able: answer.able,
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
        floor: answer.floor.map(floor_out),
    }
}
