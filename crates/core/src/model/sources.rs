//! The users' ConfigMaps and Secrets from which a Database takes files and certificates (ADR 51).
//!
//! Invariant: an object is read only if it has the label [`READABLE`], so that a Database gives its
//! author no access to other Secrets. Caches hold fingerprints instead of contents, because any
//! user can label objects of 1 MiB.

use std::collections::BTreeMap;

use backlot_api::DatabaseSpec;
use backlot_api::database::File;
use backlot_api::labels::READABLE;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::ObjectMeta;
use sha2::{Digest as _, Sha256};

/// Maximum number of keys that are read from one object.
const MAX_KEYS: usize = 64;
/// The keys of a certificate Secret: the certificate chain, the private key and the CA bundle.
pub const CERTIFICATE_KEYS: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

/// A ConfigMap or Secret in the Database's namespace, by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// A ConfigMap.
    ConfigMap(String),
    /// A Secret.
    Secret(String),
}

impl std::fmt::Display for Source {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::ConfigMap(name) => write!(formatter, "ConfigMap {name}"),
            Self::Secret(name) => write!(formatter, "Secret {name}"),
        }
    }
}

impl Source {
    /// Returns the object and the key that hold the content of `file`. `None` if it names neither a
    /// ConfigMap nor a Secret.
    pub fn of(file: &File) -> Option<(Self, &str)> {
        match (&file.config_map_key_ref, &file.secret_key_ref) {
            (Some(it), _) => Some((Self::ConfigMap(it.name.clone()), &it.key)),
            (None, it) => it
                .as_ref()
                .map(|it| (Self::Secret(it.name.clone()), &*it.key)),
        }
    }

    /// Returns every object that `spec` refers to.
    pub fn all_of(spec: &DatabaseSpec) -> impl Iterator<Item = Self> {
        let files = spec.files.iter().filter_map(|it| Some(Self::of(it)?.0));
        let certificate = spec.tls.secret_ref.iter();
        let import = spec
            .import_from
            .iter()
            .filter_map(|it| it.secret_name.clone());
        files.chain(
            certificate
                .map(|it| it.name.clone())
                .chain(import)
                .map(Self::Secret),
        )
    }
}

/// The fingerprints of the readable objects that a Database refers to, by object and key.
#[derive(Clone, Debug, Default)]
pub struct Sources(pub BTreeMap<Source, BTreeMap<String, String>>);

/// Why the content of a key is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The object does not exist, or lacks the label.
    #[error("there is no {0} with the label {READABLE}=true. Create it, or add the label")]
    Missing(Source),
    /// The object lacks the key.
    #[error("{0} has no key {1} among its first {MAX_KEYS} keys. Add the key")]
    MissingKey(Source, String),
}

impl Sources {
    /// Returns the fingerprint of the content of `key` in `source`.
    ///
    /// # Errors
    /// The object is missing or not readable, or lacks the key.
    pub fn fingerprint(&self, source: &Source, key: &str) -> Result<&str, SourceError> {
        let entries = self.0.get(source);
        let entries = entries.ok_or_else(|| SourceError::Missing(source.clone()))?;
        let found = entries.get(key).map(String::as_str);
        found.ok_or_else(|| SourceError::MissingKey(source.clone(), key.to_owned()))
    }
}

/// The entries of a ConfigMap or Secret.
pub struct Contents {
    /// The values by key.
    pub entries: BTreeMap<String, Vec<u8>>,
    /// Keeps users who can read only the Database's status from guessing a Secret by its digest.
    salt: String,
}

impl Contents {
    /// Reads the text and binary entries of a ConfigMap.
    pub fn of_config_map(map: ConfigMap) -> Self {
        let text = map.data.into_iter().flatten();
        let binary = map.binary_data.into_iter().flatten();
        Self {
            entries: text
                .map(|(key, value)| (key, value.into_bytes()))
                .chain(binary.map(|(key, value)| (key, value.0)))
                .collect(),
            salt: String::new(),
        }
    }

    /// Reads the entries of a Secret.
    pub fn of_secret(secret: Secret) -> Self {
        let entries = secret.data.into_iter().flatten();
        Self {
            entries: entries.map(|(key, value)| (key, value.0)).collect(),
            salt: secret.metadata.uid.unwrap_or_default(),
        }
    }

    /// Returns `<size in bytes>:<SHA-256>` for the value of `key`, if the key exists.
    pub fn fingerprint(&self, key: &str) -> Option<String> {
        let value = self.entries.get(key)?;
        let digest = Sha256::new().chain_update(&self.salt).chain_update(value);
        Some(format!("{}:{:x}", value.len(), digest.finalize()))
    }

    /// Returns the fingerprints that the caches hold, by key.
    pub fn fingerprints(&self) -> BTreeMap<String, String> {
        let keys = self.entries.keys().take(MAX_KEYS);
        keys.filter_map(|key| Some((key.clone(), self.fingerprint(key)?)))
            .collect()
    }
}

/// Returns the size in bytes of the content with this fingerprint.
pub(crate) fn size(fingerprint: &str) -> usize {
    let bytes = fingerprint.split(':').next().unwrap_or_default();
    bytes.parse().unwrap_or(0)
}

fn identity(metadata: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name.clone(),
        namespace: metadata.namespace.clone(),
        resource_version: metadata.resource_version.clone(),
        ..ObjectMeta::default()
    }
}

/// Reduces a ConfigMap to its name and the fingerprints of its values, for caching.
pub fn strip_config_map(map: &mut ConfigMap) {
    let metadata = identity(&map.metadata);
    map.data = Some(Contents::of_config_map(std::mem::take(map)).fingerprints());
    map.metadata = metadata;
}

/// Reduces a Secret to its name and the fingerprints of its values, for caching.
pub fn strip_secret(secret: &mut Secret) {
    let metadata = identity(&secret.metadata);
    let fingerprints = Contents::of_secret(std::mem::take(secret)).fingerprints();
    let data = fingerprints.into_iter();
    secret.data = Some(data.map(|(key, it)| (key, ByteString(it.into()))).collect());
    secret.metadata = metadata;
}
