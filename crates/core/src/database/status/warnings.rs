//! Collects the image's warnings from all members. Invariant: no member can make the status large.

use backlot_api::database::Warning;

use crate::model::reason::truncate;
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::latest_warnings;

const MAX_WARNINGS: usize = 32;

/// Collects the warnings that the members report. For an unreachable member, its last reported
/// warnings are kept.
pub(super) fn collect(snapshot: &Snapshot) -> Vec<Warning> {
    let members = snapshot.agents.keys();
    let mut warnings: Vec<_> = members
        .flat_map(|it| latest_warnings(snapshot, it))
        .collect();
    // Plans depend on the risks, so the limit drops other warnings first.
    warnings.sort_by_key(|it| it.applies_to.is_none());
    let shortened = warnings.into_iter().map(|it| Warning {
        verb: truncate(&it.verb),
        message: truncate(&it.message),
        ..it
    });
    shortened.take(MAX_WARNINGS).collect()
}
