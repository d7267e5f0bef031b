//! The acts of one reconcile, as data: what is recorded, written, told and asked.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, PendingPlan, RotationStatus, TlsStatus};
use backlot_standard::operation::OperationRequest;
use backlot_standard::view::ClusterView;
use jiff::Timestamp;
use serde_json::Value;

pub use crate::model::reason::{Activity, ActivityKind, stuck, working};
use crate::model::snapshot::{Question, Snapshot};
use crate::planning::build::{self, Object, SecretOrder};
use crate::records::keyring;

/// What one reconcile does. Carried out in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Asked first; when there are any, the reconcile is planned again with the answers.
    pub questions: Vec<Question>,
    /// The records that status is to hold, written before anything below is done.
    pub groups: Vec<GroupStatus>,
    /// What is going on, for status: the first is what people see.
    pub activities: Vec<Activity>,
    /// What waits for a person, for status.
    pub held: Option<PendingPlan>,
    /// How far members are with TLS, for status; absent when that was not looked at.
    pub tls: Option<TlsStatus>,
    /// How far `spec.rotation` is, for status.
    pub rotation: Option<RotationStatus>,
    /// When something is to be done although nothing happens.
    pub due: Option<Timestamp>,
    /// Things that happened, told once.
    pub events: Vec<Event>,
    /// Writes to the Kubernetes API, in order.
    pub writes: Vec<Write>,
    /// The view that members should hold, without its number.
    pub view: Option<ClusterView>,
    /// Operations on members.
    pub operations: Vec<Operation>,
}

impl Plan {
    /// Adds what was planned for keys or passwords. What goes on with members is told first: it is often what that waits for.
    pub(crate) fn append(&mut self, more: Self) {
        self.tls = more.tls.or(self.tls.take());
        self.rotation = more.rotation.or(self.rotation.take());
        self.due = self.due.into_iter().chain(more.due).min();
        self.activities.extend(more.activities);
        // Of two writes that are guarded by one version of the Secret the second would fail.
        let is_of_secret = |write: &Write| match write {
            Write::Patch { target, .. } => target.kind == build::Kind::Secret,
            other => matches!(other, Write::ClusterSecret(_) | Write::Keyring { .. }),
        };
        if !self.writes.iter().any(is_of_secret) {
            self.writes.extend(more.writes);
            self.events.extend(more.events);
        }
    }

    /// Records stay as they are, and nothing else is done.
    pub(crate) fn untouched(snapshot: &Snapshot) -> Self {
        let status = snapshot.database.status.as_ref();
        Self {
            groups: status
                .map(|status| status.groups.clone())
                .unwrap_or_default(),
            ..Self::default()
        }
    }
}

/// A write to the Kubernetes API.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Make the cluster's Secret, or add to it: keys and passwords are generated where the write is
    /// done.
    ClusterSecret(SecretOrder),
    /// Make keys for TLS, or replace some, in the cluster's Secret as it was seen.
    Keyring {
        /// The Secret.
        target: Target,
        /// What is to be done.
        order: Box<keyring::Order>,
    },
    /// Give the cluster's Secret to a new cluster.
    Succession(Succession),
    /// Create an object that is not there.
    Create(Object),
    /// Merge patch of an object of ours that differs, guarded by its own UID and resourceVersion.
    Apply(Object),
    /// Merge patch of metadata or one field, guarded by UID and resourceVersion.
    Patch {
        /// The object.
        target: Target,
        /// The merge patch, without the guards.
        patch: Value,
    },
    /// Other requests and limits for the engine of a pod that runs, guarded by its UID.
    Resize {
        /// The pod.
        target: Target,
        /// The container's `resources`.
        resources: Value,
    },
    /// Delete, after a fresh read that still shows this UID.
    Delete {
        /// The object.
        target: Target,
        /// Why, for the log.
        why: &'static str,
    },
}

/// A cluster's Secret is copied; then it gets the identity and the keys of a new cluster, and keeps its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Succession {
    /// Name of the Secret.
    pub name: String,
    /// Name of the copy.
    pub copy: String,
    /// Name of the staging Database's Secret, which has the new cluster's keys.
    pub staged: String,
    /// UID of the cluster whose Secret it must be.
    pub old: String,
    /// UID of the new one.
    pub new: String,
}

/// An existing object that a write is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Kind.
    pub kind: build::Kind,
    /// Name.
    pub name: String,
    /// UID as observed.
    pub uid: String,
    /// resourceVersion as observed.
    pub resource_version: String,
}

impl Target {
    /// The target for an observed object.
    pub fn of<K: kube::Resource>(kind: build::Kind, object: &K) -> Self {
        let meta = object.meta();
        Self {
            kind,
            name: meta.name.clone().unwrap_or_default(),
            uid: meta.uid.clone().unwrap_or_default(),
            resource_version: meta.resource_version.clone().unwrap_or_default(),
        }
    }
}

/// An operation on a member; number and epoch are filled in when it is sent.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The member that is asked.
    pub member: String,
    /// The request.
    pub request: OperationRequest,
}

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// CamelCase, stable.
    pub reason: Reason,
    /// For people.
    pub message: String,
}
