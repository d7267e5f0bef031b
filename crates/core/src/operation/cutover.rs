//! Requests the cutover of an import from the Database's controller, and reports its result.
//!
//! Invariant: a requested cutover fails only after that controller has aborted it. A user who sees
//! the failure can therefore resume writes at the source.

use backlot_api::Reason;
use backlot_api::database::DatabaseStatus;
use backlot_api::import::{CutoverRequest, ImportPhase};
use backlot_api::operation::DatabaseOperation;
use backlot_api::reason::has_reason;
use kube::ResourceExt as _;

use crate::model::conditions::Conditions as _;
use crate::model::operation_status::OperationProgress::{self, Complete, Refused, Waits};

/// Whether the request may have been written. The cached Database may not show it yet.
pub(super) fn has_begun(operation: &DatabaseOperation) -> bool {
    operation
        .find_condition("Complete")
        .is_some_and(|it| has_reason(it, &[Reason::CuttingOver, Reason::AwaitingWriteStop]))
}

fn is_requested(status: &DatabaseStatus, operation: &DatabaseOperation) -> bool {
    let request = status
        .import
        .as_ref()
        .and_then(|it| it.requested_cutover.as_ref());
    request.is_some_and(|it| Some(&it.operation_uid) == operation.metadata.uid.as_ref())
}

/// Writes the request into `order`, the Database's next status. `abort_message` is set if the
/// operation was cancelled or has passed its deadline.
pub(super) fn cut_over(
    operation: &DatabaseOperation,
    abort_message: Option<String>,
    order: &mut DatabaseStatus,
) -> OperationProgress {
    let (is_requested, name) = (
        is_requested(order, operation),
        &operation.spec.database_name,
    );
    let refused = |why| Refused(Reason::CutoverRefused, format!("spec.cutover: {why}"));
    let Some(import) = &mut order.import else {
        return refused(format!("Database {name} has no import"));
    };
    let operation_uid = operation.uid().unwrap_or_default();
    let state = import
        .cutover
        .as_ref()
        .filter(|it| it.operation_uid == operation_uid);
    if let Some(why) = state.and_then(|it| it.failure.as_ref()) {
        let message =
            format!("the cutover was aborted, and applications can use the source: {why}");
        return Refused(Reason::CutoverAborted, message);
    }
    if import.phase.is_open() && state.is_some() {
        return Complete(format!(
            "Database {name} is open to clients. Connect them with Secret {name}-binding. Later \
             writes to the source are neither prevented nor copied"
        ));
    }
    let has_ended = import.phase.is_open() || import.phase == ImportPhase::Cancelled;
    if has_ended || !is_requested && !import.phase.accepts_cutover() {
        return refused(format!(
            "the import is in the phase {:?} instead of AwaitingCutover: {}",
            import.phase, import.message
        ));
    }
    let progress = match (state, import.phase) {
        (None, _) => Waits(Reason::CuttingOver, "the cutover is starting".to_owned()),
        (_, ImportPhase::AwaitingWriteStop) => {
            Waits(Reason::AwaitingWriteStop, import.message.clone())
        }
        _ => Waits(Reason::CuttingOver, import.message.clone()),
    };
    import.requested_cutover = Some(CutoverRequest {
        operation_uid,
        writes_stopped: operation
            .spec
            .cutover
            .as_ref()
            .is_some_and(|it| it.writes_stopped),
        abort_message,
    });
    progress
}
