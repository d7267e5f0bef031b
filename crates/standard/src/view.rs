//! The cluster view: what the operator tells the agents (SPEC appendix A). Signed with the
//! cluster's key, numbered, newest wins.
//!
//! A member keeps its last view on its volume, so that it starts again with the operator and the
//! API server away.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::accounts::Account;
use crate::manifest::DurabilityLevel;
use crate::request::{Member, Plan, Resources};
use crate::rotation::RotationView;
use crate::sealed::Sealed;
use crate::tls::TlsView;

/// Everything that the members of a cluster must know about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// Version of the standard that the operator speaks.
    pub standard: String,
    /// Number of the view; a view with a lower number than the one held is refused.
    pub generation: u64,
    /// Epoch of the operator's leadership; a view of an older epoch is refused.
    pub operator_epoch: u64,
    /// Fingerprint of what the view says, whoever numbered it. Members report it, so that a new
    /// operator need not give them what they hold.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Identity of the cluster.
    pub cluster_uid: String,
    /// Name of the Database.
    pub cluster_name: String,
    /// Namespace of the Database. An agent in another namespace refuses the view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// How long a volume or an engine may hang before other members take over; 30 when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hang_timeout_seconds: Option<u32>,
    /// Volume usage in percent that agents report in addition to 80, 90 and 95.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow_percent: Option<u8>,
    /// Immutable name for the engine.
    pub engine_name: String,
    /// Groups of every component.
    pub groups: Vec<GroupView>,
    /// Members of every group.
    pub members: Vec<Member>,
    /// Wanted state by component.
    pub components: BTreeMap<String, ComponentView>,
    /// Chosen durability.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DurabilityLevel>,
    /// Whether members put the engine's log into their spools.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub log_archive: bool,
    /// Whether members that run take a backup: the cluster is new, and no client has been let in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// TLS of the engine; absent where the cluster has never had any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsView>,
    /// Accounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
    /// The link; absent where the cluster never had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::LinkView>,
    /// Keys and passwords of these three.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<Sealed>,
    /// Key of the copy of the cluster's Secret on retained volumes. Agents only store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// The step of a rotation that members are to confirm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<RotationView>,
    /// SHA-256 of the client certificate that may read metrics, in lower case hex.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor: Option<String>,
}

/// A group (shard) of a component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupView {
    /// Component.
    pub component: String,
    /// Shard.
    pub shard: u32,
    /// The member that the operator's durable record names as founder; nobody else ever founds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder: Option<String>,
    /// Whether `found` was done.
    pub founded: bool,
    /// The decided leader, for `elections: agent` without `leaseMilliseconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// With `elections: agent`: the members with a vote elect the leader, who stays one for this long
    /// without hearing a majority of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
    /// Epoch of that decision.
    pub epoch: u64,
    /// Where the group is and where it goes.
    pub plan: Plan,
}

/// What is wanted of every member of a component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComponentView {
    /// Settings that the user gave.
    pub config: BTreeMap<String, String>,
    /// The container's limits.
    pub resources: Resources,
}

/// A view as it travels and is stored: the signature covers the exact bytes of `payload`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignedView {
    /// [`ClusterView`] as JSON text.
    pub payload: String,
    /// Base64 (standard alphabet, padded) of the Ed25519 signature of `payload` by the key of the
    /// cluster's CA certificate.
    pub signature: String,
}

impl ClusterView {
    /// The group of a member.
    pub fn group_of(&self, member: &Member) -> Option<&GroupView> {
        self.groups
            .iter()
            .find(|group| group.component == member.component && group.shard == member.shard)
    }

    /// The member with this id.
    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}
