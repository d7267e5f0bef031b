//! The `Database` resource, which has the same schema for every engine.

use std::collections::BTreeMap;

use backlot_standard::manifest::DurabilityLevel;
pub use backlot_standard::result::Disruption;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;
pub use crate::changes::{Approval, ChangePolicy, MaintenanceWindow, PendingPlan};
use crate::database_quota::Footprint;
pub use crate::exposure::{Exposure, ExposureType};
pub use crate::failover::Failover;
pub use crate::files::{File, KeyRef};
pub use crate::group::{
    BootstrapMember, Change, ChangeKind, GroupStatus, MemberRecord, Revision, UpgradeRecord,
};
use crate::import::{ImportFrom, ImportStatus};
use crate::metadata::{InheritedMetadata, Metadata};
pub use crate::placement::{ComponentPlacement, Placement, Spread};
use crate::protection::{BackupSettings, ProtectionStatus, RestoreFrom};
pub use crate::tls::{
    CertificateSecretRef, IssuerRef, Rotation, RotationPhase, RotationStatus, Tls, TlsMode,
    TlsStatus,
};
pub use crate::warning::Warning;

/// Desired state of a database cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "Database",
    plural = "databases",
    shortname = "db",
    category = "backlot",
    namespaced,
    selectable = ".spec.className",
    status = "DatabaseStatus",
    derive = "PartialEq",
    doc = "A database cluster. Edit the spec to scale, configure, upgrade or stop it.",
    validation = Rule::new("self.metadata.name.size() <= 32")
        .message("metadata.name: must have at most 32 characters, because member names are derived from it"),
    validation = Rule::new("self.metadata.name.matches('^[a-z][-a-z0-9]*$')")
        .message("metadata.name: must start with a letter and contain only a-z, 0-9 and -, because it is used as a Service name"),
    validation = Rule::new("!self.metadata.name.matches('-(ro|members|cluster|binding|[0-9]+-external)$')")
        .message("metadata.name: the suffixes -ro, -members, -cluster, -binding and -NUMBER-external are reserved for generated Services and Secrets"),
    scale(
        spec_replicas_path = ".spec.members",
        status_replicas_path = ".status.members",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Class", type_ = "string", json_path = ".spec.className"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Members", type_ = "integer", json_path = ".status.desiredMembers"),
    printcolumn(name = "Ready-Members", type_ = "integer", json_path = ".status.readyMembers"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.summary"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.restoreFrom) || has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom")
        .message("spec.restoreFrom cannot be added or changed after creation; it can only be removed. Create a new Database"),
    validation = Rule::new("!has(oldSelf.restoreFrom) || !has(oldSelf.restoreFrom.maskName) || has(self.restoreFrom)")
        .message("spec.restoreFrom cannot be removed if it has a maskName, because that could expose unmasked data"),
    validation = Rule::new("!has(self.importFrom) || has(oldSelf.importFrom)")
        .message("spec.importFrom cannot be added after creation. Create a new Database"),
    validation = Rule::new("!has(self.importFrom) || !has(self.restoreFrom)")
        .message("spec: set importFrom or restoreFrom, not both")
)]
pub struct DatabaseSpec {
    /// Name of the DatabaseClass, which selects the engine. Immutable. List the classes with
    /// `kubectl get databaseclasses`.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.className is immutable; create \
                                                                another Database and move the data"))]
    pub class_name: String,
    /// One of the versions in the DatabaseClass. A new Database defaults to the default version of
    /// the class. Changing it starts an upgrade, which may be irreversible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub version: Option<String>,
    /// Number of members (replicas) of every component that the engine requires. The
    /// database image defines the default and the allowed values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 999))]
    pub members: Option<u32>,
    /// CPU and memory of each member. A change causes a rolling restart, unless it is an increase
    /// that the engine can apply in place.
    #[serde(default)]
    pub resources: Resources,
    /// Persistent storage of each member.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self.accessMode == oldSelf.accessMode").message("spec.storage.accessMode is immutable"))]
    pub storage: Storage,
    /// Engine settings by name. Some changes cause a rolling restart. List the settings with
    /// `kubectl backlot explain CLASS`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
    /// Files from ConfigMaps and Secrets that engine settings can refer to, at most 1 MB in total.
    /// A change of this list or of a file's content causes a rolling restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(
        length(max = 32),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub files: Vec<File>,
    /// Durability of acknowledged writes. With Async, a failover can lose them. With Quorum, they
    /// are replicated before they are acknowledged. Defaults to the first level that the image
    /// lists. With two members it defaults to Async, if supported, so that losing one member does
    /// not block writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DurabilityLevel>,
    /// Failure detection timeouts. Changes apply without a restart.
    #[serde(default, skip_serializing_if = "Failover::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub failover: Failover,
    /// TLS for client connections and for traffic between members.
    #[serde(default, skip_serializing_if = "Tls::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub tls: Tls,
    /// Rotation of Backlot's internal keys and of the passwords of built-in users. By default they
    /// are not rotated.
    #[serde(default, skip_serializing_if = "Rotation::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub rotation: Rotation,
    /// Access for clients outside the Kubernetes cluster. Disabled by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<Exposure>,
    /// Scheduling constraints for member pods.
    #[serde(default)]
    #[x_kube(validation = Rule::new("has(self.zoneLabel) == has(oldSelf.zoneLabel) && \
                                     (!has(self.zoneLabel) || self.zoneLabel == \
                                     oldSelf.zoneLabel)").message("spec.placement.zoneLabel is immutable, because engines persist the zone of each member"))]
    pub placement: Placement,
    /// Labels and annotations for member pods. They override `inheritedMetadata`. A change causes a
    /// rolling restart.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub pod_metadata: Metadata,
    /// Labels and annotations for the pods, volume claims, Services and other objects of this
    /// Database. Existing objects are updated without a restart. Annotation keys must be listed in
    /// the chart value `allow.metadataKeys`.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub inherited_metadata: InheritedMetadata,
    /// Approval policy and maintenance window for changes to the spec.
    #[serde(default, skip_serializing_if = "ChangePolicy::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub changes: ChangePolicy,
    /// Suspends reconciliation. Members keep running, and the operator only updates the status and
    /// Service endpoints. Pods that are evicted or deleted are not recreated. Defaults to false.
    #[serde(default)]
    pub paused: bool,
    /// Stops all members, which makes the database unavailable. Volumes and credentials are kept
    /// for the next start. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// With Delete, deleting the Database also deletes its data volumes and credentials. With
    /// Retain, the default, they are kept. A change takes effect once the operator has observed it.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Backup store, schedule and retention. If unset, the `defaultPolicy` of a BackupStore
    /// available to the namespace applies. Without either, no backups are scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSettings>,
    /// Backup or volume snapshot to bootstrap the database from. It can only be set at creation. By
    /// default the database starts empty. Removing this field does not cancel a restore that has
    /// started. It cannot be removed if `maskName` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("!has(self.backupName) || !has(self.volumeSnapshotName)").message("spec.restoreFrom: set backupName or volumeSnapshotName, not both"))]
    pub restore_from: Option<RestoreFrom>,
    /// An existing server to import the data from. It can only be added at creation. Clients get
    /// access after a cutover, which is a DatabaseOperation. Removing this field earlier cancels the
    /// import permanently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("has(self.secretName) != has(self.databaseName)").message("spec.importFrom: set either secretName or databaseName"))]
    pub import_from: Option<Box<ImportFrom>>,
    /// Overrides for individual components of the engine, keyed by name. A JSON merge patch
    /// replaces the whole list, and omitted components lose their overrides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub components: Vec<ComponentOverride>,
}

