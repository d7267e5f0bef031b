//! Applies the actions planned by `backlot_core::backup`: [`BackupController`] for each Database,
//! and [`StoreController`] for all stores.

pub(crate) mod mover_keys;
pub(crate) mod outcomes;
pub(crate) mod receipts;
mod start_attempts;
mod store_inputs;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use backlot_api::job::{self, Job};
use backlot_api::{BackupStore, Database, Shared, labels};
use backlot_core::backup::mover::{Mover, Work};
use backlot_core::backup::stores::StoreAccess;
use backlot_core::backup::{self, BackupAction, Facts, archiver, probes};
use backlot_core::health::Source;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::OperatorFacts;
use backlot_core::model::{names, pods};
use backlot_core::records::{origin, receipt};
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::errors::describe;
use backlot_kubeio::writes::WriteOutcome;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::agent_client::agents::Agents;
use crate::controllers::backup::mover_keys::keyring;
use crate::controllers::backup::outcomes::{FailedActions, restored};
use crate::controllers::backup::start_attempts::StartAttempts;
use crate::controllers::backup::store_inputs::StoreInputs;
use crate::controllers::database::queries;
use crate::runtime::caches::Caches;
use crate::runtime::context::Operator;

use crate::runtime::status;

/// Delay between attempts while the watch caches sync. Also the interval at which log archiver pods
/// are reconciled, which reads only caches.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The backup and restore controller. Its queue is keyed by Database.
pub struct BackupController<A> {
    operator: Arc<Operator<A>>,
    /// The last error from starting a backup or restore pod, by Database.
    start_errors: Mutex<BTreeMap<Key, String>>,
}

impl<A> BackupController<A> {
    /// Creates the controller.
    pub fn new(operator: Arc<Operator<A>>) -> Self {
        let start_errors = Mutex::default();
        Self {
            operator,
            start_errors,
        }
    }

    fn start_errors(&self) -> std::sync::MutexGuard<'_, BTreeMap<Key, String>> {
        self.start_errors
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn shared<K>(objects: Vec<Arc<K>>) -> Vec<Shared<K>> {
    objects.into_iter().map(Shared::from).collect()
}

impl Caches {
    /// Names of the VolumeSnapshots that are about to be restored in a namespace.
    fn snapshots_in_use(&self, namespace: &str) -> Vec<String> {
        let databases = self.databases.in_namespace(namespace);
        let operations = self.operations.in_namespace(namespace);
        let of_databases = databases.iter().map(|it| origin::volume_snapshot(it));
        let of_operations = operations.iter().filter(|it| !it.is_over()).map(|it| {
            let restore = it.spec.restore.as_ref()?;
            restore.from.volume_snapshot_name.as_deref()
        });
        let names = of_databases.chain(of_operations).flatten();
        names.map(str::to_owned).collect()
    }

