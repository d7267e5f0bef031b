//! Secrets that change while members run, as part of the view (SPEC appendix A, ADR 21): they arrive together with what
//! they belong to, and lie on volumes only encrypted.
//!
//! Invariants: the same files give the same bytes, as a view must; every key is derived from what it encrypts, so none
//! encrypts two texts and the nonce can be constant.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

/// Stands before the name of a key that a rotation is about to use, or has just replaced.
pub const OTHER: &str = "other.";

/// Content of files below `$DB_SECRETS`, by directory and name.
pub type Files = BTreeMap<String, BTreeMap<String, String>>;

/// [`Files`] that only members can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The files as JSON, encrypted, in base64.
    pub content: String,
    /// The key to that, encrypted for each member.
    pub keys: BTreeMap<String, String>,
}

impl Sealed {
    /// Seals files for members, each given by its id and the bytes of its private key; amid a rotation once more, with [`OTHER`]
    /// before its id. `secret` is known to none of them.
    pub fn new<'a>(
        files: &Files,
        secret: &[u8],
        members: impl Iterator<Item = (impl Into<String>, &'a [u8])>,
    ) -> Option<Self> {
        let text = serde_json::to_vec(files).ok()?;
        let key = derive(secret, &text);
        let content = encrypt(key.as_ref(), text)?;
        let wrapped = members.map(|(member, own)| {
            let own = derive(own, content.as_bytes());
            Some((member.into(), encrypt(own.as_ref(), key.as_ref().to_vec())?))
        });
        let keys = wrapped.collect::<Option<_>>()?;
        Some(Self { content, keys })
    }

    /// The files; `None` unless they were sealed for this member with this private key.
    pub fn open(&self, member: &str, own: &[u8]) -> Option<Files> {
        let own = derive(own, self.content.as_bytes());
        let unwrap = |prefix| decrypt(own.as_ref(), self.keys.get(&format!("{prefix}{member}"))?);
        let key = ["", OTHER].into_iter().find_map(unwrap)?;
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
    fn only_members_open_it_and_an_earlier_key_opens_no_later_content() {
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