impl DatabaseSpec {
    /// Returns the overrides for the named component.
    pub fn component(&self, name: &str) -> Option<&ComponentOverride> {
        self.components.iter().find(|it| it.name == name)
    }

    /// Returns the scheduling constraints of the named component: `placement` with the component's
    /// overrides.
    pub fn placement_of(&self, component: &str) -> Placement {
        let common = self.placement.clone();
        match self.component(component) {
            Some(overrides) => overrides.placement.applied_to(common),
            None => common,
        }
    }

    /// Returns the StorageClass of the named component, or `None` for the default class.
    pub fn storage_class_of(&self, component: &str) -> Option<&String> {
        self.component(component)
            .and_then(|it| it.storage.storage_class_name.as_ref())
            .or(self.storage.storage_class_name.as_ref())
    }

    /// Returns the overrides for the named component, adding an empty entry if there is none.
    pub fn component_or_insert(&mut self, name: &str) -> &mut ComponentOverride {
        let index = self.components.iter().position(|it| it.name == name);
        let index = index.unwrap_or_else(|| {
            self.components.push(ComponentOverride {
                name: name.to_owned(),
                ..ComponentOverride::default()
            });
            self.components.len() - 1
        });
        &mut self.components[index]
    }
}

/// Compute resources of a member. Memory is never overcommitted, because engines size themselves
/// from the limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Resources reserved for each member. Each request defaults to its limit. If neither CPU value
    /// is set, the installation's default CPU request applies. If both memory values are set, they
    /// must be equal.
    #[serde(default, skip_serializing_if = "ResourceList::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub requests: ResourceList,
    /// Maximum resources of each member. CPU is unlimited by default. Memory defaults to
    /// `requests.memory`, or else to the minimum that the image requires.
    #[serde(default, skip_serializing_if = "ResourceList::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub limits: ResourceList,
}

