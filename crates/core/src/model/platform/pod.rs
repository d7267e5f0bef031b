//! Installation-wide pod defaults, and the function that applies them to every pod that Backlot
//! creates.
//!
//! Invariant: only [`Platform::complete_pod`] sets security contexts. A pod built without it is
//! rejected by the chart's admission policy and by Pod Security `restricted`, so a new kind of pod
//! cannot miss the defaults unnoticed.

use std::collections::BTreeMap;

use backlot_api::database::Placement;
use backlot_api::labels::{INHERITED, POD_DEFAULTS};
use backlot_api::metadata::{InheritedMetadata, Metadata};
use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Platform;

/// Annotations that disable service mesh sidecar injection unless the administrator overrides them.
const MESH_OPT_OUTS: [(&str, &str); 2] = [
    ("sidecar.istio.io/inject", "false"),
    ("linkerd.io/inject", "disabled"),
];

/// Label that keeps a pod out of Istio's ambient mode unless the administrator overrides it. That
/// mode delivers all traffic to port 15008, which a Database's `NetworkPolicy` does not open.
pub(super) const AMBIENT_MESH_OPT_OUT: (&str, &str) = ("istio.io/dataplane-mode", "none");

/// Returns metadata that keeps a pod out of service meshes, whatever the pod defaults request. Istio
/// gives its labels precedence over the annotation.
pub(crate) fn outside_meshes() -> Metadata {
    let labels = [("sidecar.istio.io/inject", "false"), AMBIENT_MESH_OPT_OUT];
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    Metadata {
        labels: labels.map(owned).into(),
        annotations: MESH_OPT_OUTS.map(owned).into(),
    }
}

/// Installation-wide defaults for all pods, from the Helm chart value `podDefaults`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodDefaults {
    #[serde(flatten)]
    pub(super) metadata: Metadata,
    pub(crate) node_selector: BTreeMap<String, String>,
    tolerations: Vec<Toleration>,
    priority_class_name: String,
    service_account_name: String,
    resources: Resources,
    omit_user_ids: bool,
}

/// Quantities by resource name. In Helm values a quantity is a string or a number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Resources {
    requests: BTreeMap<String, Value>,
    limits: BTreeMap<String, Value>,
}

/// Default CPU request of a member. Without a request, a member has the lowest CPU weight on its
/// node, and its own backup can starve it.
const MEMBER_CPU_REQUEST: &str = "50m";

/// What a pod is for, which determines the defaults it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// A database member. Its Database determines memory and the CPU limit.
    Member {
        /// Whether to apply the default node selector. False if no selected node could mount the
        /// member's volumes.
        use_default_nodes: bool,
    },
    /// A helper pod for image inspection, backup and restore, data masking or a client shell.
    Auxiliary,
}

/// A pod that still lacks its security contexts, scheduling settings and defaults.
pub(crate) struct PodDraft<'a> {
    /// The pod's metadata, containers and volumes, as JSON.
    pub body: Value,
    pub workload: Workload,
    /// User and group ID, unless the platform assigns them.
    pub uid: u32,
    /// Pull Secrets of the DatabaseClass.
    pub pull_secrets: &'a [String],
    /// The pod's own scheduling settings, which override the installation's defaults.
    pub placement: &'a Placement,
    /// The pod's own labels and annotations, which override inherited ones.
    pub pod_metadata: &'a Metadata,
    /// The labels and annotations from `spec.inheritedMetadata` of the pod's Database.
    pub inherited: &'a InheritedMetadata,
}

impl Platform {
    /// Builds the final pod by adding security contexts, scheduling settings and defaults to
    /// `draft`.
    pub(crate) fn complete_pod(&self, mut draft: PodDraft<'_>) -> Value {
        let mut pod = draft.body.take();
        self.set_pod_metadata(&mut pod["metadata"], &draft);
        let (spec, defaults) = (&mut pod["spec"], &self.pod_defaults);
        spec["automountServiceAccountToken"] = json!(false);
        spec["enableServiceLinks"] = json!(false);
        spec["securityContext"] = defaults.security_context(draft.uid);
        let secrets = union(draft.pull_secrets, &self.image_pull_secrets);
        spec["imagePullSecrets"] = secrets.iter().map(|name| json!({"name": name})).collect();
        set_name_if_absent(spec, "serviceAccountName", &defaults.service_account_name);
        defaults.set_scheduling(spec, &draft);
        for field in ["initContainers", "containers"] {
            let containers = spec.get_mut(field).and_then(Value::as_array_mut);
            for container in containers.into_iter().flatten() {
                container["securityContext"] = json!({
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": {"drop": ["ALL"]},
                });
                defaults
                    .resources
                    .apply(&mut container["resources"], draft.workload);
            }
        }
        pod
    }

