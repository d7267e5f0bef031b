//! Makes the keys and certificates of engines; which and when is decided in `backlot-core`.
//!
//! They are ECDSA P-256, which every client takes, and have an authority of their own: that of agents (`pki`) is not for clients.

use backlot_core::records::keyring::{Keymaker, Pair, Terms};
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use sha2::{Digest as _, Sha256};

use crate::security::pki::PkiError;

/// Certificates begin so much earlier, for clocks that are behind.
const SKEW: SignedDuration = SignedDuration::from_hours(1);
const ROOT: SignedDuration = SignedDuration::from_hours(24 * 3650);

/// The keymaker for the cluster with this name, `namespace/name`.
pub struct Own(pub String);

impl Own {
    fn params(
        &self,
        role: &str,
        names: &[String],
        since: Timestamp,
        duration: SignedDuration,
    ) -> Result<CertificateParams, PkiError> {
        let mut params = CertificateParams::new(names)?;
        let moment = |after: SignedDuration| {
            let seconds = u64::try_from(since.as_second() + after.as_secs()).unwrap_or(0);
            date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds)
        };
        (params.not_before, params.not_after) = (moment(-SKEW), moment(duration));
        params.distinguished_name = DistinguishedName::new();
        // A common name has 64 characters at most (RFC 5280, A.1); clients tell two authorities apart by it.
        let own: String = self.0.chars().take(40).collect();
        params.distinguished_name.push(
            DnType::CommonName,
            format!("{own} {role} {:08x}", rand::random::<u32>()),
        );
        params.use_authority_key_identifier_extension = true;
        params.is_ca = IsCa::ExplicitNoCa;
        if !names.is_empty() {
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
        }
        Ok(params)
    }
}

fn pair(certificate: &Certificate, key: &KeyPair) -> Pair {
    Pair {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
        fingerprint: format!("{:x}", Sha256::digest(certificate.der())),
    }
}

impl Keymaker for Own {
    type Error = PkiError;

    fn authority(&self, terms: &Terms) -> Result<(Pair, Pair), PkiError> {
        let mut root = self.params("authority", &[], terms.since, ROOT)?;
        root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        root.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let members = terms.names.get(..1).unwrap_or_default();
        let peer = self.params("members", members, terms.since, ROOT * 10)?;
        let (root_key, peer_key) = (KeyPair::generate()?, KeyPair::generate()?);
        Ok((
            pair(&root.self_signed(&root_key)?, &root_key),
            pair(&peer.self_signed(&peer_key)?, &peer_key),
        ))
    }

    fn certificate(&self, root: &Pair, terms: &Terms) -> Result<Pair, PkiError> {
        let issuer =
            rcgen::Issuer::from_ca_cert_pem(&root.certificate, KeyPair::from_pem(&root.key)?)?;
        let (mut params, key) = (
            self.params("server", &terms.names, terms.since, terms.duration)?,
            KeyPair::generate()?,
        );
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        Ok(pair(&params.signed_by(&key, &issuer)?, &key))
    }
}