/// Amounts of CPU and memory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResourceList {
    /// CPU in cores, for example "500m" or "2".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub cpu: Option<Scalar>,
    /// Memory in bytes, for example "2Gi".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub memory: Option<Scalar>,
}

impl ResourceList {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Persistent storage of a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of each volume, for example "20Gi". Defaults to 1Gi. An increase expands existing
    /// volumes. A decrease requires approval and moves members to new volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub size: Option<Scalar>,
    /// Name of the StorageClass. Defaults to the Kubernetes cluster's default class. Changing it
    /// moves members to new volumes. As in a PersistentVolumeClaim, an empty string selects
    /// PersistentVolumes without a class, not the default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,
    /// Access mode of the volumes: ReadWriteOnce (the default) or ReadWriteOncePod, which requires
    /// support from the storage driver. Immutable.
    #[serde(default)]
    pub access_mode: AccessMode,
    /// Expands volumes automatically as they fill up; `size` is then the minimum. Disabled by
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
}

/// Automatic volume expansion. When one member's volume reaches the threshold, that volume is
/// expanded in every member of the group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoGrow {
    /// Volume usage that triggers an expansion, in percent, from 50 to 95. Defaults to 80.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 50, max = 95))]
    pub threshold_percent: Option<u8>,
    /// Capacity added by each expansion, for example "10Gi". At least 1Mi.
    #[schemars(schema_with = "crate::schema::quantity")]
    pub increment: Scalar,
    /// Size at which automatic expansion stops. Must not be less than the configured volume size.
    #[schemars(schema_with = "crate::schema::quantity")]
    pub max_size: Scalar,
}

/// Access mode of a persistent volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AccessMode {
    /// Pods on a single node can mount the volume.
    #[default]
    ReadWriteOnce,
    /// Only one pod can mount the volume.
    ReadWriteOncePod,
}

/// Whether volumes and credentials are deleted with the Database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// Volumes and credentials are kept. A new Database with the same name and class adopts them.
    #[default]
    Retain,
    /// The data is lost: volumes and credentials are deleted after the pods.
    Delete,
}

/// Overrides of the top-level spec fields for one component.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentOverride {
    /// Name of a component that the database image defines.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Number of members (replicas) of the component. Only optional components accept 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 999))]
    pub members: Option<u32>,
    /// CPU and memory of each member. Replaces `spec.resources` entirely for this component.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Persistent storage of each member of the component.
    #[serde(default, skip_serializing_if = "ComponentStorage::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub storage: ComponentStorage,
    /// Scheduling constraints of the component, for example to run it on its own node pool. Each
    /// field that is set replaces the same field of `spec.placement`.
    #[serde(default, skip_serializing_if = "ComponentPlacement::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub placement: ComponentPlacement,
    /// Engine settings, merged over `spec.config`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
}

/// Storage overrides for one component.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComponentStorage {
    /// Size of each volume, for example "20Gi". Defaults to `spec.storage.size`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantity")]
    pub size: Option<Scalar>,
    /// Name of the StorageClass. Defaults to `spec.storage.storageClassName`. Changing it moves the
    /// component's members to new volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,
}

