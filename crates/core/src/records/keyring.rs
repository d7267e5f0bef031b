//! The keys and certificates of a cluster's engines, kept in its Secret.
//!
//! Invariant: an authority signs only after everybody could learn to trust it, and is trusted until nobody serves what it signed.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::IssuerRef;
use backlot_standard::tls::{AUTHORITIES, PEER, SERVER, Stage, TlsView};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::model::gates;
use crate::model::rotation::after;
use crate::model::snapshot::entry;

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
    /// When that ends, if an issuer has decided it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends: Option<Timestamp>,
    /// Whether the issuer signs by another authority by now, and so renews nothing that clients trust.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spent: bool,
    /// What members were told last, for a Database that has lost its status or takes the volumes back.
    pub stage: Stage,
}

/// An authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Authority {
    /// Its own certificate; the key never reaches a member. That of an issuer is not known.
    pub root: Pair,
    /// Who signs for it, unless the operator does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<IssuerRef>,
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
    /// `spec.tls.issuerRef`.
    pub issuer: Option<IssuerRef>,
    /// The key for which an issuer is asked, in PEM, once there is one.
    pub requested_key: Option<String>,
}

/// What an issuer has answered.
#[derive(Clone, Debug)]
pub struct Signed {
    /// Its authority, without a key.
    pub root: Pair,
    /// The certificate, with its chain.
    pub server: Pair,
    /// When that ends.
    pub ends: Timestamp,
}

/// Who makes keys.
pub trait Keymaker {
    /// Why it could not.
    type Error;
    /// A root that holds for ten years, and a certificate for members only.
    fn authority(&self, terms: &Terms) -> Result<(Pair, Pair), Self::Error>;
    /// A certificate that `root` signs.
    fn certificate(&self, root: &Pair, terms: &Terms) -> Result<Pair, Self::Error>;
}

impl Order {
    /// The issuer whose certificate the step needs, if any. A new one is asked only to learn its authority.
    pub fn signer(&self) -> Option<&IssuerRef> {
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

    /// The keyring after the step; `signed` is the answer of the [`signer`](Self::signer). One by an authority that nobody
    /// trusts yet is not served: that authority is announced.
    pub fn carry_out<K: Keymaker>(
        &self,
        maker: &K,
        signed: Option<&Signed>,
    ) -> Result<Keyring, K::Error> {
        let new = || {
            maker.authority(&self.terms).map(|(root, peer)| Authority {
                root: signed.map_or(root, |it| it.root.clone()),
                issuer: self.signer().cloned(),
                peer,
                since: self.terms.since,
                request_id: self.request_id.clone(),
            })
        };
        let by = |authority: Authority, next: Option<Authority>, previous| {
            Ok(Keyring {
                server: match signed {
                    Some(it) => it.server.clone(),
                    None => maker.certificate(&authority.root, &self.terms)?,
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
            return by(new()?, None, None);
        };
        let signs = |authority: &Authority| signed.is_none_or(|it| it.root == authority.root);
        match (self.step, ring.next.clone()) {
            (Step::Switch, Some(next)) if signs(&next) => {
                return by(next, None, Some(ring.authority));
            }
            (Step::Issue, next) if signs(&ring.authority) => {
                return by(ring.authority, next, ring.previous);
            }
            (Step::Issue, Some(_)) => ring.is_spent = true,
            (Step::Announce | Step::Issue | Step::Switch, _) => {
                ring.is_spent |= self.step == Step::Issue;
                (ring.next, ring.trusted_since) = (Some(new()?), None);
            }
            (Step::Retire, _) => ring.previous = None,
            (Step::Note, _) => ring.stage = self.stage,
            (Step::Trust, _) => ring.trusted_since = Some(self.terms.since),
        }
        Ok(ring)
    }
}

impl Keyring {
    /// Key in the cluster's Secret of [`Order::requested_key`].
    pub const REQUESTED_KEY: &str = "requested.key";

    /// When the certificate ends.
    pub fn not_after(&self) -> Timestamp {
        self.ends
            .unwrap_or_else(|| after(self.issued.since, self.issued.duration))
    }

    /// Who signs once all that was announced is done.
    pub(crate) fn newest(&self) -> &Authority {
        self.next.as_ref().unwrap_or(&self.authority)
    }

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
        let mut seen = BTreeSet::new();
        let roots = self.authorities().map(|it| &*it.root.certificate);
        roots.filter(|it| seen.insert(*it)).collect()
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
        let trusted: BTreeSet<_> = self.authorities().map(|it| &it.peer.fingerprint).collect();
        let authorities = gates::hash(&json!(trusted));
        let mut content = vec![self.server.fingerprint.clone(), self.roots()];
        // An issuer's root may stay while members get other certificates of their own.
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
