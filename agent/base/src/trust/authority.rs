//! The cluster's certificate authority: born on the founder, held by every ready member.
//!
//! Signs what it was asked to sign for a node whose membership the caller has established; must
//! not decide who is a member. The time is a parameter.

mod balancer;
mod root;
mod sealed;

use super::names::{self, BadCertificate, PeerName};
use crate::durable::{self, DurableError};
use pgaa_core::ids::{ClusterId, NodeId};
use pgaa_core::time::Wall;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, SanType,
    SerialNumber, SubjectPublicKeyInfo,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use thiserror::Error;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Name;
use zeroize::Zeroizing;

/// How long a node's certificate lives.
pub const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 86_400);
/// How far certificates are backdated: clocks need not agree to the second.
pub const BACKDATED: Duration = Duration::from_secs(3_600);
/// How long the CA lives; longer than the machines.
const CA_LIFETIME: Duration = Duration::from_secs(20 * 365 * 86_400);
/// Certificates that an organisation may send with its CA.
const CHAIN_MAX: usize = 3;
/// Key and certificate in one file, so that no crash leaves one without the other.
const FILE: &str = "ca.key";

/// The CA could not be made, read or used.
#[derive(Debug, Error)]
pub enum AuthorityError {
    /// The file system refused.
    #[error("the CA's key can't be kept on disk")]
    Durable(#[from] DurableError),
    /// The file, or what another member sent, is no CA.
    #[error("the CA key does not fit the CA certificate, or one of them is damaged")]
    Damaged,
    /// A request that must not be signed.
    #[error("the certificate request is refused: {0}")]
    Request(&'static str),
    /// An organisation's CA can't be used.
    #[error("the file with the CA can't be used: {0}")]
    Organisation(&'static str),
    /// The cryptography failed.
    #[error("no certificate can be made")]
    Crypto(#[from] rcgen::Error),
    /// No random numbers.
    #[error("the operating system provides no random numbers")]
    NoRandomness,
}

impl From<BadCertificate> for AuthorityError {
    fn from(_: BadCertificate) -> AuthorityError {
        AuthorityError::Damaged
    }
}

/// The CA, with its key.
pub struct Authority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Mints the CA of a cluster. Its subject is in every certificate, which anybody who connects
    /// is shown: so it doesn't have the cluster's name.
    pub fn create(cluster: ClusterId, now: Wall) -> Result<Authority, AuthorityError> {
        let mut subject = DistinguishedName::new();
        subject.push(DnType::OrganizationName, cluster.to_string());
        subject.push(DnType::CommonName, "pgaa");
        let mut params = CertificateParams::default();
        params.distinguished_name = subject;
        Authority::self_signed(
            as_ca(params, root::BELOW_ROOT, now)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )
    }

    /// The CA that an organisation has made for this cluster. `text` has its key and certificate, and those between
    /// it and the organisation's root, in PEM.
    ///
    /// The nodes trust nothing but this key. So they get a certificate of it that is signed by itself, with the
    /// same name: the organisation's root may have signed others.
    pub fn of_organisation(text: &[u8], now: Wall) -> Result<Authority, AuthorityError> {
        use AuthorityError::Organisation;
        let blocks = pem::parse_many(text).map_err(|_| Organisation("it is not in PEM format"))?;
        let key = blocks.iter().find(|block| block.tag() == "PRIVATE KEY");
        let key = key.ok_or(Organisation(
            "it has no BEGIN PRIVATE KEY; openssl pkcs8 -topk8 -nocrypt converts other forms",
        ))?;
        let key = PrivatePkcs8KeyDer::from(key.contents());
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|_| Organisation("its key is not on the curve P-256"))?;
        let certificates: Vec<&[u8]> = blocks
            .iter()
            .filter(|block| block.tag() == "CERTIFICATE")
            .map(pem::Pem::contents)
            .collect();
        if certificates.len() > CHAIN_MAX {
            return Err(Organisation("it has more than three certificates"));
        }
        let parsed: Vec<_> = certificates
            .iter()
            .map(|der| names::parse_certificate(der))
            .collect::<Result<_, _>>()
            .map_err(|_| Organisation("a certificate in it is damaged or too large"))?;
        let of_key = |ca: &&X509Certificate<'_>| {
            ca.public_key().subject_public_key.as_ref() == key.public_key_raw()
        };
        let ca = parsed
            .iter()
            .find(of_key)
            .ok_or(Organisation("none of its certificates is that of its key"))?;
        if !ca.is_ca() {
            return Err(Organisation(
                "the certificate of its key is not that of a CA",
            ));
        }
        let validity = ca.validity();
        if !(validity.not_before.timestamp()..validity.not_after.timestamp())
            .contains(&(now.0 / 1_000))
        {
            return Err(Organisation("the CA's certificate is not valid now"));
        }
        // From the CA upwards, without the root, which others know already.
        let others = parsed.iter().zip(&certificates);
        let others = others.filter(|(one, _)| !of_key(one) && one.subject() != one.issuer());
        let chain = [ca.as_raw()].into_iter().chain(others.map(|(_, der)| *der));
        let chain: Vec<u8> = chain.collect::<Vec<_>>().concat();
        let mut params = as_ca(same_identity(ca)?, 0, now)?;
        let extension = CustomExtension::from_oid_content(&names::CHAIN_OID, chain);
        params.custom_extensions = vec![extension];
        Authority::self_signed(params, key)
    }

    /// Have the agents made it themselves?
    #[must_use]
    pub fn is_own(&self) -> bool {
        names::chain_of(&self.certificate).is_none() || self.has_root_above()
    }

    fn self_signed(params: CertificateParams, key: KeyPair) -> Result<Authority, AuthorityError> {
        let certificate = params.self_signed(&key)?.der().clone();
        // If members couldn't read it back, only this node would have the CA.
        names::parse_certificate(&certificate)?;
        Ok(Authority {
            certificate,
            issuer: Issuer::new(params, key),
        })
    }

    /// The CA from its parts, as a member sends them. They must fit one another.
    pub fn from_parts(key_pkcs8: &[u8], ca_der: &[u8]) -> Result<Authority, AuthorityError> {
        let parsed = names::parse_certificate(ca_der)?;
        let pkcs8 = PrivatePkcs8KeyDer::from(key_pkcs8);
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, &rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|_| AuthorityError::Damaged)?;
        let certified = parsed.public_key().subject_public_key.as_ref();
        if !parsed.is_ca() || certified != key.public_key_raw() {
            return Err(AuthorityError::Damaged);
        }
        let certificate = CertificateDer::from(ca_der.to_vec());
        let issuer = Issuer::from_ca_cert_der(&certificate, key)?;
        Ok(Authority {
            certificate,
            issuer,
        })
    }

