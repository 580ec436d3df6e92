//! The certificate that a load balancer's pooler presents to applications.

use super::{
    Authority, AuthorityError, CERTIFICATE_LIFETIME, alternative_names, random_serial,
    set_lifecycle,
};
use crate::trust::names;
use pgaa_core::time::Wall;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use std::collections::BTreeSet;

impl Authority {
    /// A new key, its certificate and the chain to the root, in PEM. It names no node, so no member accepts it as a peer or a client.
    pub fn issue_for_pooler(
        &self,
        reached_by: &BTreeSet<String>,
        now: Wall,
    ) -> Result<String, AuthorityError> {
        let (key, mut params) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
            CertificateParams::default(),
        );
        params
            .distinguished_name
            .push(DnType::CommonName, "pgaa balancer");
        params.subject_alt_names = alternative_names(reached_by)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(random_serial()?);
        set_lifecycle(&mut params, now, CERTIFICATE_LIFETIME);
        let own = params.signed_by(&key, &self.issuer)?.der().clone();
        let chain = [own]
            .into_iter()
            .chain(names::chain_of(&self.certificate).unwrap_or_default());
        let mut blocks = vec![pem::Pem::new("PRIVATE KEY", key.serialize_der())];
        blocks.extend(chain.map(|it| pem::Pem::new("CERTIFICATE", it.to_vec())));
        Ok(pem::encode_many(&blocks))
    }
}
