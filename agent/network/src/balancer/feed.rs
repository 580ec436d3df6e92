//! The questions of a load balancer that follows the mesh, and their answers: see `docs/design/balancer.md`.
//!
//! `packaging/balancer/follow.py` is the other end. Printed balancers are never upgraded, so fields may only be added.

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tokio::sync::oneshot;

/// A question as it has arrived.
#[derive(Debug)]
pub struct FeedCall {
    /// The balancer's address.
    pub from: IpAddr,
    /// The sealed question, in hexadecimal.
    pub query: String,
    /// Takes the sealed answer.
    pub answer: oneshot::Sender<Vec<u8>>,
}

/// A balancer's question.
#[derive(Debug, Deserialize)]
pub struct FeedQuestion {
    /// The site to whose home the balancer routes connections.
    pub site: Option<String>,
    /// May the balancer's pooler have connections to this node?
    pub is_pooled: bool,
    /// Can the balancer's PgBouncer keep a driver's prepared statements between transactions?
    #[serde(default)]
    pub pools_transactions: bool,
    /// Where the balancer stores the files.
    #[serde(default)]
    pub directory: String,
    /// The stamp of each file that the balancer has, by the file's name.
    pub stamps: BTreeMap<String, String>,
    /// Ties the answer to this question.
    #[serde(skip)]
    nonce: [u8; NONCE_LEN],
}

/// A node's answer.
#[derive(Serialize)]
pub struct FeedAnswer {
    /// The members.
    pub mesh: FeedMesh,
    /// The files that have changed, by name.
    pub files: BTreeMap<&'static str, FeedFile>,
}

/// Where the nodes are.
#[derive(Debug, Serialize)]
pub struct FeedMesh {
    /// The members that have a server.
    pub servers: Vec<FeedServer>,
    /// The port of `network.probes`.
    pub probes_port: u16,
    /// The replicated database.
    pub database: String,
    /// The hosts to ask when no member answers.
    pub seeds: Vec<String>,
    /// What Prometheus should scrape.
    pub targets: Vec<SocketAddr>,
}

/// A member's server.
#[derive(Debug, Serialize)]
pub struct FeedServer {
    /// PostgreSQL's address.
    pub host: IpAddr,
    /// Its port.
    pub port: u16,
    /// The prefix of HAProxy's slots for it.
    pub group: &'static str,
}

/// One of the balancer's files. Some have secrets.
#[derive(Serialize)]
pub struct FeedFile {
    /// Changes when the file must be replaced.
    pub stamp: String,
    /// The content.
    pub text: String,
}

/// `network.balancer_key`
pub struct FeedKey(LessSafeKey);

impl FeedKey {
    /// A new value for the setting.
    #[must_use]
    pub fn generate() -> Option<String> {
        let bytes: [u8; 32] = generate(&SystemRandom::new()).ok()?.expose();
        Some(HEX.encode(&bytes))
    }

    /// The key for a value of the setting.
    #[must_use]
    pub fn parse(text: &str) -> Option<FeedKey> {
        let key = UnboundKey::new(&AES_256_GCM, &HEX.decode(text.as_bytes()).ok()?);
        Some(FeedKey(LessSafeKey::new(key.ok()?)))
    }

    /// Decrypts a question. `None` unless it was sealed with this key.
    #[must_use]
    pub fn open_question(&self, query: &str) -> Option<FeedQuestion> {
        let mut bytes = HEX.decode(query.as_bytes()).ok()?;
        let (&mut nonce, sealed) = bytes.split_first_chunk_mut()?;
        let unique = Nonce::assume_unique_for_key(nonce);
        let json = self.0.open_in_place(unique, Aad::from(b"question"), sealed);
        let question = serde_json::from_slice(json.ok()?).ok()?;
        Some(FeedQuestion { nonce, ..question })
    }

    /// Encrypts an answer. The result is the answer's nonce, followed by the ciphertext.
    #[must_use]
    pub fn seal_answer(&self, question: &FeedQuestion, answer: &FeedAnswer) -> Option<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).ok()?.expose();
        let (unique, aad) = (
            Nonce::assume_unique_for_key(nonce),
            Aad::from(question.nonce),
        );
        let mut bytes = serde_json::to_vec(answer).ok()?;
        self.0
            .seal_in_place_append_tag(unique, aad, &mut bytes)
            .ok()?;
        Some([&nonce[..], &bytes].concat())
    }
}
