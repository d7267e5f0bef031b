//! What members are to follow: the spec of a Database, checked and with every default filled in.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::Shared;
use backlot_api::database::{
    AccessMode, ChangePolicy, DeletionPolicy, ExposureType, Failover, IssuerRef, Placement, TlsMode,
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
use crate::records::bootstrap_record::FoundingRecord;

/// What is wanted, checked.
#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    /// Name of the Database.
    pub name: String,
    /// The name that members are named after. It differs from `name` only for a staging Database.
    pub cluster_name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its class.
    pub class: String,
    /// UID of the Database object, owner of everything but volumes and the cluster's Secret.
    pub owner_uid: String,
    /// Identity of the cluster.
    pub cluster_uid: String,
    /// Name for the engine.
    pub engine_name: String,
    /// Version as the class names it.
    pub class_version: String,
    /// Image, pinned by digest.
    pub image: String,
    /// Image pull Secrets.
    pub pull_secrets: Vec<String>,
    /// Manifest of the image.
    pub manifest: Shared<Manifest>,
    /// Verbs of the image.
    pub verbs: BTreeSet<Verb>,
    /// Components in the manifest's order.
    pub components: Vec<WantedComponent>,
    /// What they reserve.
    pub footprint: Footprint,
    /// Durability.
    pub durability: Option<DurabilityLevel>,
    /// TLS, where the image has it.
    pub tls: Option<WantedTls>,
    /// When its own keys and passwords are replaced.
    pub rotation: Schedule,
    /// The way in from outside, as far as the installation allows it.
    pub exposure: Option<WantedExposure>,
    /// Placement.
    pub placement: Placement,
    /// Labels and annotations for member pods.
    pub pod_metadata: Metadata,
    /// Labels and annotations for its objects.
    pub inherited_metadata: InheritedMetadata,
    /// StorageClass.
    pub storage_class: Option<String>,
    /// How volumes grow by themselves.
    pub growth: Option<Growth>,
    /// When edits are carried out.
    pub policy: ChangePolicy,
    /// Timeouts of failure detection.
    pub failover: Failover,
    /// Who may mount a volume.
    pub access_mode: AccessMode,
    /// What becomes of volumes.
    pub deletion_policy: DeletionPolicy,
    /// The user paused the Database: the operator changes nothing but routes.
    pub paused: bool,
    /// A plan for another image waits for a person.
    pub is_superseded: bool,
    /// No member is to run.
    pub stopped: bool,
    /// The last order to restart all members.
    pub restart_ordered: Option<Time>,
    /// The founding record of volumes that are taken back.
    pub adopted: Option<FoundingRecord>,
    /// What stays as it is although the spec or the class says otherwise, and why.
    pub kept: Vec<Activity>,
    /// Keys of the settings that keep their previous value.
    pub unapplied_settings: Vec<String>,
}

/// What is wanted of a component.
#[derive(Clone, Debug, PartialEq)]
pub struct WantedComponent {
    /// What the manifest declares.
    pub declared: Component,
    /// Members of each group.
    pub members: u32,
    /// Memory limit and request in bytes.
    pub memory_bytes: u64,
    /// CPU limit in thousandths; 0 = none.
    pub cpu_millis: u64,
    /// CPU request in thousandths of a core; 0 = equal to the limit.
    pub cpu_request_millis: u64,
    /// Size of each volume in bytes.
    pub storage_bytes: u64,
    /// Whether that is less than the spec said which was accepted last.
    pub shrinks_volumes: bool,
    /// Settings.
    pub config: BTreeMap<String, String>,
}

/// What is wanted of TLS, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedTls {
    /// Where it goes.
    pub mode: TlsMode,
    /// What members were told last.
    pub stage: Stage,
    /// How long a certificate holds.
    pub duration: SignedDuration,
    /// When the authority is replaced.
    pub rotation: Schedule,
    /// Who is to sign, unless the operator is.
    pub issuer: Option<IssuerRef>,
}

impl WantedTls {
    /// Whether bindings have clients use it: only while every member takes it.
    pub(crate) fn is_bound(&self) -> bool {
        self.stage >= Stage::Preferred
    }
}

/// What is wanted of the way in from outside, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedExposure {
    /// What names lead to.
    pub kind: ExposureType,
    /// The Database's DNS name; those of members lie below it.
    pub host: String,
    /// Whether members have names.
    pub per_member: bool,
    /// Who gets through a load balancer.
    pub source_ranges: Vec<String>,
}

impl WantedExposure {
    /// The DNS name of a member, or of the Database.
    pub(crate) fn host_of(&self, member: Option<&str>) -> String {
        member.map_or(self.host.clone(), |member| {
            format!("{member}.{}", self.host)
        })
    }
}

/// How volumes grow by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// Percent in use at which they do.
    pub threshold: u8,
    /// By how many bytes.
    pub step: u64,
    /// Up to how many.
    pub max: u64,
}

impl Wanted {
    /// The component that founds the engine's cluster of this one: itself, or the farthest one that
    /// it joins, through others, and that has members (SPEC §9.11).
    pub fn root<'a>(&'a self, component: &'a str) -> &'a str {
        root(&self.manifest, component, |name| {
            let mut components = self.components.iter();
            components.any(|known| known.declared.name == name && known.members > 0)
        })
    }

    /// Whether the members of a new group elect their leader: agents do it for the engine, and the image
    /// can cut a member off a leader that is deposed.
    pub fn members_elect(&self) -> bool {
        self.manifest.elections == Elections::Agent && self.has(Verb::Fence)
    }

    /// The port that bindings name.
    pub(crate) fn bound_port(&self) -> Option<&Port> {
        let is_encrypted = self.tls.as_ref().is_some_and(WantedTls::is_bound);
        self.manifest
            .port(&self.manifest.binding_with(is_encrypted).port)
    }

    /// Whether the image has the verb.
    pub fn has(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb)
    }
}

/// The component that founds the engine's cluster of this one: itself, or the farthest one that it
/// joins, through others, and that has members.
pub(crate) fn root<'a>(
    manifest: &'a Manifest,
    component: &'a str,
    has_members: impl Fn(&str) -> bool,
) -> &'a str {
    let chain = manifest.chain(component);
    let founders = chain.filter(|name| *name == component || has_members(name));
    founders.last().unwrap_or(component)
}
