//! The actions of one reconcile, as data: queries, status updates, API writes and agent requests.

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, PendingPlan, RotationStatus, TlsStatus};
use backlot_api::protection::InPlace;
use backlot_api::upgrade::BlueGreen;
use backlot_standard::operation::OperationRequest;
use backlot_standard::view::ClusterView;
use jiff::Timestamp;
use serde_json::Value;

pub use crate::model::reason::{Activity, ActivityKind, stuck, working};
use crate::model::snapshot::{Question, Snapshot};
use crate::model::sources::Source;
use crate::planning::build::{self, Object, SecretRequest};
use crate::planning::desired::FileEntry;
use crate::records::import_record::ImportRecord;
use crate::records::keyring;

/// The actions of one reconcile. They are executed in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Read-only queries to members or Kubernetes that must run first. If there are any, planning
    /// is repeated with their results.
    pub questions: Vec<Question>,
    /// The new status of each replication group. It is written before the plan's other writes and
    /// member requests.
    pub groups: Vec<GroupStatus>,
    /// The work in progress and the problems to report in the status. The first entry is shown to
    /// users.
    pub activities: Vec<Activity>,
    /// Describes an EndpointSlice of another owner that names one of the Database's Services.
    pub foreign_endpoints: Option<String>,
    /// The change that is waiting for user action, to report in `status.pendingPlan`.
    pub pending_plan: Option<PendingPlan>,
    /// The TLS state to report in the Database's status; `None` if TLS was not evaluated.
    pub tls: Option<TlsStatus>,
    /// Progress of the credential rotation, to report in the Database's status.
    pub rotation: Option<RotationStatus>,
    /// How the state of a blue/green upgrade changes.
    pub blue_green: Option<BlueGreenUpdate>,
    /// When to reconcile again even if nothing changes.
    pub due: Option<Timestamp>,
    /// Kubernetes events to emit once.
    pub events: Vec<Event>,
    /// Writes to the Kubernetes API, in order.
    pub writes: Vec<Write>,
    /// The configuration to send to the members' agents. Its generation is assigned later.
    pub view: Option<ClusterView>,
    /// Requests, such as `join` or a restart, to send to the members' agents.
    pub operations: Vec<Operation>,
}

impl Plan {
    /// Appends the actions of a key or password update to this plan. Status messages about members
    /// stay first, because a rotation is often waiting for those members.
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

    /// Requests another reconcile no later than `time`.
    pub(crate) fn requeue_at(&mut self, time: Timestamp) {
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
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

/// A change to `status.blueGreen`.
#[derive(Clone, Debug, PartialEq)]
pub enum BlueGreenUpdate {
    /// The upgrade continues with this state.
    Continue(Box<BlueGreen>),
    /// The new members replace the old ones.
    Switch(Box<InPlace>),
    /// The upgrade is no longer requested.
    Cancel,
}

/// A write to the Kubernetes API.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Create the cluster Secret or add entries to it. The operator generates keys and passwords
    /// when it applies the write.
    ClusterSecret(SecretRequest),
    /// Generate or replace TLS keys in the observed version of the cluster Secret.
    Keyring {
        /// The cluster Secret to update.
        target: Target,
        /// The certificate renewal or CA rotation step to apply.
        order: Box<keyring::KeyringUpdate>,
    },
    /// Replace the identity and keys in the cluster Secret with those of the restored cluster, at
    /// the end of an in-place restore.
    Succession(Succession),
    /// Create a Secret with copies of the user's files. The operator reads their contents when it
    /// applies the write.
    Files {
        /// The Secret, without data.
        secret: Object,
        /// The files to copy.
        entries: Vec<FileEntry>,
    },
    /// Store the record of an import in the cluster Secret, with the connection details that the
    /// operator reads from the user's Secret when it applies the write.
    ImportSecret {
        /// The cluster Secret to update.
        target: Target,
        /// The user's Secret.
        source: Source,
        /// The record, with its previous connection details.
        record: Box<ImportRecord>,
    },
    /// Create a missing object.
    Create(Object),
    /// Updates a managed object with a JSON merge patch. Fails if the object's UID or
    /// resourceVersion has changed.
    Apply(Object),
    /// Applies a JSON merge patch to an object's metadata or to one other field. Fails if the
    /// object's UID or resourceVersion has changed.
    Patch {
        /// The object to patch.
        target: Target,
        /// The merge patch, without the UID and resourceVersion preconditions.
        patch: Value,
    },
    /// Resize the engine container of a running pod in place, guarded by the pod's UID.
    Resize {
        /// The pod to resize.
        target: Target,
        /// The container's `resources`.
        resources: Value,
    },
    /// Deletes an object, after reading it again to confirm that its UID has not changed.
    Delete {
        /// The object to delete.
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
    /// Name of the Secret with the restored cluster's keys. It belongs to the temporary Database of
    /// the in-place restore.
    pub staged: String,
    /// UID of the database cluster that the in-place restore replaces. The Secret must still belong
    /// to it.
    pub old: String,
    /// UID of the restored database cluster that takes over the Secret.
    pub new: String,
}

/// The existing object that a write applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Kind of the Kubernetes object.
    pub kind: build::Kind,
    /// Name of the Kubernetes object.
    pub name: String,
    /// UID of the object when the operator read it.
    pub uid: String,
    /// The object's `resourceVersion` when the operator read it.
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

/// A request to send to a member's agent. The sender fills in the generation of the agents'
/// configuration and the counter of leader elections among the operator's replicas.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The member that receives the request.
    pub member: String,
    /// The request to send to the member's agent.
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
