//! `LinkHalf`: what one site is to do in a link, and what it sees.

use backlot_standard::link::{Family, Flow, LinkRole};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Identity, Lag, Side};
use crate::address::Address;

/// What the hub says. Nothing of it is secret.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "LinkHalf",
    plural = "linkhalves",
    namespaced,
    status = "LinkHalfStatus",
    derive = "PartialEq",
    doc = "The part of the Database of the same name in a link, written by the hub. Deleting it ends the link here, and the Database takes writes.",
    printcolumn(name = "Link", type_ = "string", json_path = ".spec.link"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.role"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.epoch"),
    printcolumn(name = "Flow", type_ = "string", json_path = ".status.flow"),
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
    validation = Rule::new("self.decision.epoch >= oldSelf.decision.epoch").message("spec.decision.epoch only rises"),
    validation = Rule::new("self.decision.since < timestamp('9000-01-01T00:00:00Z')").message("spec.decision.since is too far ahead")
)]
pub struct LinkHalfSpec {
    /// Name of the link at the hub.
    #[schemars(length(max = 253))]
    pub link: String,
    /// Its UID.
    #[schemars(length(max = 64))]
    pub link_uid: String,
    /// Its family.
    pub family: Family,
    /// What it mirrors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "crate::schema::patterns")]
    pub include: Vec<String>,
    /// Which end this is.
    pub side: Side,
    /// Where the other is.
    pub peer: Address,
    /// Who that is. The first counts for good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_identity: Option<Identity>,
    /// Its door, each as host:port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(length(max = 260)))]
    pub peer_addresses: Vec<String>,
    /// The newest decision.
    pub decision: Decision,
    /// The end of the fenced peer's data in this epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    pub token: Option<String>,
}

impl LinkHalfSpec {
    /// Whether this end is to begin empty, and get the peer's data.
    pub fn is_seeded(&self) -> bool {
        match self.family {
            Family::Mirror => self.side != self.decision.writer,
            Family::Stretch => self.side == Side::Target,
            Family::Peer => false,
        }
    }
}

/// What the site sees.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct LinkHalfStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Who this end is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// Engine and mechanism, which the peer must have, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<String>,
    /// Its door, each as host:port.
    pub addresses: Vec<String>,
    /// Whether its grant lets it send and receive.
    pub reversible: bool,
    /// Whether its Database serves clients.
    pub available: bool,
    /// Whether it has the link's data as of some moment, and so may be forced to write.
    pub whole: bool,
    /// Whether it holds log that its archive lacks; as a mirror it would drop that.
    pub log_behind: bool,
    /// The epoch that all which follows is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// What members are told to be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<LinkRole>,
    /// Whether every member has confirmed that.
    pub confirmed: bool,
    /// The end of its data, by every member's word.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The peer's token, once it has all data up to there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<String>,
    /// Whether data arrives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow: Option<Flow>,
    /// How far it is behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<Lag>,
    /// When this was seen; renewed every minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_at: Option<Time>,
    /// Applied: the spec is granted and in force, and all members are ready.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A Database's link, as its own status shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Linked {
    /// Its name at the hub.
    pub name: String,
    /// The other Database.
    pub peer: Address,
    /// What this one is told to be.
    pub role: LinkRole,
    /// Whether it holds the peer's data, and has taken no write since.
    pub copy: bool,
    /// When its data was last replaced; earlier backups are of other data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seeded_at: Option<Time>,
}