    /// Calls `decide` with the BackupStores that a namespace may use. Returns `None` if the
    /// namespace is not in the cache.
    fn with_offers<T>(
        &self,
        namespace: &str,
        decide: impl FnOnce(StoreAccess<'_>) -> T,
    ) -> Option<T> {
        let stores: Vec<Shared<BackupStore>> = shared(self.stores.all());
        let known = self.namespaces.get(&Key::global(namespace))?;
        Some(decide(StoreAccess {
            stores: &stores,
            namespace,
            uid: known.metadata.uid.as_deref().unwrap_or_default(),
            labels: known.labels(),
        }))
    }
}

impl<A: Agents> BackupController<A> {
    fn decide(&self, key: &Key, epoch: u64, offers: StoreAccess<'_>) -> backup::Step {
        let (operator, caches) = (&self.operator, &self.operator.caches);
        let mut backups = shared(caches.backups.group(key));
        backups.retain(|it| !receipt::awaits_status(&**it));
        let mover = caches.movers.get(&Key {
            namespace: operator.facts(epoch).namespace,
            name: names::mover(&key.namespace, &key.name),
        });
        let uses_backups = |database: Arc<Database>| {
            let mut conditions = database.status.iter().flat_map(|status| &status.conditions);
            database.spec.backup.is_some()
                || database.spec.restore_from.is_some()
                || origin::unfinished(&database).is_some()
                || database.spec.changes.upgrade_strategy.is_some()
                || database.status.iter().any(|it| it.backup.is_some())
                || offers.default_for(&database).is_some()
                || conditions.any(|it| [backup::PROTECTED, backup::RESTORED].contains(&&*it.type_))
        };
        let mut operations = shared(caches.operations.in_namespace(&key.namespace));
        operations.retain(|it| restored(it).as_ref() == Some(key) && !it.is_over());
        operations.retain(|it| !receipt::awaits_status(&**it));
        if backups.is_empty()
            && operations.is_empty()
            && mover.is_none()
            && !caches.databases.get(key).is_some_and(uses_backups)
        {
            return backup::Step::default();
        }
        let snapshot = operator.snapshot(key, epoch);
        let has_members = snapshot
            .as_ref()
            .is_some_and(|it| it.database.status.as_ref().is_some_and(|it| it.members > 0));
        // Before the initial reports arrive, a missing report does not indicate a failure.
        let is_known = !has_members || operator.agents.has_initial_reports(key);
        let desired = snapshot
            .as_ref()
            .filter(|_| is_known)
            .and_then(validate::routed);
        let temporary = snapshot.as_ref().and_then(|snapshot| {
            let name = backup::verification_name(&snapshot.database);
            caches.databases.get(&Key {
                name,
                ..key.clone()
            })
        });
        let volume_snapshots = caches.volume_snapshots_in(&key.namespace).map(shared);
        let has_any = volume_snapshots.as_ref().is_some_and(|all| !all.is_empty());
        let in_use = has_any.then(|| caches.snapshots_in_use(&key.namespace));
        backup::step(&Facts {
            snapshots_in_use: &in_use.unwrap_or_default(),
            volume_snapshots: volume_snapshots.as_deref(),
            now: Timestamp::now(),
            snapshot: snapshot.as_ref(),
            desired: desired.as_ref(),
            store_access: offers,
            backups: &backups,
            operations: &operations,
            mover: mover.as_deref(),
            movers: &shared(caches.movers.all()),
            verification_database: temporary.as_deref(),
            mover_start_error: self.start_errors().get(key).map(String::as_str),
        })
    }
}

impl<A: Agents> Controller for BackupController<A> {
    const NAME: &'static str = "protection";
    const LEADER_ONLY: bool = true;
    type Error = anyhow::Error;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>> {
        let (operator, caches) = (&self.operator, &self.operator.caches);
        if !caches.has_synced_backups(&key.namespace, &operator.facts(epoch).namespace)
            || !caches.has_synced_sources(key)
        {
            return Ok(Some(POLL_INTERVAL));
        }
        if Box::pin(receipts::sync_database(operator, key)).await? {
            return Ok(Some(POLL_INTERVAL));
        }
        let decide = |offers: StoreAccess<'_>| self.decide(key, epoch, offers);
        let step = match caches.with_offers(&key.namespace, decide) {
            Some(step) => step,
            None if caches.databases.get(key).is_some() => return Ok(Some(POLL_INTERVAL)),
            // A deleted namespace may have left a mover pod behind.
            None => decide(StoreAccess {
                stores: &[],
                namespace: &key.namespace,
                uid: "",
                labels: &BTreeMap::new(),
            }),
        };
        operator
            .backup_waitlist
            .set(key, step.waits_for_slot.clone());
        if step.needs_volume_snapshots {
            caches.snapshots_needed.notify_one();
        }
        let (mut trouble, mut failed) = (None, FailedActions::default());
        for act in &step.actions {
            let Err(error) = apply_action(operator, act).await else {
                continue;
            };
            failed.add(act, &error);
            if ends_step(act, &error) {
                failed.report(operator, key, false).await?;
                return Err(error);
            }
            let error = describe(&*error);
            tracing::warn!(database = %key, error, "failed to update a Kubernetes object for backups");
            if matches!(act, BackupAction::StartMover(_)) {
                trouble = Some(error);
            }
        }
        match trouble {
            Some(trouble) => self.start_errors().insert(key.clone(), trouble),
            None => self.start_errors().remove(key),
        };
        failed.report(operator, key, true).await?;
        Ok(step.requeue_after)
    }
}

/// Whether the failure of the backup action `act` must skip the remaining actions of this
/// reconcile. A failed status update does, because the backup pod that reported the result must not
/// be deleted yet. A rejected cleanup or verification does not, so that backups continue.
fn ends_step(act: &BackupAction, error: &anyhow::Error) -> bool {
    match act {
        BackupAction::UpdateDatabaseStatus(_)
        | BackupAction::UpdateBackupStatus(_)
        | BackupAction::UpdateOperationStatus(_)
        | BackupAction::UpdateStoreStatus(_) => true,
        BackupAction::StartMover(_)
        | BackupAction::CreateVolumeSnapshot(_)
        | BackupAction::MarkVolumeSnapshotCut(..)
        | BackupAction::DeleteVolumeSnapshot(_) => false,
        BackupAction::CreateBackup(_)
        | BackupAction::DeleteBackupResource(_)
        | BackupAction::CreateTemporaryDatabase(_)
        | BackupAction::DeleteTemporaryDatabase(_)
        | BackupAction::StopMover(_) => !WriteOutcome::of_error(&**error).is_rejected(),
    }
}

/// The controller for all BackupStores, their connectivity checks and the log archiver pods. It
/// reconciles them together, so its queue has a single key.
pub struct StoreController<A> {
    operator: Arc<Operator<A>>,
    /// The last error from starting a pod that checks a BackupStore, by pod name.
    start_errors: tokio::sync::Mutex<BTreeMap<String, String>>,
    inputs: tokio::sync::Mutex<StoreInputs>,
    archiver_starts: tokio::sync::Mutex<StartAttempts>,
}

impl<A> StoreController<A> {
    /// Creates the controller.
    pub fn new(operator: Arc<Operator<A>>) -> Self {
        Self {
            operator,
            start_errors: tokio::sync::Mutex::default(),
            inputs: tokio::sync::Mutex::default(),
            archiver_starts: tokio::sync::Mutex::default(),
        }
    }

