//! What was observed of one Database at one moment. Made by the operator's `read` stage or by a
//! test.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::Reason;
use backlot_api::database::ExposureType;
use backlot_api::database_quota::Footprint;
use backlot_api::tls_route::TlsRoute;
use backlot_api::{Database, DatabaseClass, DatabaseQuota, Shared, labels};
use backlot_standard::manifest::Manifest;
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

/// An observation: a failed or missing one is never read as zero, empty or done.
#[derive(Clone, Debug, PartialEq)]
pub enum Observed<T> {
    /// Read now, or pushed over a connection that is open now.
    Known(T),
    /// Read, and not there.
    Absent,
    /// Could not be read; why, for people.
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

/// Everything that a decision about one Database may use.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// When it was observed.
    pub now: Timestamp,
    /// The Database.
    pub database: Database,
    /// Its class.
    pub class: Option<Shared<DatabaseClass>>,
    /// What is known of the image that its spec names.
    pub image: ImageFacts,
    /// Images by pinned reference, as far as they are known: those that its members run, and the one
    /// that its spec names.
    pub images: BTreeMap<String, UsableImage>,
    /// Objects in its namespace that carry its name or identity.
    pub objects: Objects,
    /// Reports of its members' agents, by member.
    pub agents: BTreeMap<String, Observed<MemberStatus>>,
    /// Answers to the questions of an earlier round of this pass.
    pub answers: Answers,
    /// The operator's own facts.
    pub operator: OperatorFacts,
}

/// What is known of the image that a Database names.
#[derive(Clone, Debug, PartialEq)]
pub enum ImageFacts {
    /// Inspected and usable.
    Usable(Box<UsableImage>),
    /// Not usable, or not yet: a stable reason and a message.
    Refused {
        /// CamelCase.
        reason: Reason,
        /// What, why and what to do.
        message: String,
    },
}

/// An inspected image.
#[derive(Clone, Debug, PartialEq)]
pub struct UsableImage {
    /// The version as the class names it.
    pub class_version: String,
    /// Reference with digest.
    pub pinned: String,
    /// Its manifest.
    pub manifest: Shared<Manifest>,
    /// Its verbs.
    pub verbs: BTreeSet<Verb>,
    /// Names of image pull Secrets.
    pub pull_secrets: Vec<String>,
}

/// Objects of one Database, as the API server has them. Looked up by name in the Database's
/// namespace; whose they are is decided by their labels.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The cluster's Secret.
    pub secret: Option<Shared<Secret>>,
    /// The cluster's Secret as it was before somebody deleted it, when this operator saw it.
    pub deleted_secret: Option<Shared<Secret>>,
    /// The binding Secret.
    pub binding: Option<Shared<Secret>>,
    /// The binding Secrets of its Accounts.
    pub account_bindings: Vec<Shared<Secret>>,
    /// Services.
    pub services: Vec<Shared<Service>>,
    /// Routes of a Gateway to them. They are looked for only when a Service says that it has one; `None` until they are known.
    pub tls_routes: Option<Vec<Shared<TlsRoute>>>,
    /// EndpointSlices that the operator writes.
    pub slices: Vec<Shared<EndpointSlice>>,
    /// Disruption budgets.
    pub budgets: Vec<Shared<PodDisruptionBudget>>,
    /// Network policies.
    pub policies: Vec<Shared<NetworkPolicy>>,
    /// Members' pods.
    pub pods: Vec<Shared<Pod>>,
    /// Members' claims.
    pub claims: Vec<Shared<PersistentVolumeClaim>>,
    /// Volumes bound to them, by name of the volume.
    pub volumes: BTreeMap<String, Shared<PersistentVolume>>,
    /// The quotas of its namespace.
    pub quotas: Vec<Shared<DatabaseQuota>>,
    /// What the other Databases there take of them.
    pub taken_by_others: Footprint,
    /// During an in-place restore: its staging Database or, for a staging Database, the target.
    pub counterpart: Option<Counterpart>,
}

