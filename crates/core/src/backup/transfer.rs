//! The progress of a running backup or restore. The mover has no Kubernetes credentials, so it
//! sends its reports to a member, which includes the latest one in its status (ADR 71).

use backlot_api::progress::Progress;
use kube::ResourceExt as _;

use super::{Facts, Subject};
use crate::model::progress;

/// Age in seconds after which a report is ignored, for example because its attempt has failed.
const MAX_REPORT_AGE: i64 = 60;

/// The running mover's progress, and a description of it.
pub(super) struct Transfer {
    pub(super) progress: Progress,
    pub(super) message: String,
}

/// Returns the latest progress of the running mover, or `None` if it has sent no recent report.
///
/// `expected_bytes` is the total to assume if the mover knows none. `next_step` describes what
/// happens after all data has been copied.
pub(super) fn read_progress(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    expected_bytes: Option<u64>,
    next_step: &str,
) -> Option<Transfer> {
    let started = facts.mover?.creation_timestamp()?.0.as_second();
    let oldest = started.max(facts.now.as_second() - MAX_REPORT_AGE);
    let members = subject.snapshot.agents.values();
    let report = members
        .filter_map(|member| member.known()?.transfer)
        // Members keep the reports of earlier movers.
        .filter(|report| report.time > oldest)
        .max_by_key(|report| report.time)?;
    let total = if report.is_complete {
        Some(report.done_bytes)
    } else {
        report.total_bytes.or(expected_bytes)
    };
    let rate = Some(report.bytes_per_second).filter(|_| !report.is_complete);
    let progress = progress::estimate(report.done_bytes, total, rate);
    let mut message = format!("copied {}", progress::describe(&progress));
    if report.is_complete {
        message = format!("{message}; {next_step}");
    }
    Some(Transfer { progress, message })
}
