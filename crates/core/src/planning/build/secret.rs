//! The cluster's Secret: per-database CA, certificates of operator and members, generated
//! credentials.
//!
//! What is to be in it is decided here; keys and passwords are generated where the write is done.
//! It has no owner, because retained volumes are worth nothing without it.

use std::collections::{BTreeMap, BTreeSet};

use backlot_standard::binding::Generate;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{Kind, Object, labels, lasting_meta};
use crate::model::names;
use crate::planning::desired::Wanted;

/// Entries that the cluster's Secret lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretOrder {
    /// Name of the Secret.
    pub name: String,
    /// Identity in certificates.
    pub cluster_uid: String,
    /// Whether the Secret, its CA and the operator's certificate are to be made.
    pub is_new: bool,
    /// Members that need a certificate.
    pub members: Vec<String>,
    /// Whether a second authority is to be made for a rotation, with a key for everybody who has one.
    pub other_keys: bool,
    /// Labels of the Secret.
    pub labels: Value,
    /// Credentials to generate, by name.
    pub passwords: BTreeMap<String, Generate>,
    /// Entries that a new Secret gets instead of generated ones.
    pub inherited: BTreeMap<String, Vec<u8>>,
}

/// Key of a generated credential.
pub fn password_key(name: &str) -> String {
    format!("secret.{name}")
}

/// What must be added to the Secret, if anything.
pub fn secret_order(
    live: Option<&Secret>,
    wanted: &Wanted,
    members: Vec<String>,
) -> Option<SecretOrder> {
    let has: BTreeSet<String> = live
        .and_then(|secret| secret.data.as_ref())
        .map(|data| data.keys().cloned().collect())
        .unwrap_or_default();
    let members: Vec<_> = members
        .into_iter()
        .filter(|member| !has.contains(&format!("{member}.crt")))
        .collect();
    let passwords: BTreeMap<_, _> = wanted
        .manifest
        .secrets
        .iter()
        .filter(|secret| !has.contains(&password_key(&secret.name)))
        .map(|secret| (secret.name.clone(), secret.generate))
        .collect();
    let is_new = live.is_none();
    (is_new || !members.is_empty() || !passwords.is_empty()).then(|| SecretOrder {
        is_new,
        members,
        passwords,
        ..empty_order(wanted)
    })
}

pub(crate) fn empty_order(wanted: &Wanted) -> SecretOrder {
    SecretOrder {
        name: names::cluster_secret(&wanted.name),
        cluster_uid: wanted.cluster_uid.clone(),
        labels: labels(wanted),
        ..SecretOrder::default()
    }
}

/// The Secret's object around its generated entries (base64).
pub fn cluster_secret(
    namespace: &str,
    metadata_labels: &Value,
    name: &str,
    data: &BTreeMap<String, String>,
) -> Object {
    let metadata = lasting_meta(namespace, metadata_labels);
    let body = json!({"metadata": metadata, "type": "Opaque", "data": data});
    Object::new(Kind::Secret, name, body)
}

/// A Secret that was deleted, as it was.
pub fn restored_secret(deleted: &Secret) -> Option<Object> {
    let old = serde_json::to_value(deleted).ok()?;
    let namespace = old["metadata"]["namespace"].as_str()?;
    let mut metadata = lasting_meta(namespace, &old["metadata"]["labels"]);
    for (key, value) in deleted.annotations() {
        metadata["annotations"][key] = json!(value);
    }
    let body = json!({"metadata": metadata, "type": old["type"], "data": old["data"]});
    let name = deleted.metadata.name.clone()?;
    Some(Object::new(Kind::Secret, name, body))
}