/// The other Database of an in-place restore.
#[derive(Clone, Debug)]
pub struct Counterpart {
    /// The Database.
    pub database: Shared<Database>,
    /// Its cluster's Secret.
    pub secret: Option<Shared<Secret>>,
    /// Its claims.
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

/// Facts of the operator that its decisions need.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OperatorFacts {
    /// Epoch of its leadership.
    pub epoch: u64,
    /// Namespace in which the operator runs.
    pub namespace: String,
    /// Image with the agent, for new pods.
    pub agent_image: String,
    /// DNS domain of the Kubernetes cluster, e.g. `cluster.local`.
    pub cluster_domain: String,
    /// Whether members may run on the nodes of Kubernetes itself.
    pub control_plane: bool,
    /// How Databases may be reached from outside.
    pub exposure: ExposurePolicy,
    /// Pod defaults, inherited metadata and the administrator's exceptions.
    pub platform: Shared<Platform>,
    /// SHA-256 of the certificate that may read members' metrics, in lower case hex.
    pub monitor: Option<String>,
}

/// What an installation lets Databases have of `spec.exposure`: the chart's value `exposure`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExposurePolicy {
    /// Below which all names lie; without one nothing is exposed.
    pub domain: String,
    /// The types that may be asked for.
    pub types: Vec<ExposureType>,
    /// What the annotations begin with that external-dns reads.
    pub annotation_prefix: String,
    /// More annotations of every load balancer's Service.
    pub annotations: BTreeMap<String, String>,
    /// Who takes a `TLSRoute`.
    pub gateway: Gateway,
}

/// A listener with `protocol: TLS` and `tls.mode: Passthrough`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Gateway {
    /// Namespace of its Gateway.
    pub namespace: String,
    /// Name of that; empty when there is none.
    pub name: String,
    /// Its port, which clients connect to.
    pub port: u16,
}

impl ExposurePolicy {
    /// Whether a Database may be exposed so.
    pub fn allows(&self, kind: ExposureType) -> bool {
        let has_way = kind != ExposureType::TLSRoute || !self.gateway.name.is_empty();
        !self.domain.is_empty() && self.types.contains(&kind) && has_way
    }
}

/// Something to ask before a decision can be made. Reads only; asked in the same pass.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// The engine's own member list.
    Membership {
        /// The member to ask.
        member: String,
    },
    /// Whether a member may be disrupted.
    CanDisrupt {
        /// The member to ask.
        member: String,
        /// The member to be disrupted.
        subject: String,
    },
    /// Whether Kubernetes would take a member's next pod, while the present one still runs.
    Pod {
        /// The member.
        member: String,
        /// The pod's object, as JSON.
        body: String,
        /// How the member would get it.
        update: PodUpdate,
    },
    /// Whether the API server has a claim that no watch shows.
    Claim {
        /// Its name.
        name: String,
    },
    /// Whether any node that may have a volume is left.
    Home {
        /// Name of the volume.
        volume: String,
    },
    /// Whether a node that a selector chooses can have a volume.
    Reach {
        /// Name of the volume.
        volume: String,
        /// Labels, as the API server takes them.
        selector: String,
    },
    /// The zone of a node.
    Zone {
        /// Name of the node.
        node: String,
    },
}

/// How a member's pod gets a new revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodUpdate {
    /// The running pod's resources are changed in place.
    Resize,
    /// The pod is deleted, and a new one is scheduled.
    Replace,
}

/// Answers to questions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answers {
    /// By question; `Unknown` when the member did not answer or refused.
    pub memberships: BTreeMap<String, Observed<MembershipOutput>>,
    /// By subject: what may go, or why not.
    pub disruptions: BTreeMap<String, Observed<CanDisruptOutput>>,
    /// By member: `Unknown` with the reason when its next pod is refused.
    pub pods: BTreeMap<String, Observed<()>>,
    /// By name: `Absent` when there is no such claim.
    pub claims: BTreeMap<String, Observed<()>>,
    /// By volume: `Absent` when it lies on a node that is gone for good.
    pub homes: BTreeMap<String, Observed<()>>,
    /// By volume: `Absent` when no node that is wanted can have it.
    pub reaches: BTreeMap<String, Observed<()>>,
    /// By node: its zone, empty where nodes have none.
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

/// Whether the object carries the identity of this cluster.
pub fn belongs_to<K: kube::Resource>(object: &K, cluster_uid: &str) -> bool {
    label(object, labels::CLUSTER_UID) == Some(cluster_uid)
}

/// An entry of a Secret.
pub(crate) fn entry<'a>(secret: &'a Secret, key: &str) -> Option<&'a [u8]> {
    Some(&secret.data.as_ref()?.get(key)?.0)
}
