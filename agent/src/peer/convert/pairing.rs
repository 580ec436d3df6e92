//! The questions and answers of a pairing.

use super::roster::{decode_decree, decode_roster, encode_decree, encode_roster};
use super::{
    TEXT_BYTES_MAX, Taken, bad, counted, endpoint, endpoint_out, endpoints, endpoints_out, name,
    node, node_out, optional_node, required, text, text_out, uuid, uuid_out,
};
use crate::peer::{Enrolled, PairingAnswer, PairingQuestion};
use crate::trust::Keyring;
use crate::trust::keyring::GossipKey;
use crate::trust::names::DER_BYTES_MAX;
use pgaa_core::founding::{Ballot, DataHeld, Hello, Request, Response};
use pgaa_core::ids::{ClusterId, DataEpoch};
use pgaa_proto::v1 as wire;
use prost::Message;
use wire::answer::Answer as WireAnswer;
use wire::ask::Ask as WireAsk;

/// A question.
pub(in crate::peer) fn ask(ask: wire::Ask) -> Taken<PairingQuestion> {
    Ok(match required("ask", ask.ask)? {
        WireAsk::Hello(said) => PairingQuestion::Founding(Request::Hello(hello(said)?)),
        WireAsk::Promise(ask) => PairingQuestion::Founding(Request::AskPromise {
            hello: hello(required("promise.hello", ask.hello)?)?,
            ballot: ballot(ask.ballot)?,
        }),
        WireAsk::Release(release) => PairingQuestion::Founding(Request::ReleasePromise {
            candidate: node("release.candidate", &release.candidate)?,
            ballot: ballot(release.ballot)?,
        }),
        WireAsk::Decree(announced) => {
            PairingQuestion::Founding(Request::Decree(decode_decree(announced.decree)?))
        }
        WireAsk::Enrol(enrol) => PairingQuestion::Enrol {
            hello: hello(required("enrol.hello", enrol.hello)?)?,
            csr_der: der("enrol.csr_der", enrol.csr_der)?,
        },
    })
}

/// A question for the wire.
pub(in crate::peer) fn ask_out(ask: &PairingQuestion) -> wire::Ask {
    let ask = match ask {
        PairingQuestion::Founding(Request::Hello(hello)) => WireAsk::Hello(hello_out(hello)),
        PairingQuestion::Founding(Request::AskPromise { hello, ballot }) => {
            WireAsk::Promise(wire::AskPromise {
                hello: Some(hello_out(hello)),
                ballot: Some(ballot_out(*ballot)),
            })
        }
        PairingQuestion::Founding(Request::ReleasePromise { candidate, ballot }) => {
            WireAsk::Release(wire::ReleasePromise {
                candidate: node_out(*candidate),
                ballot: Some(ballot_out(*ballot)),
            })
        }
        PairingQuestion::Founding(Request::Decree(decree)) => {
            WireAsk::Decree(wire::AnnounceDecree {
                decree: Some(encode_decree(decree)),
            })
        }
        PairingQuestion::Enrol { hello, csr_der } => WireAsk::Enrol(wire::Enrol {
            hello: Some(hello_out(hello)),
            csr_der: csr_der.clone(),
        }),
    };
    wire::Ask { ask: Some(ask) }
}

/// An answer.
pub(in crate::peer) fn answer(answer: wire::Answer) -> Taken<PairingAnswer> {
    Ok(match required("answer", answer.answer)? {
        WireAnswer::Hello(said) => PairingAnswer::Founding(Response::Hello(hello(said)?)),
        WireAnswer::Promised(promised) => PairingAnswer::Founding(Response::Promised {
            ballot: ballot(promised.ballot)?,
        }),
        WireAnswer::Held(held) => PairingAnswer::Founding(Response::PromiseHeld {
            holder: node("held.holder", &held.holder)?,
            reason: text("held.reason", held.reason, TEXT_BYTES_MAX)?,
        }),
        WireAnswer::Released(_) => PairingAnswer::Founding(Response::Released),
        WireAnswer::Accepted(_) => PairingAnswer::Founding(Response::Accepted),
        WireAnswer::Enrolled(said) => PairingAnswer::Enrolled(enrolled(said)?),
    })
}

/// An answer for the wire.
pub(in crate::peer) fn answer_out(answer: &PairingAnswer) -> wire::Answer {
    let answer = match answer {
        PairingAnswer::Founding(Response::Hello(hello)) => WireAnswer::Hello(hello_out(hello)),
        PairingAnswer::Founding(Response::Promised { ballot }) => {
            WireAnswer::Promised(wire::Promised {
                ballot: Some(ballot_out(*ballot)),
            })
        }
        PairingAnswer::Founding(Response::PromiseHeld { holder, reason }) => {
            WireAnswer::Held(wire::PromiseHeld {
                holder: node_out(*holder),
                reason: text_out(reason, TEXT_BYTES_MAX),
            })
        }
        PairingAnswer::Founding(Response::Released) => WireAnswer::Released(wire::Released {}),
        PairingAnswer::Founding(Response::Accepted) => WireAnswer::Accepted(wire::Accepted {}),
        PairingAnswer::Enrolled(enrolled) => WireAnswer::Enrolled(enrolled_out(enrolled)),
    };
    wire::Answer {
        answer: Some(answer),
    }
}

