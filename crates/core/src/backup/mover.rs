//! Movers: what one is to do, and what its pod says. They run in the operator's namespace, so that no
//! credentials of a store come into that of a Database.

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

use super::{Act, Facts, Step, Subject};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::label;
use crate::model::{names, pods};
use crate::records::staging;

/// A mover that is wanted.
#[derive(Clone, Debug, PartialEq)]
pub struct Mover {
    /// Name of its pod.
    pub name: String,
    /// Name of the job; a pod that does another one is removed.
    pub job: String,
    /// Namespace of the Databases.
    pub namespace: String,
    /// The store.
    pub store: Shared<BackupStore>,
    /// The work.
    pub work: Work,
}

impl Mover {
    /// The namespace's quota in the store. An invalid quantity allows nothing.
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

/// What runs in a mover's pod.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// The mover.
    Task(Task),
    /// A mask of the store, with the entries of a binding.
    Mask(Mask, BTreeMap<String, ByteString>),
}

/// How far a job is.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Run {
    /// Its pod does not run yet; why, if something stands in the way.
    Waiting(Option<String>),
    Running,
    Ended(Outcome, Timestamp),
}

/// The job of a mover's pod.
pub(super) fn job_of(pod: &Pod) -> Option<&str> {
    label(pod, labels::JOB)
}

/// How far this job is; `None` without a pod that does it.
pub(super) fn run(facts: &Facts<'_>, job: &str) -> Option<Run> {
    let pod = facts.mover.filter(|pod| job_of(pod) == Some(job))?;
    Some(of_pod(pod, facts.now, facts.trouble))
}

/// How far a pod is; `trouble` is why its Secret could not be made.
pub(super) fn of_pod(pod: &Pod, now: Timestamp, trouble: Option<&str>) -> Run {
    let status = pod.status.clone().unwrap_or_default();
    let ended = pods::termination(pod, pods::MOVER_CONTAINER).cloned();
    if !pods::has_mover_ended(pod) {
        return if is_pending(pod) {
            Run::Waiting(pods::lasting_trouble(pod, now).or(trouble.map(str::to_owned)))
        } else {
            Run::Running
        };
    }
    let ended = ended.unwrap_or_default();
    let said = ended
        .message
        .and_then(|text| serde_json::from_str(&text).ok());
    let outcome = said.unwrap_or_else(|| {
        let why = status.reason.or(ended.reason).unwrap_or_default();
        Outcome::Failed(format!("the mover {} was ended: {why}", pod.name_any()))
    });
    let at = ended.finished_at.or(pod.creation_timestamp());
    Run::Ended(outcome, at.map_or(now, |time| time.0))
}

/// What keeps the pod of a job from running, if anything.
pub(super) fn not_started(facts: &Facts<'_>, job: &str) -> Result<(), Refusal> {
    match (run(facts, job), facts.trouble) {
        (Some(Run::Waiting(Some(why))), _) => Err(refuse(Reason::MoverNotStarting, why)),
        (None, Some(why)) => Err(refuse(Reason::MoverNotStarting, why)),
        _ => Ok(()),
    }
}

/// Whether a pod may still lack its Secret.
pub(super) fn is_pending(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, None | Some("Pending"))
}

/// Has the Database's mover do a job, as soon as the pod of another one is gone.
pub(super) fn want(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    job: &str,
    mut work: (&Shared<BackupStore>, Work),
    step: &mut Step,
) {
    if let Work::Task(Task::Restore(cluster, choice)) = &mut work.1
        && !facts.offers.may_copy(work.0, cluster.directory())
    {
        choice.namespace_uid = Some(facts.offers.uid.to_owned());
    }
    step.job = Some(job.to_owned());
    if facts
        .mover
        .is_none_or(|pod| job_of(pod) == Some(job) && is_pending(pod))
    {
        step.acts.push(Act::Start(Box::new(Mover {
            name: names::mover(&subject.wanted.namespace, &subject.wanted.name),
            job: job.to_owned(),
            namespace: subject.wanted.namespace.clone(),
            store: work.0.clone(),
            work: work.1,
        })));
    }
}

/// A Database's cluster with these members, and its own repository.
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
