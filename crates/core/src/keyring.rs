//! The keys and certificates of a cluster's engines, kept in its Secret.
//!
//! Invariant: an authority signs only after everybody could learn to trust it, and is trusted until nobody serves what it signed.

use std::collections::{BTreeMap, BTreeSet};

use backlot_standard::tls::{AUTHORITIES, PEER, SERVER, Stage, TlsView};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::gates;
use crate::rotation::after;
use crate::snapshot::entry;

/// All of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keyring {
    /// Who signs.
    pub authority: Authority,
    /// Who is announced to sign next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Authority>,
    /// Since when members and the binding were seen to trust that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_since: Option<Timestamp>,
    /// Who signed what some member may still serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Authority>,
    /// What all members serve.
    pub server: Pair,
    /// What that was made for.
    pub issued: Terms,
    /// What members were told last, for a Database that has lost its status or takes the volumes back.
    pub stage: Stage,
}

/// An authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Authority {
    /// Its own certificate; the key never reaches a member.
    pub root: Pair,
    /// What members know each other by when all else has expired. It is its own signer, and no client trusts it.
    pub peer: Pair,
    /// When it was made.
    pub since: Timestamp,
    /// `spec.tls.rotation.requestId` then.
    pub request_id: Option<String>,
}

/// A certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// In PEM.
    pub certificate: String,
    /// PKCS #8 in PEM.
    pub key: String,
    /// SHA-256 of the certificate, in lower case hex.
    pub fingerprint: String,
}

/// What a certificate is made for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// DNS names; the first stands for all members.
    pub names: Vec<String>,
    /// From when.
    pub since: Timestamp,
    /// For how long.
    pub duration: SignedDuration,
}

/// What is to be done with a keyring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A new certificate with a new key; if there is no keyring, all of one.
    Issue,
    /// A new authority, to be trusted.
    Announce,
    /// All have it: the overlap begins.
    Trust,
    /// That one signs.
    Switch,
    /// The one before is trusted no more.
    Retire,
    /// Only the stage is another.
    Note,
}

/// A step, with what it takes but randomness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The step.
    pub step: Step,
    /// The keyring as it was seen.
    pub keyring: Option<Keyring>,
    /// Terms of a certificate that is made now.
    pub terms: Terms,
    /// `spec.tls.rotation.requestId`.
    pub request_id: Option<String>,
    /// The stage in status.
    pub stage: Stage,
}

/// Who makes keys.
pub trait Issuer {
    /// Why it could not.
    type Error;
    /// A root that holds for ten years, and a certificate for members only.
    fn authority(&self, terms: &Terms) -> Result<(Pair, Pair), Self::Error>;
    /// A certificate that `root` signs.
    fn certificate(&self, root: &Pair, terms: &Terms) -> Result<Pair, Self::Error>;
}

impl Order {
    /// The keyring after the step.
    pub fn carry_out<I: Issuer>(&self, issuer: &I) -> Result<Keyring, I::Error> {
        let new = || {
            issuer.authority(&self.terms).map(|(root, peer)| Authority {
                root,
                peer,
                since: self.terms.since,
                request_id: self.request_id.clone(),
            })
        };
        let signed = |authority: Authority, next: Option<Authority>, previous| {
            Ok(Keyring {
                server: issuer.certificate(&authority.root, &self.terms)?,
                issued: self.terms.clone(),
                stage: self.stage,
                trusted_since: next
                    .as_ref()
                    .and(self.keyring.as_ref().and_then(|it| it.trusted_since)),
                authority,
                next,
                previous,
            })
        };
        let Some(old) = self.keyring.clone() else {
            return signed(new()?, None, None);
        };
        match (self.step, old.next.clone()) {
            (Step::Announce, _) => Ok(Keyring {
                next: Some(new()?),
                ..old
            }),
            (Step::Retire, _) => Ok(Keyring {
                previous: None,
                ..old
            }),
            (Step::Note, _) => Ok(Keyring {
                stage: self.stage,
                ..old
            }),
            (Step::Trust, _) => Ok(Keyring {
                trusted_since: Some(self.terms.since),
                ..old
            }),
            (Step::Switch, Some(next)) => signed(next, None, Some(old.authority)),
            (Step::Issue | Step::Switch, next) => signed(old.authority, next, old.previous),
        }
    }
}

impl Terms {
    /// When it ends.
    pub fn not_after(&self) -> Timestamp {
        after(self.since, self.duration)
    }
}

impl Keyring {
    /// Its key in the cluster's Secret.
    pub const ENTRY: &str = "secret.tls.json";

    /// The one that a cluster's Secret has.
    pub fn of(secret: Option<&Secret>) -> Option<Self> {
        serde_json::from_slice(entry(secret?, Self::ENTRY)?).ok()
    }

    fn authorities(&self) -> impl Iterator<Item = &Authority> {
        [&self.authority]
            .into_iter()
            .chain(&self.next)
            .chain(&self.previous)
    }

    /// Whom clients are to trust, in PEM.
    pub fn roots(&self) -> String {
        self.authorities().map(|it| &*it.root.certificate).collect()
    }

    /// The files that members get.
    pub fn files(&self) -> BTreeMap<String, String> {
        let whole = |pair: &Pair| format!("{}{}", pair.key, pair.certificate);
        let peers: String = self.authorities().map(|it| &*it.peer.certificate).collect();
        BTreeMap::from([
            (SERVER.to_owned(), whole(&self.server)),
            (PEER.to_owned(), whole(&self.authority.peer)),
            (AUTHORITIES.to_owned(), self.roots() + &peers),
        ])
    }

    /// What the view says of it.
    pub fn view(&self, stage: Stage) -> TlsView {
        let trusted: BTreeSet<_> = self.authorities().map(|it| &it.root.fingerprint).collect();
        TlsView {
            authorities: gates::hash(&json!(trusted)),
            stage,
            digest: gates::hash(&json!([self.server.fingerprint, self.roots()])),
            not_after: self.issued.not_after().as_second(),
            server: self.server.fingerprint.clone(),
            peer: self.authority.peer.fingerprint.clone(),
        }
    }
}
