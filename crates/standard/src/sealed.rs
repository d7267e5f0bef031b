//! Encryption of the secrets in the operator's configuration (SPEC.md, appendix A; ADR 21).
//!
//! Secrets that change at runtime are part of the view. They arrive atomically with the
//! configuration that uses them, and are stored on volumes only in encrypted form.
//!
//! Invariants: encryption is deterministic, because the view must be. Every key is derived from the
//! content that it protects, so no key encrypts two plaintexts and the nonce can be constant.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

/// Name prefix of a key that a rotation is about to activate or has just replaced.
pub const ALTERNATE_KEY_PREFIX: &str = "other.";

/// Content of files below `$DB_SECRETS`, by directory and name.
pub type Files = BTreeMap<String, BTreeMap<String, String>>;

/// Secret files ([`Files`]), encrypted so that only the database's members can read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The files as JSON, encrypted, in base64.
    pub content: String,
    /// The content key, encrypted separately for each member, by member ID.
    pub keys: BTreeMap<String, String>,
}

impl Sealed {
    /// Encrypts `files` for `members`, which are pairs of member ID and private key.
    ///
    /// During a rotation, list each member's second key as well, with [`ALTERNATE_KEY_PREFIX`] before the ID.
    /// `secret` must be unknown to all members. Returns `None` if serialization or encryption
    /// fails.
    pub fn new<'a>(
        files: &Files,
        secret: &[u8],
        members: impl Iterator<Item = (impl Into<String>, &'a [u8])>,
    ) -> Option<Self> {
        let text = serde_json::to_vec(files).ok()?;
        let key = derive(secret, &text);
        let content = encrypt(key.as_ref(), text)?;
        let wrapped = members.map(|(member, member_key)| {
            let member_key = derive(member_key, content.as_bytes());
            Some((
                member.into(),
                encrypt(member_key.as_ref(), key.as_ref().to_vec())?,
            ))
        });
        let keys = wrapped.collect::<Option<_>>()?;
        Some(Self { content, keys })
    }

    /// Decrypts the files. Returns `None` unless they were sealed for this member and private key.
    pub fn open(&self, member: &str, member_key: &[u8]) -> Option<Files> {
        let member_key = derive(member_key, self.content.as_bytes());
        let unwrap = |prefix| {
            decrypt(
                member_key.as_ref(),
                self.keys.get(&format!("{prefix}{member}"))?,
            )
        };
        let key = ["", ALTERNATE_KEY_PREFIX].into_iter().find_map(unwrap)?;
        serde_json::from_slice(&decrypt(&key, &self.content)?).ok()
    }
}

fn derive(secret: &[u8], purpose: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose)
}

fn cipher(key: &[u8]) -> Option<(LessSafeKey, Nonce)> {
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).ok()?);
    Some((key, Nonce::assume_unique_for_key([0; NONCE_LEN])))
}

fn encrypt(key: &[u8], mut text: Vec<u8>) -> Option<String> {
    let (key, nonce) = cipher(key)?;
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut text)
        .ok()?;
    Some(BASE64.encode(text))
}

fn decrypt(key: &[u8], text: &str) -> Option<Vec<u8>> {
    let ((key, nonce), mut bytes) = (cipher(key)?, BASE64.decode(text).ok()?);
    Some(
        key.open_in_place(nonce, Aad::empty(), &mut bytes)
            .ok()?
            .to_vec(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_can_decrypt_and_content_keys_are_not_reused() {
        let files =
            |password: &str| Files::from([("d".into(), [("f".into(), password.into())].into())]);
        let members = [("m-0", &b"zero"[..]), ("m-1", b"one")];
        let seal =
            |password| Sealed::new(&files(password), b"secret", members.into_iter()).unwrap();
        let (first, second) = (seal("first"), seal("second"));
        assert_eq!(first, seal("first"));
        assert_eq!(first.open("m-1", b"one"), Some(files("first")));
        assert_eq!(first.open("m-0", b"one"), None);
        assert_eq!(first.open("m-2", b"one"), None);
        let key = decrypt(
            derive(b"one", first.content.as_bytes()).as_ref(),
            &first.keys["m-1"],
        )
        .unwrap();
        assert!(
            decrypt(&key, &first.content).is_some() && decrypt(&key, &second.content).is_none()
        );
    }
}
