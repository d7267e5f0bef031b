//! The group `fleet.backlot.dev`: what the hub knows of all sites. It is read-only and served from memory, so these
//! kinds have no resource definitions.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::address::Address;
use crate::database::Window;
use crate::database_quota::Footprint;

/// API group of the view.
pub const GROUP: &str = "fleet.backlot.dev";

/// Where a Database is, and a part of its spec.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "fleet.backlot.dev",
    version = "v1alpha1",
    kind = "FleetDatabase",
    plural = "fleetdatabases",
    shortname = "fdb",
    namespaced,
    status = "FleetDatabaseStatus",
    derive = "PartialEq",
    doc = "A Database of some site, named DATABASE.SITE, with its namespace, labels, UID and generation."
)]
#[serde(rename_all = "camelCase")]
pub struct FleetDatabaseSpec {
    /// Name of the site.
    pub site: String,
    /// Its name there.
    pub database: String,
    /// Its class.
    pub class: String,
    /// The version of the class that it is to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_version: Option<String>,
    /// Its settings; a value of more than 64 bytes is shown by its hash.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, String>,
    /// Its maintenance window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
}

/// How it is; while its site is away, how it was.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FleetDatabaseStatus {
    /// In one word.
    pub health: Health,
    /// Whether labels or settings are missing, because the hub cannot read or keep them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// In one line.
    pub summary: String,
    /// Engine version that members run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Ready of wanted members, e.g. `3/3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_members: Option<String>,
    /// Keys of `spec.config` that keep their previous value because the engine cannot lower them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unapplied_settings: Vec<String>,
    /// Zones that have members; none where nodes name none.
    pub zones: Vec<String>,
    /// What it takes; of one that is stopped only the volumes.
    pub footprint: Footprint,
    /// When the newest complete backup ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<Time>,
    /// When a backup was last restored and found sound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verified_restore: Option<Time>,
    /// Its link: name, role and peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// When the hub learned of this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_since: Option<Time>,
    /// Those of the Database; all Unknown while its site is away.
    pub conditions: Vec<Condition>,
}

/// How a Database is, the worst first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Health {
    /// Clients cannot write.
    Unavailable,
    /// Its site does not answer.
    Away,
    /// Its operator has not judged the present spec, or the hub cannot read it.
    #[default]
    Unknown,
    /// A member is not well, or something stands in the way.
    Degraded,
    /// Its spec is refused.
    Refused,
    /// A plan waits for an approval, a backup or the maintenance window.
    Waiting,
    /// It is being made, changed or deleted.
    Progressing,
    /// `spec.paused` is set.
    Paused,
    /// `spec.stopped` is set.
    Stopped,
    /// It is as its spec says, and well.
    Ready,
}

/// How a site is reached.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "fleet.backlot.dev",
    version = "v1alpha1",
    kind = "FleetSite",
    plural = "fleetsites",
    status = "FleetSiteStatus",
    derive = "PartialEq",
    doc = "A Kubernetes cluster whose Databases the hub shows."
)]
pub struct FleetSiteSpec {
    /// Where the hub has it from.
    pub source: Source,
}

/// Where the hub has a site from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Source {
    /// It is the hub's own cluster.
    Local,
    /// A Secret with a kubeconfig.
    Kubeconfig,
    /// A ClusterProfile (KEP-4322).
    ClusterProfile,
    /// A Secret with the token by which the site dials in.
    DialIn,
}

/// Whether a site answers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FleetSiteStatus {
    /// Whether its Databases are known as they are now.
    pub connected: bool,
    /// Since when that is so, or not so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// How many Databases it has; absent if it has not answered since the hub started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub databases: Option<usize>,
    /// Why it is away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Whose usage, and when.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "fleet.backlot.dev",
    version = "v1alpha1",
    kind = "FleetUsage",
    plural = "fleetusages",
    namespaced,
    status = "Usage",
    derive = "PartialEq",
    doc = "What the Databases of a namespace have reserved at one site in one month, named MONTH.SITE."
)]
pub struct FleetUsageSpec {
    /// Name of the site.
    pub site: String,
    /// The month in UTC, e.g. 2026-11.
    pub month: String,
}

/// Footprints over time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Members times hours.
    pub member_hours: f64,
    /// GiB of memory times hours.
    pub memory_gib_hours: f64,
    /// GiB of volumes times hours.
    pub storage_gib_hours: f64,
}

impl FleetDatabase {
    /// Its status, which the hub always gives.
    pub fn state(&self) -> &FleetDatabaseStatus {
        static UNKNOWN: std::sync::LazyLock<FleetDatabaseStatus> =
            std::sync::LazyLock::new(FleetDatabaseStatus::default);
        self.status.as_ref().unwrap_or(&UNKNOWN)
    }

    /// The condition of this type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.state().conditions.iter().find(|it| it.type_ == kind)
    }

    /// Where it is.
    pub fn address(&self) -> Address {
        Address {
            site: self.spec.site.clone(),
            namespace: self.metadata.namespace.clone().unwrap_or_default(),
            name: self.spec.database.clone(),
        }
    }
}

impl std::fmt::Display for Health {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{self:?}")
    }
}
