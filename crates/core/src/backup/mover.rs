//! Requests mover pods, which run backup and restore jobs, and reads their outcomes. Movers run in
//! the operator's namespace, so that store credentials never enter a Database's namespace.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::backup_store::Mask;
use backlot_api::job::{Cluster, Member, Outcome, Task};
use backlot_api::{BackupStore, Database, Shared, labels};
use backlot_standard::layout::AGENT_PORT;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{BackupAction, Facts, Step, Subject};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;
use crate::model::{names, pods, untrusted};
use crate::records::staging;

/// The desired state of a mover pod, which runs a backup, restore or log archiving job.
#[derive(Clone, Debug, PartialEq)]
pub struct Mover {
    /// Name of the backup, restore or log archiver pod.
    pub name: String,
    /// Name of the backup, restore or log archiving job. An existing pod that runs a different job
    /// is deleted.
    pub job: String,
    /// Namespace of the Databases that the job works on.
    pub namespace: String,
    /// The BackupStore that the job reads or writes.
    pub store: Shared<BackupStore>,
    /// The program that the pod runs: a `backlot-mover` task or a data masking image.
    pub work: Work,
}

impl Mover {
    /// Returns the namespace's storage quota in the BackupStore, in bytes. An invalid quantity
    /// counts as zero.
    pub fn quota_bytes(&self) -> Option<u64> {
        let quota = self.store.spec.quota.as_ref()?;
        let own = quota
            .overrides
            .iter()
            .find(|it| it.namespace == self.namespace);
        let size = own.map_or(&quota.per_namespace, |it| &it.size);
        Some(crate::model::quantity::bytes(size).unwrap_or(0))
    }
}

/// The program that a backup or restore pod runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// A task for the `backlot-mover` binary.
    Task(Task),
    /// An image that masks personal data, with the connection details of the restored database.
    Mask(Mask, BTreeMap<String, ByteString>),
}

/// The state of a backup or restore job.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum JobState {
    /// The job's pod is not running yet. Contains the cause if the pod cannot start.
    Waiting(Option<String>),
    Running,
    Ended(Outcome, Timestamp),
}

/// Returns the name of the job that a backup or restore pod (a mover) runs.
pub(super) fn job_of(pod: &Pod) -> Option<&str> {
    label(pod, labels::JOB)
}

/// Returns the state of the backup or restore job named `job`, or `None` if no pod exists for it.
pub(super) fn run(facts: &Facts<'_>, job: &str) -> Option<JobState> {
    let pod = facts.mover.filter(|pod| job_of(pod) == Some(job))?;
    Some(of_pod(pod, facts.now, facts.mover_start_error))
}

/// Returns the state of the job in a backup or restore pod. `start_error` is the error from
/// creating the pod's Secret.
pub(super) fn of_pod(pod: &Pod, now: Timestamp, start_error: Option<&str>) -> JobState {
    let status = pod.status.clone().unwrap_or_default();
    let ended = pods::termination(pod, pods::MOVER_CONTAINER).cloned();
    if !pods::has_mover_ended(pod) {
        return if is_pending(pod) {
            JobState::Waiting(
                pods::persistent_startup_problem(pod, now).or(start_error.map(str::to_owned)),
            )
        } else {
            JobState::Running
        };
    }
    let ended = ended.unwrap_or_default();
    let reported = ended
        .message
        .and_then(|text| untrusted::decode(text.as_bytes()).ok());
    let outcome = reported.unwrap_or_else(|| {
        let why = status.reason.or(ended.reason).unwrap_or_default();
        Outcome::Failed(format!(
            "the backup or restore pod {} was terminated: {why}",
            pod.name_any()
        ))
    });
    let at = ended.finished_at.or(pod.creation_timestamp());
    JobState::Ended(outcome, at.map_or(now, |time| time.0))
}

/// Fails if the pod of the backup or restore job named `job` cannot start.
pub(super) fn check_startup(facts: &Facts<'_>, job: &str) -> Result<(), Refusal> {
    match (run(facts, job), facts.mover_start_error) {
        (Some(JobState::Waiting(Some(why))), _) => Err(refuse(Reason::MoverNotStarting, why)),
        (None, Some(why)) => Err(refuse(Reason::MoverNotStarting, why)),
        _ => Ok(()),
    }
}

/// Whether a backup or restore pod has not started yet, so the Secret with its job may still have
/// to be created.
pub(super) fn is_pending(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, None | Some("Pending"))
}

/// Requests a pod for the backup or restore `job`. The pod starts once the pod of any other job is
/// gone.
pub(super) fn request_job(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    job: &str,
    mut work: (&Shared<BackupStore>, Work),
    step: &mut Step,
) {
    if let Work::Task(Task::Restore(cluster, choice)) = &mut work.1
        && !facts
            .store_access
            .has_restore_grant(work.0, cluster.directory())
    {
        choice.namespace_uid = Some(facts.store_access.uid.to_owned());
    }
    step.job = Some(job.to_owned());
    if facts
        .mover
        .is_none_or(|pod| job_of(pod) == Some(job) && is_pending(pod))
    {
        step.actions.push(BackupAction::StartMover(Box::new(Mover {
            name: names::mover(&subject.desired.namespace, &subject.desired.name),
            job: job.to_owned(),
            namespace: subject.desired.namespace.clone(),
            store: work.0.clone(),
            work: work.1,
        })));
    }
}

/// Builds the description of a Database that a backup or restore job receives, including the given
/// members and the backup repository.
pub(super) fn cluster<'a>(
    database: &Database,
    members: impl IntoIterator<Item = &'a String>,
    domain: &str,
) -> Cluster {
    let (name, namespace) = (
        database.name_any(),
        database.namespace().unwrap_or_default(),
    );
    let member = |member: &String| Member {
        name: member.clone(),
        address: format!(
            "{}:{AGENT_PORT}",
            names::dns(member, &staging::cluster_name(database), &namespace, domain)
        ),
    };
    let status = database.status.as_ref();
    Cluster {
        namespace: namespace.clone(),
        uid: status
            .and_then(|it| it.cluster_uid.clone())
            .unwrap_or_default(),
        repository: format!("{namespace}/{name}"),
        members: members.into_iter().map(member).collect(),
        is_stopping: database.spec.stopped
            || crate::records::origin::pending_switch(database).is_some()
            || database.metadata.deletion_timestamp.is_some(),
        name,
    }
}