    /// Reads the CA in `state_dir`; `None` on a node that does not hold it.
    pub fn load(state_dir: &Path) -> Result<Option<Authority>, AuthorityError> {
        let Some(text) = durable::read(&state_dir.join(FILE))?.map(Zeroizing::new) else {
            return Ok(None);
        };
        let blocks = pem::parse_many(text.as_slice()).map_err(|_| AuthorityError::Damaged)?;
        let block = |tag| {
            blocks
                .iter()
                .find(|b| b.tag() == tag)
                .ok_or(AuthorityError::Damaged)
        };
        let key = Zeroizing::new(block("PRIVATE KEY")?.contents().to_vec());
        Authority::from_parts(&key, block("CERTIFICATE")?.contents()).map(Some)
    }

    /// Keeps the CA in `state_dir`, readable by this user alone.
    pub fn store(&self, state_dir: &Path) -> Result<(), AuthorityError> {
        let key = pem::Pem::new("PRIVATE KEY", self.issuer.key().serialized_der());
        let certificate = pem::Pem::new("CERTIFICATE", self.certificate.as_ref());
        let text = Zeroizing::new(pem::encode(&key) + &pem::encode(&certificate));
        Ok(durable::write(
            &state_dir.join(FILE),
            text.as_bytes(),
            0o600,
        )?)
    }

    /// Deletes the CA's key from `state_dir`.
    pub fn erase(state_dir: &Path) -> Result<(), AuthorityError> {
        Ok(durable::remove(&state_dir.join(FILE))?)
    }

    /// The CA's certificate.
    #[must_use]
    pub fn ca_der(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// When it was made.
    pub fn made_at(&self) -> Result<Wall, AuthorityError> {
        let not_before = names::parse_certificate(&self.certificate)?
            .validity()
            .not_before;
        let backdated = i64::try_from(BACKDATED.as_secs()).unwrap_or(0);
        let made = not_before.timestamp().saturating_add(backdated);
        Ok(Wall(made.saturating_mul(1_000)))
    }

    /// The CA's key, for another ready member only.
    #[must_use]
    pub fn key_pkcs8(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.issuer.key().serialize_der())
    }

