//! Commands that control a DatabaseRollout from the CLI or the console.

use backlot_api::DatabaseRollout;
use backlot_api::Reason;
use backlot_api::rollout::DatabaseRolloutSpec;
use serde::Deserialize;
use serde_json::{Value, json};

/// A user command. Each command is applied as a patch to the DatabaseRollout's spec.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "order", rename_all = "camelCase")]
pub enum RolloutCommand {
    /// Stops updating further Databases.
    Pause,
    /// Resumes a paused rollout.
    Resume,
    /// Continues with the remaining Databases after the first (canary) Databases were updated.
    Promote,
    /// Retries the Databases that failed or were refused.
    Retry,
    /// Restores the previous values of the updated Databases.
    Rollback,
    /// Excludes a site, a namespace or a Database from the rollout.
    Skip {
        /// `SITE`, `SITE/NAMESPACE` or `SITE/NAMESPACE/NAME`.
        place: String,
    },
}

impl RolloutCommand {
    /// Returns an error message if the command would skip something that the rollout does not
    /// contain.
    pub fn validation_error(&self, rollout: &DatabaseRollout) -> Option<String> {
        let Self::Skip { place } = self else {
            return None;
        };
        let status = rollout.status.as_ref()?;
        let only_this = DatabaseRolloutSpec {
            skip: vec![place.clone()],
            ..rollout.spec.clone()
        };
        // The Databases of a site are unknown until it is reachable, or if it has too many.
        let is_pending = status.pending_sites.contains(place)
            || status
                .conditions
                .iter()
                .any(|it| it.reason == Reason::InvalidRollout);
        let is_known = is_pending || status.targets.iter().any(|it| only_this.skips(&it.address));
        (!is_known).then(|| {
            format!(
                "this DatabaseRollout has no Database in {place}; use SITE, SITE/NAMESPACE or \
             SITE/NAMESPACE/NAME. To skip a Database that the rollout has not selected yet, \
             edit spec.skip"
            )
        })
    }

    /// Returns the merge patch that applies the command to `rollout`.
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
            // A merge patch replaces the whole list. The resource version prevents the loss of
            // entries that are added concurrently.
            Self::Skip { place } => json!({
                "metadata": {"resourceVersion": rollout.metadata.resource_version},
                "spec": {"skip": spec.skip.iter().chain([place]).collect::<Vec<_>>()},
            }),
        }
    }
}
