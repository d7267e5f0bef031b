//! The state of a Database's import (ADR 63). It is stored in the cluster Secret, so that it is
//! retained with the data.

mod source;

use backlot_api::import::{CutoverState, ImportMode, ImportPhase, ImportStatus};
use backlot_standard::import::{ImportStep, ImportView};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::model::snapshot::{Snapshot, entry};
use crate::model::{gates, names};
use source::Credentials;

/// The latest attempt to import into a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportRecord {
    pub(crate) id: String,
    pub(crate) namespace: String,
    pub(crate) attempt: u32,
    pub(crate) mode: ImportMode,
    pub(crate) phase: ImportPhase,
    pub(crate) since: Timestamp,
    /// Since when no member has reported on a cutover whose writes are stopped.
    pub(crate) unattended_since: Option<Timestamp>,
    /// A copy of the user's Secret, which is often deleted together with the Database.
    pub(crate) credentials: Option<Credentials>,
    /// Digest of the user's Secret and of the allow-list, when the Secret was last read.
    pub(crate) secret_digest: String,
    /// Why that content of the Secret is not used.
    pub(crate) secret_error: Option<String>,
    /// The further keys of the Secret that the image reads.
    #[serde(default)]
    pub(crate) option_keys: Vec<String>,
    /// The allow-list when the Secret was last read.
    #[serde(default)]
    pub(crate) allowed_hosts: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// Set from before the first change to the source until after its cleanup.
    pub(crate) manual_cleanup: Option<String>,
    pub(crate) cutover: Option<CutoverState>,
}

impl ImportRecord {
    /// Key of the record in the cluster Secret. An in-place restore keeps keys with this prefix.
    pub const ENTRY: &str = "secret.import.json";

    pub(crate) fn of(snapshot: &Snapshot) -> Option<Self> {
        let text = entry(snapshot.objects.secret.as_deref()?, Self::ENTRY)?;
        let mut record: Self = serde_json::from_slice(text).ok()?;
        // An outdated copy of the Secret must not lock out the clients.
        if !record.phase.is_open() && stored_status(snapshot).is_some_and(|it| it.phase.is_open()) {
            record.phase = ImportPhase::CleaningUp;
        }
        // A copy of the namespace must neither use nor remove the original's objects at the source.
        if Some(&record.namespace) != snapshot.database.namespace().as_ref() {
            record.end();
        }
        Some(record)
    }

    /// Moves to the last phase and forgets the source.
    pub(crate) fn end(&mut self) {
        self.phase = if self.phase.is_open() {
            ImportPhase::Completed
        } else {
            ImportPhase::Cancelled
        };
        (self.credentials, self.secret_error, self.manual_cleanup) = (None, None, None);
    }

    /// Returns the merge patch that stores this record in the cluster Secret.
    pub fn patch(&self) -> Value {
        json!({"data": {Self::ENTRY: BASE64.encode(json!(self).to_string())}})
    }

    /// The step that runs in the current phase, unless the import has ended.
    pub(crate) fn step(&self) -> Option<ImportStep> {
        use ImportPhase as Phase;
        Some(match self.phase {
            Phase::Preflight => ImportStep::Check,
            Phase::Copying | Phase::AwaitingCutover | Phase::AwaitingWriteStop => ImportStep::Sync,
            Phase::Comparing => ImportStep::Compare,
            Phase::Finalizing => ImportStep::Finalize,
            Phase::Opening => ImportStep::Open,
            Phase::CleaningUp | Phase::Cancelling => ImportStep::Cleanup,
            Phase::Completed | Phase::Cancelled => return None,
        })
    }

    /// The request for the agents.
    pub(crate) fn view(&self, snapshot: &Snapshot) -> Option<ImportView> {
        let step = self.step()?;
        let cutover = self.cutover.as_ref().filter(|it| it.failure.is_none());
        let cutover = cutover
            .map(|it| it.operation_uid.clone())
            .unwrap_or_default();
        // Any edit of the spec can resolve a blocker, so it repeats the check.
        let generation = snapshot
            .database
            .metadata
            .generation
            .filter(|_| step == ImportStep::Check);
        let credentials = self.credentials.as_ref()?;
        Some(ImportView {
            id: self.id.clone(),
            revision: gates::hash(&json!([
                self.id,
                step,
                cutover,
                generation,
                credentials.revision
            ])),
            step,
            live: self.mode == ImportMode::Live,
            cutover,
            source: credentials.connection.clone(),
            allowed_hosts: self.allowed_hosts.clone(),
            replaces_source: false,
        })
    }
}

/// The host through which an import reaches the Database `name` in its own namespace.
pub(crate) fn database_host(snapshot: &Snapshot, name: &str) -> String {
    let namespace = snapshot
        .database
        .metadata
        .namespace
        .as_deref()
        .unwrap_or_default();
    names::service_dns(
        &names::service(name),
        namespace,
        &snapshot.operator.cluster_domain,
    )
}

/// The Database's `status.import`, as last written.
pub(crate) fn stored_status(snapshot: &Snapshot) -> Option<&ImportStatus> {
    snapshot.database.status.as_ref()?.import.as_deref()
}

/// The phase of the import, or `None` if the Database has never had one.
pub(crate) fn phase(snapshot: &Snapshot) -> Option<ImportPhase> {
    let requested = snapshot.database.spec.import_from.as_ref();
    (ImportRecord::of(snapshot).map(|it| it.phase))
        .or(stored_status(snapshot).map(|it| it.phase))
        .or(requested.map(|_| ImportPhase::Preflight))
}

/// Whether the Database has an import that has not completed.
pub(crate) fn is_unfinished(snapshot: &Snapshot) -> bool {
    phase(snapshot).is_some_and(|it| it != ImportPhase::Completed)
}