impl ComponentStorage {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Observed state of the Database. Fields marked as internal are controller bookkeeping and can
/// change in any release. Do not edit them or depend on them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseStatus {
    /// The `metadata.generation` that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Progress of stopping the members, while `spec.stopped` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<crate::protection::StopStatus>,
    /// Unique ID of the database cluster. It differs from `metadata.uid` after the Database adopts
    /// retained volumes or is restored in place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_uid: Option<String>,
    /// Engine version that the members run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Name of the DatabaseClass version selected at creation or by the last upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_version: Option<String>,
    /// Image that the members run, pinned by digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Current number of members, as reported by the scale subresource.
    pub members: u32,
    /// Number of ready members across all components. Absent while the members are not observed,
    /// for example when the database is stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_members: Option<u32>,
    /// Desired number of members across all components. Absent when `readyMembers` is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desired_members: Option<u32>,
    /// Name of the member that accepts writes (the primary), if there is exactly one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Human-readable summary of the state. Automation should use `conditions` instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// Label selector of the member pods, as reported by the scale subresource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Secret with the connection details for applications, in the Service Binding format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<BindingReference>,
    /// Internal, not covered by API compatibility. The last accepted spec, which stays in effect
    /// while a newer spec is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::any_object")]
    pub accepted_spec: Option<Box<DatabaseSpec>>,
    /// Whether the current spec was refused. The `Ready` condition has the cause.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spec_refused: bool,
    /// Resources that the database reserves. They count against each applicable DatabaseQuota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub footprint: Option<Footprint>,
    /// Replication groups and their members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupStatus>,
    /// Internal, not covered by API compatibility. Creation time of the last DatabaseOperation that
    /// requested a restart of all members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_request_time: Option<Time>,
    /// Internal, not covered by API compatibility. Whether the restart in progress has
    /// `acceptDataLoss: true`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restart_accepts_data_loss: bool,
    /// Change plan that is waiting for approval or for a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_plan: Option<PendingPlan>,
    /// Hash of the last change plan that was approved and started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_approved_plan: Option<String>,
    /// The most recently observed leader. It remains set while the database has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_leader: Option<LastLeader>,
    /// Internal, not covered by API compatibility. Recent DatabaseOperations that must not run
    /// again, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub processed_requests: Vec<ProcessedRequest>,
    /// State of TLS on the members. Absent if the image does not support TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsStatus>,
    /// Internal, not covered by API compatibility. Highest serial number observed in the cluster
    /// Secret. A Secret with a lower number is an outdated copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_serial: Option<u64>,
    /// Progress of the credential rotation configured in `spec.rotation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation: Option<RotationStatus>,
    /// The replication link to another Database, if any. For details, run `kubectl get
    /// localdatabaselink`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::Linked>,
    /// Progress of the import from `spec.importFrom`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<Box<ImportStatus>>,
    /// Progress of a blue/green upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blue_green: Option<Box<crate::upgrade::BlueGreen>>,
    /// Host and port for clients outside the Kubernetes cluster. Set when the endpoint is ready.
    /// DNS records are managed by external-dns and can appear later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_address: Option<String>,
    /// Backup and restore status, including the recovery window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<ProtectionStatus>,
    /// Warnings from the database image. They do not affect the conditions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// Current conditions, including `Ready`, `Available`, `Progressing`, `Degraded`, `UpToDate`
    /// and `Encrypted`. `Protected` reports on backups, and `Restored` on a restore.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl Database {
    /// Whether the operator refused the spec that it last observed.
    pub fn is_spec_refused(&self) -> bool {
        self.status.as_ref().is_some_and(|it| it.spec_refused)
    }

    /// Returns the last spec that the operator accepted, or `None` if it has accepted none yet.
    pub fn accepted_spec(&self) -> Option<&DatabaseSpec> {
        self.status.as_ref()?.accepted_spec.as_deref()
    }

    /// Returns `importFrom` of the current spec and of the last accepted spec, in that order. The
    /// latter stays in effect while an edit is refused or awaits approval.
    pub fn imports(&self) -> impl Iterator<Item = &ImportFrom> {
        let specs = [&self.spec].into_iter().chain(self.accepted_spec());
        specs.filter_map(|spec| spec.import_from.as_deref())
    }
}

/// Reference to the binding Secret in the namespace of the Database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BindingReference {
    /// Name of the Secret.
    pub name: String,
}

/// The most recent leader change that the operator observed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastLeader {
    /// Name of the leader.
    pub member: String,
    /// Name of the previous leader. Absent for the first leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_member: Option<String>,
    /// Time when the operator first observed this member as the leader.
    pub start_time: Time,
}

/// A DatabaseOperation that the operator has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProcessedRequest {
    /// UID of the DatabaseOperation.
    pub uid: String,
    /// The `spec.requestId` of the DatabaseOperation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}
