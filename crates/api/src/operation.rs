//! `Operation`: a one-shot act on a Database, for what no edit of a spec can say.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::protection::RestoreFrom;

/// An act that is done once.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "Operation",
    plural = "operations",
    shortname = "dbop",
    category = "backlot",
    namespaced,
    status = "OperationStatus",
    derive = "PartialEq",
    doc = "A one-shot act on a Database. kubectl wait --for=condition=Complete operation/NAME",
    printcolumn(name = "Database", type_ = "string", json_path = ".spec.database"),
    printcolumn(
        name = "Complete",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].status"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Complete\")].message"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.restart), has(self.switchover), has(self.rebuild), has(self.maintain), has(self.recoverQuorum), has(self.restore)].exists_one(is, is)")
        .message("spec: name one act, restart, switchover, rebuild, maintain, recoverQuorum or restore"),
    validation = Rule::new("!has(self.restore) || !(has(self.requestId) || has(self.notAfter) || has(self.cancel))")
        .message("spec.restore takes no requestId, notAfter or cancel: its consent `replaces` holds once"),
    validation = Rule::new("self.database == oldSelf.database && \
        (has(self.restart) ? has(oldSelf.restart) && self.restart == oldSelf.restart : !has(oldSelf.restart)) && \
        (has(self.switchover) ? has(oldSelf.switchover) && self.switchover == oldSelf.switchover : !has(oldSelf.switchover)) && \
        (has(self.rebuild) ? has(oldSelf.rebuild) && self.rebuild == oldSelf.rebuild : !has(oldSelf.rebuild)) && \
        (has(self.maintain) ? has(oldSelf.maintain) && self.maintain == oldSelf.maintain : !has(oldSelf.maintain)) && \
        (has(self.recoverQuorum) ? has(oldSelf.recoverQuorum) && self.recoverQuorum == oldSelf.recoverQuorum : !has(oldSelf.recoverQuorum)) && \
        (has(self.restore) ? has(oldSelf.restore) && self.restore == oldSelf.restore : !has(oldSelf.restore)) && \
        (has(self.requestId) ? has(oldSelf.requestId) && self.requestId == oldSelf.requestId : !has(oldSelf.requestId)) && \
        (has(self.notAfter) ? has(oldSelf.notAfter) && self.notAfter == oldSelf.notAfter : !has(oldSelf.notAfter))")
        .message("spec is immutable, but for cancel: an Operation is done once. Create another one")
)]
pub struct OperationSpec {
    /// Name of the Database, in the same namespace.
    #[schemars(length(min = 1, max = 32))]
    pub database: String,
    /// Every member gets a new pod, one at a time and only while the others are well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
    /// Another member leads from now on, without the loss of a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switchover: Option<Switchover>,
    /// A new member with new volumes takes the place of one, and gets its data from the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<Rebuild>,
    /// A task that the type offers; kubectl backlot explain CLASS lists them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintain: Option<Maintain>,
    /// Members that are left go on after a majority is lost for good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("has(self.member) == has(self.clusterUid) && has(self.member) == has(self.epoch)").message("spec.recoverQuorum: set member, clusterUid and epoch together"))]
    pub recover_quorum: Option<RecoverQuorum>,
    /// Restores a backup onto new members, verifies it, and then switches to them. Services, passwords and the old volumes are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// The Database remembers its last 64: an Operation that is made again with the same one does nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub request_id: Option<String>,
    /// It is cancelled when it is not done by then, e.g. 2026-01-31T04:00:00Z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::moment")]
    pub not_after: Option<Time>,
    /// Nothing more is begun for it; what a member is at goes on to its end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancel: bool,
}

/// The rebuild of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rebuild {
    /// The member, e.g. `orders-1`.
    #[schemars(length(min = 1, max = 63))]
    pub member: String,
}

/// Maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Maintain {
    /// Name of the task.
    #[schemars(length(min = 1, max = 63))]
    pub task: String,
}

/// A rolling restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restart {}

/// A restore in place.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Which backup.
    #[x_kube(validation = Rule::new("!has(self.backup) || !has(self.volumeSnapshot)").message("spec.restore.from: set backup or volumeSnapshot, not both"))]
    pub from: RestoreFrom,
    /// Consent: the Database's `status.clusterUid`. It changes by the restore, so this Operation does no harm when
    /// it is applied once more.
    #[schemars(length(min = 1, max = 63))]
    pub replaces: String,
    /// Confirms that you will restart the applications after the restore. Defaults to false. Required for engines whose
    /// clients reject an older state of the cluster: such a client can stop working until it is restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledge_client_restart: Option<bool>,
}

/// A change of leaders that nothing forces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Switchover {
    /// Who is to lead, e.g. `orders-1`; the follower with the most data when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub to: Option<String>,
}

/// What a person must say before members go on without a majority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoverQuorum {
    /// Must be true: writes that only the lost members had are gone, also confirmed ones. Their machines must be off: a
    /// member that is merely cut off may still take writes.
    #[x_kube(validation = Rule::new("self").message("spec.recoverQuorum.acceptDataLoss must be true: writes that only the lost members had are gone"))]
    pub accept_data_loss: bool,
    /// Last resort: this member becomes the leader without an election. All other members discard their data and copy
    /// this member's, even if they have more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub member: Option<String>,
    /// Required with `member`: the Database's `status.clusterUid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub cluster_uid: Option<String>,
    /// Required with `member`: the Database's `status.groups[].epoch`. Every election changes it, so the Operation
    /// is refused if it is applied again during a later outage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
}

/// How far an act is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Who led when it began; recorded before anybody is asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Who is to lead, or is at the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Number of the election by which `from` led: one is asked for, not several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Members that have done the task.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub done: Vec<String>,
    /// When its turn came, if it had to wait for another Operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued_until: Option<Time>,
    /// When a forced recovery began to wait for a regular election.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub electing_since: Option<Time>,
    /// Complete, and Failed when it never will be.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl Operation {
    /// Whether nothing will be done for it any more.
    pub fn is_over(&self) -> bool {
        let mut conditions = self.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|it| ["Complete", "Failed"].contains(&&*it.type_) && it.status == "True")
    }
}
