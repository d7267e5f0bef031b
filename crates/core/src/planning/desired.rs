//! The desired state of a Database: its validated spec with all defaults applied.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::Shared;
use backlot_api::database::{
    AccessMode, ChangePolicy, DeletionPolicy, ExposureType, Failover, Placement, TlsMode,
};
use backlot_api::database_quota::Footprint;
use backlot_api::metadata::{InheritedMetadata, Metadata};
use backlot_standard::manifest::{Component, DurabilityLevel, Elections, Manifest, Port};
use backlot_standard::tls::Stage;
use backlot_standard::verb::Verb;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::model::reason::Activity;
pub use crate::model::rotation::Schedule;
use crate::model::sources::Source;
use crate::records::bootstrap_record::BootstrapRecord;
use crate::records::keyring::Issuer;

/// The validated desired state of a Database.
#[derive(Clone, Debug, PartialEq)]
pub struct Desired {
    /// Name of the Database.
    pub name: String,
    /// Prefix of member names. It differs from `name` only for the temporary Database of an
    /// in-place restore.
    pub cluster_name: String,
    /// Namespace of the Database.
    pub namespace: String,
    /// Name of the DatabaseClass.
    pub class: String,
    /// UID of the Database resource. It owns all generated objects except the volume claims and the
    /// cluster Secret.
    pub owner_uid: String,
    /// Unique ID of the database cluster, as in `status.clusterUid`.
    pub cluster_uid: String,
    /// Cluster name that is passed to the engine.
    pub engine_name: String,
    /// The name of the version in the DatabaseClass.
    pub class_version: String,
    /// Image, pinned by digest.
    pub image: String,
    /// Image pull Secrets.
    pub pull_secrets: Vec<String>,
    /// Manifest of the image.
    pub manifest: Shared<Manifest>,
    /// The lifecycle commands (verbs) that the image implements.
    pub verbs: BTreeSet<Verb>,
    /// Components in the manifest's order.
    pub components: Vec<DesiredComponent>,
    /// The files from ConfigMaps and Secrets.
    pub files: DesiredFiles,
    /// The resources that all components reserve.
    pub footprint: Footprint,
    /// Durability level of acknowledged writes.
    pub durability: Option<DurabilityLevel>,
    /// TLS settings; `None` if the image does not support TLS.
    pub tls: Option<DesiredTls>,
    /// Rotation schedule for the agents' keys and the built-in passwords.
    pub rotation: Schedule,
    /// External access, if it is requested and the installation allows it.
    pub exposure: Option<DesiredExposure>,
    /// Labels and annotations for member pods.
    pub pod_metadata: Metadata,
    /// Labels and annotations for all objects of the Database.
    pub inherited_metadata: InheritedMetadata,
    /// Automatic volume expansion.
    pub growth: Option<Growth>,
    /// Preconditions for applying spec changes.
    pub policy: ChangePolicy,
    /// Timeouts of failure detection.
    pub failover: Failover,
    /// Access mode of the volume claims.
    pub access_mode: AccessMode,
    /// Whether volumes are retained or deleted.
    pub deletion_policy: DeletionPolicy,
    /// Whether the user has paused the Database. The operator then only updates client routing.
    pub paused: bool,
    /// Whether a change to a different image is waiting for user action, such as approval.
    pub is_superseded: bool,
    /// Whether all members should be stopped.
    pub stopped: bool,
    /// The import to carry out, with its mode set.
    pub import_from: Option<backlot_api::import::ImportFrom>,
    /// Time of the latest request to restart all members.
    pub restart_request_time: Option<Time>,
    /// The persisted state of an earlier cluster whose retained volumes this Database adopts.
    pub adopted: Option<BootstrapRecord>,
    /// Explanations of the spec or class changes that are not applied.
    pub unapplied_changes: Vec<Activity>,
}

/// The desired state of a component.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredComponent {
    /// The component's declaration in the manifest.
    pub declared: Component,
    /// Number of members in each group.
    pub members: u32,
    /// Memory limit and request in bytes.
    pub memory_bytes: u64,
    /// CPU limit in thousandths of a core; 0 = none.
    pub cpu_millis: u64,
    /// CPU request in thousandths of a core; 0 = equal to the limit.
    pub cpu_request_millis: u64,
    /// Size of each volume in bytes.
    pub storage_bytes: u64,
    /// Whether `storage_bytes` is smaller than in the last accepted spec.
    pub shrinks_volumes: bool,
    /// Name of the StorageClass for the members' volumes. `None` for the default class, and for a
    /// component without volumes.
    pub storage_class: Option<String>,
    /// Scheduling constraints for the members.
    pub placement: Placement,
    /// Engine settings.
    pub config: BTreeMap<String, String>,
}

