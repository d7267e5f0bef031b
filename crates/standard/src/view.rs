//! The cluster view: the desired state that the operator sends to agents (SPEC.md, appendix A).
//! Views are signed with the cluster's key and numbered, and the newest view applies.
//!
//! A member stores its latest view on its volume, so that it can restart while the operator and the
//! API server are unavailable.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::accounts::Account;
use crate::manifest::DurabilityLevel;
use crate::request::{Member, Plan, Resources};
use crate::rotation::RotationView;
use crate::sealed::Sealed;
use crate::tls::TlsView;

/// The membership and desired configuration of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// Version of the standard that the operator implements.
    pub standard: String,
    /// Sequence number of this configuration. An agent rejects a lower number than its current one.
    pub generation: u64,
    /// Epoch of the operator's leadership. An agent rejects configuration from an older epoch.
    pub operator_epoch: u64,
    /// Digest of this configuration, excluding generation and epoch. Members report it, so that a
    /// new operator does not resend an unchanged configuration.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Identity of the cluster.
    pub cluster_uid: String,
    /// Name of the Database.
    pub cluster_name: String,
    /// Namespace of the Database. An agent in another namespace rejects this configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Seconds for which a member's volume or engine may be unresponsive before another member
    /// takes over. Defaults to 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hang_timeout_seconds: Option<u32>,
    /// The volume usage, in percent, at which volumes are expanded automatically. Agents report
    /// this threshold in addition to 80, 90 and 95 percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow_percent: Option<u8>,
    /// Immutable cluster name to use in the engine's configuration.
    pub engine_name: String,
    /// The replication groups (shards) of all components.
    pub groups: Vec<GroupView>,
    /// All members of the database cluster.
    pub members: Vec<Member>,
    /// Desired state by component.
    pub components: BTreeMap<String, ComponentView>,
    /// The durability level that the user chose for writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<DurabilityLevel>,
    /// Whether members keep the engine's log segments for archiving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub log_archive: bool,
    /// Whether running members accept restore requests. Set only while the cluster is new and not
    /// yet open to clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restoring: bool,
    /// The desired TLS state. Absent if the cluster has never used TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsView>,
    /// The desired state of all accounts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
    /// The replication link. Absent if the cluster has never had a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<crate::link::LinkView>,
    /// The import step to run. Absent if no import is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<Box<crate::import::ImportView>>,
    /// The encrypted keys and passwords for `tls`, `accounts`, `link` and `import`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<Sealed>,
    /// Encryption key for the recovery copy of the cluster's Secret, which is kept with retained
    /// volumes. Agents only store the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// The step of a credential rotation that members must apply and confirm.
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
    /// Name of the component.
    pub component: String,
    /// Index of the shard.
    pub shard: u32,
    /// The bootstrap member, as durably recorded by the operator. No other member may bootstrap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_member: Option<String>,
    /// Whether the group has been bootstrapped.
    pub founded: bool,
    /// The leader that the operator appoints. Used only with `elections: agent` when
    /// `leaseMilliseconds` is unset, so that the members hold no election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// With `elections: agent`: the leader lease. If set, the voters elect the leader, which loses
    /// its role after this long without contact with a majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
    /// The group's leadership epoch, which increases each time a leader is chosen.
    pub epoch: u64,
    /// Whether an offline upgrade has converted the leader's data, which the others have to copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub converted: bool,
    /// The current and desired membership of the group.
    pub plan: Plan,
}

/// The desired configuration of every member of a component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComponentView {
    /// Settings that the user specified.
    pub config: BTreeMap<String, String>,
    /// The container's limits.
    pub resources: Resources,
}

/// A cluster's signed configuration, as sent to agents and stored on their volumes. The signature
/// covers the exact bytes of `payload`.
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
