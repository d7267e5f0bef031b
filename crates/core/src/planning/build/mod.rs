//! Objects as they should be: pure functions of the wanted state, written the way a person would
//! write them in YAML.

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

use crate::planning::desired::Wanted;

pub use binding::{Addresses, binding};
pub(crate) use binding::{Login, binding_entries, binding_of, without_leftovers};
pub use network_policy::network_policy;
pub(crate) use pod::resources;
pub use pod::{MemberPod, inspection_pod, pod, shell_pod};
pub(crate) use secret::empty_order;
pub use secret::{SecretOrder, cluster_secret, password_key, restored_secret, secret_order};
pub use service::{Endpoint, budget, services, slice};
pub(crate) use service::{door, has_leader, member_service, tls_route};
pub use volume::{claim, claim_for_volume};

/// Kinds of objects that the operator writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Pod.
    Pod,
    /// `PersistentVolumeClaim`.
    Claim,
    /// `PersistentVolume`, patched only.
    Volume,
    /// Secret.
    Secret,
    /// Service.
    Service,
    /// `TLSRoute` of the Gateway API.
    TlsRoute,
    /// EndpointSlice.
    Slice,
    /// `PodDisruptionBudget`.
    Budget,
    /// `NetworkPolicy`.
    Policy,
    /// Database, metadata only.
    Database,
}

impl Kind {
    /// How the API server calls it.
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

    /// Whether such objects live in namespaces.
    pub fn is_namespaced(self) -> bool {
        self != Self::Volume
    }
}

/// An object as it should be.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// Kind.
    pub kind: Kind,
    /// Name.
    pub name: String,
    /// The whole object.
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

    /// The same as a merge patch of the live object, and of no other state of it: it replaces lists and
    /// selectors whole.
    #[must_use]
    pub fn at(mut self, live: &Value) -> Self {
        for key in ["uid", "resourceVersion"] {
            self.body["metadata"][key] = live["metadata"][key].clone();
        }
        for key in SELECTORS {
            let wanted = self.body["spec"].get(key);
            if let Some(patch) = wanted.map(|wanted| exactly(&live["spec"][key], wanted)) {
                self.body["spec"][key] = patch;
            }
        }
        self
    }
}

/// Fields of a `spec` that mean something else with one more entry.
const SELECTORS: [&str; 2] = ["selector", "podSelector"];

/// The merge patch that leaves in `live` nothing but what `wanted` has.
fn exactly(live: &Value, wanted: &Value) -> Value {
    let (Some(has), Some(wants)) = (live.as_object(), wanted.as_object()) else {
        return wanted.clone();
    };
    let strange = has.keys().filter(|key| !wants.contains_key(*key));
    let gone = strange.map(|key| (key.clone(), Value::Null));
    let kept = wants
        .iter()
        .map(|(key, value)| (key.clone(), exactly(&live[key], value)));
    gone.chain(kept).collect()
}

/// Whether every field of `wanted` is in `live` with the same value; lists must have the same
/// length, selectors the same entries. Fields that only `live` has are defaults or belong to others,
/// unless they are null in `wanted`.
pub fn covers(live: &Value, wanted: &Value) -> bool {
    match (live, wanted) {
        (Value::Object(live), Value::Object(wanted)) => wanted.iter().all(|(key, value)| {
            let is_whole = SELECTORS.contains(&key.as_str());
            live.get(key).map_or(value.is_null(), |live| {
                covers(live, value) && (!is_whole || live == value)
            })
        }),
        (Value::Array(live), Value::Array(wanted)) => {
            live.len() == wanted.len()
                && live
                    .iter()
                    .zip(wanted)
                    .all(|(live, wanted)| covers(live, wanted))
        }
        (live, wanted) => live == wanted,
    }
}

/// What whoever prunes by labels must leave alone: GitOps tools take objects without an owner that
/// carry an application's name for leftovers of it.
const NEVER_PRUNED: (&str, &str) = (
    "argocd.argoproj.io/sync-options",
    "Prune=false,Delete=false",
);

fn labels(wanted: &Wanted) -> Value {
    use backlot_api::labels::{CLASS, CLUSTER_UID, DATABASE, MANAGED_BY, MANAGED_BY_VALUE, NAME};
    json!({
        MANAGED_BY: MANAGED_BY_VALUE,
        NAME: wanted.manifest.engine,
        DATABASE: wanted.name,
        CLASS: wanted.class,
        CLUSTER_UID: wanted.cluster_uid,
    })
}

fn member_labels(wanted: &Wanted, component: &str, shard: u32, ordinal: u32) -> Value {
    use backlot_api::labels::{COMPONENT, ORDINAL, SHARD};
    let mut labels = labels(wanted);
    labels[COMPONENT] = json!(component);
    labels[SHARD] = json!(shard.to_string());
    labels[ORDINAL] = json!(ordinal.to_string());
    labels
}

pub(crate) fn owner(wanted: &Wanted) -> Value {
    json!([{
        "apiVersion": "backlot.dev/v1beta1",
        "kind": "Database",
        "name": wanted.name,
        "uid": wanted.owner_uid,
        "controller": true,
        "blockOwnerDeletion": false,
    }])
}

/// Metadata of what goes with the Database.
fn meta(wanted: &Wanted) -> Value {
    let mut labels = labels(wanted);
    labels[INSTANCE] = json!(wanted.name);
    json!({
        "namespace": wanted.namespace,
        "labels": labels,
        "ownerReferences": owner(wanted),
    })
}

/// Metadata of what outlives the Database: the data and its keys.
fn lasting_meta(namespace: &str, labels: &Value) -> Value {
    let (key, value) = NEVER_PRUNED;
    json!({"namespace": namespace, "labels": labels, "annotations": {key: value}})
}
