//! `spec.failover` of a Database.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Failure detection timeouts. Changes apply without a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Failover {
    /// Seconds for which a leader accepts writes without reaching a majority. Defaults to 2. A
    /// longer lease tolerates longer network and node pauses, but delays failover after a node
    /// loss. Only valid for engines whose leader Backlot elects.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 60))]
    pub lease_seconds: Option<u32>,
    /// Seconds for which a volume may hang, or an engine may report that it cannot serve, before
    /// other members take over. Defaults to 30.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86400))]
    pub hang_timeout_seconds: Option<u32>,
}

impl Failover {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the configured or default duration of the leader's lease, in milliseconds.
    pub fn lease_milliseconds(&self) -> u64 {
        u64::from(self.lease_seconds.unwrap_or(2)) * 1000
    }
}
