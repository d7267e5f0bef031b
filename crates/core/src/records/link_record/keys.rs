//! The credentials of a replication link. Both sites derive them from an X25519 shared secret (RFC
//! 7748), so no credential passes through the hub. The tunnel key rotates by date, without
//! communication between the sites.
//!
//! Invariant: members receive only derived credentials, never the shared secret.

use std::collections::BTreeMap;

use backlot_standard::link::{KEY, PASSWORD};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use x25519_dalek::{PublicKey, StaticSecret};

/// Rotation period of the key that authenticates replication connections between linked Databases,
/// in seconds (30 days).
const PERIOD_SECONDS: i64 = 30 * 86_400;

/// The keys that one of two linked Databases uses to authenticate replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keys {
    private: [u8; 32],
    public: String,
    shared: Option<[u8; 32]>,
    period: i64,
}

impl Keys {
    pub(crate) fn new(random: [u8; 32]) -> Self {
        Self {
            private: random,
            public: BASE64.encode(PublicKey::from(&StaticSecret::from(random))),
            shared: None,
            period: 0,
        }
    }

    pub(crate) fn public(&self) -> String {
        self.public.clone()
    }

    /// Computes the shared secret from the peer's base64 public key. Returns `None` if that key is
    /// malformed or would make the secret predictable.
    pub(crate) fn agree(&mut self, peer: &str) -> Option<()> {
        let peer: [u8; 32] = BASE64.decode(peer).ok()?.try_into().ok()?;
        let shared = StaticSecret::from(self.private).diffie_hellman(&peer.into());
        shared
            .was_contributory()
            .then(|| self.shared = Some(shared.to_bytes()))
    }

    /// Advances to the key rotation period that contains `now`. Returns whether the period, and
    /// therefore the derived key, changed.
    pub(crate) fn renew(&mut self, now: Timestamp) -> bool {
        std::mem::replace(&mut self.period, now.as_second() / PERIOD_SECONDS) != self.period
    }

    fn derive(&self, purpose: &str) -> Option<hmac::Tag> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.shared?);
        Some(hmac::sign(&key, purpose.as_bytes()))
    }

    fn tunnel(&self, period: i64) -> Option<hmac::Tag> {
        self.derive(&format!("backlot link tunnel {period}"))
    }

    /// The public keys that are accepted on replication connections. The keys of the previous and
    /// next rotation periods are included to tolerate clock skew and operator downtime.
    pub(crate) fn trusted(&self) -> Vec<String> {
        let public = |period| {
            let pair = Ed25519KeyPair::from_seed_unchecked(self.tunnel(period)?.as_ref()).ok()?;
            Some(BASE64.encode(pair.public_key()))
        };
        (self.period - 1..=self.period + 1)
            .filter_map(public)
            .collect()
    }

    /// The replication credential files to send to members. `None` until the linked Databases have
    /// exchanged public keys.
    pub(crate) fn files(&self) -> Option<BTreeMap<String, String>> {
        let password = Sha256::digest(self.derive("backlot link password")?);
        let key = BASE64.encode(self.tunnel(self.period)?);
        Some(
            [
                (PASSWORD.to_owned(), format!("{password:x}")),
                (KEY.to_owned(), key),
            ]
            .into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreed_keys(own: u8, peer: u8, period: i64) -> Keys {
        let mut keys = Keys::new([own; 32]);
        keys.agree(&Keys::new([peer; 32]).public()).unwrap();
        keys.renew(Timestamp::from_second(period * PERIOD_SECONDS).unwrap());
        keys
    }

    #[test]
    fn only_the_two_peers_derive_the_same_credentials() {
        assert_eq!(agreed_keys(1, 2, 9).files(), agreed_keys(2, 1, 9).files());
        assert_ne!(
            agreed_keys(1, 2, 9).files().unwrap()[PASSWORD],
            agreed_keys(3, 1, 9).files().unwrap()[PASSWORD]
        );
        assert_eq!(Keys::new([1; 32]).agree(&BASE64.encode([0; 32])), None);
    }

    #[test]
    fn a_key_expires_after_the_next_period() {
        let used = &agreed_keys(1, 2, 9).trusted()[1];
        let is_trusted = |period| agreed_keys(2, 1, period).trusted().contains(used);
        assert_eq!(
            [7, 8, 9, 10, 11].map(is_trusted),
            [false, true, true, true, false]
        );
    }
}
