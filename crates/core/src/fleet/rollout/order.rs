//! What a person tells a Rollout, on the command line or on the page.

use backlot_api::Rollout;
use serde::Deserialize;
use serde_json::{Value, json};

/// An order; each is an edit of the Rollout's spec.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "order", rename_all = "camelCase")]
pub enum Order {
    /// Edit no further spec.
    Pause,
    /// Go on after a pause, or after the canaries.
    Resume,
    /// Try those again that have failed or were refused.
    Retry,
    /// Give back what Databases had.
    Rollback,
    /// Leave something as it is.
    Skip {
        /// `SITE`, `SITE/NAMESPACE` or `SITE/NAMESPACE/NAME`.
        place: String,
    },
}

impl Order {
    /// As a merge patch of this Rollout.
    pub fn patch(&self, rollout: &Rollout) -> Value {
        let spec = &rollout.spec;
        match self {
            Self::Pause => json!({"spec": {"paused": true}}),
            Self::Resume if spec.paused => json!({"spec": {"paused": false}}),
            Self::Resume => json!({"spec": {"canaries": {"pauseAfter": false}}}),
            Self::Retry => json!({"spec": {"retry": spec.retry + 1}}),
            Self::Rollback => json!({"spec": {"rollback": true, "paused": false}}),
            // The list is written whole, and must not lose what somebody else adds meanwhile.
            Self::Skip { place } => json!({
                "metadata": {"resourceVersion": rollout.metadata.resource_version},
                "spec": {"skip": spec.skip.iter().chain([place]).collect::<Vec<_>>()},
            }),
        }
    }
}
