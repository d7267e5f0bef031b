//! A cluster's link as its site has accepted it. It is kept in the cluster's Secret, so that it stays with the data.

mod keys;

use std::collections::BTreeMap;

use backlot_api::labels::LINK_NAMESPACE;
use backlot_api::link::{LinkEndpoint, LinkRole, Linked, LocalDatabaseLinkSpec};
use backlot_standard::link::{Link, LinkView};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::model::gates;
use crate::model::snapshot::{Snapshot, annotation, entry};
pub(crate) use keys::Keys;

/// How much the serial rises when a cluster joins: members then refuse a record of before, and the end of that, too.
pub(crate) const JOINED: u64 = 2;

/// The last link of a cluster. It stays when that is over: a member that was away must hear so.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkRecord {
    /// The newest half.
    pub half: LocalDatabaseLinkSpec,
    /// What members are told.
    pub view: LinkView,
    /// The door, while it is granted.
    pub(crate) door: Option<LinkEndpoint>,
    /// Whether all its data is the link's: it was the writer, or was seen empty while it was fenced.
    pub(crate) has_joined: bool,
    pub(crate) is_whole: bool,
    pub(crate) is_copy: bool,
    pub(crate) seeded_at: Option<Time>,
    /// Id of the last link, this or an earlier one, in which it became a guest.
    pub(crate) guest_of: Option<String>,
    /// Absent when the link is over.
    pub(crate) keys: Option<Keys>,
}

impl LinkRecord {
    /// Its key in the cluster's Secret. It does not pass to a cluster that is restored in place.
    pub const ENTRY: &str = "link.json";

    /// The one that a cluster's Secret has. In a Secret that was copied from another namespace the link is over,
    /// so the copy gets neither the tunnel's keys nor the peer's address.
    pub fn of(secret: Option<&Secret>) -> Option<Self> {
        let secret = secret?;
        let record: Self = serde_json::from_slice(entry(secret, Self::ENTRY)?).ok()?;
        let recorded_in = annotation(secret, LINK_NAMESPACE);
        let is_copied =
            recorded_in.is_some() && recorded_in != secret.metadata.namespace.as_deref();
        Some(if is_copied { record.ended() } else { record })
    }

    pub(crate) fn within(snapshot: &Snapshot) -> Option<Self> {
        Self::of(snapshot.objects.secret.as_deref())
    }

    /// Whether the cluster's Secret has one that cannot be read. That is not taken for none.
    pub(crate) fn is_unreadable(snapshot: &Snapshot) -> bool {
        let secret = snapshot.objects.secret.as_deref();
        secret.is_some_and(|it| entry(it, Self::ENTRY).is_some()) && Self::of(secret).is_none()
    }

    /// What follows it when the link ends here.
    pub(crate) fn ended(&self) -> Self {
        Self::new(&self.half, self.view.serial + 1, None)
    }

    /// One that changes nothing yet; without keys, one that is over.
    pub(crate) fn new(half: &LocalDatabaseLinkSpec, serial: u64, keys: Option<Keys>) -> Self {
        let link = Link {
            id: gates::hash(&json!(half.link_uid)),
            family: half.topology,
            epoch: half.decision.epoch,
            role: if keys.is_some() {
                LinkRole::Writer
            } else {
                LinkRole::Unlinked
            },
            include: half.include.clone(),
            ..Link::default()
        };
        Self {
            half: half.clone(),
            view: LinkView {
                link,
                serial,
                ..LinkView::default()
            },
            door: None,
            has_joined: false,
            is_whole: false,
            is_copy: false,
            seeded_at: None,
            guest_of: None,
            keys,
        }
    }

    /// What the cluster is.
    pub fn role(&self) -> LinkRole {
        self.view.link.role
    }

    /// Whether the link is over.
    pub fn is_over(&self) -> bool {
        self.role() == LinkRole::Unlinked
    }

    /// What the Database's status says.
    pub(crate) fn status(self) -> Option<Linked> {
        (!self.is_over()).then_some(Linked {
            role: self.role(),
            name: self.half.link_name,
            peer: self.half.peer,
            copy: self.is_copy,
            last_seed_time: self.seeded_at,
        })
    }

    /// The files that members get.
    pub(crate) fn files(&self) -> Option<BTreeMap<String, String>> {
        self.keys.as_ref()?.files()
    }
}
