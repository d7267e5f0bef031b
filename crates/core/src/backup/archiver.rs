//! Plans log archivers. An archiver is a long-running pod that archives the logs of Databases
//! that share a namespace and a BackupStore. Many Databases are spread over several archivers.
//!
//! Invariant: two archivers never serve the same Database at the same time.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use backlot_api::job::{Cluster, Task};
use backlot_api::{BackupStore, Database, Shared};
use backlot_standard::request::MemberState;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt;
use sha2::{Digest as _, Sha256};

use super::mover::{self, Mover, Work};
use super::stores::StoreAccess;
use super::{BackupAction, archive_settings};
use crate::lifecycle::stopping::final_archive::TIMEOUT;
pub use crate::lifecycle::stopping::final_archive::needs_archiver;
use crate::model::snapshot::{OperatorFacts, belongs_to};
use crate::model::{names, pods};

/// Average number of Databases per archiver above which the archivers are doubled. The job and keys
/// of each take 2 KB of a Secret, which is limited to 1 MiB.
const DATABASES_PER_ARCHIVER: usize = 50;

/// The number of existing archivers, by namespace and store.
#[derive(Debug, Default)]
pub struct Shards<'a>(HashMap<(&'a str, &'a str), u32>);

impl<'a> Shards<'a> {
    /// Reads the numbers from the names of `pods`, which may include other pods.
    pub fn of(pods: &'a [Shared<Pod>]) -> Self {
        let names = pods.iter().filter_map(|it| it.metadata.name.as_deref());
        Self(names.filter_map(names::parse_archiver).collect())
    }

    fn count(&self, namespace: &str, store: &str) -> Option<u32> {
        self.0.get(&(namespace, store)).copied()
    }

    /// Returns the name of the archiver that serves a Database.
    pub fn archiver_of(&self, database: &Database, store: &str) -> String {
        let namespace = database.namespace().unwrap_or_default();
        let shards = self.count(&namespace, store).unwrap_or(1);
        names::archiver(
            &namespace,
            store,
            shard(&database.name_any(), shards),
            shards,
        )
    }
}

fn shard(database: &str, shards: u32) -> u32 {
    let digest = Sha256::digest(database);
    u32::from_le_bytes([digest[0], digest[1], digest[2], digest[3]]) % shards
}

/// Returns the log archiver pods that the given Databases need. All Databases must be in one
/// namespace.
pub fn desired_archivers(
    databases: &[Shared<Database>],
    offers: StoreAccess<'_>,
    existing: &Shards<'_>,
    operator: &OperatorFacts,
) -> Vec<Mover> {
    let mut archivers = vec![];
    let names = offers.stores.iter().map(ResourceExt::name_any);
    for store in names.filter_map(|name| offers.store(&name).ok()) {
        let name = store.name_any();
        let uses =
            |it: &&Shared<Database>| archive_settings(it).is_some_and(|it| it.store_name == name);
        let served = databases.iter().filter(uses);
        let served: Vec<_> = served.map(|it| (&**it, cluster(it, operator))).collect();
        let needed = served
            .len()
            .div_ceil(DATABASES_PER_ARCHIVER)
            .next_power_of_two();
        let needed = u32::try_from(needed).unwrap_or(u32::MAX);
        // A change of the number replaces all archivers, which could miss a shutdown's last log.
        let shards = match existing.count(offers.namespace, &name) {
            Some(shards) if shards > needed || served.iter().any(|it| it.1.is_stopping) => shards,
            _ => needed,
        };
        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for one in served {
            by_shard
                .entry(shard(&one.1.name, shards))
                .or_default()
                .push(one);
        }
        archivers.extend(by_shard.into_iter().map(|(shard, served)| Mover {
            name: names::archiver(offers.namespace, &name, shard, shards),
            job: job(&served, store, operator),
            namespace: offers.namespace.to_owned(),
            store: store.clone(),
            work: Work::Task(Task::Archive(served.into_iter().map(|it| it.1).collect())),
        }));
    }
    archivers
}

fn cluster(database: &Database, operator: &OperatorFacts) -> Cluster {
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
}

/// Returns the name of an archiver's job, which changes whenever the pod must be replaced.
fn job(served: &[(&Database, Cluster)], store: &BackupStore, operator: &OperatorFacts) -> String {
    let mut hasher = DefaultHasher::new();
    let inputs = (
        served.iter().map(|it| &it.1).collect::<Vec<_>>(),
        store.spec.location(),
        &store.spec.secret_ref.name,
        store.spec.per_namespace_credentials,
        &store.spec.quota,
        &operator.agent_image,
    );
    (
        serde_json::to_string(&inputs).unwrap_or_default(),
        store.uid(),
    )
        .hash(&mut hasher);
    // An archiver receives its certificates at startup, so a key rotation must replace it.
    for rotation in served
        .iter()
        .filter_map(|it| it.0.status.as_ref()?.rotation.as_ref())
    {
        rotation.keys.hash(&mut hasher);
    }
    format!("archive-{:016x}", hasher.finish())
}

/// Makes a change of a store's Secret replace its archivers, which would otherwise keep using the
/// old password and hide the change. Without the Secret, a replacement could not start.
///
/// `secret_version` returns the resource version of a store's Secret.
pub fn follow_secrets<'a>(
    desired: &mut [Mover],
    archivers: &[Shared<Pod>],
    secret_version: impl Fn(&BackupStore) -> Option<&'a str>,
) {
    for archiver in desired {
        match secret_version(&archiver.store) {
            Some(version) => archiver.job = format!("{}-{version}", archiver.job),
            None => keep_running(archiver, archivers),
        }
    }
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
    let affected: HashSet<_> = namespaces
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
    let by_name: HashMap<_, _> = desired.iter().map(|it| (it.name.as_str(), it)).collect();
    let stray = pods.iter().filter(|pod| {
        let desired = by_name.get(pod.name_any().as_str());
        !desired.is_some_and(|it| runs_job(pod, it))
    });
    let mut actions: Vec<_> = stray
        .map(|pod| BackupAction::StopMover(Box::new((**pod).clone())))
        .collect();
    let shards = Shards::of(pods);
    let pods: HashMap<_, _> = pods.iter().map(|it| (it.name_any(), it)).collect();
    let needs_start = |it: &Mover| {
        // Archivers of another number of shards have other names, and must end first.
        let is_resharding =
            names::parse_archiver(&it.name).is_some_and(|((namespace, store), own)| {
                shards.count(namespace, store).is_some_and(|it| it != own)
            });
        let pod = pods.get(&it.name);
        !is_resharding && pod.is_none_or(|pod| runs_job(pod, it) && mover::is_pending(pod))
    };
    actions.extend(
        desired
            .into_iter()
            .filter(needs_start)
            .map(|it| BackupAction::StartMover(Box::new(it))),
    );
    actions
}
