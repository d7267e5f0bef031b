//! The founding record: what must outlive a Database's status, kept on the cluster's Secret.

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

/// The founding record on the cluster's Secret (annotation `backlot.dev/bootstrapped`). It is there before
/// anybody founds, and follows every change of the membership.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FoundingRecord {
    /// Groups that are founded, or have a founder.
    pub groups: Vec<FoundedGroup>,
    /// Immutable settings that the user gave before the cluster was founded, by component.
    #[serde(default)]
    pub immutable: BTreeMap<String, BTreeMap<String, String>>,
    /// Image that all members ran last, pinned by digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Version of the class that was chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_version: Option<String>,
    /// The cluster is a copy that is not whole yet, or not masked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfinished: bool,
    /// Operations that must not be executed twice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<ProcessedRequest>,
}

/// A group that is founded, or has a founder.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FoundedGroup {
    /// Component.
    pub component: String,
    /// Shard.
    pub shard: u32,
    /// The only member that may ever found it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder: Option<BootstrapMember>,
    /// Whether it was founded.
    #[serde(default)]
    pub founded: bool,
    /// The last decided leader, for types whose agents elect. A hint, never obeyed by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Its epoch.
    #[serde(default)]
    pub epoch: u64,
    /// The leader's lease, where members elect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_milliseconds: Option<u64>,
    /// Members that the engine counts on.
    #[serde(default)]
    pub members: Vec<MemberRecord>,
    /// What their pods are made from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<Revision>,
    /// An upgrade that has not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeRecord>,
}

impl FoundingRecord {
    /// Whether this record will do until the next member has joined: it names who founds, and nobody
    /// else has data. Asked again, the founder answers that it is done.
    pub(crate) fn is_as_good_as(&self, next: &Self) -> bool {
        let founders = |record: &Self| -> Vec<_> {
            let groups = record.groups.iter();
            groups.map(|group| group.founder.clone()).collect()
        };
        let members = next.groups.iter().map(|group| group.members.len());
        let is_founded = self.groups.iter().any(|group| group.founded);
        !is_founded
            && members.sum::<usize>() <= 1
            && founders(self) == founders(next)
            && self.unfinished == next.unfinished
    }
}

/// The founding record, when the cluster's Secret has one. One that cannot be read is not taken for
/// none.
pub(crate) fn read(snapshot: &Snapshot) -> Result<Option<FoundingRecord>, Refusal> {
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

/// Whether a restore goes on, and no client was ever let in. Once one was, a lost status does not change that.
pub(crate) fn was_never_open(snapshot: &Snapshot, manifest: &Manifest) -> bool {
    let is_unfinished = || read(snapshot).is_ok_and(|record| record.is_none_or(|it| it.unfinished));
    origin::goes_on(&snapshot.database, manifest) && is_unfinished()
}