fn hello(hello: wire::Hello) -> Taken<Hello> {
    let data = match wire::hello::Data::try_from(hello.data) {
        Ok(wire::hello::Data::Unknown) => DataHeld::Unknown,
        Ok(wire::hello::Data::Empty) => DataHeld::Empty,
        Ok(wire::hello::Data::Rows) => DataHeld::Rows,
        Err(_) => return bad("hello.data", "is not a number this version knows"),
    };
    let cluster = match hello.cluster.as_slice() {
        [] => None,
        bytes => Some(ClusterId(uuid("hello.cluster", bytes)?)),
    };
    let expect = match u16::try_from(hello.expect) {
        Ok(expect @ 1..) => expect,
        Ok(0) | Err(_) => return bad("hello.expect", "is not a number of nodes"),
    };
    let known = counted("hello.known", hello.known)?;
    let promised = match optional_node("hello.promised_to", &hello.promised_to)? {
        Some(candidate) => Some((candidate, ballot(hello.promised_ballot)?)),
        None => None,
    };
    Ok(Hello {
        promised,
        node: node("hello.node", &hello.node)?,
        name: name("hello.name", &hello.name)?,
        cluster_name: name("hello.cluster_name", &hello.cluster_name)?,
        endpoints: endpoints(hello.endpoints)?,
        generation: hello.generation,
        epoch: DataEpoch(uuid("hello.epoch", &hello.epoch)?),
        system_identifier: hello.system_identifier,
        expect,
        data,
        cluster,
        enrols: hello.enrols,
        known: known
            .into_iter()
            .map(|peer| {
                Ok((
                    node("known.node", &peer.node)?,
                    endpoint("known.grpc", peer.grpc)?,
                ))
            })
            .collect::<Taken<_>>()?,
    })
}

fn hello_out(hello: &Hello) -> wire::Hello {
    let data = match hello.data {
        DataHeld::Unknown => wire::hello::Data::Unknown,
        DataHeld::Empty => wire::hello::Data::Empty,
        DataHeld::Rows => wire::hello::Data::Rows,
    };
    let known = hello.known.iter().map(|(node, grpc)| wire::KnownPeer {
        node: node_out(*node),
        grpc: endpoint_out(*grpc),
    });
    wire::Hello {
        node: node_out(hello.node),
        name: hello.name.to_string(),
        cluster_name: hello.cluster_name.to_string(),
        endpoints: endpoints_out(&hello.endpoints),
        generation: hello.generation,
        epoch: uuid_out(hello.epoch.0),
        system_identifier: hello.system_identifier,
        expect: u32::from(hello.expect),
        data: data.into(),
        cluster: hello
            .cluster
            .map(|cluster| uuid_out(cluster.0))
            .unwrap_or_default(),
        known: known.collect(),
        enrols: hello.enrols,
        promised_to: hello
            .promised
            .map(|(candidate, _)| node_out(candidate))
            .unwrap_or_default(),
        promised_ballot: hello.promised.map(|(_, ballot)| ballot_out(ballot)),
    }
}

fn ballot(ballot: Option<wire::Ballot>) -> Taken<Ballot> {
    let ballot = required("ballot", ballot)?;
    Ok(Ballot {
        generation: ballot.generation,
        round: ballot.round,
    })
}

fn ballot_out(ballot: Ballot) -> wire::Ballot {
    wire::Ballot {
        generation: ballot.generation,
        round: ballot.round,
    }
}

fn der(field: &'static str, der: Vec<u8>) -> Taken<Vec<u8>> {
    if der.is_empty() || der.len() > DER_BYTES_MAX {
        bad(field, "has a wrong size")
    } else {
        Ok(der)
    }
}

/// The gossip keys.
pub(super) fn keyring(keys: &[wire::GossipKey]) -> Taken<Keyring> {
    let keys = keys.iter().map(|key| {
        GossipKey::new(key.id, &key.secret).or_else(|_| bad("keyring", "has a wrong key"))
    });
    let keyring = Keyring::new(keys.collect::<Taken<_>>()?);
    keyring.or_else(|_| bad("keyring", "is no keyring"))
}

/// The gossip keys for the wire.
pub(super) fn keyring_out(keyring: &Keyring) -> Vec<wire::GossipKey> {
    let key_out = |key: &GossipKey| wire::GossipKey {
        id: key.id(),
        secret: key.secret().to_vec(),
    };
    keyring.keys().map(key_out).collect()
}

fn enrolled(enrolled: wire::Enrolled) -> Taken<Enrolled> {
    let members = wire::Roster::decode(enrolled.roster.as_slice());
    let members = members.or_else(|_| bad("enrolled.roster", "can't be decoded"))?;
    Ok(Enrolled {
        certificate_der: der("enrolled.certificate_der", enrolled.certificate_der)?,
        ca_der: der("enrolled.ca_der", enrolled.ca_der)?,
        keyring: keyring(&enrolled.keyring)?,
        roster: decode_roster(Some(members))?,
    })
}

fn enrolled_out(enrolled: &Enrolled) -> wire::Enrolled {
    wire::Enrolled {
        certificate_der: enrolled.certificate_der.clone(),
        ca_der: enrolled.ca_der.clone(),
        keyring: keyring_out(&enrolled.keyring),
        roster: encode_roster(&enrolled.roster).encode_to_vec(),
    }
}
