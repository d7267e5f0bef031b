//! The cluster Secret: the per-database CA, operator and member certificates, and generated
//! credentials.
//!
//! This module determines the required entries. The operator generates keys and passwords when it
//! applies the write. The Secret has no owner, because retained volumes are unusable without it.

use std::collections::{BTreeMap, BTreeSet};

use backlot_standard::binding::Generate;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{Kind, Object, labels, meta, retained_meta};
use crate::model::names;
use crate::planning::desired::Desired;

/// A request to generate the entries that the cluster Secret lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretRequest {
    /// Name of the Secret.
    pub name: String,
    /// Cluster UID to embed in certificates.
    pub cluster_uid: String,
    /// Whether to create the Secret, its CA and the operator's certificate.
    pub is_new: bool,
    /// Members that need a certificate.
    pub members: Vec<String>,
    /// Whether to generate a second CA for a key rotation, with new keys for the operator and every
    /// existing member.
    pub other_keys: bool,
    /// Labels of the Secret.
    pub labels: Value,
    /// Credentials to generate, by name.
    pub passwords: BTreeMap<String, Generate>,
    /// Existing credentials to copy into a new Secret instead of generating them.
    pub inherited: BTreeMap<String, Vec<u8>>,
}

/// Returns the key under which the cluster Secret stores the generated credential `name`.
pub fn password_key(name: &str) -> String {
    format!("secret.{name}")
}

/// Returns the request for missing Secret entries; `None` if the Secret is complete.
pub fn secret_request(
    live: Option<&Secret>,
    desired: &Desired,
    members: Vec<String>,
) -> Option<SecretRequest> {
    let existing_keys: BTreeSet<String> = live
        .and_then(|secret| secret.data.as_ref())
        .map(|data| data.keys().cloned().collect())
        .unwrap_or_default();
    let members: Vec<_> = members
        .into_iter()
        .filter(|member| !existing_keys.contains(&format!("{member}.crt")))
        .collect();
    let passwords: BTreeMap<_, _> = desired
        .manifest
        .secrets
        .iter()
        .filter(|secret| !existing_keys.contains(&password_key(&secret.name)))
        .map(|secret| (secret.name.clone(), secret.generate))
        .collect();
    let is_new = live.is_none();
    (is_new || !members.is_empty() || !passwords.is_empty()).then(|| SecretRequest {
        is_new,
        members,
        passwords,
        ..empty_secret_request(desired)
    })
}

pub(crate) fn empty_secret_request(desired: &Desired) -> SecretRequest {
    SecretRequest {
        name: names::cluster_secret(&desired.name),
        cluster_uid: desired.cluster_uid.clone(),
        labels: labels(desired),
        ..SecretRequest::default()
    }
}

/// Builds the cluster Secret from base64-encoded entries.
pub fn cluster_secret(
    namespace: &str,
    metadata_labels: &Value,
    name: &str,
    data: &BTreeMap<String, String>,
) -> Object {
    let metadata = retained_meta(namespace, metadata_labels);
    let body = json!({"metadata": metadata, "type": "Opaque", "data": data});
    Object::new(Kind::Secret, name, body)
}

/// Builds the Secret for the copies of `spec.files`, without their contents.
pub(crate) fn files_secret(desired: &Desired) -> Object {
    let name = names::files_secret(&desired.name, &desired.files.digest);
    let body = json!({"metadata": meta(desired), "type": "Opaque", "immutable": true});
    Object::new(Kind::Secret, name, body)
}

/// Rebuilds a deleted Secret from its last observed state.
pub fn restored_secret(deleted: &Secret) -> Option<Object> {
    let old = serde_json::to_value(deleted).ok()?;
    let namespace = old["metadata"]["namespace"].as_str()?;
    let mut metadata = retained_meta(namespace, &old["metadata"]["labels"]);
    for (key, value) in deleted.annotations() {
        metadata["annotations"][key] = json!(value);
    }
    let body = json!({"metadata": metadata, "type": old["type"], "data": old["data"]});
    let name = deleted.metadata.name.clone()?;
    Some(Object::new(Kind::Secret, name, body))
}
