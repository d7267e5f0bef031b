//! The observed state of one Database at one point in time. The operator's `read` stage or a test
//! builds the snapshot.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::Reason;
use backlot_api::database::ExposureType;
use backlot_api::database_quota::Footprint;
use backlot_api::tls_route::TlsRoute;
use backlot_api::{Database, DatabaseClass, DatabaseQuota, Shared, labels};
use backlot_standard::manifest::Manifest;
use backlot_standard::pass_through::SettingsPolicy;
use backlot_standard::result::{CanDisruptOutput, MembershipOutput};
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::Deserialize;

use crate::model::platform::Platform;
use crate::model::sources::Sources;

/// The result of reading state from Kubernetes or from a member. A failed or missing read must
/// never be treated as zero, empty or complete.
#[derive(Clone, Debug, PartialEq)]
pub enum Observed<T> {
    /// The value was just read, or was received over a connection that is still open.
    Known(T),
    /// The read succeeded and the object does not exist.
    Absent,
    /// The read failed, with a human-readable cause.
    Unknown(String),
}

impl<T> Observed<T> {
    /// The value, when it is known.
    pub fn known(&self) -> Option<&T> {
        match self {
            Self::Known(value) => Some(value),
            Self::Absent | Self::Unknown(_) => None,
        }
    }
}

/// The observed state of one Database, its Kubernetes objects and its members. It is the input of
/// all reconcile decisions.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Time of the observation.
    pub now: Timestamp,
    /// The Database resource that is being reconciled.
    pub database: Database,
    /// The Database's class, if it exists.
    pub class: Option<Shared<DatabaseClass>>,
    /// The image that the spec selects.
    pub image: ImageFacts,
    /// The known images by pinned reference: those that members run and the one that the spec
    /// selects.
    pub images: BTreeMap<String, UsableImage>,
    /// Objects in the Database's namespace that carry its name or cluster UID.
    pub objects: Objects,
    /// The status that each agent reports, by member name.
    pub agents: BTreeMap<String, Observed<MemberStatus>>,
    /// Results of the queries to members and to Kubernetes that this reconcile has run so far.
    pub answers: Answers,
    /// The operator's configuration, and the counter of leader elections among the operator's
    /// replicas.
    pub operator: OperatorFacts,
}

/// The result of resolving the image that a Database selects.
#[derive(Clone, Debug, PartialEq)]
pub enum ImageFacts {
    /// Inspected and usable.
    Usable(Box<UsableImage>),
    /// The image is unusable or has not been inspected yet.
    Refused {
        /// Stable CamelCase reason.
        reason: Reason,
        /// Human-readable problem and next step.
        message: String,
    },
}

/// A database image whose manifest the operator has read and validated.
#[derive(Clone, Debug, PartialEq)]
pub struct UsableImage {
    /// The name of the version in the DatabaseClass.
    pub class_version: String,
    /// The image reference, pinned by digest.
    pub pinned: String,
    /// The image's manifest.
    pub manifest: Shared<Manifest>,
    /// The lifecycle commands (verbs) that the image implements.
    pub verbs: BTreeSet<Verb>,
    /// Names of image pull Secrets.
    pub pull_secrets: Vec<String>,
    /// The settings that the DatabaseClass allows or denies.
    pub settings_policy: SettingsPolicy,
}

/// The Kubernetes objects of one Database. They are looked up by name in the Database's namespace,
/// and their labels determine ownership.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The Secret with the database's keys, certificates and generated passwords.
    pub secret: Option<Shared<Secret>>,
    /// The last state of a deleted cluster Secret, if this operator process observed it.
    pub deleted_secret: Option<Shared<Secret>>,
    /// The Secret with the connection details for applications.
    pub binding: Option<Shared<Secret>>,
    /// The binding Secrets of the Database's DatabaseAccounts.
    pub account_bindings: Vec<Shared<Secret>>,
    /// The Secrets with copies of `spec.files`, one for each pod revision with different files.
    pub files: Vec<Shared<Secret>>,
    /// The users' ConfigMaps and Secrets that the spec refers to. `None` if they were not read, as
    /// in a client's preview.
    pub sources: Option<Sources>,
    /// The Database's Services.
    pub services: Vec<Shared<Service>>,
    /// Gateway routes to the Services. They are read only if a Service has the Gateway annotation;
    /// `None` until they are known.
    pub tls_routes: Option<Vec<Shared<TlsRoute>>>,
    /// EndpointSlices that the operator writes.
    pub slices: Vec<Shared<EndpointSlice>>,
    /// EndpointSlices of users and other controllers that may name one of the Database's Services.
    pub foreign_slices: Vec<Shared<EndpointSlice>>,
    /// The Database's pod disruption budgets.
    pub budgets: Vec<Shared<PodDisruptionBudget>>,
    /// The Database's network policies.
    pub policies: Vec<Shared<NetworkPolicy>>,
    /// Members' pods.
    pub pods: Vec<Shared<Pod>>,
    /// The members' persistent volume claims.
    pub claims: Vec<Shared<PersistentVolumeClaim>>,
    /// The volumes that are bound to the claims, by volume name.
    pub volumes: BTreeMap<String, Shared<PersistentVolume>>,
    /// The quotas of the Database's namespace.
    pub quotas: Vec<Shared<DatabaseQuota>>,
    /// Quota usage of the other Databases in the namespace.
    pub used_by_others: Footprint,
    /// The staging Database of an in-place restore or a blue/green upgrade or, seen from that
    /// Database, its target.
    pub counterpart: Option<Counterpart>,
    /// The Databases that `importFrom.databaseName` names in the current or the last accepted spec,
    /// by name.
    pub import_sources: BTreeMap<String, Counterpart>,
}

