//! The state of a Database's replication link (ADR 26). It is stored in the cluster Secret, so that
//! it is retained with the data.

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

/// Amount by which the sequence number of a link's configuration increases when a Database joins
/// the link. Ending a link adds 1, so adding 2 makes members reject both the earlier configuration
/// and its ended form.
pub(crate) const JOIN_SERIAL_INCREMENT: u64 = 2;

/// The most recent replication link of a cluster. The record remains after the link ends, so that
/// members that were unreachable still receive the change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkRecord {
    /// The latest spec of the LocalDatabaseLink.
    pub spec: LocalDatabaseLinkSpec,
    /// The replication link section of the agents' configuration.
    pub view: LinkView,
    /// The endpoint that the linked Database connects to, while a LinkGrant allows it.
    pub(crate) endpoint: Option<LinkEndpoint>,
    /// Whether the Database holds only data of this replication link: it was the link's writer, or
    /// was found empty while its writes were blocked.
    pub(crate) has_joined: bool,
    pub(crate) is_whole: bool,
    pub(crate) is_copy: bool,
    pub(crate) seeded_at: Option<Time>,
    /// The link's keys; `None` after the link has ended.
    pub(crate) keys: Option<Keys>,
}

impl LinkRecord {
    /// Key of the replication link state in the cluster Secret. An in-place restore does not carry
    /// the entry over.
    pub const ENTRY: &str = "link.json";

    /// Reads the link state from a cluster Secret. If the Secret was copied from another namespace,
    /// the link counts as ended, so the copy gets neither the tunnel keys nor the peer's address.
    pub fn of(secret: Option<&Secret>) -> Option<Self> {
        let secret = secret?;
        let record: Self = serde_json::from_slice(entry(secret, Self::ENTRY)?).ok()?;
        let recorded_in = annotation(secret, LINK_NAMESPACE);
        let is_copied =
            recorded_in.is_some() && recorded_in != secret.metadata.namespace.as_deref();
        Some(if is_copied { record.ended() } else { record })
    }

    pub(crate) fn from_snapshot(snapshot: &Snapshot) -> Option<Self> {
        Self::of(snapshot.objects.secret.as_deref())
    }

    /// Whether the cluster Secret has link state that cannot be parsed, which must not be treated
    /// as absent.
    pub(crate) fn is_unreadable(snapshot: &Snapshot) -> bool {
        let secret = snapshot.objects.secret.as_deref();
        secret.is_some_and(|it| entry(it, Self::ENTRY).is_some()) && Self::of(secret).is_none()
    }

    /// Returns the state to store when the replication link ends for this Database.
    pub(crate) fn ended(&self) -> Self {
        Self::new(&self.spec, self.view.serial + 1, None)
    }

    /// Creates the initial replication link state, which does not affect the cluster yet. Without
    /// `keys`, the state describes an ended link.
    pub(crate) fn new(spec: &LocalDatabaseLinkSpec, serial: u64, keys: Option<Keys>) -> Self {
        let link = Link {
            id: gates::hash(&json!(spec.link_uid)),
            family: spec.topology,
            epoch: spec.decision.epoch,
            role: if keys.is_some() {
                LinkRole::Writer
            } else {
                LinkRole::Unlinked
            },
            include: spec.include.clone(),
            ..Link::default()
        };
        Self {
            spec: spec.clone(),
            view: LinkView {
                link,
                serial,
                ..LinkView::default()
            },
            endpoint: None,
            has_joined: false,
            is_whole: false,
            is_copy: false,
            seeded_at: None,
            keys,
        }
    }

    /// The cluster's role in the replication link.
    pub fn role(&self) -> LinkRole {
        self.view.link.role
    }

    /// Whether the replication link has ended.
    pub fn has_ended(&self) -> bool {
        self.role() == LinkRole::Unlinked
    }

    /// The value of the Database's `status.link`.
    pub(crate) fn status(self) -> Option<Linked> {
        (!self.has_ended()).then_some(Linked {
            role: self.role(),
            name: self.spec.link_name,
            peer: self.spec.peer,
            copy: self.is_copy,
            last_seed_time: self.seeded_at,
        })
    }

    /// The replication link's credential files to send to members.
    pub(crate) fn files(&self) -> Option<BTreeMap<String, String>> {
        self.keys.as_ref()?.files()
    }
}