    /// Starts and stops log archivers. A failed archiver does not block the others. Its Databases
    /// report a lagging log archive.
    async fn apply_to_archivers(
        &self,
        actions: Vec<BackupAction>,
        namespace: &str,
    ) -> FailedActions {
        let mut attempts = self.archiver_starts.lock().await;
        let (mut earlier, mut failed) = (std::mem::take(&mut *attempts), FailedActions::default());
        for action in actions {
            let attempt = async {
                let Err(error) = apply_action(&self.operator, &action).await else {
                    return WriteOutcome::Accepted;
                };
                tracing::warn!(
                    error = describe(&*error),
                    "failed to reconcile a log archiver"
                );
                WriteOutcome::of_error(&*error)
            };
            let outcome = if let BackupAction::StartMover(mover) = &action {
                let pod = self.operator.caches.movers.get(&Key {
                    namespace: namespace.to_owned(),
                    name: mover.name.clone(),
                });
                let start = (mover.job.clone(), pod.and_then(|it| it.uid()));
                attempts.run(&mut earlier, start, attempt).await
            } else {
                attempt.await
            };
            failed.add_outcome(action, outcome);
        }
        failed
    }

    /// Reconciles the pod that checks access to each BackupStore, and removes those pods from
    /// `pods`.
    async fn probe(
        &self,
        pods: &mut Vec<Shared<Pod>>,
        inputs: &StoreInputs,
        facts: &OperatorFacts,
    ) {
        let mut start_errors = self.start_errors.lock().await;
        let before = std::mem::take(&mut *start_errors);
        for store in shared(self.operator.caches.stores.all()) {
            let name = names::probe(&store.name_any());
            let pod = pods.extract_if(.., |pod| pod.name_any() == name).next();
            let inputs = inputs.of(&store);
            let observed = probes::Observed {
                pod: pod.as_deref(),
                start_error: before.get(&name).map(String::as_str),
                secret_version: inputs.and_then(|it| it.secret_version.as_deref()),
                sharing: inputs.map_or(probes::Sharing::Uncertain, |it| it.sharing),
                image: &facts.agent_image,
            };
            let mut outcome = WriteOutcome::default();
            for act in probes::plan_actions(&store, observed, Timestamp::now()) {
                let Err(error) = apply_action(&self.operator, &act).await else {
                    continue;
                };
                outcome.merge(WriteOutcome::of_error(&*error));
                if matches!(act, BackupAction::StartMover(_)) {
                    start_errors.insert(name.clone(), describe(&*error));
                } else {
                    tracing::warn!(error = describe(&*error), "failed to probe the BackupStore");
                }
            }
            let reported = status::report(&self.operator.client, &*store, Source::Main, &outcome);
            if let Err(error) = reported.await {
                tracing::info!(
                    error = describe(&error),
                    "failed to update the BackupStore status"
                );
            }
        }
    }
}

impl<A: Agents> Controller for StoreController<A> {
    const NAME: &'static str = "store";
    const LEADER_ONLY: bool = true;
    type Error = kube::Error;