/// Another Database in the same namespace, with its objects.
#[derive(Clone, Debug)]
pub struct Counterpart {
    /// The Database.
    pub database: Shared<Database>,
    /// Its cluster Secret.
    pub secret: Option<Shared<Secret>>,
    /// Its binding Secret.
    pub binding: Option<Shared<Secret>>,
    /// Its members' pods.
    pub pods: Vec<Shared<Pod>>,
    /// Its members' volume claims.
    pub claims: Vec<Shared<PersistentVolumeClaim>>,
}

impl Objects {
    /// The pod of a member.
    pub fn pod(&self, member: &str) -> Option<&Pod> {
        named(&self.pods, member)
    }

    /// The claim with this name.
    pub fn claim(&self, name: &str) -> Option<&PersistentVolumeClaim> {
        named(&self.claims, name)
    }
}

/// The object with this name.
pub(crate) fn named<'a, K: kube::Resource>(objects: &'a [Shared<K>], name: &str) -> Option<&'a K> {
    let mut objects = objects.iter().map(|object| &**object);
    objects.find(|object| object.meta().name.as_deref() == Some(name))
}

/// The operator's configuration and state, as input to decisions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OperatorFacts {
    /// Number that increases with every leader election among the operator's replicas. Agents
    /// reject requests with a lower number.
    pub epoch: u64,
    /// Namespace in which the operator runs.
    pub namespace: String,
    /// Container image that provides the agent binary to new pods.
    pub agent_image: String,
    /// DNS domain of the Kubernetes cluster, e.g. `cluster.local`.
    pub cluster_domain: String,
    /// Whether members may run on control plane nodes.
    pub control_plane: bool,
    /// The installation's policy for exposing Databases outside Kubernetes.
    pub exposure: ExposurePolicy,
    /// Installation-wide pod defaults, labels and annotations, and the restricted names that
    /// Databases may use.
    pub platform: Shared<Platform>,
    /// SHA-256 of the certificate that may read members' metrics, in lower case hex.
    pub monitor: Option<String>,
}

/// The chart value `exposure`, which restricts `spec.exposure` for all Databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExposurePolicy {
    /// Parent DNS domain of all external names. If it is empty, exposure is disabled.
    pub domain: String,
    /// The allowed exposure types.
    pub types: Vec<ExposureType>,
    /// Prefix of the annotations that external-dns reads.
    pub annotation_prefix: String,
    /// Additional annotations for every `LoadBalancer` Service.
    pub annotations: BTreeMap<String, String>,
    /// The Gateway listener that `TLSRoute`s attach to.
    pub gateway: Gateway,
}

/// A listener with `protocol: TLS` and `tls.mode: Passthrough`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Gateway {
    /// Namespace of the Gateway.
    pub namespace: String,
    /// Name of the Gateway; empty if none is configured.
    pub name: String,
    /// Listener port that clients connect to.
    pub port: u16,
}

impl ExposurePolicy {
    /// Whether Databases may use this exposure type.
    pub fn allows(&self, kind: ExposureType) -> bool {
        let has_required_gateway = kind != ExposureType::TLSRoute || !self.gateway.name.is_empty();
        !self.domain.is_empty() && self.types.contains(&kind) && has_required_gateway
    }
}

