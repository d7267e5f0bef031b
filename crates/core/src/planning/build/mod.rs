//! Builders for Kubernetes objects. Each is a pure function of the desired state, written as a JSON
//! literal that resembles the YAML manifest.

mod binding;
mod network_policy;
mod pod;
mod secret;
mod service;
mod volume;

use backlot_api::Database;
use backlot_api::labels::INSTANCE;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::ApiResource;
use serde_json::{Value, json};

use crate::planning::desired::Desired;

pub use binding::{Addresses, BindingError, binding};
pub(crate) use binding::{Login, binding_entries, binding_of, without_leftovers};
pub use network_policy::network_policy;
pub(crate) use pod::resources;
pub use pod::{MemberPod, inspection_pod, pod, shell_pod};
pub use secret::{SecretRequest, cluster_secret, password_key, restored_secret, secret_request};
pub(crate) use secret::{empty_secret_request, files_secret};
pub use service::{Endpoint, budget, services, slice};
pub(crate) use service::{has_leader, link_service, member_service, proxy_service, tls_route};
pub use volume::{claim, claim_for_volume};

/// Kinds of objects that the operator writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A Kubernetes Pod.
    Pod,
    /// `PersistentVolumeClaim`.
    Claim,
    /// A `PersistentVolume`. The operator patches volumes, but never creates them.
    Volume,
    /// A Kubernetes Secret.
    Secret,
    /// A Kubernetes Service.
    Service,
    /// `TLSRoute` of the Gateway API.
    TlsRoute,
    /// EndpointSlice.
    Slice,
    /// `PodDisruptionBudget`.
    Budget,
    /// `NetworkPolicy`.
    Policy,
    /// A Database. Used only for metadata patches.
    Database,
}

impl Kind {
    /// The API resource of this kind.
    pub fn resource(self) -> ApiResource {
        match self {
            Self::Pod => ApiResource::erase::<Pod>(&()),
            Self::Claim => ApiResource::erase::<PersistentVolumeClaim>(&()),
            Self::Volume => ApiResource::erase::<PersistentVolume>(&()),
            Self::Secret => ApiResource::erase::<Secret>(&()),
            Self::Service => ApiResource::erase::<Service>(&()),
            Self::TlsRoute => ApiResource::erase::<backlot_api::tls_route::TlsRoute>(&()),
            Self::Slice => ApiResource::erase::<EndpointSlice>(&()),
            Self::Budget => ApiResource::erase::<PodDisruptionBudget>(&()),
            Self::Policy => ApiResource::erase::<NetworkPolicy>(&()),
            Self::Database => ApiResource::erase::<Database>(&()),
        }
    }

    /// Whether objects of this kind are namespaced.
    pub fn is_namespaced(self) -> bool {
        self != Self::Volume
    }
}

/// The desired state of a Kubernetes object.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// Kind of the Kubernetes object.
    pub kind: Kind,
    /// Name of the Kubernetes object.
    pub name: String,
    /// The complete Kubernetes object, as JSON.
    pub body: Value,
}

impl Object {
    fn new(kind: Kind, name: impl Into<String>, mut body: Value) -> Self {
        let name = name.into();
        let resource = kind.resource();
        body["apiVersion"] = json!(resource.api_version);
        body["kind"] = json!(resource.kind);
        body["metadata"]["name"] = json!(name);
        Self { kind, name, body }
    }

    /// Converts the object to a merge patch that is guarded by the UID and resourceVersion of
    /// `live`. The patch replaces lists and selectors entirely.
    #[must_use]
    pub fn into_patch(mut self, live: &Value) -> Self {
        for key in ["uid", "resourceVersion"] {
            self.body["metadata"][key] = live["metadata"][key].clone();
        }
        for key in SELECTORS {
            let desired = self.body["spec"].get(key);
            if let Some(patch) =
                desired.map(|desired| replacement_patch(&live["spec"][key], desired))
            {
                self.body["spec"][key] = patch;
            }
        }
        self
    }
}

