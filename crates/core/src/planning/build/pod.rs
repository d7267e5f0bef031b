//! Pods: members, the inspection of an image, and shells. A member's pod is a pure function of the wanted
//! state, its record and the agent's image; the template is never compared with a live pod, so that
//! a new operator restarts nothing.

use backlot_api::database::{MemberRecord, Placement, Revision, Spread};
use backlot_api::database_class::PullSecretRef;
use backlot_api::labels::{
    AGENT, CLUSTER_UID, COMPONENT, INSPECTS, INSTANCE, MANAGED_BY, MANAGED_BY_VALUE, ORDINAL,
    REVISION, VERSION,
};
use backlot_api::metadata::{InheritedMetadata, Metadata};
use backlot_api::{Database, DatabaseImageSpec};
use backlot_standard::layout::{self, env};
use backlot_standard::verb::Verb;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::{Kind, Object, member_labels, owner};
use crate::model::names;
use crate::model::platform::{Platform, PodDraft, Workload};
use crate::model::snapshot::{OperatorFacts, UsableImage};
use crate::planning::desired::{Wanted, WantedComponent};

/// User id of members when neither the image nor the platform gives one.
const DEFAULT_UID: u32 = 999;
/// Seconds that the agent needs on top of the engine's own stop.
const STOP_MARGIN_SECONDS: u32 = 30;

/// What a member's pod is made from.
pub struct MemberPod<'a> {
    /// The Database.
    pub wanted: &'a Wanted,
    /// The member's component.
    pub component: &'a WantedComponent,
    /// The member.
    pub member: &'a MemberRecord,
    /// Its shard.
    pub shard: u32,
    /// The revision that it runs, which may be another one than the wanted.
    pub revision: &'a Revision,
    /// The image of that revision.
    pub image: &'a UsableImage,
    /// The operator.
    pub operator: &'a OperatorFacts,
    /// Whether the member's volume was made from a snapshot.
    pub is_from_snapshot: bool,
    /// Ordinal of the member whose place it takes.
    pub succeeds: Option<u32>,
    /// Whether the installation's default node selector applies to it.
    pub use_default_nodes: bool,
}

/// The pod of a member.
pub fn pod(of: &MemberPod<'_>) -> Object {
    let member = of.member;
    // What is wanted may be ahead of the revision. Every field is named, so that a new one is decided
    // about here.
    let Revision {
        number,
        image,
        memory_bytes,
        cpu_millis,
        cpu_request_millis: _,
        placement,
        pod_metadata,
        version: _,
        volume_bytes: _,
        restart_request_time: _,
    } = of.revision;
    let wanted = &Wanted {
        image: image.clone(),
        pull_secrets: of.image.pull_secrets.clone(),
        manifest: of.image.manifest.clone(),
        verbs: of.image.verbs.clone(),
        ..of.wanted.clone()
    };
    let declared = wanted.manifest.component(&of.component.declared.name);
    let component = &WantedComponent {
        declared: declared.unwrap_or(&of.component.declared).clone(),
        memory_bytes: *memory_bytes,
        cpu_millis: *cpu_millis,
        ..of.component.clone()
    };
    let name = &member.name;
    let mut labels = member_labels(wanted, &component.declared.name, of.shard, member.ordinal);
    labels[INSTANCE] = json!(wanted.cluster_name);
    labels[VERSION] = json!(wanted.manifest.version);
    labels[REVISION] = json!(number.to_string());
    let resources = resources(of.revision);
    let mut body = json!({
        "metadata": {
            "namespace": wanted.namespace,
            "labels": labels,
            "annotations": {AGENT: of.operator.agent_image},
            "ownerReferences": owner(wanted),
        },
        "spec": {
            "hostname": name,
            "subdomain": names::members_service(&wanted.cluster_name),
            "restartPolicy": "Always",
            "terminationGracePeriodSeconds": grace_seconds(wanted),
            "initContainers": [install(&of.operator.agent_image, &resources)],
            "containers": [engine(wanted, component, of, &resources)],
            "volumes": volumes(wanted, component, name),
        },
    });
    spread(&mut body, of);
    let body = of.operator.platform.complete_pod(PodDraft {
        body,
        workload: Workload::Member {
            use_default_nodes: of.use_default_nodes,
        },
        uid: wanted.manifest.security.uid.unwrap_or(DEFAULT_UID),
        pull_secrets: &wanted.pull_secrets,
        placement,
        pod_metadata,
        inherited: &wanted.inherited_metadata,
    });
    Object::new(Kind::Pod, name, body)
}

