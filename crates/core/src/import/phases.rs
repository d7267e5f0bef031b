//! The transitions between the phases of an import.

use backlot_api::import::ImportPhase::{
    AwaitingCutover, AwaitingWriteStop, Cancelled, Cancelling, CleaningUp, Comparing, Completed,
    Copying, Finalizing, Opening, Preflight,
};
use backlot_api::import::{CutoverRequest, CutoverState, ImportFrom};
use backlot_standard::import::{ImportOutput, ImportReport, StepOutcome};
use jiff::{SignedDuration, Timestamp};

use crate::records::import_record::ImportRecord;

/// How long a cutover whose writes are stopped tolerates that no member runs it.
const MEMBER_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);

#[derive(Clone, Default)]
pub(super) struct Inputs<'a> {
    /// `None` if `spec.importFrom` was removed or the Database is being deleted.
    pub wanted: Option<&'a ImportFrom>,
    /// The report for the current phase.
    pub report: Option<&'a ImportReport>,
    pub request: Option<&'a CutoverRequest>,
    pub have_members_joined: bool,
    pub skips_cleanup: bool,
    pub now: Timestamp,
}

impl Inputs<'_> {
    /// The output of the current step, if it has succeeded.
    fn output(&self) -> Option<&ImportOutput> {
        self.report
            .filter(|it| it.outcome == StepOutcome::Done)
            .map(|it| &it.output)
    }
}

/// Makes at most one transition.
pub(super) fn advance(record: &mut ImportRecord, inputs: &Inputs<'_>) {
    let before = record.phase;
    let is_wanted = inputs.wanted.is_some_and(|it| {
        // Applying the original manifest again can lower the number.
        it.attempt <= record.attempt && it.mode.unwrap_or_default() == record.mode
    });
    match before {
        CleaningUp | Cancelling if inputs.skips_cleanup || inputs.output().is_some() => {
            record.end();
        }
        CleaningUp | Cancelling | Completed | Cancelled => {}
        // Only a refusal proves that the member has not opened the data.
        Opening => match inputs.report.map(|it| &it.outcome) {
            Some(StepOutcome::Done) => record.phase = CleaningUp,
            Some(StepOutcome::Refused(why)) => abort(record, why),
            Some(StepOutcome::Failed(_)) if inputs.wanted.is_none() => record.phase = Cancelling,
            _ => {}
        },
        _ if !is_wanted && record.manual_cleanup.is_none() => record.end(),
        _ if !is_wanted => record.phase = Cancelling,
        Preflight => start_copy(record, inputs),
        Copying if inputs.output().is_some_and(|it| it.copied) => record.phase = AwaitingCutover,
        Copying => {}
        AwaitingCutover | Comparing | AwaitingWriteStop | Finalizing => cut_over(record, inputs),
    }
    // A request must not wait for a later copy: by then, writes will have resumed.
    if matches!(record.phase, Preflight | Copying | Cancelling | Cancelled)
        && let Some(request) = pending(record, inputs)
    {
        record.cutover = Some(CutoverState {
            operation_uid: request.operation_uid.clone(),
            failure: Some("the import was cancelled or has started again".to_owned()),
        });
    }
    if record.phase != before {
        (record.since, record.unattended_since) = (inputs.now, None);
    }
}

fn start_copy(record: &mut ImportRecord, inputs: &Inputs<'_>) {
    let may_start =
        inputs.have_members_joined && inputs.wanted.is_some_and(|it| !it.preflight_only);
    if let Some(output) = inputs
        .output()
        .filter(|it| may_start && it.blockers.is_empty())
    {
        record.warnings.clone_from(&output.warnings);
        record.manual_cleanup.clone_from(&output.manual_cleanup);
        record.phase = Copying;
    }
}

/// The requested cutover, unless it has failed.
fn pending<'a>(record: &ImportRecord, inputs: &Inputs<'a>) -> Option<&'a CutoverRequest> {
    let failed = record.cutover.as_ref().filter(|it| it.failure.is_some());
    inputs
        .request
        .filter(|request| failed.is_none_or(|it| it.operation_uid != request.operation_uid))
}

fn cut_over(record: &mut ImportRecord, inputs: &Inputs<'_>) {
    let Some(request) = pending(record, inputs) else {
        if record.phase != AwaitingCutover {
            abort(record, "its request was withdrawn or lost");
        } else if inputs.output().is_some_and(|it| !it.copied) {
            record.phase = Copying;
        }
        return;
    };
    let state = CutoverState {
        operation_uid: request.operation_uid.clone(),
        failure: None,
    };
    let is_new = record.cutover.replace(state.clone()) != Some(state);
    if let Some(why) = &request.abort_message {
        return abort(record, why);
    }
    // Each phase begins without a report. Recording that would add writes to the downtime.
    let is_unattended = inputs.report.is_none()
        && request.writes_stopped
        && inputs.now.duration_since(record.since) > MEMBER_TIMEOUT / 6;
    record.unattended_since = is_unattended.then(|| record.unattended_since.unwrap_or(inputs.now));
    match (record.phase, inputs.report.map(|it| &it.outcome)) {
        _ if is_new => record.phase = Comparing,
        (Comparing | Finalizing, Some(StepOutcome::Failed(why)))
        | (_, Some(StepOutcome::Refused(why))) => abort(record, why),
        (Comparing, Some(StepOutcome::Done)) | (AwaitingWriteStop, _) if request.writes_stopped => {
            record.phase = Finalizing;
        }
        (Comparing, Some(StepOutcome::Done)) => record.phase = AwaitingWriteStop,
        (Finalizing, Some(StepOutcome::Done)) => record.phase = Opening,
        _ if record
            .unattended_since
            .is_some_and(|it| inputs.now.duration_since(it) > MEMBER_TIMEOUT) =>
        {
            abort(record, "no member is available to run the cutover");
        }
        _ => {}
    }
}

fn abort(record: &mut ImportRecord, why: &str) {
    record.phase = AwaitingCutover;
    if let Some(cutover) = &mut record.cutover {
        cutover.failure = Some(why.to_owned());
    }
}
