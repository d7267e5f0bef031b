//! The representation of a cached object in memory (ADR 70).

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// How a cache holds its objects.
pub struct Storage<K>(fn(K) -> Stored<K>);

impl<K> Storage<K> {
    /// Holds objects as Rust values, which readers share. Use it for kinds that are read in bulk.
    pub fn decoded() -> Self {
        Self(|object| Stored::Decoded(Arc::new(object)))
    }

    pub(super) fn store(&self, object: K) -> Stored<K> {
        (self.0)(object)
    }
}

impl<K: Serialize + DeserializeOwned + PartialEq> Storage<K> {
    /// Holds objects as JSON, which every read decodes. Kubernetes types reserve memory for each
    /// unset field, so the JSON of a stripped object is several times smaller than its Rust value.
    ///
    /// An object that would not decode to an equal value is held as a Rust value.
    pub fn encoded() -> Self {
        Self(|object| {
            let decode: Decode<K> = |json| serde_json::from_slice(json).ok();
            match serde_json::to_vec(&object) {
                Ok(json) if decode(&json).as_ref() == Some(&object) => {
                    Stored::Encoded(json.into(), decode)
                }
                _ => Stored::Decoded(Arc::new(object)),
            }
        })
    }
}

type Decode<K> = fn(&[u8]) -> Option<K>;

/// One cached object. Clones share its memory.
#[derive(Clone)]
pub(super) enum Stored<K> {
    Decoded(Arc<K>),
    Encoded(Arc<[u8]>, Decode<K>),
}

impl<K> Stored<K> {
    #[expect(
        clippy::expect_used,
        reason = "omitting the object would make it appear deleted"
    )]
    pub(super) fn load(&self) -> Arc<K> {
        match self {
            Self::Decoded(object) => Arc::clone(object),
            Self::Encoded(json, decode) => {
                Arc::new(decode(json).expect("the same JSON was decoded before it was stored"))
            }
        }
    }
}

impl<K: PartialEq> PartialEq for Stored<K> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Encoded(one, _), Self::Encoded(other, _)) => one == other,
            _ => self.load() == other.load(),
        }
    }
}
