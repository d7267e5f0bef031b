//! `LocalDatabaseLink`: the desired and observed state of a link at one site.

use backlot_standard::link::{LinkRole, ReplicationState, Topology};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Identity, Lag, Side};
use crate::address::Address;

/// Desired state, written by the hub. It contains no secrets.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "LocalDatabaseLink",
    plural = "localdatabaselinks",
    namespaced,
    status = "LocalDatabaseLinkStatus",
    derive = "PartialEq",
    doc = "One site's part of a DatabaseLink, created by the hub and named after the Database. \
           Deleting it removes the Database from the link. For a mirror or a fenced \
           Database, the deletion waits until the Database has the annotation \
           backlot.dev/promote-accept-data-loss set to spec.linkUid.",
    printcolumn(name = "Link", type_ = "string", json_path = ".spec.linkName"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.role"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.epoch"),
    printcolumn(
        name = "Replication",
        type_ = "string",
        json_path = ".status.replicationState"
    ),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lag.seconds"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Applied\")].message"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.linkUid == oldSelf.linkUid && self.side == oldSelf.side && self.peer == oldSelf.peer")
        .message("spec.linkUid, spec.side and spec.peer are immutable"),
    validation = Rule::new("self.decision.epoch >= oldSelf.decision.epoch").message("spec.decision.epoch must not decrease"),
    validation = Rule::new("self.decision.startTime < timestamp('9000-01-01T00:00:00Z')").message("spec.decision.startTime must be before the year 9000")
)]
pub struct LocalDatabaseLinkSpec {
    /// Name of the DatabaseLink in the hub cluster.
    #[schemars(length(max = 253))]
    pub link_name: String,
    /// UID of the DatabaseLink. Immutable.
    #[schemars(length(max = 64))]
    pub link_uid: String,
    /// Replication topology of the link.
    pub topology: Topology,
    /// Names or prefixes of the objects to replicate. An empty list replicates everything.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::patterns")]
    pub include: Vec<String>,
    /// Whether the local Database is the source or the target of the link. Immutable.
    pub side: Side,
    /// The other Database of the replication link. Immutable.
    pub peer: Address,
    /// Identity of the peer (the other linked Database). The operator pins the first value and
    /// ignores later changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_identity: Option<Identity>,
    /// Addresses of the peer's replication endpoint, as `host:port`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(length(max = 260)))]
    pub peer_addresses: Vec<String>,
    /// The hub's latest choice of the writable Database and of the link's phase.
    pub decision: Decision,
    /// Final replication position of the other linked Database, after its writes were blocked for a
    /// switchover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    pub token: Option<String>,
}

impl LocalDatabaseLinkSpec {
    /// Whether the local Database starts empty and receives a copy of the other linked Database's
    /// data.
    pub fn is_seeded(&self) -> bool {
        self.topology == Topology::Mirror && self.side != self.decision.writer
    }
}

/// Observed state, written by the site's operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct LocalDatabaseLinkStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Identity of the local Database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// Engine and replication mechanism. Both linked Databases must report the same value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<String>,
    /// Addresses of the local replication endpoint, as `host:port`.
    pub addresses: Vec<String>,
    /// Whether the LinkGrant allows both sending and receiving, as a switchover requires.
    pub reversible: bool,
    /// Whether the Database is available to clients.
    pub available: bool,
    /// Whether the Database holds a complete, possibly outdated copy of the data. A forced failover
    /// requires this.
    pub consistent: bool,
    /// Whether log archiving is behind. This blocks a switchover, because a writer discards
    /// unarchived log segments when it becomes a mirror.
    pub log_archive_lagging: bool,
    /// Describes data that the link does not replicate. This blocks a switchover, which would lose
    /// that data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreplicated_data: Option<String>,
    /// The version of the link's configuration (`spec.decision.epoch`) to which `role`,
    /// `confirmed`, `token`, `reached`, `replicationState` and `lag` refer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The replication role, such as Mirror, assigned to the members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<LinkRole>,
    /// Whether every member has applied the replication role in `role`.
    pub confirmed: bool,
    /// Final replication position of this Database while its writes are blocked. Set only when all
    /// data members report the same position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The replication position from `spec.token`, once this Database has received all data up to
    /// that position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<String>,
    /// State of incoming replication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_state: Option<ReplicationState>,
    /// Lag of incoming replication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<Lag>,
    /// Time of the last status update. The operator renews it about once a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_heartbeat_time: Option<Time>,
    /// `Applied` is true when a LinkGrant allows the spec, the spec is in effect and all members
    /// are ready.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// Summary of the link in which a Database takes part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Linked {
    /// Name of the DatabaseLink in the hub cluster.
    pub name: String,
    /// The other Database of the replication link.
    pub peer: Address,
    /// The replication role, such as Mirror, assigned to this Database.
    pub role: LinkRole,
    /// Whether this Database holds a copy of the peer's data and has accepted no writes since
    /// receiving it.
    pub copy: bool,
    /// Time at which the data was last replaced with the peer's data. Earlier backups contain the
    /// previous data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seed_time: Option<Time>,
}
