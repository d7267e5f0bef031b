//! What a person tells a DatabaseRollout, on the command line or on the page.

use backlot_api::DatabaseRollout;
use backlot_api::Reason;
use backlot_api::rollout::DatabaseRolloutSpec;
use serde::Deserialize;
use serde_json::{Value, json};

/// An order; each is an edit of the DatabaseRollout's spec.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "order", rename_all = "camelCase")]
pub enum Order {
    /// Edit no further spec.
    Pause,
    /// Go on after a pause.
    Resume,
    /// Let the others follow the canaries.
    Promote,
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
    /// Why it would not do what the person means.
    pub fn objection(&self, rollout: &DatabaseRollout) -> Option<String> {
        let Self::Skip { place } = self else {
            return None;
        };
        let status = rollout.status.as_ref()?;
        let only_this = DatabaseRolloutSpec {
            skip: vec![place.clone()],
            ..rollout.spec.clone()
        };
        // The Databases of a site are unknown until it is reachable, or if it has too many.
        let is_awaited = status.pending_sites.contains(place)
            || status
                .conditions
                .iter()
                .any(|it| it.reason == Reason::InvalidRollout);
        let is_known = is_awaited || status.targets.iter().any(|it| only_this.skips(&it.address));
        (!is_known).then(|| format!("this DatabaseRollout has no Database in {place}; use SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME. To skip it beforehand, edit spec.skip"))
    }

    /// As a merge patch of this DatabaseRollout.
    pub fn patch(&self, rollout: &DatabaseRollout) -> Value {
        let spec = &rollout.spec;
        match self {
            Self::Pause => json!({"spec": {"paused": true}}),
            Self::Resume => json!({"spec": {"paused": false}}),
            Self::Promote => json!({"spec": {"canaries": {"pauseAfter": false}}}),
            Self::Retry => {
                let state = json!([rollout.metadata.generation, spec.retry_request_id]);
                json!({"spec": {"retryRequestId": crate::model::gates::hash(&state)}})
            }
            Self::Rollback => json!({"spec": {"rollback": true, "paused": false}}),
            // The list is written whole, and must not lose what somebody else adds meanwhile.
            Self::Skip { place } => json!({
                "metadata": {"resourceVersion": rollout.metadata.resource_version},
                "spec": {"skip": spec.skip.iter().chain([place]).collect::<Vec<_>>()},
            }),
        }
    }
}
