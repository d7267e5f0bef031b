//! `Database`: what a user wants, the same for every type.

use std::collections::BTreeMap;

use backlot_standard::manifest::DurabilityLevel;
pub use backlot_standard::result::Disruption;
pub use backlot_standard::status::Warning;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;
pub use crate::changes::{Approval, ChangePolicy, HeldPlan, Window};
use crate::database_quota::Footprint;
pub use crate::exposure::{Exposure, ExposureType};
pub use crate::failover::Failover;
pub use crate::group::{
    Change, ChangeKind, Founder, GroupStatus, MemberRecord, Revision, UpgradeRecord,
};
use crate::metadata::InheritedMetadata;
pub use crate::placement::{Placement, Spread};
use crate::protection::{BackupSettings, ProtectionStatus, RestoreFrom};
pub use crate::tls::{IssuerRef, Rotation, RotationStatus, Tls, TlsMode, TlsStatus};

/// What a user wants of a database cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "Database",
    plural = "databases",
    shortname = "db",
    category = "backlot",
    namespaced,
    status = "DatabaseStatus",
    derive = "PartialEq",
    doc = "A database cluster. spec is the truth: scale, configure and pause by editing it.",
    validation = Rule::new("self.metadata.name.size() <= 32")
        .message("metadata.name: at most 32 characters, because members' names are made from it"),
    validation = Rule::new("self.metadata.name.matches('^[a-z][-a-z0-9]*$')")
        .message("metadata.name: a letter first, then a-z, 0-9 and -, because its Service has the same name"),
    validation = Rule::new("!self.metadata.name.matches('-(ro|members|cluster|binding|[0-9]+-external)$')")
        .message("metadata.name: the endings -ro, -members, -cluster, -binding and -NUMBER-external belong to a Database's own Services and Secrets"),
    scale(
        spec_replicas_path = ".spec.members",
        status_replicas_path = ".status.members",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Class", type_ = "string", json_path = ".spec.class"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Members", type_ = "string", json_path = ".status.readyMembers"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.summary"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.restoreFrom) || has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom")
        .message("spec.restoreFrom says what a Database begins with, and can only be removed. Create another Database"),
    validation = Rule::new("!has(oldSelf.restoreFrom) || !has(oldSelf.restoreFrom.maskImage) || has(self.restoreFrom)")
        .message("spec.restoreFrom stays where it has a maskImage: without it data might be reached that is not masked")
)]
pub struct DatabaseSpec {
    /// Name of the DatabaseClass. Immutable. List them with kubectl get databaseclasses.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.class is immutable; create \
                                                                another Database and move the data"))]
    pub class: String,
    /// Version of the class; its default when absent. Another one is an upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub version: Option<String>,
    /// Members of each group, of every component that a cluster always has; the type's default when
    /// absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 99))]
    pub members: Option<u32>,
    /// CPU and memory of each member.
    #[serde(default)]
    pub resources: Resources,
    /// Volume of each member.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self.accessMode == oldSelf.accessMode").message("spec.storage.accessMode is immutable"))]
    pub storage: Storage,
    /// Settings of the engine, by key. What there is, with limits and defaults: kubectl get
    /// databaseimages -o yaml.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
    /// What an acknowledged write survives. When absent the type's first level; with two members
    /// Async, where the type has it, so that the loss of one does not stop writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::durability")]
    pub durability: Option<DurabilityLevel>,
    /// Timeouts of failure detection.
    #[serde(default, skip_serializing_if = "Failover::is_absent")]
    pub failover: Failover,
    /// TLS of clients and members.
    #[serde(default, skip_serializing_if = "Tls::is_absent")]
    pub tls: Tls,
    /// When Backlot's own keys and the passwords of the type's own users are replaced; never when absent.
    #[serde(default, skip_serializing_if = "Rotation::is_absent")]
    pub rotation: Rotation,
    /// How clients outside Kubernetes get in; they do not when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<Exposure>,
    /// Where members may run.
    #[serde(default)]
    #[x_kube(validation = Rule::new("has(self.zoneLabel) == has(oldSelf.zoneLabel) && \
                                     (!has(self.zoneLabel) || self.zoneLabel == \
                                     oldSelf.zoneLabel)").message("spec.placement.zoneLabel is immutable: engines keep their zones"))]
    pub placement: Placement,
    /// Labels and annotations for the pods, volume claims, Services and other objects of this Database. Existing
    /// objects are updated without a restart.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
    /// When edits are carried out: approval, and a maintenance window.
    #[serde(default, skip_serializing_if = "ChangePolicy::is_absent")]
    pub changes: ChangePolicy,
    /// Whether the operator leaves the database alone: it observes and keeps routes, and changes
    /// nothing else.
    #[serde(default)]
    pub paused: bool,
    /// Whether no member runs. Volumes and credentials stay, and it starts again as the same cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// What becomes of the volumes and credentials when the Database is deleted. It counts as soon as
    /// the operator has seen it.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Where and when it is backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSettings>,
    /// A backup that it begins with, instead of nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("!has(self.backup) || !has(self.volumeSnapshot)").message("spec.restoreFrom: set backup or volumeSnapshot, not both"))]
    pub restore_from: Option<RestoreFrom>,
    /// Deviations of single components.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 8))]
    pub components: BTreeMap<String, ComponentOverride>,
}

