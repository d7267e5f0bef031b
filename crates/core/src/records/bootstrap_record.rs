//! The bootstrap record: state that must outlive a Database's status, stored on the cluster Secret.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{
    BootstrapMember, MemberRecord, ProcessedRequest, Revision, UpgradeRecord,
};
use backlot_api::labels;
use backlot_standard::manifest::Manifest;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use crate::model::names;
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{Snapshot, annotation};
use crate::records::origin;

/// Bootstrap and membership state that outlives the Database, stored in the annotation
/// `backlot.dev/bootstrapped` of the cluster Secret. It is written before any member bootstraps,
/// and is updated on every membership change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapRecord {
    /// Replication groups that are initialized, or for which the initializing member has been
    /// chosen.
    pub groups: Vec<BootstrapGroup>,
    /// Immutable settings that the user specified before bootstrap, by component.
    #[serde(default)]
    pub immutable: BTreeMap<String, BTreeMap<String, String>>,
    /// Image that all members ran last, pinned by digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The DatabaseClass version that the Database selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_version: Option<String>,
    /// Whether the cluster is a restored copy that is still incomplete or unmasked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfinished: bool,
    /// DatabaseOperation requests that were already executed and must not run again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<ProcessedRequest>,
}

/// The saved state of a replication group that is initialized, or for which the initializing member
/// has been chosen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapGroup {
    /// Name of the component that the replication group belongs to.
    pub component: String,
    /// Index of the shard that the replication group stores.
    pub shard: u32,
    /// The only member that may ever bootstrap the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_member: Option<BootstrapMember>,
    /// Whether bootstrap has completed.
    #[serde(default)]
    pub bootstrapped: bool,
    /// The last recorded leader, for agent-run elections. It is only a hint and never decides
    /// leadership on its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Number of the database leader election that `leader` won.
    #[serde(default)]
    pub epoch: u64,
    /// Duration of the leader's lease, if members elect the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
    /// The members that are part of the engine cluster.
    #[serde(default)]
    pub members: Vec<MemberRecord>,
    /// The revisions of the members' pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<Revision>,
    /// The upgrade in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeRecord>,
}

impl BootstrapRecord {
    /// Whether saving the new state `next` on the cluster Secret can wait until a second member has
    /// joined. Waiting is safe if the saved state names the member that bootstraps and no other
    /// member has data, because bootstrap is idempotent.
    pub(crate) fn can_defer_update(&self, next: &Self) -> bool {
        let bootstrap_members = |record: &Self| -> Vec<_> {
            let groups = record.groups.iter();
            groups.map(|group| group.bootstrap_member.clone()).collect()
        };
        let members = next.groups.iter().map(|group| group.members.len());
        let is_bootstrapped = self.groups.iter().any(|group| group.bootstrapped);
        !is_bootstrapped
            && members.sum::<usize>() <= 1
            && bootstrap_members(self) == bootstrap_members(next)
            && self.unfinished == next.unfinished
    }
}

/// Reads the saved bootstrap and membership state from the cluster Secret. Unreadable state is an
/// error and is never treated as absent.
pub(crate) fn read(snapshot: &Snapshot) -> Result<Option<BootstrapRecord>, Refusal> {
    let secret = snapshot.objects.secret.as_ref();
    let text = secret.and_then(|secret| annotation(secret, labels::BOOTSTRAPPED));
    text.map(serde_json::from_str).transpose().map_err(|error| {
        refuse(
            Reason::BootstrapRecordUnreadable,
            format!(
                "Secret {}: annotation {} cannot be read ({error}). Restore the Secret from a backup",
                names::cluster_secret(&snapshot.database.name_any()),
                labels::BOOTSTRAPPED
            ),
        )
    })
}

/// Whether a restore is in progress and clients have never had access to the Database. After
/// clients have had access, the result stays false even if the Database's status is lost.
pub(crate) fn was_never_open(snapshot: &Snapshot, manifest: &Manifest) -> bool {
    let is_unfinished = || read(snapshot).is_ok_and(|record| record.is_none_or(|it| it.unfinished));
    origin::has_post_bootstrap_work(&snapshot.database, manifest) && is_unfinished()
}
