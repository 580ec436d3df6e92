//! This node's identity, its credentials, and the verification of peers.
//!
//! Files and cryptography only: must not know gRPC, and must not decide who is a member (the
//! roster does). Secrets in here have no `Debug` and are wiped when they are dropped.

pub mod authority;
pub mod credentials;
pub mod identity;
pub mod keyring;
pub mod keys;
pub mod names;
pub mod token;
pub mod tokens;
pub mod verify;

pub use authority::{Authority, AuthorityError};
pub use credentials::{Credentials, CredentialsError};
pub use identity::Identity;
pub use keyring::Keyring;
pub use names::PeerName;
pub use token::{JoinToken, Secret, TokenId};
pub use tokens::{TokenEntry, Tokens, TokensError};

use pgaa_core::ids::KeyPrint;
use ring::digest;
use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// The algorithms of all TLS connections.
#[must_use]
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but the certificates and the gossip need it anyway"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// SHA-256 of a DER-encoded certificate: what both sides of a pairing name a certificate by.
pub type Fingerprint = [u8; 32];

/// The fingerprint of a certificate.
#[must_use]
pub fn fingerprint(certificate_der: &[u8]) -> Fingerprint {
    sha256(certificate_der)
}

/// The fingerprint of a public key, from its bytes in a certificate or a request.
#[must_use]
pub fn key_print(public_key: &[u8]) -> KeyPrint {
    KeyPrint(sha256(public_key))
}

/// The SHA-256 digest.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = digest::digest(&digest::SHA256, bytes);
    let mut sum = [0; 32];
    sum.copy_from_slice(digest.as_ref());
    sum
}
