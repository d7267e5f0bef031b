//! Collects the image's warnings from all members. Invariant: no member can make the status large.

use backlot_api::database::Warning;

use crate::model::reason::truncate;
use crate::model::snapshot::{Observed, Snapshot};

const MAX_WARNINGS: usize = 32;

/// Collects the warnings that the members report. For an unreachable member, its last reported
/// warnings are kept.
pub(super) fn collect(snapshot: &Snapshot) -> Vec<Warning> {
    let mut warnings: Vec<Warning> = vec![];
    for (member, agent) in &snapshot.agents {
        let reported: Vec<Warning> = match (agent, &snapshot.database.status) {
            (Observed::Known(status), _) => status.warnings.iter().map(Warning::from).collect(),
            (Observed::Unknown(_), Some(previous)) => previous.warnings.clone(),
            (Observed::Unknown(_), None) | (Observed::Absent, _) => continue,
        };
        warnings.extend(reported.into_iter().filter(|it| it.member == *member));
    }
    // Plans depend on the risks, so the limit drops other warnings first.
    warnings.sort_by_key(|it| it.applies_to.is_none());
    let shortened = warnings.into_iter().map(|it| Warning {
        verb: truncate(&it.verb),
        message: truncate(&it.message),
        ..it
    });
    shortened.take(MAX_WARNINGS).collect()
}
