//! Converts the messages of the hand-over of homes that no lease enforces.

use super::home::{decode_home_key, decode_term};
use super::{
    Decoded, SHORT_BYTES_MAX, decode_node, encode_node, encode_text, invalid_field, limit_count,
};
use crate::peer::HomeEnvelope;
use pgaa_core::failover::home::{
    Acknowledgement, HomeKey, HomeMessage, HomeView, Standing, Tenure,
};
use pgaa_core::ids::Lsn;
use pgaa_proto::v1 as wire;
use wire::home_message::Standing as WireStanding;

const STANDINGS: [(Standing, WireStanding); 6] = [
    (Standing::Starting, WireStanding::Starting),
    (Standing::Able, WireStanding::Able),
    (Standing::Retiring, WireStanding::Retiring),
    (Standing::Unable, WireStanding::Unable),
    (Standing::Down, WireStanding::Down),
    (Standing::Enforced, WireStanding::Enforced),
];

fn decode_tenure(tenure: Option<wire::HomeTenure>) -> Decoded<Option<Tenure>> {
    let decode = |it: wire::HomeTenure| {
        Ok(Tenure {
            term: decode_term(it.term)?,
            ordinal: u16::try_from(it.ordinal).unwrap_or(u16::MAX),
            node: decode_node("homes.tenure", &it.node)?,
        })
    };
    tenure.map(decode).transpose()
}

fn encode_tenure(tenure: Tenure) -> wire::HomeTenure {
    wire::HomeTenure {
        term: tenure.term,
        ordinal: tenure.ordinal.into(),
        node: encode_node(tenure.node),
    }
}

fn decode_view(view: wire::HomeView) -> Decoded<(HomeKey, HomeView)> {
    let key = decode_home_key(view.site)?;
    let is_closed = view.is_closed;
    let acknowledged = decode_tenure(view.acknowledged)?;
    let decoded = HomeView {
        latest: decode_tenure(view.latest)?,
        bid: decode_tenure(view.bid)?,
        acknowledgement: acknowledged.map(|bid| Acknowledgement { bid, is_closed }),
        is_serving: view.is_serving,
        is_enforced: view.is_enforced,
        is_unfenced: view.is_unfenced,
        hears_holder: view.hears_holder,
        is_holder_serving: view.is_holder_serving,
    };
    Ok((key, decoded))
}

fn encode_view((key, view): (&HomeKey, &HomeView)) -> wire::HomeView {
    wire::HomeView {
        site: match key {
            HomeKey::Mesh => None,
            HomeKey::Site(name) => Some(encode_text(name, SHORT_BYTES_MAX)),
        },
        latest: view.latest.map(encode_tenure),
        bid: view.bid.map(encode_tenure),
        acknowledged: view.acknowledgement.map(|it| encode_tenure(it.bid)),
        is_closed: view.acknowledgement.is_some_and(|it| it.is_closed),
        is_serving: view.is_serving,
        is_enforced: view.is_enforced,
        is_unfenced: view.is_unfenced,
        hears_holder: view.hears_holder,
        is_holder_serving: view.is_holder_serving,
    }
}

fn decode_message(message: wire::HomeMessage) -> Decoded<HomeMessage> {
    let known = STANDINGS
        .iter()
        .find(|it| i32::from(it.1) == message.standing);
    let homes = limit_count("homes.homes", message.homes)?.into_iter();
    let balancers = limit_count("homes.balancers", message.balancers)?.into_iter();
    let decode_address = |text: String| {
        text.parse()
            .or_else(|_| invalid_field("homes.balancers", "is not an IP address"))
    };
    Ok(HomeMessage {
        // An unknown standing comes from a later version, and counts as `Unable`.
        standing: known.map_or(Standing::Unable, |it| it.0),
        homes: homes.map(decode_view).collect::<Decoded<_>>()?,
        balancers: balancers.map(decode_address).collect::<Decoded<_>>()?,
    })
}

/// The maximum number of balancers in a message. Anybody may probe a node, so the list can grow, and a longer list would make the message
/// invalid.
const BALANCERS_MAX: usize = 64;

fn encode_message(message: &HomeMessage) -> wire::HomeMessage {
    let known = STANDINGS.iter().find(|it| it.0 == message.standing);
    wire::HomeMessage {
        standing: known.map_or(WireStanding::Unable, |it| it.1).into(),
        homes: message.homes.iter().map(encode_view).collect(),
        balancers: message
            .balancers
            .iter()
            .take(BALANCERS_MAX)
            .map(ToString::to_string)
            .collect(),
    }
}

pub(in crate::peer) fn decode_home_envelope(envelope: wire::HomeEnvelope) -> Decoded<HomeEnvelope> {
    let received = limit_count("homes.received", envelope.received)?.into_iter();
    let received = received.map(|it| Ok((decode_node("homes.received", &it.author)?, Lsn(it.lsn))));
    Ok(HomeEnvelope {
        process: envelope.process,
        number: envelope.number,
        hears_receiver: envelope.hears_receiver,
        message: envelope.message.map(decode_message).transpose()?,
        received: received.collect::<Decoded<_>>()?,
    })
}

pub(in crate::peer) fn encode_home_envelope(envelope: &HomeEnvelope) -> wire::HomeEnvelope {
    let received = envelope
        .received
        .iter()
        .map(|(author, lsn)| wire::AppliedPosition {
            author: encode_node(*author),
            lsn: lsn.0,
        });
    wire::HomeEnvelope {
        process: envelope.process,
        number: envelope.number,
        hears_receiver: envelope.hears_receiver,
        message: envelope.message.as_ref().map(encode_message),
        received: received.collect(),
    }
}
