//! The credentials of a link. Both sites derive them from a secret on which they agree by X25519 (RFC 7748), so none passes the
//! hub, and the tunnel's key changes with the calendar, without a word between them.
//!
//! Invariant: members get what is derived, never the secret itself.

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

/// For so many seconds a key of the tunnel is used: 30 days.
const PERIOD: i64 = 30 * 86_400;

/// One end's keys.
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

    /// Agrees with the holder of a public key; `None` if that is none, or one that makes the secret known.
    pub(crate) fn agree(&mut self, peer: &str) -> Option<()> {
        let peer: [u8; 32] = BASE64.decode(peer).ok()?.try_into().ok()?;
        let shared = StaticSecret::from(self.private).diffie_hellman(&peer.into());
        shared
            .was_contributory()
            .then(|| self.shared = Some(shared.to_bytes()))
    }

    /// Answers whether another period has begun.
    pub(crate) fn renew(&mut self, now: Timestamp) -> bool {
        std::mem::replace(&mut self.period, now.as_second() / PERIOD) != self.period
    }

    fn derive(&self, purpose: &str) -> Option<hmac::Tag> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.shared?);
        Some(hmac::sign(&key, purpose.as_bytes()))
    }

    fn tunnel(&self, period: i64) -> Option<hmac::Tag> {
        self.derive(&format!("backlot link tunnel {period}"))
    }

    /// Also those of the neighbouring periods: clocks differ, and an operator may be away.
    pub(crate) fn trusted(&self) -> Vec<String> {
        let public = |period| {
            let pair = Ed25519KeyPair::from_seed_unchecked(self.tunnel(period)?.as_ref()).ok()?;
            Some(BASE64.encode(pair.public_key()))
        };
        (self.period - 1..=self.period + 1)
            .filter_map(public)
            .collect()
    }

    /// What members get.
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

    fn end(own: u8, peer: u8, period: i64) -> Keys {
        let mut keys = Keys::new([own; 32]);
        keys.agree(&Keys::new([peer; 32]).public()).unwrap();
        keys.renew(Timestamp::from_second(period * PERIOD).unwrap());
        keys
    }

    #[test]
    fn both_ends_and_no_third_have_the_same_credentials() {
        assert_eq!(end(1, 2, 9).files(), end(2, 1, 9).files());
        assert_ne!(
            end(1, 2, 9).files().unwrap()[PASSWORD],
            end(3, 1, 9).files().unwrap()[PASSWORD]
        );
        assert_eq!(Keys::new([1; 32]).agree(&BASE64.encode([0; 32])), None);
    }

    #[test]
    fn a_key_expires_after_the_next_period() {
        let used = &end(1, 2, 9).trusted()[1];
        let is_taken = |period| end(2, 1, period).trusted().contains(used);
        assert_eq!(
            [7, 8, 9, 10, 11].map(is_taken),
            [false, true, true, true, false]
        );
    }
}
