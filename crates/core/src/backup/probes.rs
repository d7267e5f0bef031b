//! Health checks of a BackupStore. A short-lived pod probes the store after each edit, every five
//! minutes, and every minute while the store fails.

use backlot_api::Reason;
use backlot_api::job::{Outcome, Task};
use backlot_api::{BackupStore, Shared};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::mover::{self, JobState, Mover, Work};
use super::{BackupAction, find, seconds_between, set_condition};
use crate::model::names;

/// Seconds before a failed health check of a BackupStore is retried.
const RETRY_SECONDS: i64 = 60;
/// Seconds between two health checks of a working BackupStore.
const INTERVAL_SECONDS: i64 = 300;

/// Plans the health check of a BackupStore. `pod` is the pod that runs the check, and `start_error`
/// is the error of the last attempt to start that pod.
pub fn plan_actions(
    store: &Shared<BackupStore>,
    pod: Option<&Pod>,
    start_error: Option<&str>,
    now: Timestamp,
) -> Vec<BackupAction> {
    let (generation, mut status) = (
        store.metadata.generation,
        store.status.clone().unwrap_or_default(),
    );
    let job = format!(
        "probe-{}-{}",
        store.uid().unwrap_or_default(),
        generation.unwrap_or_default()
    );
    let ready = find(&status.conditions, "Ready").filter(|it| it.observed_generation == generation);
    let stop = || Vec::from_iter(pod.map(|pod| BackupAction::StopMover(Box::new(pod.clone()))));
    // The probe succeeded, but the deletion of its pod was rejected.
    let is_left_over = ready.is_some_and(|it| it.reason == Reason::NotFullyApplied)
        && pod.is_some_and(crate::model::pods::has_mover_ended);
    let is_recent = status
        .last_probe_time
        .as_ref()
        .is_some_and(|it| seconds_between(it.0, now) < INTERVAL_SECONDS);
    if is_recent && ready.is_some_and(|it| it.status == "True")
        || is_left_over
        || pod.is_some_and(|pod| mover::job_of(pod) != Some(&job))
    {
        return stop();
    }
    let start = vec![BackupAction::StartMover(Box::new(Mover {
        name: names::probe(&store.name_any()),
        job,
        namespace: String::new(),
        store: store.clone(),
        work: Work::Task(Task::Probe),
    }))];
    let unstarted = JobState::Waiting(start_error.map(str::to_owned));
    let (condition, mut actions) = match pod
        .map_or(unstarted, |pod| mover::of_pod(pod, now, start_error))
    {
        JobState::Ended(Outcome::Failed(why), at) if seconds_between(at, now) < RETRY_SECONDS => {
            ((false, Reason::StoreFailed, why), vec![])
        }
        JobState::Ended(Outcome::Failed(why), _) => ((false, Reason::StoreFailed, why), stop()),
        JobState::Ended(..) => {
            status.last_probe_time = Some(now.into());
            (
                (
                    true,
                    Reason::StoreAvailable,
                    "the BackupStore works: a test object was written, read and listed".to_owned(),
                ),
                vec![],
            )
        }
        JobState::Waiting(Some(why)) => ((false, Reason::MoverNotStarting, why), start),
        JobState::Waiting(None) => return start,
        JobState::Running => return vec![],
    };
    set_condition(
        &mut status.conditions,
        ("Ready", condition.0, condition.1, &condition.2),
        generation,
        now,
    );
    if store.status.as_ref() != Some(&status) {
        let mut updated = BackupStore::clone(store);
        updated.status = Some(status);
        actions.insert(0, BackupAction::UpdateStoreStatus(Box::new(updated)));
    }
    actions
}
