//! The progress of a DatabaseOperation and the conditions that report it.

use backlot_api::{DatabaseOperation, DatabaseOperationStatus, Reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// The progress of a DatabaseOperation, with the message for its conditions.
pub(crate) enum OperationProgress {
    Complete(String),
    Waits(Reason, String),
    Refused(Reason, String),
}

use OperationProgress::{Complete, Refused, Waits};

/// Sets the conditions, and the completion time if the operation has ended.
pub(crate) fn update_status(
    status: &mut DatabaseOperationStatus,
    progress: OperationProgress,
    operation: &DatabaseOperation,
    now: &Time,
) {
    if !matches!(progress, Waits(..)) {
        status.completion_time.get_or_insert_with(|| now.clone());
    }
    status.conditions = conditions(progress, &status.conditions, operation, now);
}

fn conditions(
    progress: OperationProgress,
    before: &[Condition],
    operation: &DatabaseOperation,
    now: &Time,
) -> Vec<Condition> {
    let (complete, failed, reason, message) = match progress {
        Complete(message) => ("True", None, Reason::Complete, message),
        Waits(reason, message) => ("False", None, reason, message),
        Refused(reason, message) => ("False", Some("True"), reason, message),
    };
    let condition = |kind: &str, status: &str| {
        let mut before = before.iter();
        let same = before.find(|known| known.type_ == kind && known.status == status);
        Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_string(),
            message: message.clone(),
            observed_generation: operation.metadata.generation,
            last_transition_time: same
                .map_or_else(|| now.clone(), |it| it.last_transition_time.clone()),
        }
    };
    let failed = failed.map(|status| condition("Failed", status));
    let computed = [condition("Complete", complete)].into_iter().chain(failed);
    crate::model::conditions::carry_over(computed, before)
}
