//! Keys, certificates, passwords and signatures of a cluster.
//!
//! Each Database has its own CA. Certificates are deliberately valid for a century: trust rests on
//! the CA and the certificate's name, and an expiry must never demote all leaders at once (ADR 4).

use std::collections::BTreeMap;

use backlot_api::backup_store;
use backlot_api::job::{Cluster, Keys};
use backlot_core::planning::build::SecretRequest;
use backlot_standard::binding::{Generate, SecretFormat};
use backlot_standard::layout::names;
use backlot_standard::sealed::ALTERNATE_KEY_PREFIX;
use backlot_standard::view::SignedView;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use k8s_openapi::api::core::v1::Secret;
use rand::Rng as _;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ED25519, SigningKey as _, date_time_ymd,
};

/// Key of the CA certificate in the cluster's Secret.
pub const CA_CERTIFICATE: &str = "ca.crt";
/// Private key of the CA; never mounted into a pod.
pub const CA_KEY: &str = "ca.key";
/// The operator's client certificate for the cluster's agents.
pub const OPERATOR_CERTIFICATE: &str = "operator.crt";
/// Private key of the operator's client certificate.
pub const OPERATOR_KEY: &str = "operator.key";

/// Why keys could not be generated or used.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// Generating, parsing or signing failed.
    #[error("cannot generate, parse or sign a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// An entry of the Secret is missing or unreadable.
    #[error("entry {0} of the Database's cluster Secret is missing or unreadable")]
    Entry(String),
}

fn params(name: &str, dns: &[String]) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(dns.to_vec())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2120, 1, 1);
    Ok(params)
}

/// Generates a CA. Returns its certificate and key in PEM format.
fn new_ca(cluster_uid: &str) -> Result<(String, String), PkiError> {
    let key = KeyPair::generate_for(&PKCS_ED25519)?;
    let mut params = params(&format!("backlot {cluster_uid}"), &[])?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn issue(ca_certificate: &str, ca_key: &str, name: &str) -> Result<(String, String), PkiError> {
    let issuer = Issuer::from_ca_cert_pem(ca_certificate, KeyPair::from_pem(ca_key)?)?;
    let key = KeyPair::generate_for(&PKCS_ED25519)?;
    let mut params = params(name.split('.').next().unwrap_or(name), &[name.to_owned()])?;
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    Ok((params.signed_by(&key, &issuer)?.pem(), key.serialize_pem()))
}

/// Issues certificates for `members` from the CA whose Secret keys start with `prefix`. If `is_new`
/// is set, first generates that CA and the operator's certificate.
fn keys(
    order: &SecretRequest,
    prefix: &str,
    is_new: bool,
    members: &[String],
    present: &BTreeMap<String, Vec<u8>>,
) -> Result<BTreeMap<String, Vec<u8>>, PkiError> {
    let (mut entries, uid) = (BTreeMap::new(), &order.cluster_uid);
    let mut put = |holder: &str, (certificate, key): (String, String)| {
        entries.insert(format!("{prefix}{holder}.crt"), certificate.into_bytes());
        entries.insert(format!("{prefix}{holder}.key"), key.into_bytes());
    };
    let (certificate, key) = if is_new {
        let (certificate, key) = new_ca(uid)?;
        put("ca", (certificate.clone(), key.clone()));
        put(
            "operator",
            issue(&certificate, &key, &names::operator(uid))?,
        );
        (certificate, key)
    } else {
        let text = |key| text(present, &format!("{prefix}{key}"));
        (text(CA_CERTIFICATE)?, text(CA_KEY)?)
    };
    for member in members {
        put(
            member,
            issue(&certificate, &key, &names::member(member, uid))?,
        );
    }
    Ok(entries)
}

/// Generates the keys, certificates and passwords that `order` requests, and returns only those.
/// `present` contains the Secret's existing entries.
///
/// # Errors
///
/// Fails if an existing Secret has no usable CA, or if key generation fails.
pub fn fill(
    order: &SecretRequest,
    present: &BTreeMap<String, Vec<u8>>,
) -> Result<BTreeMap<String, Vec<u8>>, PkiError> {
    let mut entries = keys(order, "", order.is_new, &order.members, present)?;
    let has_other = present.contains_key(&format!("{ALTERNATE_KEY_PREFIX}{CA_KEY}"));
    if has_other || order.other_keys {
        let mut members = order.members.clone();
        let holders = present.keys().filter(|_| !has_other);
        let holders =
            holders.filter(|it| ![CA_CERTIFICATE, OPERATOR_CERTIFICATE].contains(&it.as_str()));
        members.extend(
            holders
                .filter_map(|it| it.strip_suffix(".crt"))
                .map(str::to_owned),
        );
        entries.extend(keys(
            order,
            ALTERNATE_KEY_PREFIX,
            !has_other,
            &members,
            present,
        )?);
    }
    for (name, generate) in &order.passwords {
        entries.insert(format!("secret.{name}"), password(*generate).into_bytes());
    }
    Ok(entries)
}

fn text(entries: &BTreeMap<String, Vec<u8>>, key: &str) -> Result<String, PkiError> {
    entries
        .get(key)
        .and_then(|value| String::from_utf8(value.clone()).ok())
        .ok_or_else(|| PkiError::Entry(key.to_owned()))
}

/// Generates a random credential in the requested format.
pub(crate) fn password(generate: Generate) -> String {
    let mut rng = rand::rng();
    match generate.format {
        SecretFormat::Alphanumeric => (0..generate.length)
            .map(|_| char::from(rng.sample(rand::distr::Alphanumeric)))
            .collect(),
        SecretFormat::Uuid => uuid(rng.random()),
    }
}

/// Formats a version 4 UUID (RFC 9562, §5.4) from 122 bits of `random`.
fn uuid(random: u128) -> String {
    let version_and_variant = 0x4000_8000_0000_0000_0000;
    let bits = (random & !0xf000_c000_0000_0000_0000) | version_and_variant;
    let digits = format!("{bits:032x}");
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]);
    parts.join("-")
}

