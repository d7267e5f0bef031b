//! The `fleet.backlot.dev` API group: the hub's read-only view of all sites. These kinds are served
//! from memory and have no CRDs.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::address::Address;
use crate::database::MaintenanceWindow;
use crate::database_quota::Footprint;

/// API group of the read-only resources that list the Databases of all Kubernetes clusters.
pub const GROUP: &str = "fleet.backlot.dev";

/// Location of a Database and selected fields of its spec.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "fleet.backlot.dev",
    version = "v1beta1",
    kind = "FleetDatabase",
    plural = "fleetdatabases",
    shortname = "fdb",
    namespaced,
    status = "FleetDatabaseStatus",
    derive = "PartialEq",
    doc = "Read-only view of a Database at any site. It is named DATABASE.SITE and has the \
           namespace, labels, UID and generation of the Database."
)]
#[serde(rename_all = "camelCase")]
pub struct FleetDatabaseSpec {
    /// Name of the site (a Kubernetes cluster registered with the hub).
    pub site: String,
    /// Name of the Database at its site.
    pub database_name: String,
    /// Name of the DatabaseClass.
    pub class_name: String,
    /// The desired DatabaseClass version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_version: Option<String>,
    /// Engine settings. Values longer than 64 bytes are replaced with a hash.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, String>,
    /// Maintenance window of the Database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<MaintenanceWindow>,
}

/// Observed state of the Database, or its last known state while the site is unreachable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FleetDatabaseStatus {
    /// Overall health of the Database.
    pub health: Health,
    /// Whether labels or settings are omitted because the hub cannot parse or store them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// Human-readable, one-line summary.
    pub summary: String,
    /// Engine version that the members run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Number of ready members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_members: Option<u32>,
    /// Desired number of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desired_members: Option<u32>,
    /// Zones in which members run. Empty if the nodes have no zone label.
    pub zones: Vec<String>,
    /// Reserved resources. Only storage is counted for a stopped Database.
    pub footprint: Footprint,
    /// Completion time of the latest successful backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup_time: Option<Time>,
    /// Time of the latest successful restore verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verification_time: Option<Time>,
    /// Name, role and peer of the Database's link, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// Time at which the hub first observed this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_update_time: Option<Time>,
    /// Conditions of the Database. All are Unknown while the site is unreachable.
    pub conditions: Vec<Condition>,
}

/// Health of a Database, ordered from worst to best.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Health {
    /// Clients cannot write.
    Unavailable,
    /// The hub cannot reach the Kubernetes cluster (site) in which the Database runs.
    Unreachable,
    /// The operator is down or has not observed the current spec, or the Database cannot be parsed.
    #[default]
    Unknown,
    /// A member is unhealthy, or reconciliation is blocked.
    Degraded,
    /// The operator rejected the spec.
    Refused,
    /// A planned change is waiting for an approval, a backup or the maintenance window.
    Waiting,
    /// The Database is being created, updated or deleted.
    Progressing,
    /// `spec.paused` is set.
    Paused,
    /// `spec.stopped` is set.
    Stopped,
    /// The Database is healthy and matches its spec.
    Ready,
}

/// How the hub connects to a site (Kubernetes cluster).
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "fleet.backlot.dev",
    version = "v1beta1",
    kind = "FleetSite",
    plural = "fleetsites",
    status = "FleetSiteStatus",
    derive = "PartialEq",
    doc = "A Kubernetes cluster that is registered with the hub."
)]
#[serde(rename_all = "camelCase")]
pub struct FleetSiteSpec {
    /// How the site was registered with the hub.
    pub source: Source,
}

/// How a site (Kubernetes cluster) was registered with the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Source {
    /// The site is the hub's own Kubernetes cluster.
    Local,
    /// The site is registered through a Secret with a kubeconfig.
    Kubeconfig,
    /// The site is registered through a ClusterProfile (KEP-4322).
    ClusterProfile,
    /// The site is registered through a Secret with a token that the site uses to connect to the
    /// hub.
    DialIn,
}

/// Connection state of a site (Kubernetes cluster).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FleetSiteStatus {
    /// Whether the hub is connected and its list of the site's Databases is current.
    pub connected: bool,
    /// Time at which `connected` last changed, or the operator went down or came back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<Time>,
    /// Number of Databases at the site. Absent if the site has not been reachable since the hub
    /// started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub databases: Option<usize>,
    /// Why the site is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Whether the site's operator is running.
    pub operator: OperatorState,
}

/// Whether the operator of a Kubernetes cluster is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OperatorState {
    /// At least one replica is ready.
    Running,
    /// No replica is ready, so the status of the Databases is not updated.
    Down,
    /// The cluster is unreachable, or the operator was not found in the expected namespaces.
    #[default]
    Unknown,
}

/// The site and month that a usage record covers.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "fleet.backlot.dev",
    version = "v1beta1",
    kind = "FleetUsage",
    plural = "fleetusages",
    namespaced,
    status = "Usage",
    derive = "PartialEq",
    doc = "Resources reserved by the Databases of one namespace at one site during one month. It \
           is named MONTH.SITE."
)]
#[serde(rename_all = "camelCase")]
pub struct FleetUsageSpec {
    /// Name of the site (a Kubernetes cluster registered with the hub).
    pub site: String,
    /// Calendar month in UTC, for example 2026-11.
    pub month: String,
}

/// Reserved resources accumulated over time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Number of members multiplied by hours.
    pub member_hours: f64,
    /// Reserved memory in GiB-hours.
    pub memory_gib_hours: f64,
    /// Reserved storage in GiB-hours.
    pub storage_gib_hours: f64,
}

impl FleetDatabase {
    /// Returns the status, or a default with unknown health if it is absent.
    pub fn state(&self) -> &FleetDatabaseStatus {
        static UNKNOWN: std::sync::LazyLock<FleetDatabaseStatus> =
            std::sync::LazyLock::new(FleetDatabaseStatus::default);
        self.status.as_ref().unwrap_or(&UNKNOWN)
    }

    /// Returns the condition of the given type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.state().conditions.iter().find(|it| it.type_ == kind)
    }

    /// Returns the site, namespace and name of the Database.
    pub fn address(&self) -> Address {
        Address {
            site: self.spec.site.clone(),
            namespace: self.metadata.namespace.clone().unwrap_or_default(),
            name: self.spec.database_name.clone(),
        }
    }
}

impl std::fmt::Display for Health {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{self:?}")
    }
}
