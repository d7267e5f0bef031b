//! The actions of one reconcile, as data: queries, status updates, API writes and agent requests.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, PendingPlan, RotationStatus, TlsStatus};
use backlot_standard::operation::OperationRequest;
use backlot_standard::view::ClusterView;
use jiff::Timestamp;
use serde_json::Value;

pub use crate::model::reason::{Activity, ActivityKind, stuck, working};
use crate::model::snapshot::{Question, Snapshot};
use crate::planning::build::{self, Object, SecretRequest};
use crate::records::keyring;

/// The actions of one reconcile. They are executed in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Queries to run first. If there are any, planning is repeated with their results.
    pub questions: Vec<Question>,
    /// The new status of each group. It is written before any of the actions below.
    pub groups: Vec<GroupStatus>,
    /// Current activities for status. The first is shown to users.
    pub activities: Vec<Activity>,
    /// The plan that is waiting for user action, for status.
    pub pending_plan: Option<PendingPlan>,
    /// TLS progress for status; `None` if TLS was not evaluated.
    pub tls: Option<TlsStatus>,
    /// Progress of `spec.rotation`, for status.
    pub rotation: Option<RotationStatus>,
    /// When to reconcile again even if nothing changes.
    pub due: Option<Timestamp>,
    /// Kubernetes events to emit once.
    pub events: Vec<Event>,
    /// Writes to the Kubernetes API, in order.
    pub writes: Vec<Write>,
    /// The configuration to send to the members' agents. Its generation is assigned later.
    pub view: Option<ClusterView>,
    /// Operations on members.
    pub operations: Vec<Operation>,
}

impl Plan {
    /// Appends a plan for keys or passwords. Member activities stay first, because a rotation is
    /// often waiting for them.
    pub(crate) fn append(&mut self, more: Self) {
        self.tls = more.tls.or(self.tls.take());
        self.rotation = more.rotation.or(self.rotation.take());
        self.due = self.due.into_iter().chain(more.due).min();
        self.activities.extend(more.activities);
        // A second write that is guarded by the same resourceVersion of the Secret would fail.
        let is_of_secret = |write: &Write| match write {
            Write::Patch { target, .. } => target.kind == build::Kind::Secret,
            other => matches!(other, Write::ClusterSecret(_) | Write::Keyring { .. }),
        };
        if !self.writes.iter().any(is_of_secret) {
            self.writes.extend(more.writes);
            self.events.extend(more.events);
        }
    }

    /// Returns a plan that preserves the status of all groups and has no actions.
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
    /// Create the cluster Secret or add entries to it. The operator generates keys and passwords
    /// when it applies the write.
    ClusterSecret(SecretRequest),
    /// Generate or replace TLS keys in the observed version of the cluster Secret.
    Keyring {
        /// The Secret.
        target: Target,
        /// The keyring update.
        order: Box<keyring::KeyringUpdate>,
    },
    /// Transfer the cluster Secret to a new cluster.
    Succession(Succession),
    /// Create a missing object.
    Create(Object),
    /// Updates a managed object with a JSON merge patch. Fails if the object's UID or
    /// resourceVersion has changed.
    Apply(Object),
    /// Applies a JSON merge patch to an object's metadata or to one other field. Fails if the
    /// object's UID or resourceVersion has changed.
    Patch {
        /// The object.
        target: Target,
        /// The merge patch, without the UID and resourceVersion preconditions.
        patch: Value,
    },
    /// Resize the engine container of a running pod in place, guarded by the pod's UID.
    Resize {
        /// The pod.
        target: Target,
        /// The container's `resources`.
        resources: Value,
    },
    /// Deletes an object, after reading it again to confirm that its UID has not changed.
    Delete {
        /// The object.
        target: Target,
        /// Reason for the deletion, for the log.
        why: &'static str,
    },
}

/// Transfers the cluster Secret during an in-place restore. The Secret is copied first. It then
/// receives the new cluster's identity and keys, and keeps its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Succession {
    /// Name of the Secret.
    pub name: String,
    /// Name of the Secret that preserves the old cluster's entries.
    pub copy: String,
    /// Name of the staging Database's Secret, which has the new cluster's keys.
    pub staged: String,
    /// UID of the cluster that the Secret must currently belong to.
    pub old: String,
    /// UID of the new cluster.
    pub new: String,
}

/// The existing object that a write applies to.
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
    /// Identifies an observed object as the target of a write.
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

/// An operation on a member. The configuration generation and the operator's leadership epoch are
/// filled in when it is sent.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The member that receives the request.
    pub member: String,
    /// The request.
    pub request: OperationRequest,
}

/// A Kubernetes event to emit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Stable CamelCase reason.
    pub reason: Reason,
    /// Human-readable message.
    pub message: String,
}
