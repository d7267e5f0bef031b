//! The TLS keys and certificates of a cluster's engines, stored in the cluster Secret (ADR 21).
//!
//! Invariant: a CA signs only after all members and clients have had time to trust it. It stays
//! trusted until no member serves a certificate that it signed.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::IssuerRef;
use backlot_standard::tls::{CA_BUNDLE, PEER, SERVER, Stage, TlsView};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::model::gates;
use crate::model::rotation::after;
use crate::model::snapshot::entry;

/// The CAs and the server certificate of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keyring {
    /// The CA that currently signs server certificates.
    pub authority: CertificateAuthority,
    /// The new CA during a rotation. It is in the trust bundle, but does not sign certificates yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<CertificateAuthority>,
    /// When all members and the clients' connection (binding) Secret were first observed to trust
    /// the new CA (`next`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_since: Option<Timestamp>,
    /// The former CA, whose certificate some members may still serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<CertificateAuthority>,
    /// The server certificate and key of all members.
    pub server: Pair,
    /// The parameters that the server certificate was issued with.
    pub issued: CertificateTerms,
    /// Expiry of the server certificate, if an external issuer determined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends: Option<Timestamp>,
    /// Whether the external certificate issuer has changed its CA, so that clients would not trust
    /// a renewed certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spent: bool,
    /// The TLS rollout stage (`Disabled` to `Required`) that was last sent to members. It is used
    /// when a Database has lost its status or adopts retained volumes.
    pub stage: Stage,
}

/// A certificate authority (CA).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateAuthority {
    /// The CA certificate and key. The key is never sent to members, and is unknown for an external
    /// issuer.
    pub root: Pair,
    /// The external issuer; `None` if the operator signs certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<Issuer>,
    /// A self-signed certificate with which members authenticate each other, even after other
    /// certificates have expired. Clients do not trust it.
    pub peer: Pair,
    /// Creation time of the CA.
    pub since: Timestamp,
    /// The value of `spec.tls.rotation.requestId` when the CA was created.
    pub request_id: Option<String>,
}

/// The origin of certificates that the operator does not sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum Issuer {
    /// The user's Secret from `spec.tls.secretRef`.
    Secret {
        /// Name of the Secret.
        secret_name: String,
        /// Whether members may present the certificate to each other as a client certificate.
        client_auth: bool,
    },
    /// The issuer from `spec.tls.issuerRef`.
    CertManager(IssuerRef),
}

impl std::fmt::Display for Issuer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Secret { secret_name, .. } => write!(formatter, "Secret {secret_name}"),
            Self::CertManager(issuer) => issuer.fmt(formatter),
        }
    }
}

/// A certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// The PEM-encoded certificate.
    pub certificate: String,
    /// The PEM-encoded PKCS #8 private key.
    pub key: String,
    /// SHA-256 of the certificate, in lower case hex.
    pub fingerprint: String,
}

/// The parameters of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateTerms {
    /// DNS names. The first is a wildcard for all members.
    pub names: Vec<String>,
    /// Start of the validity period.
    pub since: Timestamp,
    /// Length of the validity period.
    pub duration: SignedDuration,
    /// Identifies the content of the user's certificate Secret. Empty without one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub secret_digest: String,
}

/// One step of certificate renewal or CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Issue a certificate with a new key. Creates the CA first if there is none.
    Issue,
    /// Add a new CA to the trust bundle.
    Announce,
    /// Record that all members and the clients' connection (binding) Secret trust the new CA, which
    /// starts the period in which both CAs are trusted.
    Trust,
    /// Start signing with the new CA.
    Switch,
    /// Remove the previous CA from the trust bundle.
    Retire,
    /// Record a new TLS rollout stage (`Disabled` to `Required`) without changing any key.
    Note,
}

/// A certificate renewal or CA rotation step, with all of its inputs except randomness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyringUpdate {
    /// The certificate renewal or CA rotation step to perform.
    pub step: Step,
    /// The CAs and server certificate that the cluster Secret currently holds, if any.
    pub keyring: Option<Keyring>,
    /// The parameters for a newly issued certificate.
    pub terms: CertificateTerms,
    /// ID of the user's latest CA rotation request, from `spec.tls.rotation.requestId`.
    pub request_id: Option<String>,
    /// The TLS rollout stage (`Disabled` to `Required`) in the Database's status.
    pub stage: Stage,
    /// The external issuer that the spec selects, if any.
    pub issuer: Option<Issuer>,
    /// The PEM-encoded key of the pending request to an external issuer, if any.
    pub requested_key: Option<String>,
}

/// A certificate that an external issuer has signed, with the issuer's CA.
#[derive(Clone, Debug)]
pub struct Signed {
    /// The issuer's CA certificate, without a key.
    pub root: Pair,
    /// The certificate, with its chain.
    pub server: Pair,
    /// Expiry of the certificate.
    pub ends: Timestamp,
}

/// Generates keys and certificates. Callers implement this trait because the crate has no source of
/// randomness.
pub trait KeyGenerator {
    /// A failure to generate a key or certificate.
    type Error;
    /// Generates a root CA that is valid for ten years, and a peer certificate for members.
    ///
    /// # Errors
    ///
    /// Fails if a key or certificate cannot be generated.
    fn authority(&self, terms: &CertificateTerms) -> Result<(Pair, Pair), Self::Error>;
    /// Generates a server certificate signed by `root`.
    ///
    /// # Errors
    ///
    /// Fails if `root` is invalid or the certificate cannot be generated.
    fn certificate(&self, root: &Pair, terms: &CertificateTerms) -> Result<Pair, Self::Error>;
}

