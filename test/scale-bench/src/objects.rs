//! Counts and measures the objects of one Database, and selects those that the operator created.

use anyhow::Result;
use backlot_api::labels;
use kube::api::{Api, DynamicObject, ListParams, ObjectMeta};
use kube::discovery::{ApiGroup, Discovery, Scope, verbs};
use kube::{Client, ResourceExt as _};
use serde_json::Value;

use crate::NAMESPACE;

/// A Database and the objects that carry its label.
pub struct Objects(Vec<DynamicObject>);

impl Objects {
    /// Lists the objects of the Database `name` in the first namespace.
    ///
    /// # Errors
    ///
    /// Fails if the objects cannot be listed or serialized.
    pub async fn of(client: &Client, name: &str) -> Result<Self> {
        let mut objects = vec![];
        let discovery = Discovery::new(client.clone()).run().await?;
        for (kind, abilities) in discovery.groups().flat_map(ApiGroup::recommended_resources) {
            let is_listed = abilities.scope == Scope::Namespaced
                && abilities.supports_operation(verbs::LIST)
                && kind.kind != "Event";
            if is_listed {
                let api = Api::<DynamicObject>::namespaced_with(client.clone(), NAMESPACE, &kind);
                let own = if kind.kind == "Database" {
                    ListParams::default().fields(&format!("metadata.name={name}"))
                } else {
                    ListParams::default().labels(&format!("{}={name}", labels::DATABASE))
                };
                for mut object in api.list(&own).await? {
                    object.types = Some(kube::api::TypeMeta {
                        api_version: kind.api_version.clone(),
                        kind: kind.kind.clone(),
                    });
                    objects.push(object);
                }
            }
        }
        Ok(Self(objects))
    }

    /// Number of objects.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Total JSON size in bytes, without `managedFields`.
    ///
    /// # Errors
    ///
    /// Fails if the objects cannot be listed or serialized.
    pub fn bytes(&self) -> Result<usize> {
        let size = |object: &DynamicObject| {
            let mut object = object.clone();
            object.metadata.managed_fields = None;
            serde_json::to_vec(&object).map(|json| json.len())
        };
        Ok(self.0.iter().map(size).sum::<Result<usize, _>>()?)
    }

    /// Returns the objects that the operator created as create requests, with pods last.
    pub fn made_by_operator(&self) -> Vec<DynamicObject> {
        let all = self.0.iter();
        let ours = all.filter(|it| kind(it) != "Database" && !is_made_by_kubernetes(it));
        let mut bare: Vec<_> = ours.cloned().map(without_observations).collect();
        bare.sort_by_key(|object| kind(object) == "Pod");
        bare
    }
}

fn kind(object: &DynamicObject) -> &str {
    object.types.as_ref().map_or("", |types| &types.kind)
}

/// Returns whether a Kubernetes controller created the object, such as a Service's Endpoints.
fn is_made_by_kubernetes(object: &DynamicObject) -> bool {
    object.managed_fields().iter().any(|entry| {
        let is_object = entry.subresource.is_none();
        is_object && entry.manager.as_deref() == Some("kube-controller-manager")
    })
}

/// Removes the fields that the server populates.
fn without_observations(mut object: DynamicObject) -> DynamicObject {
    let is_binding = |key: &str| key.contains("kubernetes.io/") && !key.starts_with("app.");
    object.metadata = ObjectMeta {
        name: object.metadata.name,
        labels: object.metadata.labels,
        annotations: object.metadata.annotations.map(|mut annotations| {
            annotations.retain(|key, _| !is_binding(key));
            annotations
        }),
        ..ObjectMeta::default()
    };
    if let Some(fields) = object.data.as_object_mut() {
        fields.remove("status");
    }
    if let Some(spec) = object.data.get_mut("spec").and_then(Value::as_object_mut) {
        let is_headless = spec
            .get("clusterIP")
            .is_some_and(|address| address == "None");
        for field in ["nodeName", "volumeName", "clusterIPs"] {
            spec.remove(field);
        }
        if !is_headless {
            spec.remove("clusterIP");
        }
    }
    object
}

/// Returns the first cluster UID label found on `objects`.
pub fn cluster_uid(objects: &[DynamicObject]) -> Option<&String> {
    objects
        .iter()
        .find_map(|object| object.labels().get(labels::CLUSTER_UID))
}