    /// The same as [`Authority::issue`], with the names and addresses by which applications reach the node.
    pub fn issue_named(
        &self,
        csr_der: &[u8],
        cluster: ClusterId,
        node: NodeId,
        now: Wall,
        reached_by: &BTreeSet<String>,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        let names = alternative_names(reached_by)?;
        self.certify(csr_der, PeerName { cluster, node }, now, names)
    }

    /// Certifies the key in `csr_der` for `node`. Of the request only the key is taken; one that
    /// asks for another name, or for anything else, is refused rather than corrected.
    pub fn issue(
        &self,
        csr_der: &[u8],
        cluster: ClusterId,
        node: NodeId,
        now: Wall,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        self.certify(csr_der, PeerName { cluster, node }, now, Vec::new())
    }

    fn certify(
        &self,
        csr_der: &[u8],
        name: PeerName,
        now: Wall,
        others: Vec<SanType>,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        let key = requested_key(csr_der, name.node)?;
        let mut params = node_params(name.node)?;
        let uri = SanType::URI(name.to_string().try_into()?);
        params.subject_alt_names.push(uri);
        params.subject_alt_names.extend(others);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(random_serial()?);
        set_lifecycle(&mut params, now, CERTIFICATE_LIFETIME);
        Ok(params.signed_by(&key, &self.issuer)?.der().clone())
    }
}

/// The fields of a node's certificates and requests: its UUID as common name (the `cert` method of PostgreSQL maps it
/// through pg_ident) and its host name.
pub fn node_params(node: NodeId) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, node.to_string());
    params.subject_alt_names = vec![SanType::DnsName(names::host_name(node).try_into()?)];
    params.is_ca = IsCa::ExplicitNoCa;
    Ok(params)
}

fn alternative_names(names: &BTreeSet<String>) -> Result<Vec<SanType>, rcgen::Error> {
    let name = |name: &String| match name.parse() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) => Ok(SanType::DnsName(name.as_str().try_into()?)),
    };
    names.iter().map(name).collect()
}

/// Completes the certificate of a CA that may have so many others below it.
fn as_ca(
    mut params: CertificateParams,
    below: u8,
    now: Wall,
) -> Result<CertificateParams, AuthorityError> {
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(below));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(random_serial()?);
    set_lifecycle(&mut params, now, CA_LIFETIME);
    Ok(params)
}

/// The name and the key's identifier of a CA, for another certificate of it.
fn same_identity(ca: &X509Certificate<'_>) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = same_name(ca.subject())?;
    for extension in ca.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    Ok(params)
}

/// The same name, written in the same way: by it a certificate is found to be the issuer of another.
fn same_name(name: &X509Name<'_>) -> Result<DistinguishedName, AuthorityError> {
    use AuthorityError::Organisation;
    let mut same = DistinguishedName::new();
    for attribute in name.iter_attributes() {
        let arcs = attribute.attr_type().iter();
        let arcs = arcs.ok_or(Organisation("the CA's name has an unknown part"))?;
        let kind = DnType::from_oid(&arcs.collect::<Vec<u64>>());
        let text = attribute
            .as_str()
            .map_err(|_| Organisation("the CA's name has a part that is no text"))?;
        let value = match attribute.attr_value().header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into()?),
            _ => {
                return Err(Organisation(
                    "the CA's name has a part in an old form of text",
                ));
            }
        };
        if same.get(&kind).is_some() {
            return Err(Organisation(
                "a part of the CA's name appears twice (two OU or DC, say), which isn't supported",
            ));
        }
        same.push(kind, value);
    }
    Ok(same)
}

fn set_lifecycle(params: &mut CertificateParams, now: Wall, lifetime: Duration) {
    let since_epoch = Duration::from_millis(u64::try_from(now.0).unwrap_or(0));
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_epoch.saturating_sub(BACKDATED);
    params.not_after = epoch + since_epoch.saturating_add(lifetime);
}

fn random_serial() -> Result<SerialNumber, AuthorityError> {
    let mut bytes = [0_u8; 16];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| AuthorityError::NoRandomness)?;
    // RFC 5280 4.1.2.2: positive, and never zero.
    bytes[0] = (bytes[0] & 0x7F) | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