/// Generates a backup or restore pod's credentials for one cluster: a client certificate for the
/// agents, and the repository password. The password is the hex HMAC-SHA-256 of the repository
/// name, keyed with the store's password.
///
/// # Errors
///
/// Fails if the Secret has no usable CA, or if key generation fails.
pub fn mover_keys(
    secret: &Secret,
    cluster: &Cluster,
    store_password: &[u8],
) -> Result<Keys, PkiError> {
    let entries = secret.data.iter().flatten();
    let entries = entries
        .map(|(key, value)| (key.clone(), value.0.clone()))
        .collect();
    let authority = text(&entries, CA_CERTIFICATE)?;
    let (certificate, key) = issue(
        &authority,
        &text(&entries, CA_KEY)?,
        &names::mover(&cluster.uid),
    )?;
    Ok(Keys {
        password: backup_store::password_of(&cluster.repository, store_password),
        authority,
        certificate,
        key,
    })
}

/// Signs the members' serialized configuration with the cluster's CA key.
///
/// # Errors
///
/// Fails if `ca_key` is not a valid PEM private key, or if signing fails.
pub fn sign(payload: String, ca_key: &str) -> Result<SignedView, PkiError> {
    let signature = KeyPair::from_pem(ca_key)?.sign(payload.as_bytes())?;
    Ok(SignedView {
        signature: BASE64.encode(signature),
        payload,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generate(format: SecretFormat) -> Generate {
        Generate { format, length: 24 }
    }

    #[test]
    fn a_uuid_is_random_and_has_version_4() {
        assert_eq!(uuid(0), "00000000-0000-4000-8000-000000000000");
        assert_eq!(uuid(u128::MAX), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        let new_uuid = || password(generate(SecretFormat::Uuid));
        assert_ne!(new_uuid(), new_uuid());
    }

    #[test]
    fn a_new_secret_holds_every_entry_and_a_later_order_only_adds() {
        let mut order = SecretRequest {
            name: "orders-cluster".into(),
            cluster_uid: "uid-1".into(),
            other_keys: false,
            inherited: BTreeMap::new(),
            is_new: true,
            members: vec!["orders-0".into()],
            labels: serde_json::Value::Null,
            passwords: BTreeMap::from([
                ("app".to_owned(), generate(SecretFormat::Alphanumeric)),
                ("token".to_owned(), generate(SecretFormat::Uuid)),
            ]),
        };
        let first = fill(&order, &BTreeMap::new()).unwrap();
        let keys: Vec<_> = first.keys().map(String::as_str).collect();
        assert_eq!(
            keys,
            [
                "ca.crt",
                "ca.key",
                "operator.crt",
                "operator.key",
                "orders-0.crt",
                "orders-0.key",
                "secret.app",
                "secret.token"
            ]
        );
        assert_eq!(first["secret.app"].len(), 24);
        assert_eq!(first["secret.token"].len(), 36);
        order.is_new = false;
        order.members = vec!["orders-1".into()];
        order.passwords.clear();
        let second = fill(&order, &first).unwrap();
        assert_eq!(
            second.keys().collect::<Vec<_>>(),
            ["orders-1.crt", "orders-1.key"]
        );
    }

    #[test]
    fn members_get_an_alternate_key_even_when_added_during_a_rotation() {
        let order = |is_new, other_keys, members: &[&str]| SecretRequest {
            is_new,
            other_keys,
            cluster_uid: "u".into(),
            members: members.iter().map(|it| (*it).to_owned()).collect(),
            ..SecretRequest::default()
        };
        let mut all = BTreeMap::new();
        for order in [
            order(true, false, &["x-0"]),
            order(false, true, &[]),
            order(false, false, &["x-1"]),
        ] {
            all.extend(fill(&order, &all).unwrap());
        }
        assert_eq!(all.len(), 16);
        for (key, value) in all
            .iter()
            .filter(|it| !it.0.starts_with(ALTERNATE_KEY_PREFIX))
        {
            assert_ne!(all[&format!("{ALTERNATE_KEY_PREFIX}{key}")], *value);
        }
        assert_eq!(fill(&order(false, true, &[]), &all).unwrap().len(), 0);
    }

    #[test]
    fn a_secret_without_its_ca_is_an_error_and_not_a_new_ca() {
        let order = SecretRequest {
            name: "x".into(),
            cluster_uid: "u".into(),
            other_keys: false,
            inherited: BTreeMap::new(),
            is_new: false,
            members: vec!["x-0".into()],
            labels: serde_json::Value::Null,
            passwords: BTreeMap::new(),
        };
        assert!(matches!(
            fill(&order, &BTreeMap::new()),
            Err(PkiError::Entry(key)) if key == CA_CERTIFICATE
        ));
    }
}
