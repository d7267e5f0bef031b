//! One-time operations that the operator requests from an agent (SPEC.md, appendix A).
//!
//! The agent journals each operation's ID and outcome on the volume. An operation that is retried
//! after a lost response therefore succeeds at most once, and its outcome can be read again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::request::CallReason;
use crate::result::{Exit, VerbResult};
use crate::verb::Verb;

/// The request body of `POST /v1/operations`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationRequest {
    /// Idempotency key: at most 200 characters of `[A-Za-z0-9._/-]`. The same ID always identifies
    /// the same action.
    pub id: String,
    /// Epoch of the operator's leadership. The agent returns HTTP 409 if it has seen a newer epoch.
    pub operator_epoch: u64,
    /// Generation of the configuration (cluster view) on which the operator based the request. The
    /// agent returns HTTP 409 if its own view is older, so that the verb never sees an outdated
    /// member list.
    pub view_generation: u64,
    /// The action to perform.
    pub act: OperationAction,
    /// The reason for the operation.
    pub reason: CallReason,
    /// ID of the target member, if it is not the member that receives the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// ID of a healthy member through which the verb can reach the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// The verb's parameters.
    #[serde(default)]
    pub params: Map<String, Value>,
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", tag = "kind", content = "verb")]
pub enum OperationAction {
    /// Runs a verb of the image. `found` also runs the other bootstrap steps: `prepare`, `render`,
    /// the engine start and `promote`.
    Verb(Verb),
    /// Stops the engine gracefully and starts it again with freshly rendered files.
    Restart,
    /// Stops the engine gracefully and keeps it stopped.
    Stop,
}

/// The response body of `POST /v1/operations` and `GET /v1/operations/{id}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationReport {
    /// ID of the operation.
    pub id: String,
    /// The state of the operation.
    pub state: OperationState,
    /// Number of times that the verb was called.
    pub attempts: u32,
    /// Exit status of the last call, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<Exit>,
    /// Result of the last call.
    #[serde(default)]
    pub result: VerbResult,
    /// The data moved so far, if the verb reports `progress.remainingBytes`. Since 0.13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throughput: Option<Throughput>,
}

/// The amount of data that long-running work has moved, as measured by the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Throughput {
    /// Bytes moved so far.
    pub done_bytes: u64,
    /// Estimated number of bytes to move. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// Average rate.
    pub bytes_per_second: u64,
}

/// The state of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OperationState {
    /// The verb is running, or the agent will call it again because it asked for a retry.
    Running,
    /// The operation succeeded, and the target state was verified.
    Done,
    /// The operation failed. Another request with the same ID starts a new attempt.
    Failed,
}
