//! Health checks of a BackupStore (ADR 79).
//!
//! A short-lived pod probes the store after each edit, and every minute while the store fails. Once
//! a probe has succeeded, a *monitor* pod takes its place. It repeats the probe without API writes,
//! and ends when it finds a problem. Whenever no monitor runs, a probe starts every five minutes.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use backlot_api::Reason;
use backlot_api::backup_store::BackupStoreStatus;
use backlot_api::job::{Outcome, PROBE_INTERVAL, Task};
use backlot_api::{BackupStore, Shared};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::mover::{self, JobState, Mover, Work};
use super::{BackupAction, find, seconds_between, set_condition};
use crate::model::{names, pods};
use crate::planning::volume_locality;

const MONITOR_PREFIX: &str = "monitor-";

/// Seconds before a failed health check of a BackupStore is retried.
const RETRY_SECONDS: i64 = 60;

/// What the operator has observed about the health checks of one BackupStore.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed<'a> {
    /// The pod that probes or monitors the store.
    pub pod: Option<&'a Pod>,
    /// The error of the last attempt to start that pod.
    pub start_error: Option<&'a str>,
    /// Resource version of the store's Secret. The monitor cannot check the password, so a change
    /// replaces it, and the checks that need the password run again.
    pub secret_version: Option<&'a str>,
    /// Whether several pods can use the store at the same time.
    pub sharing: Sharing,
    /// The image of the pod.
    pub image: &'a str,
}

/// Whether several pods can use a store at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// They can, as with every object store.
    #[default]
    Shared,
    /// A monitor could block the deletion of the claim, or keep pods on other nodes from mounting it.
    Uncertain,
    /// The claim is `ReadWriteOncePod`, so a log archiver would block all backups and restores.
    Impossible,
}

impl Sharing {
    /// Classifies a store's claim. `volume` is the claim's volume.
    pub fn of(claim: &PersistentVolumeClaim, volume: Option<&PersistentVolume>) -> Self {
        let modes = claim.spec.as_ref().and_then(|it| it.access_modes.as_ref());
        let has_mode = |mode: &str| modes.into_iter().flatten().any(|it| it == mode);
        let is_on_one_node = volume.and_then(volume_locality::selectors).is_some();
        let is_shared = has_mode("ReadWriteMany") || has_mode("ReadWriteOnce") && is_on_one_node;
        if has_mode("ReadWriteOncePod") {
            Self::Impossible
        } else if is_shared && claim.metadata.deletion_timestamp.is_none() {
            Self::Shared
        } else {
            Self::Uncertain
        }
    }
}

/// Returns the time since which a monitor has been watching the objects of all backups in `store`.
pub(super) fn backups_watched_since(
    store: &BackupStore,
    pods: &[Shared<Pod>],
) -> Option<Timestamp> {
    let name = Some(names::probe(&store.name_any()));
    let pod = pods.iter().find(|pod| pod.metadata.name == name)?;
    let is_monitor = mover::job_of(pod)?.starts_with(MONITOR_PREFIX);
    running_since(pod).filter(|_| is_monitor && watches_backups(store))
}

/// With credentials per namespace, the store's own credentials need not have access to any backup.
fn watches_backups(store: &BackupStore) -> bool {
    !store.spec.per_namespace_credentials
}

/// Returns the start time of a pod that is known to be running. The pod of an unreachable node
/// stays in the phase `Running`, but is not ready.
fn running_since(pod: &Pod) -> Option<Timestamp> {
    let container = pod.status.as_ref()?.container_statuses.as_ref()?.first()?;
    let started = container
        .state
        .as_ref()?
        .running
        .as_ref()?
        .started_at
        .as_ref()?;
    (pods::is_ready(pod) && pod.metadata.deletion_timestamp.is_none()).then_some(started.0)
}

fn monitor(store: &Shared<BackupStore>, observed: Observed<'_>) -> Mover {
    let mut hasher = DefaultHasher::new();
    (store.uid(), store.metadata.generation).hash(&mut hasher);
    (observed.secret_version, observed.image).hash(&mut hasher);
    Mover {
        name: names::probe(&store.name_any()),
        job: format!("{MONITOR_PREFIX}{:016x}", hasher.finish()),
        namespace: String::new(),
        store: store.clone(),
        work: Work::Task(Task::Monitor {
            watches_backups: watches_backups(store),
        }),
    }
}

/// Plans the health checks of a BackupStore.
pub fn plan_actions(
    store: &Shared<BackupStore>,
    observed: Observed<'_>,
    now: Timestamp,
) -> Vec<BackupAction> {
    let (pod, start_error) = (observed.pod, observed.start_error);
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
    if observed.sharing == Sharing::Impossible {
        let why = "spec.claimName: the claim is ReadWriteOncePod, but backups, restores and log \
                   archiving mount it at the same time. Use a ReadWriteMany claim";
        let condition = ("Ready", false, Reason::StoreFailed, why);
        set_condition(&mut status.conditions, condition, generation, now);
        return update_status(store, status)
            .into_iter()
            .chain(stop())
            .collect();
    }
    if ready.is_some_and(|it| it.status == "True") {
        let probed = status.last_probe_time.as_ref();
        let is_recent = probed.is_some_and(|it| now < it.0 + PROBE_INTERVAL);
        let monitor = monitor(store, observed);
        match pod {
            _ if observed.sharing == Sharing::Uncertain && is_recent => return stop(),
            _ if observed.sharing == Sharing::Uncertain => {}
            Some(pod) if mover::job_of(pod) == Some(&monitor.job) => {
                if is_recent && mover::is_pending(pod) {
                    return vec![BackupAction::StartMover(Box::new(monitor))];
                }
                // A monitor that ends at once must not be restarted continuously.
                if is_recent || running_since(pod).is_some() {
                    return vec![];
                }
            }
            Some(_) if is_recent => return stop(),
            None if is_recent => return vec![BackupAction::StartMover(Box::new(monitor))],
            _ => {}
        }
    }
    // The probe succeeded, but the deletion of its pod was rejected.
    let is_left_over = ready.is_some_and(|it| it.reason == Reason::NotFullyApplied)
        && pod.is_some_and(pods::has_mover_ended);
    if is_left_over || pod.is_some_and(|pod| mover::job_of(pod) != Some(&job)) {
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
    let (condition, actions) = match pod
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
    update_status(store, status)
        .into_iter()
        .chain(actions)
        .collect()
}

fn update_status(store: &BackupStore, status: BackupStoreStatus) -> Option<BackupAction> {
    (store.status.as_ref() != Some(&status)).then(|| {
        let mut updated = store.clone();
        updated.status = Some(status);
        BackupAction::UpdateStoreStatus(Box::new(updated))
    })
}
