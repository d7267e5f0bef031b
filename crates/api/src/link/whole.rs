//! `DatabaseLink`: the relationship of two Databases.

use backlot_standard::link::Family;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Identity, Lag, Side};
use crate::address::Address;

/// Two Databases, and which of them takes writes.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "DatabaseLink",
    plural = "databaselinks",
    shortname = "dblink",
    status = "DatabaseLinkStatus",
    derive = "PartialEq",
    doc = "Replicates a Database to another, mostly at another site; carried out by the hub.",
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
    validation = Rule::new("self.source.site != self.target.site || self.source.__namespace__ != self.target.__namespace__ || self.source.name != self.target.name").message("spec.target: name another Database than spec.source"),
    validation = Rule::new("self.family == oldSelf.family && self.source == oldSelf.source && self.target == oldSelf.target && self.include == oldSelf.include")
        .message("spec.family, source, target and include are immutable. To switch over, set spec.writer"),
    validation = Rule::new("self.family == 'Mirror' || self.writer == 'Source' && !has(self.force) && !has(self.reseed)")
        .message("spec.writer, force and reseed are for a Mirror: in a Stretch or Peer both take writes. If a Stretch has lost its source, delete the LinkHalf of the target")
)]
pub struct DatabaseLinkSpec {
    /// What the link makes of them. Each type has one at most. Immutable.
    #[serde(default)]
    pub family: Family,
    /// The Database that has the data. Immutable.
    pub source: Address,
    /// One of the same type; empty, but for a Peer. Immutable.
    pub target: Address,
    /// What is mirrored, where the type can choose: names, or beginnings with *. All when empty. Immutable.
    #[serde(default)]
    #[schemars(schema_with = "crate::schema::patterns")]
    pub include: Vec<String>,
    /// Which of a Mirror takes writes. A change is a planned switchover, which loses nothing.
    #[serde(default)]
    pub writer: Side,
    /// A switchover waits while the mirror is further behind.
    #[serde(default = "usual_lag")]
    #[schemars(range(max = 3600))]
    pub max_lag_seconds: u32,
    /// A switchover is given up when writes have stood still for so long.
    #[serde(default = "usual_timeout")]
    #[schemars(range(min = 5, max = 3600))]
    pub timeout_seconds: u32,
    /// The value of status.consent lets spec.writer take writes at once. It lacks what has not arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub force: Option<String>,
    /// The value of status.consent replaces the other's data by a copy of the writer's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub reseed: Option<String>,
}

fn usual_lag() -> u32 {
    5
}

fn usual_timeout() -> u32 {
    60
}

impl DatabaseLinkSpec {
    /// The Database at one end.
    pub fn at(&self, side: Side) -> &Address {
        [&self.source, &self.target][side.index()]
    }
}

/// What was decided, and what the sites say.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseLinkStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// In one line.
    pub summary: String,
    /// Who is to take writes: Source, Target or Both.
    pub writer: String,
    /// The newest decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// For spec.force or spec.reseed. It holds for this link and epoch only.
    pub consent: String,
    /// Since when the spec has it, and it cannot act. After a minute it is void.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consent_waits_since: Option<Time>,
    /// How many became void so.
    pub void_consents: u32,
    /// Who source and target are; no other Databases of those names take their places.
    pub identities: Vec<Identity>,
    /// Generation of the spec whose switchover was given up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abandoned_generation: Option<i64>,
    /// How far the mirror is behind; absent while that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<Lag>,
    /// Ready: spec.writer takes writes, and they arrive at the other. `SplitBrainRisk`: both may take writes.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl DatabaseLinkStatus {
    /// The condition of this type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.type_ == kind)
    }

    /// Whether that holds.
    pub fn is(&self, kind: &str) -> bool {
        self.condition(kind).is_some_and(|it| it.status == "True")
    }
}
