//! Changes of a database's members. Each kind is a file of its own: facts, named reasons, one next
//! step.
//!
//! Invariant: what a reconcile decides anew is written to status first; members are asked only for
//! what status already records. So a crash between any two writes is followed by a reconcile that
//! decides the same again.

mod bootstrap;
mod corruption;
mod joining;
mod leading;
mod membership;
mod misplacement;
mod moving;
mod rebalancing;
mod removal;
mod repairing;
mod replacing;
mod resizing;
mod restarting;
mod sizing;
mod turns;
mod upgrading;
mod zones;

use backlot_api::database::GroupStatus;
use backlot_standard::operation::OperationReport;

use crate::planning::cluster::Group;
use crate::planning::plan::Plan;

pub(crate) use misplacement::{Misplacement, misplacement};
pub(crate) use moving::{why_nobody_moves, why_not_all_move};
pub(crate) use removal::in_leaving_order;
pub(crate) use replacing::prove_loss;
pub(crate) use sizing::{grow, resize};
pub(crate) use turns::{
    component_rank, differences_of, in_turn, is_live, is_resizable, restarts_for,
};
pub use upgrading::point_of_no_return;
pub(crate) use upgrading::{has_passed, note_upgrade};

/// Whether a kind of change leaves room for the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// Nothing is to be done.
    Settled,
    /// Something is at work or waits; what comes later in the order waits too.
    Busy,
}

/// Changes a group's next record, and the plan, towards what is wanted.
type Stage = fn(&Group<'_>, &mut GroupStatus, &mut Plan) -> Progress;

/// Changes of an engine's membership, in the order of need.
const MEMBERSHIP: &[Stage] = &[
    bootstrap::found,
    leading::lead,
    removal::remove,
    joining::join,
    rebalancing::rebalance,
    moving::advance,
];
/// What disrupts members that stay: only while no membership changes, because a change may be what
/// makes the others healthy.
const DISRUPTIONS: &[Stage] = &[resizing::resize, restarting::restart];
/// What needs all members of all groups as they are wanted.
const LAST: &[Stage] = &[upgrading::finish];

/// Moves every group on. At most one group of an engine's cluster changes its membership at a time;
/// a change that has begun goes on first.
pub(crate) fn advance(groups: &[Group<'_>], next: &mut [GroupStatus], plan: &mut Plan) {
    let mut busy: Vec<&str> = vec![];
    let mut order: Vec<_> = groups.iter().zip(next).collect();
    order.sort_by_key(|(group, _)| !group.is_changing());
    for (group, next) in &mut order {
        leading::note_election(group, next, plan);
        repairing::repair(group, next, plan);
        replacing::replace(group, next, plan);
        corruption::order_rebuilds(group, next);
        moving::review(group, next, plan);
    }
    for stages in [MEMBERSHIP, DISRUPTIONS, LAST] {
        for (group, next) in &mut order {
            let is_busy = busy.contains(&group.engine_cluster());
            if !is_busy
                && stages
                    .iter()
                    .any(|stage| stage(group, next, plan) == Progress::Busy)
            {
                busy.push(group.engine_cluster());
            }
        }
        order.sort_by_key(|(group, _)| (!group.is_changing(), component_rank(group)));
    }
}

/// Why an operation that was reported is not done, in words.
pub(crate) fn why_not_done(report: &OperationReport) -> String {
    let result = &report.result;
    let blockers: Vec<_> = result
        .blockers
        .iter()
        .map(|blocker| format!("{}: {}. {}", blocker.object, blocker.reason, blocker.hint))
        .collect();
    match (&result.error, blockers.is_empty()) {
        (_, false) => blockers.join("; "),
        (Some(error), true) => format!("{}: {}", error.code, error.message),
        (None, true) => {
            let exit = report
                .exit
                .map_or_else(|| "no answer".to_owned(), |exit| format!("{exit:?}"));
            format!("ended with {exit} after {} attempts", report.attempts)
        }
    }
}

/// How far an operation is, in words; empty when it does not say.
pub(crate) fn how_far(report: Option<&OperationReport>) -> String {
    let progress = report.and_then(|report| report.result.progress.as_ref());
    progress.map_or_else(String::new, |progress| {
        let note = if progress.note.is_empty() {
            String::new()
        } else {
            format!(", {}", progress.note)
        };
        format!(" ({:.0} %{note})", progress.fraction * 100.0)
    })
}
