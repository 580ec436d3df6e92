//! The root certificate that applications trust. It outlives routine rotations.
//!
//! It is the first CA since the founding or the last compromise. Each later CA is also signed by it, and servers send that
//! certificate behind their own. Members trust only the current CA, so the root's key doesn't let anybody log in.
//!
//! A later CA's certificate carries the root, with its key encrypted by the CA's own. So whoever gets the CA has both.

use super::{Authority, AuthorityError, as_ca, same_identity, same_name};
use crate::trust::names;
use pgaa_core::ids::KeyPrint;
use pgaa_core::time::Wall;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use zeroize::Zeroizing;

/// How many CAs a root allows between itself and a node.
pub(super) const BELOW_ROOT: u8 = 1;

/// The extension with the root's certificate, and behind it the encrypted key.
const ROOT_OID: [u64; 3] = [2, 25, 7_784_628_172_054_619_321];

impl Authority {
    /// The CA after a routine rotation. One that replaces an organisation's has no root above it.
    pub fn successor(&self, now: Wall) -> Result<Option<Authority>, AuthorityError> {
        if !self.is_own() {
            return Ok(None);
        }
        let (root, key) = (
            self.root(now)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        );
        // With the root's name it is a new key of the same CA, which the roots from before 0.3.0 allow (RFC 5280, 6.1.4).
        let mut params = CertificateParams::default();
        params.distinguished_name =
            same_name(names::parse_certificate(&root.certificate)?.subject())?;
        let mut signed = as_ca(params.clone(), 0, now)?;
        signed.use_authority_key_identifier_extension = true;
        let chain = signed.signed_by(&key, &root.issuer)?.der().to_vec();
        let mut sealed = root.key_pkcs8();
        let aad = Aad::from(&root.certificate);
        let done =
            root_key_cipher(&key)?.seal_in_place_append_tag(fixed_nonce(), aad, &mut *sealed);
        done.map_err(|_| AuthorityError::Damaged)?;
        params.custom_extensions = vec![
            CustomExtension::from_oid_content(&names::CHAIN_OID, chain),
            CustomExtension::from_oid_content(
                &ROOT_OID,
                [&root.certificate[..], &sealed[..]].concat(),
            ),
        ];
        Authority::self_signed(as_ca(params, 0, now)?, key).map(Some)
    }

    /// The root certificate that applications should trust.
    pub fn root_certificate(&self, now: Wall) -> Result<CertificateDer<'static>, AuthorityError> {
        if self.is_own() {
            Ok(self.root(now)?.certificate)
        } else {
            Ok(self.certificate.clone())
        }
    }

    /// The key of the root above a CA's certificate, or the CA's own key if it has no root. Only a routine rotation keeps this key.
    #[must_use]
    pub fn root_key(ca_der: &[u8]) -> Option<KeyPrint> {
        match names::find_extension(ca_der, ROOT_OID) {
            Some(content) => {
                names::certified_key(X509Certificate::from_der(content).ok()?.1.as_raw())
            }
            None => names::certified_key(ca_der),
        }
    }

    pub(super) fn has_root_above(&self) -> bool {
        names::find_extension(&self.certificate, ROOT_OID).is_some()
    }

    pub(super) fn root(&self, now: Wall) -> Result<Authority, AuthorityError> {
        let Some(content) = names::find_extension(&self.certificate, ROOT_OID) else {
            return self.as_root(now);
        };
        let (sealed, root) =
            X509Certificate::from_der(content).map_err(|_| AuthorityError::Damaged)?;
        let mut sealed = Zeroizing::new(sealed.to_vec());
        let key = root_key_cipher(self.issuer.key())?.open_in_place(
            fixed_nonce(),
            Aad::from(root.as_raw()),
            &mut sealed,
        );
        Authority::from_parts(key.map_err(|_| AuthorityError::Damaged)?, root.as_raw())
    }

    /// The CAs from before 0.3.0 allow none below them, and Go's library applies that to a new key too. They get another
    /// certificate for the same key.
    fn as_root(&self, now: Wall) -> Result<Authority, AuthorityError> {
        let (own, key) = (
            names::parse_certificate(&self.certificate)?,
            self.key_pkcs8(),
        );
        let constraints = own.basic_constraints().ok().flatten();
        if constraints.is_some_and(|it| it.value.path_len_constraint != Some(0)) {
            return Authority::from_parts(&key, &self.certificate);
        }
        let key = KeyPair::from_pkcs8_der_and_sign_algo(
            &PrivatePkcs8KeyDer::from(&key[..]),
            &rcgen::PKCS_ECDSA_P256_SHA256,
        )?;
        Authority::self_signed(as_ca(same_identity(&own)?, BELOW_ROOT, now)?, key)
    }
}

fn root_key_cipher(key: &KeyPair) -> Result<LessSafeKey, AuthorityError> {
    let secret = Salt::new(HKDF_SHA256, b"pgaa root key").extract(key.serialized_der());
    let derived = secret
        .expand(&[], &AES_256_GCM)
        .map_err(|_| AuthorityError::Damaged)?;
    Ok(LessSafeKey::new(UnboundKey::from(derived)))
}

/// Each CA's key encrypts one message.
fn fixed_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}
