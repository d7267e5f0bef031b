//! The representation of a cached object in memory (ADR 70).

use std::sync::{Arc, OnceLock};

use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum size of a compression dictionary in bytes. Compression time grows with it.
const MAX_DICTIONARY: usize = 4096;

/// How a cache holds its objects.
pub struct Storage<K>(Box<dyn Fn(K) -> Stored<K> + Send + Sync>);

impl<K> Storage<K> {
    /// Holds objects as Rust values, which readers share. Use it for kinds that are read in bulk.
    pub fn decoded() -> Self {
        Self(Box::new(|object| Stored::Decoded(Arc::new(object))))
    }

    /// Converts an object to its representation in memory.
    pub fn store(&self, object: K) -> Stored<K> {
        (self.0)(object)
    }
}

impl<K: Serialize + DeserializeOwned + PartialEq + 'static> Storage<K> {
    /// Holds objects as compressed JSON, which every read decodes. Kubernetes types reserve memory
    /// for each unset field, so the JSON of a stripped object is several times smaller than its
    /// Rust value. Objects of one kind are similar, so the first one serves as the dictionary.
    ///
    /// An object that would not decode to an equal value is held as a Rust value.
    pub fn encoded() -> Self {
        let shared = OnceLock::new();
        Self(Box::new(move |object| {
            let json = serde_json::to_vec(&object).unwrap_or_default();
            let decoder = shared.get_or_init(|| {
                Arc::new(Decoder {
                    dictionary: json[..json.len().min(MAX_DICTIONARY)].into(),
                    parse: |json| serde_json::from_slice(json).ok(),
                })
            });
            let bytes = compress_prepend_size_with_dict(&json, &decoder.dictionary);
            if decoder.decode(&bytes).as_ref() == Some(&object) {
                Stored::Encoded(bytes.into(), Arc::clone(decoder))
            } else {
                Stored::Decoded(Arc::new(object))
            }
        }))
    }
}

/// Decodes the objects of one cache.
pub struct Decoder<K> {
    dictionary: Box<[u8]>,
    parse: fn(&[u8]) -> Option<K>,
}

impl<K> Decoder<K> {
    fn decode(&self, bytes: &[u8]) -> Option<K> {
        (self.parse)(&decompress_size_prepended_with_dict(bytes, &self.dictionary).ok()?)
    }
}

/// One cached object. Clones share its memory.
#[derive(Clone)]
pub enum Stored<K> {
    /// A Rust value.
    Decoded(Arc<K>),
    /// Compressed JSON.
    Encoded(Arc<[u8]>, Arc<Decoder<K>>),
}

impl<K> Stored<K> {
    /// Returns the object as a Rust value.
    #[expect(
        clippy::expect_used,
        clippy::missing_panics_doc,
        reason = "omitting the object would make it appear deleted"
    )]
    pub fn load(&self) -> Arc<K> {
        match self {
            Self::Decoded(object) => Arc::clone(object),
            Self::Encoded(bytes, decoder) => {
                let object = decoder.decode(bytes);
                Arc::new(object.expect("the same bytes were decoded before they were stored"))
            }
        }
    }
}

/// Compares two objects of the same cache.
impl<K: PartialEq> PartialEq for Stored<K> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Encoded(one, _), Self::Encoded(other, _)) => one == other,
            _ => self.load() == other.load(),
        }
    }
}
