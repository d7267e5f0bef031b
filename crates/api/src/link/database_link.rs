//! `DatabaseLink`: replication between two Databases.

use backlot_standard::link::Topology;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Identity, Lag, Side};
use crate::address::Address;

/// The two linked Databases and the direction of replication.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseLink",
    plural = "databaselinks",
    shortname = "dblink",
    status = "DatabaseLinkStatus",
    derive = "PartialEq",
    doc = "Replicates one Database to another, usually at a different site. Create it in the hub \
           cluster. Each Database also needs a LinkGrant.",
    printcolumn(name = "Source", type_ = "string", json_path = ".spec.source.site"),
    printcolumn(name = "Target", type_ = "string", json_path = ".spec.target.site"),
    printcolumn(name = "Writer", type_ = "string", json_path = ".status.writer"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.summary"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.source.site != self.target.site || self.source.__namespace__ != self.target.__namespace__ || self.source.name != self.target.name").message("spec.target must differ from spec.source"),
    validation = Rule::new("self.topology == oldSelf.topology && self.source == oldSelf.source && self.target == oldSelf.target && self.include == oldSelf.include")
        .message("spec.topology, source, target and include are immutable. To switch over, set spec.writer"),
    validation = Rule::new("self.topology == 'Mirror' || self.writer == 'Source' && !has(self.forceFailover) && !has(self.reseed)")
        .message("spec.writer, forceFailover and reseed require the Mirror topology"),
    validation = Rule::new("!has(self.forceFailover) || self.forceFailover.acceptDataLoss")
        .message("spec.forceFailover.acceptDataLoss must be true: unreplicated writes are lost"),
    validation = Rule::new("!has(self.reseed) || self.reseed.acceptDataLoss")
        .message("spec.reseed.acceptDataLoss must be true: all data of the mirror is replaced")
)]
pub struct DatabaseLinkSpec {
    /// Replication topology: Mirror (one writer) or Peer (two writable clusters). An image supports
    /// at most one. Defaults to Mirror. Immutable.
    #[serde(default)]
    pub topology: Topology,
    /// The Database that initially holds the data. Immutable.
    pub source: Address,
    /// The Database that receives the data. It must run the same engine as the source, and must be
    /// empty unless the topology is Peer. Immutable.
    pub target: Address,
    /// Names of the objects to replicate, if the engine supports filtering. A trailing `*` matches
    /// a prefix. An empty list replicates everything. Immutable.
    #[serde(default)]
    #[schemars(schema_with = "crate::schema::patterns")]
    pub include: Vec<String>,
    /// Which Database accepts writes in the Mirror topology: Source or Target. Changing it requests
    /// a planned switchover, which loses no data. Defaults to Source.
    #[serde(default)]
    pub writer: Side,
    /// Maximum replication lag, in seconds, at which a planned switchover may start. Defaults to 5.
    #[serde(default = "default_max_lag_seconds")]
    #[schemars(range(max = 3600))]
    pub max_lag_seconds: u32,
    /// Number of seconds after which an unfinished switchover is abandoned and the previous writer
    /// accepts writes again. Neither Database accepts writes during a switchover. Defaults to 60.
    #[serde(default = "default_switchover_timeout_seconds")]
    #[schemars(range(min = 5, max = 3600))]
    pub switchover_timeout_seconds: u32,
    /// Forces an immediate failover to `spec.writer`, which loses unreplicated writes. An
    /// unreachable previous writer may keep accepting writes (split brain). Mirror only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force_failover: Option<DataLossConfirmation>,
    /// Discards all data of the Database that is not the writer and replaces it with a copy of the
    /// writer's data. Mirror only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reseed: Option<DataLossConfirmation>,
}

/// Confirms a request that can discard data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataLossConfirmation {
    /// The current value of `status.confirmationToken`. A request with any other value is ignored.
    #[schemars(length(min = 1, max = 32))]
    pub confirmation_token: String,
    /// Acknowledges that data can be lost. Must be true.
    pub accept_data_loss: bool,
}

impl DataLossConfirmation {
    /// Creates a confirmation that accepts data loss.
    pub fn accept(confirmation_token: &str) -> Self {
        Self {
            confirmation_token: confirmation_token.to_owned(),
            accept_data_loss: true,
        }
    }
}

fn default_max_lag_seconds() -> u32 {
    5
}

fn default_switchover_timeout_seconds() -> u32 {
    60
}

impl DatabaseLinkSpec {
    /// Returns the address of the link's source or target Database.
    pub fn at(&self, side: Side) -> &Address {
        [&self.source, &self.target][side.index()]
    }
}

/// Observed state of the link.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseLinkStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// One-line summary of the Ready condition.
    pub summary: String,
    /// The linked Database that the hub has designated to accept writes: Source, Target or Both.
    pub writer: String,
    /// The hub's latest choice of the writable Database and of the link's phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// Token required by `spec.forceFailover` and `spec.reseed`. It is valid only for this link and
    /// the current `status.decision.epoch`.
    pub confirmation_token: String,
    /// Time since which a confirmed `spec.forceFailover` or `spec.reseed` has been blocked. The
    /// confirmation token expires after one minute in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation_pending_time: Option<Time>,
    /// Number of confirmation tokens that have expired because the forced failover or reseed that
    /// they confirmed stayed blocked.
    pub expired_token_count: u32,
    /// Pinned identities of the source and the target, in that order. A different Database with the
    /// same name cannot join the link.
    pub identities: Vec<Identity>,
    /// Generation of the spec whose switchover was abandoned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abandoned_generation: Option<i64>,
    /// Replication lag. Absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<Lag>,
    /// `Ready` is true when the requested writer accepts writes and replication works.
    /// `SplitBrainRisk` is true when both Databases may accept writes independently.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl DatabaseLinkStatus {
    /// Returns the condition of the given type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.type_ == kind)
    }

    /// Whether the condition of the given type is true.
    pub fn is(&self, kind: &str) -> bool {
        self.condition(kind).is_some_and(|it| it.status == "True")
    }
}
