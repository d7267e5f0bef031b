//! Validates the certificate that a user supplies in `spec.tls.secretRef` (ADR 51). Trust and CA
//! changes then work as with any other issuer.
//!
//! Invariant: a certificate reaches members only if a client that trusts `ca.crt` would accept it
//! for every name in the binding.

use std::collections::BTreeMap;

use backlot_core::model::sources::CERTIFICATE_KEYS;
use backlot_core::records::keyring::{Pair, Signed};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore, SignatureAlgorithm};
use sha2::{Digest as _, Sha256};
use x509_parser::certificate::X509Certificate;

use crate::security::cert_manager::expiry;

/// Maximum size of each entry. The certificates are stored in the cluster Secret and on volumes.
const MAX_BYTES: usize = 16_384;

/// Why the certificate in a user's Secret is not usable. Never contains key material.
#[derive(Debug, thiserror::Error)]
pub enum UserCertificateError {
    /// An entry is missing, too large or not PEM.
    #[error("{0} must contain PEM data of at most {MAX_BYTES} bytes")]
    Unreadable(&'static str),
    /// The key has an unsupported type, or belongs to another certificate.
    #[error(
        "tls.key must be the unencrypted private key of the first certificate in tls.crt: RSA with \
         2048 to 4096 bits, or ECDSA P-256 or P-384"
    )]
    Key,
    /// The certificate or its CA is no longer valid.
    #[error("the certificate or its CA has expired. Renew it")]
    Expired,
    /// Clients that trust `ca.crt` would reject the certificate.
    #[error(
        "clients would reject the certificate ({0}). tls.crt must contain a server certificate and \
         any intermediate CAs, and ca.crt the CA that issued them"
    )]
    Untrusted(rustls::Error),
    /// The certificate does not cover these names.
    #[error("the certificate lacks these DNS names: {}. Reissue it with them", .0.join(", "))]
    MissingNames(Vec<String>),
    /// The certificate cannot be used as a client certificate.
    #[error(
        "members of this engine present the certificate to each other. Reissue it with the \
         extended key usages serverAuth and clientAuth"
    )]
    NoClientAuth,
}

/// Validates the `entries` of a certificate Secret for the DNS `names` of a Database. Returns the
/// certificate chain with its key in PKCS #8, and the CA bundle.
///
/// # Errors
///
/// Fails if an entry cannot be parsed, or the certificate does not match the key, the CA, the fully
/// qualified `names` or, with `client_auth`, the usage as a client certificate.
pub fn read(
    entries: &BTreeMap<String, Vec<u8>>,
    names: &[String],
    client_auth: bool,
) -> Result<Signed, UserCertificateError> {
    use UserCertificateError::{Expired, Key, NoClientAuth, Unreadable};
    let [chain_entry, key_entry, roots_entry] = CERTIFICATE_KEYS;
    let text = |name| {
        let text = entries.get(name).filter(|it| it.len() <= MAX_BYTES);
        text.ok_or(Unreadable(name))
    };
    let certificates = |name| {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text(name)?).collect();
        all.ok().filter(|it| !it.is_empty()).ok_or(Unreadable(name))
    };
    let (chain, roots) = (certificates(chain_entry)?, certificates(roots_entry)?);
    let key = PrivateKeyDer::from_pem_slice(text(key_entry)?).map_err(|_| Key)?;
    verify(&chain, &roots, names)?;
    let certified = CertifiedKey::from_der(chain.clone(), key.clone_key(), &default_provider());
    let algorithm = certified.map_err(|_| Key)?.key.algorithm();
    if ![SignatureAlgorithm::RSA, SignatureAlgorithm::ECDSA].contains(&algorithm) {
        return Err(Key);
    }
    let parsed = x509_parser::parse_x509_certificate(&chain[0]);
    let (_, leaf) = parsed.map_err(|_| Unreadable(chain_entry))?;
    let usage = leaf.extended_key_usage().ok().flatten();
    if client_auth && usage.is_some_and(|it| !it.value.client_auth) {
        return Err(NoClientAuth);
    }
    // Encode the certificates again, so that nothing else in these entries reaches a binding.
    let bundle = |all: &[CertificateDer<'_>]| -> String {
        all.iter().map(|it| pem("CERTIFICATE", it)).collect()
    };
    let (server, root) = (bundle(&chain), bundle(&roots));
    Ok(Signed {
        ends: expiry(&server, &root).ok_or(Expired)?,
        root: Pair {
            fingerprint: format!("{:x}", Sha256::digest(&root)),
            certificate: root,
            key: String::new(),
        },
        server: Pair {
            fingerprint: format!("{:x}", Sha256::digest(&chain[0])),
            certificate: server,
            key: pem("PRIVATE KEY", &to_pkcs8(&key, &leaf).ok_or(Key)?),
        },
    })
}