/// Time for `pre-stop`, the engine's own stop and the agent.
fn grace_seconds(wanted: &Wanted) -> u32 {
    let pre_stop = if wanted.has(Verb::PreStop) {
        wanted.manifest.rule(Verb::PreStop).timeout_seconds
    } else {
        0
    };
    pre_stop + wanted.manifest.stop.total_seconds() + STOP_MARGIN_SECONDS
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
fn spread(pod: &mut Value, of: &MemberPod<'_>) {
    let (placement, cluster) = (&of.revision.placement, &of.wanted.cluster_uid);
    let alike =
        json!({"matchLabels": {CLUSTER_UID: cluster, COMPONENT: of.component.declared.name}});
    let apart = |selector: &Value| json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": selector});
    let preferred = json!([{"weight": 100, "podAffinityTerm": apart(&json!({"matchLabels": {CLUSTER_UID: cluster}}))}]);
    let mut avoids = json!({"preferredDuringSchedulingIgnoredDuringExecution": preferred});
    if placement.spread.is_some() {
        avoids["requiredDuringSchedulingIgnoredDuringExecution"] = json!([apart(&alike)]);
    }
    let mut counted = alike;
    if let Some(ordinal) = of.succeeds {
        // So that zones are even when that one has left.
        counted["matchExpressions"] =
            json!([{"key": ORDINAL, "operator": "NotIn", "values": [ordinal.to_string()]}]);
    }
    let spec = &mut pod["spec"];
    spec["affinity"] = json!({"podAntiAffinity": avoids});
    spec["topologySpreadConstraints"] = json!([{
        "maxSkew": 1,
        "topologyKey": placement.zone_label(),
        "whenUnsatisfiable": if placement.spread == Some(Spread::Zones) { "DoNotSchedule" } else { "ScheduleAnyway" },
        "labelSelector": counted,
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
    wanted: &Wanted,
    component: &WantedComponent,
    of: &MemberPod<'_>,
    resources: &Value,
) -> Value {
    let mut variables = vec![
        json!({"name": env::MEMBER, "value": of.member.name}),
        json!({"name": env::DATABASE, "value": wanted.name}),
        json!({"name": env::CLUSTER_UID, "value": wanted.cluster_uid}),
        json!({"name": env::NAMESPACE, "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}}),
        json!({"name": env::POD_IP, "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}),
        json!({"name": env::MEMORY_LIMIT, "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1"}}}),
    ];
    variables.extend(
        of.is_from_snapshot
            .then(|| json!({"name": env::FROM_SNAPSHOT, "value": "true"})),
    );
    let own = [
        ("agent", layout::AGENT_PORT),
        ("agent-metrics", layout::METRICS_PORT),
    ];
    let ports: Vec<_> = wanted
        .manifest
        .ports
        .iter()
        .map(|port| json!({"name": port.name, "containerPort": port.port, "protocol": port.protocol}))
        .chain(own.map(|(name, port)| json!({"name": name, "containerPort": port, "protocol": "TCP"})))
        .collect();
    json!({
        "name": "engine",
        "image": wanted.image,
        "imagePullPolicy": "IfNotPresent",
        "command": [layout::AGENT_BINARY, "keeper"],
        "env": variables,
        "ports": ports,
        "readinessProbe": {
            "httpGet": {"path": "/readyz", "port": "agent", "scheme": "HTTPS"},
            "periodSeconds": 3,
            "timeoutSeconds": 3,
            "failureThreshold": 2,
        },
        // The pilot is restarted by the keeper within seconds; only a wedged container is the
        // kubelet's business. Not over the network: who floods a port must not restart members.
        "livenessProbe": {
            "exec": {"command": [layout::AGENT_BINARY, "probe"]},
            "periodSeconds": 20,
            "timeoutSeconds": 5,
            "failureThreshold": 6,
        },
        "resources": resources,
        "volumeMounts": mounts(wanted, component),
    })
}

fn mounts(wanted: &Wanted, component: &WantedComponent) -> Vec<Value> {
    let mut mounts = vec![
        json!({"name": "agent", "mountPath": layout::AGENT_DIR}),
        json!({"name": "identity", "mountPath": layout::IDENTITY_DIR, "readOnly": true}),
        json!({"name": "credentials", "mountPath": layout::CREDENTIALS_DIR, "readOnly": true}),
        json!({"name": "run", "mountPath": layout::RUN_DIR}),
    ];
    for (index, path) in wanted.manifest.security.scratch.iter().enumerate() {
        mounts.push(json!({"name": format!("scratch-{index}"), "mountPath": path}));
    }
    if wanted.manifest.security.shared_memory_bytes > 0 {
        mounts.push(json!({"name": "shared-memory", "mountPath": "/dev/shm"}));
    }
    if !component.declared.stateless {
        for volume in &wanted.manifest.volumes {
            mounts
                .push(json!({"name": format!("volume-{}", volume.name), "mountPath": volume.path}));
        }
    }
    mounts
}

fn volumes(wanted: &Wanted, component: &WantedComponent, member: &str) -> Vec<Value> {
    let secret = names::cluster_secret(&wanted.name);
    let item = |key: String, path: String| json!({"key": key, "path": path});
    let secrets = &wanted.manifest.secrets;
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
    for index in 0..wanted.manifest.security.scratch.len() {
        volumes
            .push(json!({"name": format!("scratch-{index}"), "emptyDir": {"sizeLimit": "256Mi"}}));
    }
    let shared = wanted.manifest.security.shared_memory_bytes;
    if shared > 0 {
        // Only pages in use count against the memory limit.
        let shared = shared.max(component.memory_bytes);
        volumes
            .push(json!({"name": "shared-memory", "emptyDir": {"medium": "Memory", "sizeLimit": shared.to_string()}}));
    }
    if !component.declared.stateless {
        for (volume, claim) in names::claims(&wanted.manifest, member) {
            volumes.push(json!({"name": format!("volume-{volume}"), "persistentVolumeClaim": {"claimName": claim}}));
        }
    }
    volumes
}

/// A short-lived pod that runs an image with the agent, which serves the manifest. `identity` names
/// the Secret with its keys.
pub fn inspection_pod(
    name: &str,
    namespace: &str,
    image: &str,
    identity: &str,
    pull_secrets: &[String],
    agent_image: &str,
    platform: &Platform,
) -> Object {
    let resources = json!({"limits": {"cpu": "200m", "memory": "64Mi"}, "requests": {"cpu": "10m", "memory": "64Mi"}});
    let body = json!({
        "metadata": {
            "namespace": namespace,
            "labels": {MANAGED_BY: MANAGED_BY_VALUE, backlot_api::labels::NAME: "backlot-inspection"},
            "annotations": {INSPECTS: image, AGENT: agent_image},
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
        pull_secrets,
        placement: &Placement::default(),
        pod_metadata: &Metadata::default(),
        inherited: &InheritedMetadata::default(),
    });
    Object::new(Kind::Pod, name, body)
}

/// A pod in which a person runs `binding.shell` (SPEC §3). It ends by itself after a working day.
pub fn shell_pod(database: &Database, image: &DatabaseImageSpec, platform: &Platform) -> Value {
    let (name, placement) = (database.name_any(), &database.spec.placement);
    let resources = json!({"limits": {"cpu": "1", "memory": "512Mi"}, "requests": {"cpu": "50m", "memory": "128Mi"}});
    let body = json!({
        "metadata": {
            "generateName": format!("{name}-shell-"),
            "ownerReferences": Vec::from_iter(database.owner_ref(&())),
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
        // It runs the members' image, so it needs their kind of node.
        placement: &Placement {
            node_selector: placement.node_selector.clone(),
            tolerations: placement.tolerations.clone(),
            ..Placement::default()
        },
        pod_metadata: &Metadata::default(),
        inherited: &database.spec.inherited_metadata,
    })
}
