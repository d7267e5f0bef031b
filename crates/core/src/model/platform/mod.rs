//! Installation-wide settings that adapt Backlot to the policies of a cluster (ADR 31).
//!
//! Invariant: these settings are not part of a revision, so changing them restarts no running
//! member.

mod metadata;
mod pod;

use backlot_api::metadata::InheritedMetadata;
use serde::Deserialize;

pub use metadata::last_inherited;
pub(crate) use metadata::{is_managed_key, metadata_patch};
pub use pod::PodDefaults;
pub(crate) use pod::{PodDraft, Workload, outside_meshes};

/// The chart values `podDefaults`, `imagePullSecrets`, `inheritedMetadata` and `allow`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Platform {
    /// Defaults for every pod.
    pub pod_defaults: PodDefaults,
    /// Names of pull Secrets for every pod. They must exist in the pod's namespace.
    pub image_pull_secrets: Vec<String>,
    /// Default labels and annotations for every object.
    pub inherited_metadata: InheritedMetadata,
    /// Restricted metadata keys and priority classes that the administrator allows Databases to
    /// use.
    pub allow: Allow,
}

/// What a Database may use although it is restricted. In metadata keys and priority classes, a
/// trailing `*` matches any suffix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Allow {
    /// Restricted label and annotation keys that Databases may use.
    pub metadata_keys: Vec<String>,
    /// System priority classes that Databases may use.
    pub priority_classes: Vec<String>,
    /// Hosts that Databases may import from: names, `*.` and a domain, CIDR blocks, or `*`.
    pub import_sources: Vec<String>,
}

impl Allow {
    pub(crate) fn has_metadata_key(&self, key: &str) -> bool {
        matches_any(&self.metadata_keys, key)
    }

    pub(crate) fn has_priority_class(&self, name: &str) -> bool {
        matches_any(&self.priority_classes, name)
    }
}

fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        })
}