    async fn reconcile(&self, _: &Key, epoch: u64) -> Result<Option<Duration>, Self::Error> {
        let (caches, facts) = (&self.operator.caches, self.operator.facts(epoch));
        let mut pods = shared(caches.movers.all());
        pods.retain(|pod| names::parse_mover(&pod.name_any()).is_none());
        if pods.is_empty() && caches.stores.keys().is_empty() {
            FailedActions::default()
                .report_archivers(&self.operator)
                .await?;
            return Ok(None);
        }
        let (mut inputs, stores) = (self.inputs.lock().await, shared(caches.stores.all()));
        inputs
            .refresh(&self.operator.client, &facts.namespace, &stores)
            .await;
        self.probe(&mut pods, &inputs, &facts).await;
        let mut databases = shared(caches.databases.all());
        databases.retain(|database| {
            let image = || caches.image(database.status.as_ref()?.image.as_ref()?);
            let has_spool = || {
                image()?
                    .spec
                    .manifest
                    .backup
                    .as_ref()?
                    .spool
                    .as_ref()
                    .map(drop)
            };
            archiver::needs_archiver(database) && has_spool().is_some()
        });
        let (mut desired, shards) = (vec![], archiver::Shards::of(&pods));
        // The cache returns the Databases ordered by namespace.
        for own in databases.chunk_by(|a, b| a.metadata.namespace == b.metadata.namespace) {
            let namespace = own[0].namespace().unwrap_or_default();
            if !caches.has_synced_backups(&namespace, &facts.namespace) {
                return Ok(Some(POLL_INTERVAL));
            }
            let archivers = caches.with_offers(&namespace, |offers| {
                archiver::desired_archivers(own, offers, &shards, &facts)
            });
            desired.extend(archivers.into_iter().flatten());
        }
        let (namespaces, now) = (shared(caches.namespaces.all()), Timestamp::now());
        let members_of = |namespace: &str, name: &str| {
            let (namespace, name) = (namespace.to_owned(), name.to_owned());
            shared(caches.pods.group(&Key { namespace, name }))
        };
        archiver::follow_secrets(&mut desired, &pods, |store| {
            inputs.of(store)?.secret_version.as_deref()
        });
        archiver::defer_replacement(&mut desired, &pods, members_of, now);
        archiver::keep_during_cascade(&mut desired, &pods, &databases, &namespaces, now);
        let actions = archiver::plan_actions(desired, &pods);
        let failed = self.apply_to_archivers(actions, &facts.namespace).await;
        failed.report_archivers(&self.operator).await?;
        Ok(Some(POLL_INTERVAL))
    }
}

/// A namespaced resource that this module writes.
trait Object:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
{
}

async fn apply_action<A>(operator: &Operator<A>, act: &BackupAction) -> Result<()> {
    let client = &operator.client;
    match act {
        BackupAction::UpdateDatabaseStatus(database) => {
            Ok(status::write(client, &**database).await.map(drop)?)
        }
        BackupAction::UpdateBackupStatus(backup) => {
            Ok(status::write(client, &**backup).await.map(drop)?)
        }
        BackupAction::UpdateOperationStatus(operation) => {
            Ok(status::write(client, &**operation).await.map(drop)?)
        }
        BackupAction::UpdateStoreStatus(store) => {
            Ok(status::write(client, &**store).await.map(drop)?)
        }
        BackupAction::CreateVolumeSnapshot(snapshot) => {
            create_for(
                operator,
                &**snapshot,
                snapshot.labels().get(labels::DATABASE),
            )
            .await
        }
        BackupAction::MarkVolumeSnapshotCut(snapshot, time) => {
            let patch = Patch::Merge(serde_json::json!({
                "metadata": {
                    "uid": snapshot.uid(),
                    "annotations": {labels::CUT_BY: time},
                },
            }));
            api(operator, &**snapshot)
                .patch(&snapshot.name_any(), &PatchParams::default(), &patch)
                .await?;
            Ok(())
        }
        BackupAction::DeleteVolumeSnapshot(snapshot) => delete(operator, &**snapshot).await,
        BackupAction::CreateBackup(backup) => {
            create_for(operator, &**backup, Some(&backup.spec.database_name)).await
        }
        BackupAction::CreateTemporaryDatabase(temporary) => {
            create_for(
                operator,
                &**temporary,
                temporary.labels().get(labels::VERIFIES),
            )
            .await
        }
        BackupAction::DeleteBackupResource(backup) => delete(operator, &**backup).await,
        BackupAction::DeleteTemporaryDatabase(temporary) => delete(operator, &**temporary).await,
        BackupAction::StopMover(pod) => delete(operator, &**pod).await,
        BackupAction::StartMover(mover) => start(operator, mover).await,
    }
}

fn api<A, K: Object>(operator: &Operator<A>, object: &K) -> Api<K> {
    Api::namespaced(
        operator.client.clone(),
        &object.namespace().unwrap_or_default(),
    )
}

/// Describes an API write for use in an error message.
fn action<K: Object>(verb: &str, object: &K) -> String {
    format!("{verb} {} {}", K::kind(&()), Key::of(object))
}

/// Creates an object. Returns `None` if it already exists.
async fn create<A, K: Object>(operator: &Operator<A>, object: &K) -> Result<Option<K>> {
    match api(operator, object)
        .create(&PostParams::default(), object)
        .await
    {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(None),
        created => created.map(Some).with_context(|| action("create", object)),
    }
}

/// Creates an object with the metadata that it inherits from the installation and the named
/// Database.
async fn create_for<A, K: Object>(
    operator: &Operator<A>,
    object: &K,
    database: Option<&String>,
) -> Result<()> {
    create(operator, &operator.with_metadata(object, database))
        .await
        .map(drop)
}

async fn delete<A, K: Object>(operator: &Operator<A>, object: &K) -> Result<()> {
    let preconditions = Preconditions {
        uid: object.uid(),
        resource_version: object.resource_version(),
    };
    let guarded = DeleteParams::default().preconditions(preconditions);
    match api(operator, object)
        .delete(&object.name_any(), &guarded)
        .await
    {
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(()),
        done => done.map(drop).with_context(|| action("delete", object)),
    }
}

/// Creates a backup or restore pod (a mover), then the pod's Secret, which is garbage-collected
/// with the pod.
async fn start<A>(operator: &Operator<A>, mover: &Mover) -> Result<()> {
    let facts = operator.facts(0);
    let files = match &mover.work {
        Work::Task(task) => {
            let keys = keyring(operator, mover, task, &facts.namespace).await?;
            let job = Job {
                place: mover.store.spec.location(),
                task: task.clone(),
                quota_bytes: mover.quota_bytes(),
            };
            let files = [
                (job::JOB, serde_json::to_vec(&job)?),
                (job::KEYS, serde_json::to_vec(&keys)?),
            ];
            files
                .map(|(name, bytes)| (name.to_owned(), ByteString(bytes)))
                .into()
        }
        Work::Mask(_, binding) => binding.clone(),
    };
    // The jobs of different Databases can have the same name and start at the same time.
    let number = rand::random_range(0..i64::MAX);
    let mut pod: Pod = serde_json::from_value(backup::mover_pod(mover, number, &facts))?;
    let pod = match operator.caches.movers.get(&Key::of(&pod)) {
        // The pod is still pending, possibly because of the previous defaults or image.
        Some(known)
            if !facts.platform.is_applied_to(&known, &[])
                || pods::has_other_agent(&known, &facts.agent_image) =>
        {
            return delete(operator, &*known).await;
        }
        Some(known) => Some(Pod::clone(&known)),
        None => {
            if let (Some(claim), Work::Task(_)) = (&mover.store.spec.claim_name, &mover.work) {
                queries::keep_pod_with_claim(&operator.client, &mut pod, claim).await?;
            }
            create(operator, &pod).await?
        }
    };
    let Some(pod) = pod.filter(|pod| pod.labels().get(labels::JOB) == Some(&mover.job)) else {
        return Ok(());
    };
    let mut secret = Secret {
        data: Some(files),
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    };
    secret.metadata.name = pod.annotations().get(labels::JOB).cloned();
    secret.metadata.namespace = Some(facts.namespace);
    secret.labels_mut().insert(
        labels::MANAGED_BY.to_owned(),
        labels::MANAGED_BY_VALUE.to_owned(),
    );
    secret.owner_references_mut().extend(pod.owner_ref(&()));
    create_for(operator, &secret, None).await
}
