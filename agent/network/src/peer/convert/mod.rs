//! Converts between the wire and the program's types: the only way in, with every field checked.
//!
//! Encoding truncates to the bounds that are checked when decoding, so that a long text of ours never makes a peer
//! refuse a whole roster.

mod check;
mod clock;
mod compare;
mod config;
mod hand_over;
mod home;
mod join;
mod keyless;
mod keys;
mod membership;
mod mesh;
mod pairing;
mod record;
mod roster;
mod schema;
mod structure;
mod tokens;

pub(super) use check::{
    decode_check_answer, decode_row_check_request, encode_check_answer, encode_row_check_request,
};
pub(super) use compare::{
    decode_compare_answer, decode_table_compare_request, encode_compare_answer,
    encode_table_compare_request,
};
pub(super) use config::{
    decode_applied_config, decode_config_request, encode_applied_config, encode_config_request,
};
pub(super) use hand_over::{decode_home_envelope, encode_home_envelope};
pub(super) use home::{
    decode_home_answer, decode_home_key, decode_home_request, encode_home_answer,
    encode_home_request,
};
pub(super) use join::{
    decode_join_lease_request, decode_lease_answer, decode_step_answer, decode_step_request,
    encode_join_lease_request, encode_lease_answer, encode_step_answer, encode_step_request,
};
pub(super) use keys::{decode_keys_answer, decode_sent_keys, encode_keys_answer, encode_sent_keys};
pub(super) use membership::{
    decode_membership_answer, decode_membership_request, encode_membership_answer,
    encode_membership_request,
};
pub(super) use mesh::{
    decode_catalog, decode_claim, decode_versions, encode_catalog, encode_claim, encode_versions,
};
pub(super) use pairing::{decode_answer, decode_request, encode_answer, encode_request};
pub(super) use roster::{decode_roster, encode_roster};
pub(super) use schema::{
    decode_schema_answer, decode_schema_request, encode_schema_answer, encode_schema_request,
};
pub(super) use tokens::{decode_tokens, encode_tokens};

use super::types::Refusal;
use pgaa_core::cluster::record::Endpoints;
use pgaa_core::ids::{Name, NodeId, Ordinal};
use pgaa_proto::v1 as wire;
use serde::Deserialize;
use serde::de::value::{Error as WordError, StrDeserializer};
use std::net::{IpAddr, SocketAddr};
use thiserror::Error;
use uuid::Uuid;

/// Most members, tombstones, edges or tables that one message may carry of each.
const COUNT_MAX: usize = 4_096;
/// Longest text for people, in bytes.
const TEXT_BYTES_MAX: usize = 1_024;
/// Longest short text (a version, a site), in bytes.
const SHORT_BYTES_MAX: usize = 64;

/// A peer's message makes no sense.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("the peer's message is not understood: {field} {problem}; do both run the same version?")]
pub struct BadMessage {
    /// The field's name.
    pub field: &'static str,
    /// The problem's description.
    pub problem: &'static str,
}

type Decoded<T> = Result<T, BadMessage>;

fn invalid_field<T>(field: &'static str, problem: &'static str) -> Decoded<T> {
    Err(BadMessage { field, problem })
}

fn require_field<T>(field: &'static str, value: Option<T>) -> Decoded<T> {
    value.ok_or(BadMessage {
        field,
        problem: "is missing",
    })
}

fn decode_uuid(field: &'static str, bytes: &[u8]) -> Decoded<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| BadMessage {
        field,
        problem: "is not 16 bytes",
    })
}

fn encode_uuid(uuid: Uuid) -> Vec<u8> {
    uuid.as_bytes().to_vec()
}

/// A node's UUID.
pub(super) fn decode_node(field: &'static str, bytes: &[u8]) -> Decoded<NodeId> {
    decode_uuid(field, bytes).map(NodeId)
}

/// A node's UUID, or none.
fn optional_node(field: &'static str, bytes: &[u8]) -> Decoded<Option<NodeId>> {
    if bytes.is_empty() {
        Ok(None)
    } else {
        decode_node(field, bytes).map(Some)
    }
}

/// A node's UUID for the wire.
pub(super) fn encode_node(node: NodeId) -> Vec<u8> {
    encode_uuid(node.0)
}

