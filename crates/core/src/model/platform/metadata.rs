//! Inherited labels and annotations.
//!
//! Each object records what it inherited, so that entries can be removed without touching those of
//! other tools.

use std::collections::BTreeMap;

use backlot_api::metadata::{InheritedMetadata, Metadata};
use backlot_api::{Database, labels};
use kube::core::ObjectMeta;
use serde::Serialize;
use serde_json::{Value, json};

use super::Platform;
use super::pod::AMBIENT_MESH_OPT_OUT;

/// Label and annotation keys outside `backlot.dev/` that selectors, routing and data retention
/// depend on.
const MANAGED_KEYS: [&str; 8] = [
    labels::MANAGED_BY,
    labels::NAME,
    labels::INSTANCE,
    labels::COMPONENT,
    labels::VERSION,
    "kubernetes.io/service-name",
    "endpointslice.kubernetes.io/managed-by",
    "argocd.argoproj.io/sync-options",
];

/// Whether only Backlot may set this label or annotation.
pub(crate) fn is_managed_key(key: &str) -> bool {
    key.starts_with("backlot.dev/") || MANAGED_KEYS.contains(&key)
}

impl Platform {
    /// Adds the labels and annotations configured in `inheritedMetadata` to a new object. Only the
    /// accepted spec of `database` is used, never a refused one.
    pub fn add_metadata(&self, object: &mut ObjectMeta, kind: &str, database: Option<&Database>) {
        let accepted = database.and_then(Database::accepted_spec);
        let own = accepted.map(|spec| spec.inherited_metadata.clone());
        let changes = Changes::new(object, self.metadata(kind, &own.unwrap_or_default()));
        for (entries, changes) in [
            (&mut object.labels, changes.labels),
            (&mut object.annotations, changes.annotations),
        ] {
            for (key, value) in changes {
                let entries = entries.get_or_insert_default();
                match value {
                    Some(value) => entries.insert(key, value),
                    None => entries.remove(&key),
                };
            }
        }
    }

    /// Returns the labels and annotations that an object of this kind inherits. The Database's
    /// `own` entries override the installation's.
    pub(crate) fn metadata(&self, kind: &str, own: &InheritedMetadata) -> Metadata {
        let mut metadata = self.inherited_metadata.for_kind(kind);
        if kind == "Pod" {
            metadata.merge(&self.pod_defaults.metadata);
        }
        let mut own = own.for_kind(kind);
        // The administrator may have withdrawn a key since the spec was accepted.
        own.annotations
            .retain(|key, _| self.allow.has_metadata_key(key));
        metadata.merge(&own);
        metadata.labels.retain(|key, _| !is_managed_key(key));
        metadata.annotations.retain(|key, _| !is_managed_key(key));
        metadata
    }

    /// Returns the labels and annotations that a pod inherits, excluding the keys in `overrides`.
    pub(crate) fn pod_metadata(&self, own: &InheritedMetadata, overrides: &Metadata) -> Metadata {
        let mut metadata = self.metadata("Pod", own);
        // Istio also reads this label on running pods, so it must return when an override ends.
        let (key, value) = AMBIENT_MESH_OPT_OUT;
        let mode = metadata.labels.entry(key.to_owned());
        mode.or_insert_with(|| value.to_owned());
        metadata
            .labels
            .retain(|key, _| !overrides.labels.contains_key(key));
        metadata
            .annotations
            .retain(|key, _| !overrides.annotations.contains_key(key));
        metadata
    }
}

/// The inherited metadata that was last applied to an object.
pub fn last_inherited(object: &ObjectMeta) -> Metadata {
    let record = annotation(object, labels::INHERITED);
    record
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// The merge patch that makes an object inherit exactly `desired`; `None` if it already does.
pub(crate) fn metadata_patch(object: &ObjectMeta, desired: Metadata) -> Option<Value> {
    let changes = Changes::new(object, desired);
    let is_current = changes.labels.is_empty() && changes.annotations.is_empty();
    (!is_current).then(|| json!({"metadata": changes}))
}

fn annotation<'a>(object: &'a ObjectMeta, key: &str) -> Option<&'a String> {
    object.annotations.as_ref()?.get(key)
}

/// Changes to an object's labels and annotations: the new value for each key, or `None` to remove
/// the key.
#[derive(Serialize)]
struct Changes {
    labels: BTreeMap<String, Option<String>>,
    annotations: BTreeMap<String, Option<String>>,
}

impl Changes {
    fn new(object: &ObjectMeta, mut desired: Metadata) -> Self {
        let mut previous = last_inherited(object);
        // The annotations that expose a Service are reconciled with the Service, and take
        // precedence.
        let exposed = annotation(object, labels::EXPOSED);
        for key in exposed.into_iter().flat_map(|keys| keys.split(',')) {
            previous.annotations.remove(key);
            desired.annotations.remove(key);
        }
        let mut changes = Self {
            labels: diff(object.labels.as_ref(), &previous.labels, &desired.labels),
            annotations: diff(
                object.annotations.as_ref(),
                &previous.annotations,
                &desired.annotations,
            ),
        };
        let record = (!desired.is_empty()).then(|| json!(desired).to_string());
        if annotation(object, labels::INHERITED) != record.as_ref() {
            changes
                .annotations
                .insert(labels::INHERITED.to_owned(), record);
        }
        changes
    }
}

fn diff(
    live: Option<&BTreeMap<String, String>>,
    previous: &BTreeMap<String, String>,
    desired: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    previous
        .keys()
        .chain(desired.keys())
        .filter(|key| !is_managed_key(key))
        .filter(|key| live.and_then(|live| live.get(*key)) != desired.get(*key))
        .map(|key| (key.clone(), desired.get(key).cloned()))
        .collect()
}