impl KeyringUpdate {
    /// The external issuer that must sign a certificate for this renewal or rotation step, if any.
    /// The first request to a new issuer serves only to discover its CA.
    pub fn signer(&self) -> Option<&Issuer> {
        let Some(old) = &self.keyring else {
            return self.issuer.as_ref();
        };
        match self.step {
            Step::Announce => self.issuer.as_ref(),
            Step::Issue => old.authority.issuer.as_ref(),
            Step::Switch => old.next.as_ref()?.issuer.as_ref(),
            Step::Trust | Step::Retire | Step::Note => None,
        }
    }

    /// Returns the CAs and certificates after this renewal or rotation step. `signed` is the
    /// response of the [`signer`](Self::signer). If its CA is not trusted yet, the CA is added to
    /// the trust bundle and the certificate is not used.
    ///
    /// # Errors
    ///
    /// Returns the error of `generator` if a key or certificate cannot be generated.
    pub fn apply<K: KeyGenerator>(
        &self,
        generator: &K,
        signed: Option<&Signed>,
    ) -> Result<Keyring, K::Error> {
        let new_ca = || {
            generator
                .authority(&self.terms)
                .map(|(root, peer)| CertificateAuthority {
                    root: signed.map_or(root, |it| it.root.clone()),
                    issuer: self.signer().cloned(),
                    peer,
                    since: self.terms.since,
                    request_id: self.request_id.clone(),
                })
        };
        let issue_with =
            |authority: CertificateAuthority, next: Option<CertificateAuthority>, previous| {
                Ok(Keyring {
                    server: match signed {
                        Some(it) => it.server.clone(),
                        None => generator.certificate(&authority.root, &self.terms)?,
                    },
                    issued: self.terms.clone(),
                    ends: signed.map(|it| it.ends),
                    is_spent: false,
                    stage: self.stage,
                    trusted_since: next
                        .as_ref()
                        .and(self.keyring.as_ref().and_then(|it| it.trusted_since)),
                    authority,
                    next,
                    previous,
                })
            };
        let Some(mut ring) = self.keyring.clone() else {
            return issue_with(new_ca()?, None, None);
        };
        let signs =
            |authority: &CertificateAuthority| signed.is_none_or(|it| it.root == authority.root);
        match (self.step, ring.next.clone()) {
            (Step::Switch, Some(next)) if signs(&next) => {
                return issue_with(next, None, Some(ring.authority));
            }
            (Step::Issue, next) if signs(&ring.authority) => {
                return issue_with(ring.authority, next, ring.previous);
            }
            (Step::Issue, Some(_)) => ring.is_spent = true,
            (Step::Announce | Step::Issue | Step::Switch, _) => {
                ring.is_spent |= self.step == Step::Issue;
                (ring.next, ring.trusted_since) = (Some(new_ca()?), None);
            }
            (Step::Retire, _) => ring.previous = None,
            (Step::Note, _) => ring.stage = self.stage,
            (Step::Trust, _) => ring.trusted_since = Some(self.terms.since),
        }
        Ok(ring)
    }
}

impl Keyring {
    /// Name of the cluster Secret entry that holds the private key of a pending certificate request
    /// ([`KeyringUpdate::requested_key`]).
    pub const REQUESTED_KEY: &str = "requested.key";

    /// Expiry of the server certificate.
    pub fn not_after(&self) -> Timestamp {
        self.ends
            .unwrap_or_else(|| after(self.issued.since, self.issued.duration))
    }

    /// Returns the incoming CA during a rotation, and otherwise the current CA.
    pub(crate) fn newest(&self) -> &CertificateAuthority {
        self.next.as_ref().unwrap_or(&self.authority)
    }

    /// Name of the cluster Secret entry that holds the TLS keys and certificates.
    pub const ENTRY: &str = "secret.tls.json";

    /// Reads the TLS keys and certificates from a cluster Secret; `None` if their entry is missing
    /// or unreadable.
    pub fn of(secret: Option<&Secret>) -> Option<Self> {
        serde_json::from_slice(entry(secret?, Self::ENTRY)?).ok()
    }

    fn authorities(&self) -> impl Iterator<Item = &CertificateAuthority> {
        [&self.authority]
            .into_iter()
            .chain(&self.next)
            .chain(&self.previous)
    }

    /// The PEM-encoded CA bundle for clients.
    pub fn roots(&self) -> String {
        let mut seen = BTreeSet::new();
        let roots = self.authorities().map(|it| &*it.root.certificate);
        roots.filter(|it| seen.insert(*it)).collect()
    }

    /// The TLS files to send to members, by file name.
    pub fn files(&self) -> BTreeMap<String, String> {
        let combined_pem = |pair: &Pair| format!("{}{}", pair.key, pair.certificate);
        let peers: String = self.authorities().map(|it| &*it.peer.certificate).collect();
        BTreeMap::from([
            (SERVER.to_owned(), combined_pem(&self.server)),
            (PEER.to_owned(), combined_pem(&self.authority.peer)),
            (CA_BUNDLE.to_owned(), self.roots() + &peers),
        ])
    }

    /// Builds the TLS section of the agents' configuration.
    pub fn view(&self, stage: Stage) -> TlsView {
        let trusted: BTreeSet<_> = self.authorities().map(|it| &it.peer.fingerprint).collect();
        let authorities = gates::hash(&json!(trusted));
        let mut content = vec![self.server.fingerprint.clone(), self.roots()];
        // An issuer's root can stay the same while peer certificates change, so hash those too.
        content.extend(
            self.authorities()
                .any(|it| it.issuer.is_some())
                .then(|| authorities.clone()),
        );
        TlsView {
            authorities,
            stage,
            digest: gates::hash(&json!(content)),
            not_after: self.not_after().as_second(),
            server: self.server.fingerprint.clone(),
            peer: self.authority.peer.fingerprint.clone(),
        }
    }
}
