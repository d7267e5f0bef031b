//! Whether a store works: a mover tries it after each edit, every five minutes, and every minute while it fails.

use backlot_api::Reason;
use backlot_api::job::{Outcome, Task};
use backlot_api::{BackupStore, Shared};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::mover::{self, Mover, Run, Work};
use super::{Act, find, say, since};
use crate::model::names;

/// Seconds between two tries.
const AGAIN: i64 = 60;
/// Seconds between two probes of a working store.
const INTERVAL: i64 = 300;

/// What is done for a store. `pod` has the name of its probe; `trouble` is why that could not be started.
pub fn acts(
    store: &Shared<BackupStore>,
    pod: Option<&Pod>,
    trouble: Option<&str>,
    now: Timestamp,
) -> Vec<Act> {
    let (generation, mut status) = (
        store.metadata.generation,
        store.status.clone().unwrap_or_default(),
    );
    let job = format!(
        "probe-{}-{}",
        store.uid().unwrap_or_default(),
        generation.unwrap_or_default()
    );
    let told = find(&status.conditions, "Ready").filter(|it| it.observed_generation == generation);
    let stop = || Vec::from_iter(pod.map(|pod| Act::Stop(Box::new(pod.clone()))));
    // The probe succeeded, but the deletion of its pod was rejected.
    let is_left_over = told.is_some_and(|it| it.reason == Reason::NotFullyApplied)
        && pod.is_some_and(crate::model::pods::has_mover_ended);
    let is_recent = status
        .last_probe_time
        .as_ref()
        .is_some_and(|it| since(it.0, now) < INTERVAL);
    if is_recent && told.is_some_and(|it| it.status == "True")
        || is_left_over
        || pod.is_some_and(|pod| mover::job_of(pod) != Some(&job))
    {
        return stop();
    }
    let start = vec![Act::Start(Box::new(Mover {
        name: names::probe(&store.name_any()),
        job,
        namespace: String::new(),
        store: store.clone(),
        work: Work::Task(Task::Probe),
    }))];
    let unstarted = Run::Waiting(trouble.map(str::to_owned));
    let (said, mut acts) = match pod.map_or(unstarted, |pod| mover::of_pod(pod, now, trouble)) {
        Run::Ended(Outcome::Failed(why), at) if since(at, now) < AGAIN => {
            ((false, Reason::StoreFailed, why), vec![])
        }
        Run::Ended(Outcome::Failed(why), _) => ((false, Reason::StoreFailed, why), stop()),
        Run::Ended(..) => {
            status.last_probe_time = Some(now.into());
            (
                (
                    true,
                    Reason::StoreAvailable,
                    "written, read and listed".to_owned(),
                ),
                vec![],
            )
        }
        Run::Waiting(Some(why)) => ((false, Reason::MoverNotStarting, why), start),
        Run::Waiting(None) => return start,
        Run::Running => return vec![],
    };
    say(
        &mut status.conditions,
        ("Ready", said.0, said.1, &said.2),
        generation,
        now,
    );
    if store.status.as_ref() != Some(&status) {
        let mut judged = BackupStore::clone(store);
        judged.status = Some(status);
        acts.insert(0, Act::Judge(Box::new(judged)));
    }
    acts
}
