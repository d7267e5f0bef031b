//! Delays stopping or deleting a Database until the log archiver has caught up and is ready for the
//! final log segment.
//!
//! From then on, each terminating agent keeps running until the archiver has taken the last segment
//! that its engine wrote. Invariant: an unreachable store delays the pods' deletion by at most
//! [`TIMEOUT`].

use backlot_api::Database;
use backlot_api::Reason;
use backlot_api::protection::StopStatus;
use backlot_standard::manifest::Manifest;
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use crate::model::snapshot::Snapshot;
use crate::planning::plan::{Event, Plan};
use crate::records::origin::archive_settings;

pub(crate) const TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
pub(crate) const WAITING: &str = "waiting up to 2 minutes for the last log segments to be archived";
pub(crate) const NOT_ARCHIVED_MESSAGE: &str = "the last writes may be missing from the \
    BackupStore: the members stopped before their log was archived, or before a required backup \
    was taken. If the volumes still exist, check that the BackupStore is reachable, then start the Database to archive those writes";

/// Whether the image supports transaction log archiving and the Database needs a log archiver.
pub(crate) fn applies(database: &Database, manifest: &Manifest) -> bool {
    manifest
        .backup
        .as_ref()
        .is_some_and(|it| it.spool.is_some())
        && needs_archiver(database)
}

/// Returns the progress of stopping the Database, for `status.stop`.
pub(crate) fn status(snapshot: &Snapshot) -> StopStatus {
    let previous = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.stop.as_ref());
    StopStatus {
        request_time: previous.map_or(snapshot.now.into(), |it| it.request_time.clone()),
        log_archived: previous.is_some_and(|it| it.log_archived)
            || is_draining(snapshot) && !has_problem(snapshot),
        final_archive_failed: previous.is_some_and(|it| it.final_archive_failed)
            || has_drain_failed(snapshot),
    }
}

/// Whether the pods of a stopping Database must keep running because their transaction log is not
/// archived yet. Emits an event if they are about to stop with an unarchived log.
pub(crate) fn is_pending(snapshot: &Snapshot, requested_at: Timestamp, plan: &mut Plan) -> bool {
    if has_drain_failed(snapshot) {
        plan.events.push(not_archived_event());
    }
    let pods = snapshot.objects.pods.iter();
    let mut members = pods.filter(|pod| snapshot.agents.contains_key(&pod.name_any()));
    let has_no_spool = snapshot
        .agents
        .values()
        .all(|agent| agent.known().is_some_and(|it| it.log.is_none()));
    if has_no_spool
        || status(snapshot).log_archived
        || members.all(|pod| pod.metadata.deletion_timestamp.is_some())
    {
        return false;
    }
    if snapshot.now.duration_since(requested_at) < TIMEOUT && !is_draining(snapshot) {
        return true;
    }
    plan.events.push(not_archived_event());
    false
}

fn not_archived_event() -> Event {
    Event {
        reason: Reason::FinalLogNotArchived,
        message: NOT_ARCHIVED_MESSAGE.to_owned(),
    }
}

/// Whether the former leader is about to exit with unarchived log segments.
pub(crate) fn has_drain_failed(snapshot: &Snapshot) -> bool {
    let mut members = snapshot.agents.values().filter_map(|agent| agent.known());
    members.any(|member| member.archive.as_ref().is_some_and(|it| it.drain_failed))
}

/// Whether the log archive has a problem, such as a gap or a fork, that prevents recovery to the
/// latest point in time.
fn has_problem(snapshot: &Snapshot) -> bool {
    let mut members = snapshot.agents.values().filter_map(|agent| agent.known());
    members.any(|member| {
        member.archive.as_ref().is_some_and(|report| {
            // If only the newest backup is damaged, a restore falls back to an older one.
            report.problem.as_ref().is_some_and(|it| {
                it.recoverable_to.is_some()
                    || report
                        .recoverable_from
                        .is_none_or(|from| from >= it.backup_finished)
            })
        })
    })
}

fn is_draining(snapshot: &Snapshot) -> bool {
    let members = snapshot.agents.values().filter_map(|agent| agent.known());
    let mut spooling = members.filter(|member| member.log.is_some()).peekable();
    spooling.peek().is_some()
        && spooling.all(|member| member.archive.as_ref().is_some_and(|it| it.draining))
}

/// Whether a Database needs a log archiver, provided that its image supports log archiving.
pub fn needs_archiver(database: &Database) -> bool {
    let mut groups = database.status.iter().flat_map(|status| &status.groups);
    archive_settings(database).is_some()
        && groups.any(|it| it.bootstrapped)
        && !super::is_stopped(database)
}
