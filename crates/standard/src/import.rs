//! Importing the data of a server that Backlot does not manage (SPEC.md §5.14, ADR 63).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The directory below `$DB_SECRETS` with the source's [`FILES`].
pub const DIRECTORY: &str = "import";
/// The source's password, and its CA bundle if it has one.
pub const FILES: [&str; 2] = ["password", "ca.crt"];

/// How an image imports the data of another server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportSupport {
    /// The supported modes. The first is the default.
    pub modes: Vec<ImportMode>,
    /// The unit of the replication lag of a live import, such as `bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_unit: Option<String>,
    /// Further keys of the source's Secret that the verb receives. They must not be confidential.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// The settings that a Database with this image needs as the source of a live import.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub source_config: BTreeMap<String, String>,
    /// The live settings that a blue/green upgrade applies to the old members until it ends. They
    /// must not let the binding's user read more than it already can.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blue_green_config: BTreeMap<String, String>,
    /// The live setting that disconnects all clients except those at its comma-separated IP
    /// addresses. Blue/green upgrades require it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence_setting: Option<String>,
}

/// When the data is copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImportMode {
    /// While the source accepts writes. Later changes are replicated until the cutover.
    #[default]
    Live,
    /// During the cutover, after the source's writes have stopped.
    Offline,
}

/// The work that a call of the verb `import` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImportStep {
    /// Finds blockers and omissions without changing the source.
    Check,
    /// Starts or resumes the copy and the replication, and reports their state.
    Sync,
    /// Compares the data while the source may still accept writes.
    Compare,
    /// Copies the remainder after the source's writes have stopped.
    Finalize,
    /// Stops replication and makes the data available to clients.
    Open,
    /// Removes what the import has created at the source.
    Cleanup,
}

/// The address and login of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Connection {
    /// One DNS name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The user. Empty if the source needs none.
    pub username: String,
    /// The database to import. Empty if the engine has only one.
    pub database: String,
    /// `disable`, `require`, `verify-ca` or `verify-full`.
    pub ssl_mode: String,
    /// The values of [`ImportSupport::options`] that are set.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// The import step that the operator requests. The fields are the parameters of the verb.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportView {
    /// Identifies the import with 12 hexadecimal digits. A new attempt has a new ID.
    pub id: String,
    /// Changes whenever the step has to run again, and ties a report to this request.
    pub revision: String,
    /// The step to run.
    pub step: ImportStep,
    /// Whether the mode is [`ImportMode::Live`].
    pub live: bool,
    /// Identifies the cutover that the step belongs to. Empty outside a cutover.
    pub cutover: String,
    /// The names, `*suffix` patterns and CIDR blocks of the other servers that may be contacted.
    #[serde(default)]
    pub allowed_hosts: Vec<String>,
    /// Whether the source is discarded after the cutover, so that nothing may be omitted.
    #[serde(default)]
    pub replaces_source: bool,
    /// The server to import from.
    #[serde(flatten)]
    pub source: Connection,
}

/// The output of the verb `import`, and the content of its progress file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImportOutput {
    /// The current work.
    pub message: Option<String>,
    /// From `check`: what prevents the import, each with its remedy.
    pub blockers: Vec<String>,
    /// From `check`: what the import omits, and how it affects the source.
    pub warnings: Vec<String>,
    /// From `check`: commands that remove what the import will create at the source. Absent if it
    /// creates nothing.
    pub manual_cleanup: Option<String>,
    /// From `sync`: whether a cutover can begin.
    pub copied: bool,
    /// The completed part of `totalBytes`.
    pub done_bytes: u64,
    /// The estimated size of the current work. 0 if it is unknown.
    pub total_bytes: u64,
    /// From `sync`: the replication lag, in the manifest's `import.lagUnit`.
    pub lag: Option<u64>,
}

/// How the latest call of an import step ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepOutcome {
    /// The call has not ended.
    Running,
    /// The call succeeded.
    Done,
    /// The call exited with 22 and this message.
    Refused(String),
    /// The call failed with this message, and its effects are unknown.
    Failed(String),
}

impl StepOutcome {
    /// The message of a call that did not succeed.
    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Running | Self::Done => None,
            Self::Refused(message) | Self::Failed(message) => Some(message),
        }
    }
}

/// The state of an import step, as reported by the member that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportReport {
    /// The [`ImportView::revision`] that this report answers.
    pub revision: String,
    /// How the latest call ended.
    pub outcome: StepOutcome,
    /// The latest output or progress.
    pub output: ImportOutput,
    /// The average rate of the current work.
    pub bytes_per_second: Option<u64>,
}