fn decode_name(field: &'static str, text: &str) -> Decoded<Name> {
    Name::new(text).map_err(|_| BadMessage {
        field,
        problem: "is not a name",
    })
}

fn decode_ordinal(field: &'static str, number: u32) -> Decoded<Ordinal> {
    match u16::try_from(number) {
        Ok(number @ 1..) => Ok(Ordinal(number)),
        Ok(0) | Err(_) => invalid_field(field, "is not an ordinal"),
    }
}

fn optional_ordinal(field: &'static str, number: Option<u32>) -> Decoded<Option<Ordinal>> {
    number
        .map(|number| decode_ordinal(field, number))
        .transpose()
}

/// A text that is shown to people: bounded, and without control characters, which could rewrite
/// what a terminal shows.
fn decode_text(field: &'static str, text: String, bytes_max: usize) -> Decoded<String> {
    if text.len() > bytes_max {
        return invalid_field(field, "is too long");
    }
    if text.chars().any(|c| c.is_control() && c != '\n') {
        return invalid_field(field, "has control characters");
    }
    Ok(text)
}

/// Encodes a text: truncates it, and replaces control characters with spaces.
fn encode_text(text: &str, bytes_max: usize) -> String {
    let mut taken = String::new();
    for c in text.chars() {
        let c = if c.is_control() && c != '\n' { ' ' } else { c };
        if taken.len() + c.len_utf8() > bytes_max {
            break;
        }
        taken.push(c);
    }
    taken
}

/// A refusal as it came from a peer.
pub(super) fn decode_refusal(code: String, message: String) -> Decoded<Refusal> {
    Ok(Refusal {
        code: decode_text("refused.code", code, SHORT_BYTES_MAX)?,
        message: decode_text("refused.message", message, TEXT_BYTES_MAX)?,
    })
}

/// A refusal's message for the wire.
pub(super) fn text_of_refusal(message: &str) -> String {
    encode_text(message, TEXT_BYTES_MAX)
}

/// A word of an enum, as `serde` spells it.
fn decode_enum<'de, T: Deserialize<'de>>(field: &'static str, word: &'de str) -> Decoded<T> {
    T::deserialize(StrDeserializer::<WordError>::new(word)).map_err(|_| BadMessage {
        field,
        problem: "is not a word this version knows",
    })
}

fn limit_count<T>(field: &'static str, list: Vec<T>) -> Decoded<Vec<T>> {
    if list.len() > COUNT_MAX {
        invalid_field(field, "has too many entries")
    } else {
        Ok(list)
    }
}

fn decode_endpoint(field: &'static str, endpoint: Option<wire::Endpoint>) -> Decoded<SocketAddr> {
    let endpoint = require_field(field, endpoint)?;
    let ip = if let Ok(bytes) = <[u8; 4]>::try_from(endpoint.ip.as_slice()) {
        IpAddr::from(bytes)
    } else if let Ok(bytes) = <[u8; 16]>::try_from(endpoint.ip.as_slice()) {
        IpAddr::from(bytes)
    } else {
        return invalid_field(field, "is not an IP address");
    };
    match u16::try_from(endpoint.port) {
        Ok(port @ 1..) => Ok(SocketAddr::new(ip, port)),
        Ok(0) | Err(_) => invalid_field(field, "is not a port"),
    }
}

fn encode_endpoint(address: SocketAddr) -> Option<wire::Endpoint> {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    Some(wire::Endpoint {
        ip,
        port: u32::from(address.port()),
    })
}

fn decode_endpoints(endpoints: Option<wire::Endpoints>) -> Decoded<Endpoints> {
    let endpoints = require_field("endpoints", endpoints)?;
    Ok(Endpoints {
        grpc: decode_endpoint("endpoints.grpc", endpoints.grpc)?,
        gossip: decode_endpoint("endpoints.gossip", endpoints.gossip)?,
        postgres: decode_endpoint("endpoints.postgres", endpoints.postgres)?,
    })
}

fn encode_endpoints(endpoints: &Endpoints) -> Option<wire::Endpoints> {
    Some(wire::Endpoints {
        grpc: encode_endpoint(endpoints.grpc),
        gossip: encode_endpoint(endpoints.gossip),
        postgres: encode_endpoint(endpoints.postgres),
    })
}

#[cfg(test)]
mod tests;
