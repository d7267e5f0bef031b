//! Progress of a backup, a restore or an import.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Estimated progress of a data transfer or comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// Uncompressed size of the completed work, in bytes.
    pub done_bytes: u64,
    /// Estimated size of all the work, in bytes. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// Average rate. Absent until progress has been measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// Time left at the average rate. Absent if the rate or the total is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
}
