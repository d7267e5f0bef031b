//! What a Database's status records of its groups: members, revisions, and changes that have begun.

use backlot_standard::changes::PointOfNoReturn;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::placement::Placement;

/// A group (shard) of a component.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupStatus {
    /// Component.
    pub component: String,
    /// Shard.
    pub shard: u32,
    /// The only member that may ever found this group; written before it is told to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub founder: Option<Founder>,
    /// Whether it was founded.
    pub founded: bool,
    /// The decided leader, for types whose agents elect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Epoch of that decision.
    pub epoch: u64,
    /// How long a leader stays one without hearing a majority, where members elect; absent where the
    /// operator names the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
    /// Names of the members for which data was last spread, for types that rebalance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalanced_for: Option<String>,
    /// How often data was spread.
    #[serde(skip_serializing_if = "is_zero")]
    pub rebalances: u64,
    /// Number of the revision that members are to run.
    #[serde(skip_serializing_if = "is_none_yet")]
    pub revision: u32,
    /// What members' pods are made from: those that members run, and the wanted one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<Revision>,
    /// An upgrade to another release line that has not ended; kept by the group that founded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeRecord>,
    /// Whether members are moved whose volumes are larger than the spec says, because its size was lowered.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shrinks_volumes: bool,
    /// What is being changed; written before anything is done about it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// Members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberRecord>,
}

/// An upgrade, from its first member to its last step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeRecord {
    /// Engine version before it.
    pub from: String,
    /// Engine version after it.
    pub to: String,
    /// From when members cannot go back.
    pub point_of_no_return: PointOfNoReturn,
    /// Whether that has come.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passed: bool,
    /// The member that is asked for the last step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<String>,
}

/// The founding record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Founder {
    /// The member.
    pub member: String,
    /// Identity of its volume.
    pub incarnation: String,
    /// Its zone. Absent: the cluster has no zones, also when nodes get some later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// What a member's pod is made from, as far as users and classes decide it. Never changed: an edit
/// makes another one, and members take it up one after the other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Revision {
    /// Number, unique in the group; also a label of the pod.
    pub number: u32,
    /// Image, pinned by digest.
    pub image: String,
    /// Engine version in that image.
    pub version: String,
    /// Memory limit and request in bytes.
    pub memory_bytes: u64,
    /// CPU limit in thousandths of a core; 0 = none.
    pub cpu_millis: u64,
    /// CPU request in thousandths of a core; 0 = equal to the limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub cpu_request_millis: u64,
    /// Size that volumes got only by a new pod, because their driver enlarges no file system that is
    /// mounted; 0 = none.
    #[serde(skip_serializing_if = "is_zero")]
    pub volume_bytes: u64,
    /// The last order to restart that the pod has followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_ordered: Option<Time>,
    /// Where the pod may run.
    pub placement: Placement,
}

/// A change of a group's members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// What is done.
    pub kind: ChangeKind,
    /// The member that comes, goes, restarts or takes up a revision.
    pub member: String,
    /// The member that was asked to carry it out. Until somebody was asked, reverting the spec takes
    /// the change back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<String>,
    /// Id of the operation that it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// How often it had to be begun anew.
    #[serde(default, skip_serializing_if = "is_none_yet")]
    pub round: u32,
    /// When it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
}

impl Change {
    /// A change that nobody was asked for yet.
    pub fn new(kind: ChangeKind, member: &str) -> Self {
        Self {
            kind,
            member: member.to_owned(),
            asked: None,
            operation: None,
            round: 0,
            since: None,
        }
    }
}

/// Kinds of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ChangeKind {
    /// A member becomes part of the engine's membership.
    Join,
    /// A member leaves it for good.
    Leave,
    /// Data is spread over the members.
    Rebalance,
    /// A member restarts for its settings.
    Restart,
    /// A member's pod is replaced by one of a newer revision.
    Update,
    /// A member's pod gets more CPU or memory while it runs.
    Resize,
    /// A new member joins, then this one leaves.
    Move,
    /// A new member replaces this one, on request or because its data is corrupt. An unhealthy one leaves first.
    Rebuild,
}

/// What is remembered of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberRecord {
    /// Name of the member and its pod.
    pub name: String,
    /// Ordinal in its group.
    pub ordinal: u32,
    /// Where it is in its life.
    pub state: backlot_standard::request::MemberState,
    /// Number of the revision that its pod is made from.
    #[serde(default)]
    pub revision: u32,
    /// Identity of its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// Zone of the node on which its volume was first used, in a cluster that was founded with zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The engine's own id of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_id: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_none_yet(number: &u32) -> bool {
    *number == 0
}
