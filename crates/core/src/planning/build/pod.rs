//! Builders for member, image inspection and shell pods.
//!
//! A member's pod is a pure function of the desired state, the member's record and the agent image.
//! The template is never compared with a live pod, so an operator upgrade restarts no member.

use backlot_api::database::{MemberRecord, Placement, Revision, Spread};
use backlot_api::database_class::PullSecretRef;
use backlot_api::labels::{
    AGENT, CLUSTER_UID, COMPONENT, INSPECTS, INSTANCE, MANAGED_BY, MANAGED_BY_VALUE, ORDINAL,
    REVISION, VERSION,
};
use backlot_api::metadata::{InheritedMetadata, Metadata};
use backlot_api::{Database, DatabaseClass, DatabaseImageSpec};
use backlot_standard::layout::{self, env};
use backlot_standard::verb::Verb;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Kind, Object, controlled_by, member_labels, owner};
use crate::model::names;
use crate::model::platform::{Platform, PodDraft, Workload, outside_meshes};
use crate::model::snapshot::{OperatorFacts, UsableImage};
use crate::planning::desired::{Desired, DesiredComponent};

/// User ID of members when neither the image nor the platform specifies one.
const DEFAULT_UID: u32 = 999;
/// Seconds that the agent needs to shut down, in addition to the engine's stop timeout.
const STOP_MARGIN_SECONDS: u32 = 30;

/// The inputs for building a member's pod.
pub struct MemberPod<'a> {
    /// The desired state of the Database.
    pub desired: &'a Desired,
    /// The member's component.
    pub component: &'a DesiredComponent,
    /// The member for which the pod is built.
    pub member: &'a MemberRecord,
    /// The member's shard.
    pub shard: u32,
    /// The pod revision (image, resources and placement) that the member runs, which may differ
    /// from the desired revision.
    pub revision: &'a Revision,
    /// The database image that the member's pod runs.
    pub image: &'a UsableImage,
    /// The operator's configuration.
    pub operator: &'a OperatorFacts,
    /// Whether the member's volume was created from a snapshot.
    pub is_from_snapshot: bool,
    /// Ordinal of the member that this member replaces.
    pub replaces: Option<u32>,
    /// Whether the installation's default node selector applies to the pod.
    pub use_default_nodes: bool,
}

/// Builds the pod of a member.
pub fn pod(input: &MemberPod<'_>) -> Object {
    let member = input.member;
    // The desired state may be newer than the revision. Destructure exhaustively, so that the
    // compiler requires a new field to be handled here.
    let Revision {
        number,
        image,
        memory_bytes,
        cpu_millis,
        cpu_request_millis: _,
        files,
        placement,
        pod_metadata,
        version: _,
        volume_bytes: _,
        restart_request_time: _,
    } = input.revision;
    let desired = &Desired {
        image: image.clone(),
        pull_secrets: input.image.pull_secrets.clone(),
        manifest: input.image.manifest.clone(),
        verbs: input.image.verbs.clone(),
        ..input.desired.clone()
    };
    let declared = desired.manifest.component(&input.component.declared.name);
    let component = &DesiredComponent {
        declared: declared.unwrap_or(&input.component.declared).clone(),
        memory_bytes: *memory_bytes,
        cpu_millis: *cpu_millis,
        ..input.component.clone()
    };
    let name = &member.name;
    let mut labels = member_labels(
        desired,
        &component.declared.name,
        input.shard,
        member.ordinal,
    );
    labels[INSTANCE] = json!(desired.cluster_name);
    labels[VERSION] = json!(desired.manifest.version);
    labels[REVISION] = json!(number.to_string());
    let resources = resources(input.revision);
    let mut body = json!({
        "metadata": {
            "namespace": desired.namespace,
            "labels": labels,
            "annotations": {AGENT: input.operator.agent_image},
            "ownerReferences": owner(desired),
        },
        "spec": {
            "hostname": name,
            "subdomain": names::members_service(&desired.cluster_name),
            "restartPolicy": "Always",
            "terminationGracePeriodSeconds": grace_seconds(desired),
            "initContainers": [install(&input.operator.agent_image, &resources)],
            "containers": [engine(desired, component, input, &resources)],
            "volumes": volumes(desired, component, name),
        },
    });
    spread(&mut body, input);
    if !files.is_empty() {
        mount_files(&mut body, &names::files_secret(&desired.name, files));
    }
    let body = input.operator.platform.complete_pod(PodDraft {
        body,
        workload: Workload::Member {
            use_default_nodes: input.use_default_nodes,
        },
        uid: desired.manifest.security.uid.unwrap_or(DEFAULT_UID),
        pull_secrets: &desired.pull_secrets,
        placement,
        pod_metadata,
        inherited: &desired.inherited_metadata,
    });
    Object::new(Kind::Pod, name, body)
}