/// A read-only query to a member or to Kubernetes, whose result planning needs. The operator runs
/// it within the same reconcile.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// Asks a member for the list of cluster members as the database engine sees it.
    Membership {
        /// The member to query.
        member: String,
    },
    /// Asks the engine whether a member can be restarted safely.
    CanDisrupt {
        /// The member to query.
        member: String,
        /// The member that would be restarted.
        subject: String,
    },
    /// Asks a member whether another release line can use its data.
    CanUpgrade {
        /// The member to query.
        member: String,
        /// The engine version of the member's next pod.
        version: String,
    },
    /// Whether the API server would admit a member's next pod, checked while the current pod runs.
    Pod {
        /// Name of the member whose replacement pod is checked.
        member: String,
        /// The complete Pod to submit in the dry run, as JSON.
        body: String,
        /// Whether the pod would be resized in place or replaced.
        update: PodUpdate,
        /// Whether the pod's node selector comes from the installation's defaults instead of the
        /// spec.
        uses_default_nodes: bool,
    },
    /// Whether the API server would admit a pod for a member that has none.
    Admission {
        /// Name of the member.
        member: String,
        /// Number of the pod's revision.
        revision: u32,
        /// The complete Pod to submit in the dry run, as JSON.
        body: String,
    },
    /// Whether a claim that is missing from the watch cache exists on the API server.
    Claim {
        /// Name of the claim.
        name: String,
    },
    /// Whether any node that can mount a volume still exists.
    Home {
        /// Name of the volume.
        volume: String,
    },
    /// Whether any node that matches a selector can mount a volume.
    Reach {
        /// Name of the volume.
        volume: String,
        /// Node label selector, in the syntax of a list request.
        selector: String,
    },
    /// The zone of a node.
    Zone {
        /// Name of the node.
        node: String,
    },
}

/// How a member's pod is updated to a new configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodUpdate {
    /// The running pod's resources are changed in place.
    Resize,
    /// The pod is deleted, and a new one is scheduled.
    Replace,
    /// Like `Replace`, but no other member serves until the new pod runs.
    ReplaceOnlyMember,
}

/// The results of the read-only queries ([`Question`]s) to members and to Kubernetes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answers {
    /// Member lists by queried member; `Unknown` if the member did not respond or rejected the
    /// query.
    pub memberships: BTreeMap<String, Observed<MembershipOutput>>,
    /// Whether each member can be restarted safely and, if not, the reason. Keyed by member name.
    pub disruptions: BTreeMap<String, Observed<CanDisruptOutput>>,
    /// Results of `can-upgrade`, by member name: the reason for a refusal, if any.
    pub upgrades: BTreeMap<String, Observed<Option<String>>>,
    /// Results of pod dry runs, by member name. `Unknown` holds the reason for a rejection.
    pub pods: BTreeMap<String, Observed<()>>,
    /// Whether a missing pod would be admitted, by member name and revision. `Unknown` if the API
    /// server or a webhook failed.
    pub admissions: BTreeMap<(String, u32), Observed<bool>>,
    /// Results of volume claim lookups, by claim name. `Absent` if the claim does not exist.
    pub claims: BTreeMap<String, Observed<()>>,
    /// Whether each volume's node still exists, by volume name. `Absent` if the node is permanently
    /// lost.
    pub volume_nodes: BTreeMap<String, Observed<()>>,
    /// Whether a node that matches the node selector can mount each volume, by volume name.
    /// `Absent` if none can.
    pub reaches: BTreeMap<String, Observed<()>>,
    /// Zones by node name; empty for a node without a zone.
    pub zones: BTreeMap<String, Observed<String>>,
}

/// Value of a label.
pub fn label<'a, K: kube::Resource>(object: &'a K, key: &str) -> Option<&'a str> {
    object.meta().labels.as_ref()?.get(key).map(String::as_str)
}

/// Value of an annotation.
pub fn annotation<'a, K: kube::Resource>(object: &'a K, key: &str) -> Option<&'a str> {
    object
        .meta()
        .annotations
        .as_ref()?
        .get(key)
        .map(String::as_str)
}

/// Whether the object's cluster UID label equals `cluster_uid`.
pub fn belongs_to<K: kube::Resource>(object: &K, cluster_uid: &str) -> bool {
    label(object, labels::CLUSTER_UID) == Some(cluster_uid)
}

/// Returns the value that a Secret stores under `key`.
pub(crate) fn entry<'a>(secret: &'a Secret, key: &str) -> Option<&'a [u8]> {
    Some(&secret.data.as_ref()?.get(key)?.0)
}