/// Verifies a non-empty certificate chain as a TLS client would.
fn verify(
    chain: &[CertificateDer<'static>],
    roots: &[CertificateDer<'static>],
    names: &[String],
) -> Result<(), UserCertificateError> {
    let rejected = |error| match error {
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => {
            UserCertificateError::Expired
        }
        other => UserCertificateError::Untrusted(other),
    };
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.iter().cloned());
    let leaf = ParsedCertificate::try_from(&chain[0]).map_err(rejected)?;
    let algorithms = default_provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &leaf,
        &store,
        &chain[1..],
        UnixTime::now(),
        algorithms,
    )
    .map_err(rejected)?;
    // Bindings and members use only fully qualified names, and many CAs issue no others.
    let is_required =
        |name: &str| name.split('.').count() > 2 && name.rsplit('.').next() != Some("svc");
    let is_covered = |name: &str| {
        let host = ServerName::try_from(name.replace('*', "any-member"));
        host.is_ok_and(|host| verify_server_name(&leaf, &host).is_ok())
    };
    let missing = names.iter().filter(|it| is_required(it) && !is_covered(it));
    let missing: Vec<_> = missing.cloned().collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(UserCertificateError::MissingNames(missing))
    }
}

/// Returns `key` as a PKCS #8 `PrivateKeyInfo` (RFC 5208, §5), which every image can read. OpenSSL
/// and cert-manager also write PKCS #1 and SEC 1 keys, which lack the algorithm identifier.
fn to_pkcs8(key: &PrivateKeyDer<'_>, certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    if matches!(key, PrivateKeyDer::Pkcs8(_)) {
        return Some(key.secret_der().to_vec());
    }
    let algorithm = yasna::parse_der(certificate.public_key().raw, |public_key| {
        public_key.read_sequence(|fields| {
            let algorithm = fields.next().read_der()?;
            fields.next().read_der().map(|_| algorithm)
        })
    });
    let algorithm = algorithm.ok()?;
    Some(yasna::construct_der(|info| {
        info.write_sequence(|fields| {
            fields.next().write_u8(0);
            fields.next().write_der(&algorithm);
            fields.next().write_bytes(key.secret_der());
        });
    }))
}

/// Encodes `der` as PEM text (RFC 7468).
fn pem(label: &str, der: &[u8]) -> String {
    // 48 bytes make one line of 64 characters.
    let lines = der.chunks(48).map(|line| BASE64.encode(line) + "\n");
    let body: String = lines.collect();
    format!("-----BEGIN {label}-----\n{body}-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair, date_time_ymd,
    };

    use super::*;

    const MEMBERS: &str = "*.orders-members.shop.svc.cluster.local";
    const SERVICE: &str = "orders.shop.svc.cluster.local";

    fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn secret(change: fn(&mut CertificateParams)) -> BTreeMap<String, Vec<u8>> {
        let (ca, key) = (authority("house"), KeyPair::generate().unwrap());
        let names = [MEMBERS, "*.shop.svc.cluster.local"].map(str::to_owned);
        let mut params = CertificateParams::new(names).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        change(&mut params);
        let certificate = params.signed_by(&key, &ca).unwrap();
        let values = [certificate.pem(), key.serialize_pem(), ca.pem()];
        let keys = CERTIFICATE_KEYS.into_iter().map(str::to_owned);
        keys.zip(values.map(String::into_bytes)).collect()
    }

    fn check(entries: &BTreeMap<String, Vec<u8>>, client_auth: bool) -> Result<Signed, String> {
        let names = [MEMBERS, SERVICE, "orders.shop.svc", "orders.shop"].map(str::to_owned);
        read(entries, &names, client_auth).map_err(|error| error.to_string())
    }

    #[test]
    fn a_certificate_that_clients_would_reject_is_refused() {
        let valid = secret(|_| {});
        check(&valid, false).unwrap();
        let with = |key: &str, value: String| {
            let mut entries = valid.clone();
            entries.insert(key.to_owned(), value.into_bytes());
            entries
        };
        let other_key = KeyPair::generate().unwrap().serialize_pem();
        for (entries, expected) in [
            (with("ca.crt", authority("other").pem()), "clients would"),
            (with("ca.crt", "text".to_owned()), "ca.crt must contain"),
            (with("tls.key", other_key), "tls.key must be"),
            (
                secret(|it| it.not_after = date_time_ymd(2001, 1, 1)),
                "expired",
            ),
            (secret(|it| it.subject_alt_names.truncate(1)), SERVICE),
        ] {
            let message = check(&entries, false).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
        assert!(check(&valid, true).unwrap_err().contains("clientAuth"));
    }

    #[test]
    fn a_key_in_the_ca_bundle_is_not_passed_on() {
        let mut entries = secret(|_| {});
        let key = entries["tls.key"].clone();
        entries.get_mut("ca.crt").unwrap().extend(key);
        let signed = check(&entries, false).unwrap();
        assert!(!signed.root.certificate.contains("PRIVATE"));
    }

    #[test]
    fn a_sec1_key_is_converted_to_pkcs8() {
        let mut entries = secret(|_| {});
        let original = PrivateKeyDer::from_pem_slice(&entries["tls.key"]).unwrap();
        let sec1 = yasna::parse_der(original.secret_der(), |info| {
            info.read_sequence(|fields| {
                fields.next().read_u8()?;
                fields.next().read_der()?;
                fields.next().read_bytes()
            })
        });
        let sec1 = pem("EC PRIVATE KEY", &sec1.unwrap());
        entries.insert("tls.key".to_owned(), sec1.into_bytes());
        let converted = check(&entries, false).unwrap().server.key;
        assert_eq!(converted, pem("PRIVATE KEY", original.secret_der()));
    }
}