/// Mounts the copies of `spec.files` from `secret` in the engine container.
fn mount_files(pod: &mut Value, secret: &str) {
    let mount = json!({"name": "files", "mountPath": layout::FILES_DIR, "readOnly": true});
    let volume = json!({"name": "files", "secret": {"secretName": secret}});
    for (list, item) in [
        ("/spec/containers/0/volumeMounts", mount),
        ("/spec/volumes", volume),
    ] {
        if let Some(Value::Array(list)) = pod.pointer_mut(list) {
            list.push(item);
        }
    }
}

/// The termination grace period, which covers `pre-stop`, engine shutdown and agent shutdown.
fn grace_seconds(desired: &Desired) -> u32 {
    let pre_stop = if desired.has(Verb::PreStop) {
        desired.manifest.rule(Verb::PreStop).timeout_seconds
    } else {
        0
    };
    pre_stop + desired.manifest.stop.total_seconds() + STOP_MARGIN_SECONDS
}

/// Requests and limits of a member's containers.
pub(crate) fn resources(revision: &Revision) -> Value {
    let mut limits = json!({"memory": revision.memory_bytes.to_string()});
    if revision.cpu_millis > 0 {
        limits["cpu"] = json!(format!("{}m", revision.cpu_millis));
    }
    let mut requests = limits.clone();
    if revision.cpu_request_millis > 0 {
        requests["cpu"] = json!(format!("{}m", revision.cpu_request_millis));
    }
    json!({"limits": limits, "requests": requests})
}