/// The key of a request that is signed by that key and asks for nothing but `node`'s own name.
fn requested_key(csr_der: &[u8], node: NodeId) -> Result<SubjectPublicKeyInfo, AuthorityError> {
    use AuthorityError::Request;
    if csr_der.len() > names::DER_BYTES_MAX {
        return Err(Request("it is too large"));
    }
    let Ok(([], csr)) = X509CertificationRequest::from_der(csr_der) else {
        return Err(Request("it is no PKCS #10 request"));
    };
    csr.verify_signature()
        .map_err(|_| Request("its signature is wrong"))?;
    let info = &csr.certification_request_info;
    if names::common_name(&info.subject) != Some(node.to_string().as_str()) {
        return Err(Request("its subject is not the node that asks"));
    }
    let extensions = csr.requested_extensions();
    for extension in extensions.into_iter().flatten() {
        if !asks_for_own_name(extension, node) {
            return Err(Request("it asks for more than the node's own name"));
        }
    }
    let key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw)
        .map_err(|_| Request("its key is of an unknown kind"))?;
    if *rcgen::PublicKeyData::algorithm(&key) != rcgen::PKCS_ECDSA_P256_SHA256 {
        return Err(Request("its key is not on the curve P-256"));
    }
    Ok(key)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "what is not listed here is refused"
)]
fn asks_for_own_name(extension: &ParsedExtension<'_>, node: NodeId) -> bool {
    match extension {
        ParsedExtension::SubjectAlternativeName(san) => {
            let own = names::host_name(node);
            san.general_names
                .iter()
                .all(|name| *name == GeneralName::DNSName(&own))
        }
        ParsedExtension::BasicConstraints(constraints) => !constraints.ca,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use uuid::Uuid;

    const NOW: Wall = Wall(1_700_000_000_000);
    const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(7));
    const NODE: NodeId = NodeId(Uuid::from_u128(8));

    fn authority() -> Authority {
        Authority::create(CLUSTER, NOW).unwrap()
    }

    fn csr(params: &CertificateParams, key: &KeyPair) -> Vec<u8> {
        params.serialize_request(key).unwrap().der().to_vec()
    }

    #[test]
    fn a_certificate_says_what_the_mesh_and_postgresql_need() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let request = csr(&node_params(NODE).unwrap(), &key);
        let authority = authority();
        let der = authority.issue(&request, CLUSTER, NODE, NOW).unwrap();
        let certificate = names::parse_certificate(&der).unwrap();
        let name = PeerName {
            cluster: CLUSTER,
            node: NODE,
        };
        assert_eq!(names::peer_name(&certificate), Ok(name));
        let ca = names::parse_certificate(authority.ca_der()).unwrap();
        certificate.verify_signature(Some(ca.public_key())).unwrap();
        assert_eq!(ca.subject().to_string(), format!("O={CLUSTER}, CN=pgaa"));
        let validity = certificate.validity();
        assert_eq!(validity.not_before.timestamp(), NOW.0 / 1000 - 3_600);
        assert_eq!(validity.not_after.timestamp(), NOW.0 / 1000 + 90 * 86_400);
        assert_eq!(authority.made_at().unwrap(), NOW);
        let usage = certificate.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.server_auth && usage.client_auth && !usage.any);
        assert!(!certificate.is_ca());
        let other = authority.issue(&request, CLUSTER, NODE, NOW).unwrap();
        assert_ne!(
            names::parse_certificate(&other).unwrap().raw_serial(),
            certificate.raw_serial()
        );
    }

    /// PEM of a key, and of certificates.
    fn file(key: &KeyPair, certificates: &[&[u8]]) -> String {
        let certificates = certificates.iter();
        let blocks = certificates.map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", *der)));
        key.serialize_pem() + &blocks.collect::<String>()
    }

    #[test]
    fn the_ca_of_an_organisation_is_used_under_its_name() {
        let (root, key) = (
            authority(),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Data");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        set_lifecycle(&mut params, NOW, CA_LIFETIME);
        let signed = params.signed_by(&key, &root.issuer).unwrap();
        let text = file(&key, &[signed.der(), root.ca_der()]);
        let ca = Authority::of_organisation(text.as_bytes(), NOW).unwrap();
        assert!(!ca.is_own() && authority().is_own());
        let chain = names::chain_of(ca.ca_der()).unwrap();
        assert_eq!(chain, [signed.der().clone()], "without the root");
        let [own, theirs] =
            [ca.ca_der(), signed.der()].map(|der| names::parse_certificate(der).unwrap());
        assert_eq!(own.subject().as_raw(), theirs.subject().as_raw());
        assert!(own.verify_signature(None).is_ok(), "it is a root itself");
        let node = csr(
            &node_params(NODE).unwrap(),
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        let issued = ca.issue(&node, CLUSTER, NODE, NOW).unwrap();
        let issued = names::parse_certificate(&issued).unwrap();
        assert!(issued.verify_signature(Some(theirs.public_key())).is_ok());

        let refused = |text: &str, why: &str| {
            let error = Authority::of_organisation(text.as_bytes(), NOW)
                .err()
                .unwrap();
            assert!(error.to_string().contains(why), "{error}");
        };
        refused("", "BEGIN PRIVATE KEY");
        refused("-----BEGIN PRIVATE KEY-----", "BEGIN PRIVATE KEY");
        refused(&file(&key, &[root.ca_der()]), "none of its certificates");
        let der: &[u8] = root.ca_der();
        refused(&file(&key, &[der; 4]), "more than three");
        let other = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        refused(&file(&other, &[signed.der()]), "P-256");
        let later = Wall(NOW.0 + 30 * 365 * 86_400_000);
        assert!(Authority::of_organisation(text.as_bytes(), later).is_err());
        params.is_ca = IsCa::ExplicitNoCa;
        let plain = params.signed_by(&key, &root.issuer).unwrap();
        refused(&file(&key, &[plain.der()]), "not that of a CA");
    }

    #[test]
    fn a_node_names_itself_as_applications_do() {
        let request = csr(
            &node_params(NODE).unwrap(),
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        let names = ["10.0.0.11", "::1", "db1.example.com"]
            .map(str::to_owned)
            .into();
        let authority = authority();
        let own = authority
            .issue_named(&request, CLUSTER, NODE, NOW, &names)
            .unwrap();
        assert_eq!(names::reached_by(&own), names);
        assert!(names::peer_name(&names::parse_certificate(&own).unwrap()).is_ok());
        let plain = authority.issue(&request, CLUSTER, NODE, NOW).unwrap();
        assert!(names::reached_by(&plain).is_empty());
    }

    #[test]
    fn only_the_own_name_and_a_valid_signature_are_certified() {
        let authority = authority();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let refused = |request: &[u8]| {
            let result = authority.issue(request, CLUSTER, NODE, NOW);
            assert!(matches!(result, Err(AuthorityError::Request(_))));
        };
        let own = node_params(NODE).unwrap();
        refused(&csr(
            &node_params(NodeId(Uuid::from_u128(9))).unwrap(),
            &key,
        ));
        let mut more = own.clone();
        more.subject_alt_names
            .push(SanType::DnsName("db.example".try_into().unwrap()));
        refused(&csr(&more, &key));
        let mut uri = own.clone();
        uri.subject_alt_names
            .push(SanType::URI("pgaa://x/y".try_into().unwrap()));
        refused(&csr(&uri, &key));
        let mut ca = own.clone();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        refused(&csr(&ca, &key));
        let mut named = own.clone();
        named.distinguished_name.push(DnType::OrganizationName, "x");
        refused(&csr(&named, &key));
        refused(&csr(
            &own,
            &KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap(),
        ));
        let mut damaged = csr(&own, &key);
        let last = damaged.len() - 1;
        damaged[last] ^= 1;
        refused(&damaged);
        refused(&[]);
        refused(&[0x30; 9_000]);
        let mut longer = csr(&own, &key);
        longer.push(0);
        refused(&longer);
    }

    #[test]
    fn the_key_is_kept_in_private_and_fits_its_certificate() {
        let directory = tempfile::tempdir().unwrap();
        assert!(Authority::load(directory.path()).unwrap().is_none());
        let first = authority();
        first.store(directory.path()).unwrap();
        let meta = std::fs::metadata(directory.path().join(FILE)).unwrap();
        assert_eq!(meta.permissions().mode() & 0o777, 0o600);
        let loaded = Authority::load(directory.path()).unwrap().unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let request = csr(&node_params(NODE).unwrap(), &key);
        let der = loaded.issue(&request, CLUSTER, NODE, NOW).unwrap();
        let ca = names::parse_certificate(first.ca_der()).unwrap();
        names::parse_certificate(&der)
            .unwrap()
            .verify_signature(Some(ca.public_key()))
            .unwrap();
        let mixed = Authority::from_parts(&authority().key_pkcs8(), first.ca_der());
        assert!(matches!(mixed, Err(AuthorityError::Damaged)));
        let no_ca = Authority::from_parts(&key.serialize_der(), &der);
        assert!(matches!(no_ca, Err(AuthorityError::Damaged)));
    }
}
