//! Plans log archivers. An archiver is a long-running pod that archives the logs of all Databases
//! that share a namespace and a BackupStore.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use backlot_api::job::Task;
use backlot_api::{Database, Shared};
use backlot_standard::request::MemberState;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt;

use super::mover::{self, Mover, Work};
use super::stores::StoreAccess;
use super::{BackupAction, archive_settings};
use crate::lifecycle::stopping::final_archive::TIMEOUT;
pub use crate::lifecycle::stopping::final_archive::needs_archiver;
use crate::model::snapshot::{OperatorFacts, belongs_to};
use crate::model::{names, pods};

/// Returns the log archiver pods that the given Databases need. All Databases must be in one
/// namespace.
pub fn desired_archivers(
    databases: &[Shared<Database>],
    offers: StoreAccess<'_>,
    operator: &OperatorFacts,
) -> Vec<Mover> {
    let archiver_for = |name: String| {
        let store = offers.store(&name).ok()?;
        let uses =
            |it: &&Shared<Database>| archive_settings(it).is_some_and(|it| it.store_name == name);
        let cluster = |database: &Shared<Database>| {
            let groups = database.status.iter().flat_map(|status| &status.groups);
            let members = groups
                .filter(|it| !it.proxy)
                .flat_map(|group| &group.members);
            let active =
                members.filter(|it| matches!(it.state, MemberState::Joined | MemberState::Leaving));
            mover::cluster(
                database,
                active.map(|it| &it.name),
                &operator.cluster_domain,
            )
        };
        let clusters: Vec<_> = databases.iter().filter(uses).map(cluster).collect();
        let mut hasher = DefaultHasher::new();
        let inputs = (
            &clusters,
            store.spec.location(),
            &store.spec.secret_ref.name,
            store.spec.per_namespace_credentials,
            &store.spec.quota,
            &operator.agent_image,
        );
        (serde_json::to_string(&inputs).ok()?, store.uid()).hash(&mut hasher);
        // An archiver receives its certificates at startup, so a key rotation must replace it.
        let served = databases.iter().filter(uses);
        for rotation in served.filter_map(|it| it.status.as_ref()?.rotation.as_ref()) {
            rotation.keys.hash(&mut hasher);
        }
        (!clusters.is_empty()).then(|| Mover {
            name: names::archiver(offers.namespace, &name),
            job: format!("archive-{:016x}", hasher.finish()),
            namespace: offers.namespace.to_owned(),
            store: store.clone(),
            work: Work::Task(Task::Archive(clusters)),
        })
    };
    offers
        .stores
        .iter()
        .map(ResourceExt::name_any)
        .filter_map(archiver_for)
        .collect()
}

/// Postpones replacing a log archiver pod while members are shutting down. A new pod might start
/// too late to archive their last log segments.
///
/// `members_of` returns the member pods of a Database, given its namespace and name.
pub fn defer_replacement(
    desired: &mut [Mover],
    archivers: &[Shared<Pod>],
    members_of: impl Fn(&str, &str) -> Vec<Shared<Pod>>,
    now: Timestamp,
) {
    let is_terminating = |pod: &Pod| {
        pod.metadata
            .deletion_timestamp
            .as_ref()
            .is_some_and(|end| now < end.0)
    };
    for archiver in desired {
        let Work::Task(task) = &archiver.work else {
            continue;
        };
        let is_draining = task.clusters().iter().any(|cluster| {
            cluster.is_stopping
                && members_of(&archiver.namespace, &cluster.name)
                    .iter()
                    .any(|pod| is_terminating(pod) && belongs_to(pod, &cluster.uid))
        });
        if is_draining {
            keep_running(archiver, archivers);
        }
    }
}

/// Keeps a running archiver while Kubernetes deletes a namespace, or a Database with
/// `--cascade=foreground`. The Services and Secrets are deleted with the pods, so a new archiver
/// could not reach the members.
pub fn keep_during_cascade(
    desired: &mut [Mover],
    archivers: &[Shared<Pod>],
    databases: &[Shared<Database>],
    namespaces: &[Shared<Namespace>],
    now: Timestamp,
) {
    let is_cascading = |database: &&Shared<Database>| {
        let deleted = database.metadata.deletion_timestamp.as_ref();
        deleted.is_some_and(|at| now.duration_since(at.0) < TIMEOUT)
            && crate::lifecycle::deletion::is_in_foreground(database)
    };
    let affected: Vec<_> = namespaces
        .iter()
        .filter(|it| it.metadata.deletion_timestamp.is_some())
        .map(ResourceExt::name_any)
        .chain(
            databases
                .iter()
                .filter(is_cascading)
                .filter_map(ResourceExt::namespace),
        )
        .collect();
    for archiver in desired
        .iter_mut()
        .filter(|it| affected.contains(&it.namespace))
    {
        keep_running(archiver, archivers);
    }
}

fn keep_running(archiver: &mut Mover, pods: &[Shared<Pod>]) {
    let running = pods
        .iter()
        .find(|pod| pod.name_any() == archiver.name && !mover::is_pending(pod));
    if let Some(job) = running.and_then(|pod| mover::job_of(pod)) {
        job.clone_into(&mut archiver.job);
    }
}

/// Returns the actions that reconcile the archiver pods with `desired`. The actions are independent
/// of each other.
pub fn plan_actions(desired: Vec<Mover>, pods: &[Shared<Pod>]) -> Vec<BackupAction> {
    let runs_job =
        |pod: &Pod, it: &Mover| mover::job_of(pod) == Some(&it.job) && !pods::has_mover_ended(pod);
    let stray = pods
        .iter()
        .filter(|pod| !desired.iter().any(|it| runs_job(pod, it)));
    let mut actions: Vec<_> = stray
        .map(|pod| BackupAction::StopMover(Box::new((**pod).clone())))
        .collect();
    let needs_start = |it: &Mover| {
        let pod = pods.iter().find(|pod| pod.name_any() == it.name);
        pod.is_none_or(|pod| runs_job(pod, it) && mover::is_pending(pod))
    };
    actions.extend(
        desired
            .into_iter()
            .filter(needs_start)
            .map(|it| BackupAction::StartMover(Box::new(it))),
    );
    actions
}