/// Adds the rules that spread members over nodes and zones.
fn spread(pod: &mut Value, input: &MemberPod<'_>) {
    let (placement, cluster) = (&input.revision.placement, &input.desired.cluster_uid);
    let same_component =
        json!({"matchLabels": {CLUSTER_UID: cluster, COMPONENT: input.component.declared.name}});
    let per_node_term = |selector: &Value| json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": selector});
    let preferred = json!([{"weight": 100, "podAffinityTerm": per_node_term(&json!({"matchLabels": {CLUSTER_UID: cluster}}))}]);
    let mut anti_affinity = json!({"preferredDuringSchedulingIgnoredDuringExecution": preferred});
    if placement.spread.is_some() {
        anti_affinity["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!([per_node_term(&same_component)]);
    }
    let mut spread_selector = same_component;
    if let Some(ordinal) = input.replaces {
        // Exclude the replaced member, so that zones are balanced after its removal.
        spread_selector["matchExpressions"] =
            json!([{"key": ORDINAL, "operator": "NotIn", "values": [ordinal.to_string()]}]);
    }
    let spec = &mut pod["spec"];
    spec["affinity"] = json!({"podAntiAffinity": anti_affinity});
    spec["topologySpreadConstraints"] = json!([{
        "maxSkew": 1,
        "topologyKey": placement.zone_label(),
        "whenUnsatisfiable": if placement.spread == Some(Spread::Zones) { "DoNotSchedule" } else { "ScheduleAnyway" },
        "labelSelector": spread_selector,
    }]);
}

fn install(agent_image: &str, resources: &Value) -> Value {
    json!({
        "name": "agent",
        "image": agent_image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["/backlot-agent", "install", layout::AGENT_DIR],
        "resources": resources,
        "volumeMounts": [{"name": "agent", "mountPath": layout::AGENT_DIR}],
    })
}

fn engine(
    desired: &Desired,
    component: &DesiredComponent,
    input: &MemberPod<'_>,
    resources: &Value,
) -> Value {
    let mut variables = vec![
        json!({"name": env::MEMBER, "value": input.member.name}),
        json!({"name": env::DATABASE, "value": desired.name}),
        json!({"name": env::CLUSTER_UID, "value": desired.cluster_uid}),
        json!({"name": env::NAMESPACE, "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}}),
        json!({"name": env::POD_IP, "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}),
        json!({"name": env::MEMORY_LIMIT, "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1"}}}),
    ];
    variables.extend(
        input
            .is_from_snapshot
            .then(|| json!({"name": env::FROM_SNAPSHOT, "value": "true"})),
    );
    let proxy = component.declared.proxy.as_ref();
    variables.extend(proxy.map(|_| json!({"name": env::PROXY, "value": "true"})));
    let own = [
        ("agent", layout::AGENT_PORT),
        ("agent-metrics", layout::METRICS_PORT),
    ];
    let ports: Vec<_> = desired
        .manifest
        .ports
        .iter()
        .map(|port| json!({"name": port.name, "containerPort": port.port, "protocol": port.protocol}))
        .chain(own.map(|(name, port)| json!({"name": name, "containerPort": port, "protocol": "TCP"})))
        .collect();
    json!({
        "name": "engine",
        "image": desired.image,
        "imagePullPolicy": "IfNotPresent",
        "command": [layout::AGENT_BINARY, "supervisor"],
        "env": variables,
        "ports": ports,
        "readinessProbe": {
            "httpGet": {"path": "/readyz", "port": "agent", "scheme": "HTTPS"},
            "periodSeconds": 3,
            "timeoutSeconds": 3,
            "failureThreshold": 2,
        },
        // The supervisor restarts the runtime within seconds, so the kubelet only has to detect a
        // hung container. An exec probe ensures that flooding a port cannot restart members.
        "livenessProbe": {
            "exec": {"command": [layout::AGENT_BINARY, "probe"]},
            "periodSeconds": 20,
            "timeoutSeconds": 5,
            "failureThreshold": 6,
        },
        "resources": resources,
        "volumeMounts": mounts(desired, component),
    })
}

fn mounts(desired: &Desired, component: &DesiredComponent) -> Vec<Value> {
    let mut mounts = vec![
        json!({"name": "agent", "mountPath": layout::AGENT_DIR}),
        json!({"name": "identity", "mountPath": layout::IDENTITY_DIR, "readOnly": true}),
        json!({"name": "credentials", "mountPath": layout::CREDENTIALS_DIR, "readOnly": true}),
        json!({"name": "run", "mountPath": layout::RUN_DIR}),
    ];
    for (index, path) in desired.manifest.security.scratch.iter().enumerate() {
        mounts.push(json!({"name": format!("scratch-{index}"), "mountPath": path}));
    }
    if desired.manifest.security.shared_memory_bytes > 0 {
        mounts.push(json!({"name": "shared-memory", "mountPath": "/dev/shm"}));
    }
    if !component.declared.stateless {
        for volume in &desired.manifest.volumes {
            mounts
                .push(json!({"name": format!("volume-{}", volume.name), "mountPath": volume.path}));
        }
    }
    mounts
}

fn volumes(desired: &Desired, component: &DesiredComponent, member: &str) -> Vec<Value> {
    let secret = names::cluster_secret(&desired.name);
    let item = |key: String, path: String| json!({"key": key, "path": path});
    let secrets = &desired.manifest.secrets;
    let version = |version: &str, suffix: &str| -> Vec<Value> {
        secrets
            .iter()
            .map(|known| {
                item(
                    format!("secret.{}{suffix}", known.name),
                    format!("{}/{version}", known.name),
                )
            })
            .collect()
    };
    let optional: Vec<_> = version("next", ".next")
        .into_iter()
        .chain(version("previous", ".previous"))
        .collect();
    // Without a declared secret the volume would otherwise project every key, the CA's among them.
    let credentials = if secrets.is_empty() {
        json!({"name": "credentials", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}})
    } else {
        json!({"name": "credentials", "projected": {"sources": [
            {"secret": {"name": secret, "items": version("current", "")}},
            {"secret": {"name": secret, "optional": true, "items": optional}},
        ]}})
    };
    let mut volumes = vec![
        json!({"name": "agent", "emptyDir": {"sizeLimit": "64Mi"}}),
        json!({"name": "identity", "projected": {"sources": [{"secret": {"name": secret, "items": [
            item("ca.crt".into(), "ca.crt".into()),
            item(format!("{member}.crt"), "tls.crt".into()),
            item(format!("{member}.key"), "tls.key".into()),
        ]}}, {"configMap": {"name": "kube-root-ca.crt", "optional": true, "items": [
            item("ca.crt".into(), layout::KUBERNETES_CA.into()),
        ]}}]}}),
        credentials,
        json!({"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "64Mi"}}),
    ];
    for index in 0..desired.manifest.security.scratch.len() {
        volumes
            .push(json!({"name": format!("scratch-{index}"), "emptyDir": {"sizeLimit": "256Mi"}}));
    }
    let shared = desired.manifest.security.shared_memory_bytes;
    if shared > 0 {
        // Only pages in use count against the memory limit.
        let shared = shared.max(component.memory_bytes);
        volumes
            .push(json!({"name": "shared-memory", "emptyDir": {"medium": "Memory", "sizeLimit": shared.to_string()}}));
    }
    if !component.declared.stateless {
        for (volume, claim) in names::claims(&desired.manifest, member) {
            volumes.push(json!({"name": format!("volume-{volume}"), "persistentVolumeClaim": {"claimName": claim}}));
        }
    }
    volumes
}

/// Builds a short-lived pod in which the agent reads an image's manifest and serves it to the
/// operator. `identity` names the Secret with the agent's keys.
pub fn inspection_pod(
    class: &DatabaseClass,
    name: &str,
    namespace: &str,
    image: &str,
    identity: &str,
    agent_image: &str,
    platform: &Platform,
) -> Object {
    let resources = json!({"limits": {"cpu": "200m", "memory": "64Mi"}, "requests": {"cpu": "10m", "memory": "64Mi"}});
    let body = json!({
        "metadata": {
            "namespace": namespace,
            "labels": {MANAGED_BY: MANAGED_BY_VALUE, backlot_api::labels::NAME: "backlot-inspection"},
            "annotations": {INSPECTS: image, AGENT: agent_image},
            "ownerReferences": controlled_by(class),
        },
        "spec": {
            "restartPolicy": "Never",
            "activeDeadlineSeconds": 600,
            "terminationGracePeriodSeconds": 0,
            "initContainers": [install(agent_image, &resources)],
            "containers": [{
                "name": "engine",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "command": [layout::AGENT_BINARY, "inspect"],
                "env": [
                    {"name": env::MEMBER, "value": "inspection"},
                    {"name": env::CLUSTER_UID, "value": "inspection"},
                ],
                "resources": resources,
                "volumeMounts": [
                    {"name": "agent", "mountPath": layout::AGENT_DIR, "readOnly": true},
                    {"name": "identity", "mountPath": layout::IDENTITY_DIR, "readOnly": true},
                ],
            }],
            "volumes": [
                {"name": "agent", "emptyDir": {"sizeLimit": "64Mi"}},
                {"name": "identity", "secret": {"secretName": identity, "items": [
                    {"key": "ca.crt", "path": "ca.crt"},
                    {"key": "inspection.crt", "path": "tls.crt"},
                    {"key": "inspection.key", "path": "tls.key"},
                ]}},
            ],
        },
    });
    let body = platform.complete_pod(PodDraft {
        body,
        workload: Workload::Auxiliary,
        uid: DEFAULT_UID,
        pull_secrets: &PullSecretRef::names(&class.spec.image_pull_secrets),
        placement: &Placement::default(),
        // The pod has no egress, so a mesh proxy could not reach its control plane and start.
        pod_metadata: &outside_meshes(),
        inherited: &InheritedMetadata::default(),
    });
    Object::new(Kind::Pod, name, body)
}

/// Builds a pod in which a user runs the database's command-line client, as declared in the image
/// manifest's `binding.shell` (SPEC §3). The pod terminates after 8 hours.
pub fn shell_pod(database: &Database, image: &DatabaseImageSpec, platform: &Platform) -> Value {
    let name = database.name_any();
    let placement = database.spec.placement_of(image.manifest.bound_component());
    let resources = json!({"limits": {"cpu": "1", "memory": "512Mi"}, "requests": {"cpu": "50m", "memory": "128Mi"}});
    let body = json!({
        "metadata": {
            "generateName": format!("{name}-shell-"),
            "ownerReferences": controlled_by(database),
        },
        "spec": {
            "restartPolicy": "Never",
            "activeDeadlineSeconds": 8 * 3600,
            "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": "shell",
                "image": image.image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["sleep", "86400"],
                "env": [{"name": "HOME", "value": "/tmp"}],
                "resources": resources,
                "volumeMounts": [{"name": "binding", "mountPath": "/bindings/db", "readOnly": true}, {"name": "tmp", "mountPath": "/tmp"}],
            }],
            "volumes": [
                {"name": "binding", "secret": {"secretName": names::binding_secret(&name)}},
                {"name": "tmp", "emptyDir": {"sizeLimit": "256Mi"}},
            ],
        },
    });
    platform.complete_pod(PodDraft {
        body,
        workload: Workload::Auxiliary,
        uid: image.manifest.security.uid.unwrap_or(DEFAULT_UID),
        pull_secrets: &PullSecretRef::names(&image.image_pull_secrets),
        // The shell runs the members' image, so it needs the same kind of node.
        placement: &Placement {
            node_selector: placement.node_selector,
            tolerations: placement.tolerations,
            ..Placement::default()
        },
        pod_metadata: &Metadata::default(),
        inherited: &database.spec.inherited_metadata,
    })
}