/// CPU and memory of a member. Requests equal limits unless cpuRequest is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// CPU limit in cores, e.g. "500m" or "2".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub cpu: Option<Scalar>,
    /// CPU request in cores; defaults to cpu. Set it without cpu for a request with no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub cpu_request: Option<Scalar>,
    /// Bytes, e.g. "2Gi".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub memory: Option<Scalar>,
}

/// Volume of a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size, e.g. "20Gi"; 1Gi when absent. Existing volumes grow; for smaller ones members are moved, after an approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub size: Option<Scalar>,
    /// Name of the StorageClass; the cluster's default when absent. For another one members are moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub class_name: Option<String>,
    /// Who may mount a volume: every pod of one node, or one pod of the whole cluster, which not every
    /// storage driver offers. Immutable.
    #[serde(default)]
    pub access_mode: AccessMode,
    /// Volumes grow by themselves; size is the least that they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
}

/// When one volume of a component fills up, all get a step more.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AutoGrow {
    /// Percent of a volume in use at which it grows: 80, 90 or 95; 80 when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = [80, 90, 95]))]
    pub threshold: Option<u8>,
    /// By how much, e.g. "10Gi".
    #[schemars(schema_with = "crate::schema::quantity")]
    pub step: Scalar,
    /// Up to which size.
    #[schemars(schema_with = "crate::schema::quantity")]
    pub max: Scalar,
}

/// Access modes of volumes, in Kubernetes' words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AccessMode {
    /// Pods of one node.
    #[default]
    ReadWriteOnce,
    /// One pod: the storage driver itself keeps a second one out.
    ReadWriteOncePod,
}

/// What becomes of volumes and credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// They stay; a Database of the same name and class takes them back.
    #[default]
    Retain,
    /// They are deleted, after the pods.
    Delete,
}

/// Deviations of one component from the fields of the same name above.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentOverride {
    /// Members of each group of the component; 0 where the type can do without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 99))]
    pub members: Option<u32>,
    /// CPU and memory of each member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Size of each volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub storage_size: Option<Scalar>,
    /// Settings, merged over those above.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
}

/// What is. Written only when it changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Progress of the stop, while `spec.stopped` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<crate::protection::StopStatus>,
    /// Identity of the cluster: the Database's UID, or that of the earlier Database whose volumes
    /// it took back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_uid: Option<String>,
    /// Engine version that members run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Version of the class that was chosen at creation or by the last upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_version: Option<String>,
    /// Image that members run, pinned by digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Members that are part of the engine's membership.
    pub members: u32,
    /// Ready of wanted members, e.g. `3/3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_members: Option<String>,
    /// Member that takes writes, when there is just one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// One line for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// Label selector of the members' pods, for /scale.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Secret with everything an application needs to connect (Service Binding).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<BindingReference>,
    /// The last spec that was accepted: what members follow while a later one is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::any_object")]
    pub accepted_spec: Option<Box<DatabaseSpec>>,
    /// Whether the current spec was refused. The `Ready` condition has the cause.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spec_refused: bool,
    /// Keys of `spec.config` that keep their previous value because the engine cannot lower them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unapplied_settings: Vec<String>,
    /// What that spec reserves, as quotas count it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub footprint: Option<Footprint>,
    /// Groups and their members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupStatus>,
    /// When the last Operation was made that restarts all members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_ordered: Option<Time>,
    /// The plan that waits for an approval or a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<HeldPlan>,
    /// Hash of the last plan that was approved and begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_approved: Option<String>,
    /// Who led last, and since when.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_leader: Option<LastLeader>,
    /// The last Operations that must not be taken up twice, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<TakenRequest>,
    /// How far members are with TLS, where the type has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsStatus>,
    /// Highest serial number seen in the cluster's Secret. A Secret with a lower one is an outdated copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_serial: Option<u64>,
    /// How far `spec.rotation` is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation: Option<RotationStatus>,
    /// Its link to another Database; kubectl get linkhalf says more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::Linked>,
    /// Host and port for clients outside, once all is ready for them but the DNS records, which are external-dns's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_address: Option<String>,
    /// What can be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<ProtectionStatus>,
    /// Warnings from the database image. They do not affect the conditions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Ready, Available, Progressing, Degraded, UpToDate, Encrypted; with backups Protected; after a restore Restored.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl Database {
    /// Whether the operator refused the spec that it last observed.
    pub fn is_spec_refused(&self) -> bool {
        self.status.as_ref().is_some_and(|it| it.spec_refused)
    }
}

/// Name of the binding Secret, in the Database's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BindingReference {
    /// Name of the Secret.
    pub name: String,
}

/// The last switchover or failover that the operator saw.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LastLeader {
    /// The member.
    pub member: String,
    /// Who led before it; absent for the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// When it was first seen to lead.
    pub since: Time,
}

/// An Operation that was taken up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TakenRequest {
    /// Its UID.
    pub uid: String,
    /// Its `spec.requestId`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}