/// Selector fields of a `spec`. They must match exactly, because an extra entry changes their
/// meaning.
const SELECTORS: [&str; 2] = ["selector", "podSelector"];

/// Returns the merge patch that makes `live` equal to `desired`, removing all other keys.
fn replacement_patch(live: &Value, desired: &Value) -> Value {
    let (Some(live_fields), Some(desired_fields)) = (live.as_object(), desired.as_object()) else {
        return desired.clone();
    };
    let extra = live_fields
        .keys()
        .filter(|key| !desired_fields.contains_key(*key));
    let removed = extra.map(|key| (key.clone(), Value::Null));
    let kept = desired_fields
        .iter()
        .map(|(key, value)| (key.clone(), replacement_patch(&live[key], value)));
    removed.chain(kept).collect()
}

/// Whether the existing object `live` already has every field of `desired` with the same value.
/// Lists must have the same length, and selectors the same entries. Other fields of `live` are
/// ignored, unless they are null in `desired`.
pub fn covers(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => desired.iter().all(|(key, value)| {
            let is_selector = SELECTORS.contains(&key.as_str());
            live.get(key).map_or(value.is_null(), |live| {
                covers(live, value) && (!is_selector || live == value)
            })
        }),
        (Value::Array(live), Value::Array(desired)) => {
            live.len() == desired.len()
                && live
                    .iter()
                    .zip(desired)
                    .all(|(live, desired)| covers(live, desired))
        }
        (live, desired) => live == desired,
    }
}

/// Annotation that prevents pruning. GitOps tools otherwise treat an object that has an
/// application's label but no owner as obsolete.
const NEVER_PRUNED: (&str, &str) = (
    "argocd.argoproj.io/sync-options",
    "Prune=false,Delete=false",
);

fn labels(desired: &Desired) -> Value {
    use backlot_api::labels::{CLASS, CLUSTER_UID, DATABASE, MANAGED_BY, MANAGED_BY_VALUE, NAME};
    json!({
        MANAGED_BY: MANAGED_BY_VALUE,
        NAME: desired.manifest.engine,
        DATABASE: desired.name,
        CLASS: desired.class,
        CLUSTER_UID: desired.cluster_uid,
    })
}

fn member_labels(desired: &Desired, component: &str, shard: u32, ordinal: u32) -> Value {
    use backlot_api::labels::{COMPONENT, ORDINAL, SHARD};
    let mut labels = labels(desired);
    labels[COMPONENT] = json!(component);
    labels[SHARD] = json!(shard.to_string());
    labels[ORDINAL] = json!(ordinal.to_string());
    labels
}

pub(crate) fn owner(desired: &Desired) -> Value {
    json!([{
        "apiVersion": "backlot.dev/v1beta1",
        "kind": "Database",
        "name": desired.name,
        "uid": desired.owner_uid,
        "controller": true,
        "blockOwnerDeletion": false,
    }])
}

/// Owner references for an auxiliary pod. `kubectl drain` refuses to evict a pod without a
/// controller. Empty if `owner` has not been created.
pub(crate) fn controlled_by(owner: &impl kube::Resource<DynamicType = ()>) -> Value {
    // `controller_owner_ref` can block the owner's deletion, which needs another permission.
    let mut references = Vec::from_iter(owner.owner_ref(&()));
    for reference in &mut references {
        reference.controller = Some(true);
    }
    json!(references)
}

/// Metadata for objects that are garbage-collected with the Database.
fn meta(desired: &Desired) -> Value {
    let mut labels = labels(desired);
    labels[INSTANCE] = json!(desired.name);
    json!({
        "namespace": desired.namespace,
        "labels": labels,
        "ownerReferences": owner(desired),
    })
}

/// Metadata for objects that outlive the Database: volume claims and the cluster Secret.
fn retained_meta(namespace: &str, labels: &Value) -> Value {
    let (key, value) = NEVER_PRUNED;
    json!({"namespace": namespace, "labels": labels, "annotations": {key: value}})
}
