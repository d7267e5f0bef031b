//! When edits of a Database are carried out, and what waits for a person.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When edits are carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangePolicy {
    /// Manual: every plan waits until the annotation backlot.dev/approved has its hash. Automatic, also when absent: only
    /// one with a point of no return or smaller volumes does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<Approval>,
    /// When members may be restarted or moved for an edit; always when absent. Healing does not wait for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// A point of no return waits for a backup that is not older than this, e.g. "1h".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub backup_max_age: Option<String>,
}

impl ChangePolicy {
    pub(crate) fn is_absent(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether plans wait for a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Approval {
    /// Only those that cannot be taken back.
    Automatic,
    /// All.
    Manual,
}

/// A maintenance window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Window {
    /// When it opens, as for cron, in UTC: "0 2 * * SUN".
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,
    /// How long it stays open, e.g. "4h".
    #[schemars(length(min = 1, max = 32))]
    pub duration: String,
}

/// A plan that waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HeldPlan {
    /// What the annotation backlot.dev/approved must say.
    pub hash: String,
    /// What it changes.
    pub changes: Vec<String>,
    /// When it cannot be taken back any more, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point_of_no_return: Option<String>,
}