    /// Whether `pod` was created with the installation's current pod defaults and the given image
    /// pull Secrets.
    pub fn is_applied_to(&self, pod: &Pod, pull_secrets: &[String]) -> bool {
        pod.annotations().get(POD_DEFAULTS) == self.pod_hash(pull_secrets).as_ref()
    }

    /// Hashes the pod defaults and pull Secrets. Returns `None` if neither is configured.
    fn pod_hash(&self, pull_secrets: &[String]) -> Option<String> {
        let secrets = union(pull_secrets, &self.image_pull_secrets);
        if secrets.is_empty() && self.pod_defaults == PodDefaults::default() {
            return None;
        }
        let hash = Sha256::digest(json!([self.pod_defaults, secrets]).to_string());
        Some(format!("{hash:.16x}"))
    }

    fn set_pod_metadata(&self, metadata: &mut Value, draft: &PodDraft<'_>) {
        let own = draft.pod_metadata;
        let inherited = self.pod_metadata(draft.inherited, own);
        for (key, value) in own.labels.iter().chain(&inherited.labels) {
            set_if_absent(&mut metadata["labels"], key, value);
        }
        let annotations = &mut metadata["annotations"];
        for (key, value) in own.annotations.iter().chain(&inherited.annotations) {
            set_if_absent(annotations, key, value);
        }
        for (key, value) in MESH_OPT_OUTS {
            set_if_absent(annotations, key, value);
        }
        if !inherited.is_empty() {
            annotations[INHERITED] = json!(inherited).to_string().into();
        }
        if let Some(hash) = self.pod_hash(draft.pull_secrets) {
            annotations[POD_DEFAULTS] = hash.into();
        }
    }
}

impl PodDefaults {
    fn security_context(&self, uid: u32) -> Value {
        let mut context = json!({
            "runAsNonRoot": true,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        });
        if !self.omit_user_ids {
            for field in ["runAsUser", "runAsGroup", "fsGroup"] {
                context[field] = json!(uid);
            }
        }
        context
    }

    fn set_scheduling(&self, spec: &mut Value, draft: &PodDraft<'_>) {
        let placement = draft.placement;
        let use_default_nodes = match draft.workload {
            Workload::Member { use_default_nodes } => use_default_nodes,
            Workload::Auxiliary => true,
        };
        spec["nodeSelector"] = if use_default_nodes && placement.node_selector.is_empty() {
            json!(self.node_selector)
        } else {
            json!(placement.node_selector)
        };
        spec["tolerations"] = json!(union(&placement.tolerations, &self.tolerations));
        let priority = placement.priority_class_name.as_ref();
        set_name_if_absent(
            spec,
            "priorityClassName",
            priority.unwrap_or(&self.priority_class_name),
        );
        if let Some(name) = &placement.scheduler_name {
            spec["schedulerName"] = json!(name);
        }
    }
}

impl Resources {
    /// Applies the configured default resources to a container. The request and limit of a resource
    /// are replaced together, so that a built-in value never contradicts a configured one.
    fn apply(&self, resources: &mut Value, workload: Workload) {
        for name in self.requests.keys().chain(self.limits.keys()) {
            let is_member = workload != Workload::Auxiliary;
            if is_member && resources["requests"].get(name).is_some() {
                continue;
            }
            // A limit chosen for backup jobs must not throttle a database.
            let limit = self
                .limits
                .get(name)
                .filter(|_| !is_member || name != "cpu");
            for (field, quantity) in [("requests", self.requests.get(name)), ("limits", limit)] {
                match (quantity, &mut resources[field]) {
                    (Some(Value::String(text)), entries) => entries[name] = json!(text),
                    (Some(number), entries) => entries[name] = json!(number.to_string()),
                    (None, Value::Object(entries)) => drop(entries.remove(name)),
                    (None, _) => {}
                }
            }
        }
        if workload != Workload::Auxiliary {
            set_if_absent(&mut resources["requests"], "cpu", MEMBER_CPU_REQUEST);
        }
    }
}

fn union<'a, T: PartialEq>(own: &'a [T], defaults: &'a [T]) -> Vec<&'a T> {
    let additional = defaults.iter().filter(|item| !own.contains(item));
    own.iter().chain(additional).collect()
}

fn set_if_absent(object: &mut Value, key: &str, value: &str) {
    if object[key].is_null() {
        object[key] = json!(value);
    }
}

/// Sets a name field of a pod spec unless it is already set. Ignores an empty name, which means
/// "not configured" in Helm values.
fn set_name_if_absent(spec: &mut Value, field: &str, name: &str) {
    if !name.is_empty() {
        set_if_absent(spec, field, name);
    }
}