/// The files that members mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredFiles {
    /// Digest of the names and contents of all files. Empty if there are none.
    pub digest: String,
    /// Where to copy each file from. Empty if one of the sources is unavailable.
    pub entries: Vec<FileEntry>,
}

/// One file and the origin of its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// Name of the file.
    pub name: String,
    /// The ConfigMap or Secret with the content.
    pub source: Source,
    /// Key of the file's content in the ConfigMap or Secret.
    pub key: String,
    /// The fingerprint that the content must have.
    pub fingerprint: String,
}

/// Validated TLS settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredTls {
    /// The TLS mode that the spec requests.
    pub mode: TlsMode,
    /// The TLS rollout stage (`Disabled` to `Required`) that was last sent to members.
    pub stage: Stage,
    /// Validity period of a certificate.
    pub duration: SignedDuration,
    /// Rotation schedule of the CA.
    pub rotation: Schedule,
    /// The external issuer; `None` if the operator signs certificates.
    pub issuer: Option<Issuer>,
    /// Changes when the content of the user's certificate Secret changes. Empty without one.
    pub secret_digest: String,
}

impl DesiredTls {
    /// Whether connection (binding) Secrets direct clients to use TLS, which requires that every
    /// member accepts TLS.
    pub(crate) fn is_bound(&self) -> bool {
        self.stage.directs_clients_to_tls()
    }
}

/// Validated settings for external access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredExposure {
    /// How the Database is exposed.
    pub kind: ExposureType,
    /// The Database's external DNS name. Member names are subdomains of it.
    pub host: String,
    /// Whether each member has its own external DNS name.
    pub per_member: bool,
    /// Client CIDR ranges that the load balancer allows.
    pub source_ranges: Vec<String>,
}

impl DesiredExposure {
    /// Returns the external DNS name of `member`, or of the Database if `member` is `None`.
    pub(crate) fn host_of(&self, member: Option<&str>) -> String {
        member.map_or(self.host.clone(), |member| {
            format!("{member}.{}", self.host)
        })
    }
}

/// Settings for automatic volume expansion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// Usage in percent that triggers an expansion.
    pub threshold: u8,
    /// Bytes to add per expansion.
    pub step: u64,
    /// Maximum volume size in bytes.
    pub max: u64,
}

impl Desired {
    /// Returns the component that bootstraps the engine cluster of `component` (SPEC §9.11). A
    /// component can join the cluster of another component. The result is the topmost such
    /// component that has members, or else `component` itself.
    pub fn root<'a>(&'a self, component: &'a str) -> &'a str {
        root(&self.manifest, component, |name| {
            let mut components = self.components.iter();
            components.any(|known| known.declared.name == name && known.members > 0)
        })
    }

    /// Whether the members of a new group elect their leader. This requires agent-run elections and
    /// an image that can stop a member from replicating from a former leader.
    pub fn members_elect(&self) -> bool {
        self.manifest.elections == Elections::Agent && self.has(Verb::Fence)
    }

    /// The client port that is published in the applications' connection (binding) Secrets.
    pub(crate) fn bound_port(&self) -> Option<&Port> {
        let is_encrypted = self.tls.as_ref().is_some_and(DesiredTls::is_bound);
        self.manifest
            .port(&self.manifest.binding_with(is_encrypted).port)
    }

    /// Whether the database image implements the lifecycle command `verb`.
    pub fn has(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb)
    }

    /// The proxy components that should have members.
    pub(crate) fn proxies(&self) -> impl Iterator<Item = &Component> {
        let active = self.components.iter().filter(|it| it.members > 0);
        active
            .map(|it| &it.declared)
            .filter(|it| it.proxy.is_some())
    }
}

/// Returns the component that bootstraps the engine cluster of `component`. A component can join
/// the cluster of another component. The result is the topmost such component that has members, or
/// else `component` itself.
pub(crate) fn root<'a>(
    manifest: &'a Manifest,
    component: &'a str,
    has_members: impl Fn(&str) -> bool,
) -> &'a str {
    let chain = manifest.chain(component);
    let candidates = chain.filter(|name| *name == component || has_members(name));
    candidates.last().unwrap_or(component)
}
