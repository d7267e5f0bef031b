//! What the operator watches, and what of it decisions read. The rest is dropped before it is kept:
//! every replica holds the objects of every Database.

use std::collections::BTreeSet;
use std::sync::Arc;

use backlot_api::link::{LinkGrant, LocalDatabaseLink};
use backlot_api::tls_route::TlsRoute;
use backlot_api::{
    BackupStore, Database, DatabaseAccount, DatabaseBackup, DatabaseClass, DatabaseImage,
    DatabaseObject, DatabaseOperation, DatabaseQuota, VolumeSnapshot, labels,
};
use backlot_core::health::{Conditions as _, is_rejection};
use backlot_core::model::snapshot::{belongs_to, label};
use backlot_core::model::{names, platform, pods};
use backlot_core::records::{origin, staging};
use backlot_core::{accounts, class};
use backlot_kubeio::cache::{Cache, FirstList, Grouping, Key, Rules, is_same_but_version};
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStatus, Namespace,
    ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod,
    PodCondition, PodSpec, PodStatus, Secret, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Resource, ResourceExt};

/// Every cache of the operator.
#[derive(Clone)]
pub struct Caches {
    /// Databases.
    pub databases: Arc<Cache<Database>>,
    /// Quotas.
    pub quotas: Arc<Cache<DatabaseQuota>>,
    /// Classes.
    pub classes: Arc<Cache<DatabaseClass>>,
    /// Pods.
    pub pods: Arc<Cache<Pod>>,
    /// Claims.
    pub claims: Arc<Cache<PersistentVolumeClaim>>,
    /// Volumes of the whole cluster, without all but their policy and claim.
    pub volumes: Arc<Cache<PersistentVolume>>,
    /// Secrets of Backlot, never others.
    pub secrets: Arc<Cache<Secret>>,
    /// Services.
    pub services: Arc<Cache<Service>>,
    /// Routes of a Gateway; they are watched once `tls_routes_needed` was told.
    pub tls_routes: Arc<Cache<TlsRoute>>,
    /// Told when a Service has one.
    pub tls_routes_needed: Arc<tokio::sync::Notify>,
    /// Endpoint slices.
    pub slices: Arc<Cache<EndpointSlice>>,
    /// Disruption budgets.
    pub budgets: Arc<Cache<PodDisruptionBudget>>,
    /// Network policies.
    pub policies: Arc<Cache<NetworkPolicy>>,
    /// Inspected images.
    pub images: Arc<Cache<DatabaseImage>>,
    /// One-shot acts. Databases do not wait for them.
    pub operations: Arc<Cache<DatabaseOperation>>,
    /// Accounts, by Database, which does not wait for them either.
    pub accounts: Arc<Cache<DatabaseAccount>>,
    /// Objects that people declare within Databases.
    pub declared: Arc<Cache<DatabaseObject>>,
    /// Halves of links, named like their Databases.
    pub link_halves: Arc<Cache<LocalDatabaseLink>>,
    /// Link grants, by Database.
    pub link_grants: Arc<Cache<LinkGrant>>,
    /// Secrets of others that are lent to Accounts, by the Account's name.
    pub lent: Arc<Cache<Secret>>,
    /// Backups, by Database. Databases do not wait for them either, nor for what follows.
    pub backups: Arc<Cache<DatabaseBackup>>,
    /// VolumeSnapshots that Backlot made; they are watched once `snapshots_needed` was told.
    pub volume_snapshots: Arc<Cache<VolumeSnapshot>>,
    /// Told when a Database has to do with volume snapshots.
    pub snapshots_needed: Arc<tokio::sync::Notify>,
    /// Stores of backups.
    pub stores: Arc<Cache<BackupStore>>,
    /// Namespaces, for their labels.
    pub namespaces: Arc<Cache<Namespace>>,
    /// Pods of movers, in the operator's own namespace.
    pub movers: Arc<Cache<Pod>>,
}

impl Default for Caches {
    fn default() -> Self {
        let ours = Grouping::Label(labels::DATABASE);
        let databases = Cache::new(Rules {
            slim: keep_own_annotations,
            is_same: is_same_to_decisions,
            ..Rules::whole(Grouping::Own)
        });
        let known = Arc::clone(&databases);
        Self {
            databases,
            quotas: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            classes: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            pods: Cache::new(Rules::whole(ours).slimmed(slim_pod)),
            claims: Cache::new(Rules::whole(ours).slimmed(keep_own_annotations)),
            volumes: Cache::new(Rules::whole(Grouping::Own).slimmed(slim_volume)),
            // Keys and passwords exist nowhere else: who deletes them while a replica runs loses nothing.
            secrets: Cache::new(Rules {
                remembers: Some(Box::new(move |secret| is_cluster_secret(&known, secret))),
                ..Rules::whole(ours).slimmed(slim_secret)
            }),
            services: Cache::new(Rules::whole(ours).slimmed(slim_service)),
            tls_routes: Cache::new(Rules::whole(ours).slimmed(keep_own_annotations)),
            tls_routes_needed: Arc::default(),
            slices: Cache::new(Rules::whole(ours).slimmed(slim_slice)),
            budgets: Cache::new(Rules::whole(ours).slimmed(slim_budget)),
            policies: Cache::new(Rules::whole(ours).slimmed(keep_own_annotations)),
            images: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            operations: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            accounts: Cache::new(Rules::whole(ours).slimmed(label_account)),
            declared: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            link_halves: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            link_grants: Cache::new(Rules::whole(ours).slimmed(label_grant)),
            lent: Cache::new(
                Rules::whole(Grouping::Label(labels::ACCOUNT)).slimmed(accounts::slim_lent),
            ),
            backups: Cache::new(Rules::whole(ours).slimmed(label_backup)),
            volume_snapshots: Cache::new(Rules::whole(ours).slimmed(keep_own_annotations)),
            snapshots_needed: Arc::default(),
            stores: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            namespaces: Cache::new(Rules::whole(Grouping::Own).slimmed(keep_own_annotations)),
            movers: Cache::new(Rules::whole(Grouping::Own).slimmed(slim_pod_spec)),
        }
    }
}

impl Caches {
    /// Whether work can begin: of every scope (a namespace, or nothing for all) it is known whether it can be
    /// read, and one can be.
    pub fn are_ready(&self, scopes: &BTreeSet<String>) -> bool {
        let global = [
            self.images.first_list(""),
            self.classes.first_list(""),
            self.volumes.first_list(""),
        ];
        let is_decided = |scope: &String| {
            self.has_listed(scope) || self.first_lists(scope).contains(&FirstList::Refused)
        };
        global == [FirstList::Arrived; 3]
            && scopes.iter().all(is_decided)
            && scopes.iter().any(|scope| self.has_listed(scope))
    }

    /// Whether all is known of the objects in a namespace; nothing is decided about one before.
    pub fn know(&self, namespace: &str) -> bool {
        self.has_listed("") || self.has_listed(namespace)
    }

    /// Whether all is known of the Accounts in a namespace, too.
    pub fn know_accounts(&self, namespace: &str) -> bool {
        let has = |scope| {
            [self.accounts.first_list(scope), self.lent.first_list(scope)]
                == [FirstList::Arrived; 2]
        };
        self.know(namespace) && (has("") || has(namespace))
    }

    /// Whether all is known of the links in a namespace, too.
    pub fn know_links(&self, namespace: &str) -> bool {
        let has = |scope| {
            [
                self.link_halves.first_list(scope),
                self.link_grants.first_list(scope),
            ] == [FirstList::Arrived; 2]
        };
        self.know(namespace) && (has("") || has(namespace))
    }

    /// Databases of the Accounts of this name that may be lent Secrets in this namespace.
    pub fn borrowers(&self, to: &Key) -> Vec<Key> {
        let database = |account: Arc<DatabaseAccount>| {
            let namespace = account
                .metadata
                .namespace
                .as_ref()
                .filter(|_| account.metadata.name.as_ref() == Some(&to.name))?;
            (*namespace == to.namespace || account.spec.binding_namespaces.contains(&to.namespace))
                .then(|| Key {
                    namespace: namespace.clone(),
                    name: account.spec.database_name.clone(),
                })
        };
        self.accounts
            .all()
            .into_iter()
            .filter_map(database)
            .collect()
    }

    /// Secrets that may be lent to an Account.
    pub fn lent_to(&self, account: &DatabaseAccount) -> Vec<Arc<Secret>> {
        let others = account.spec.binding_namespaces.iter().cloned();
        let key = |namespace| Key {
            namespace,
            name: account.name_any(),
        };
        let namespaces = account.namespace().into_iter().chain(others);
        namespaces
            .flat_map(|it| self.lent.group(&key(it)))
            .collect()
    }

    /// Whether all is known of the backups in a namespace, too; `own` is the operator's.
    pub fn know_backups(&self, namespace: &str, own: &str) -> bool {
        let has = |list| list == FirstList::Arrived;
        let others = [
            self.stores.first_list(""),
            self.namespaces.first_list(""),
            self.movers.first_list(own),
        ];
        let backups = ["", namespace].map(|scope| self.backups.first_list(scope));
        self.know(namespace) && backups.into_iter().any(has) && others.into_iter().all(has)
    }

    /// The VolumeSnapshots of a namespace, once they are known.
    pub fn volume_snapshots_in(&self, namespace: &str) -> Option<Vec<Arc<VolumeSnapshot>>> {
        let lists = ["", namespace].map(|scope| self.volume_snapshots.first_list(scope));
        let mut all = lists
            .contains(&FirstList::Arrived)
            .then(|| self.volume_snapshots.all())?;
        all.retain(|it| it.metadata.namespace.as_deref() == Some(namespace));
        Some(all)
    }

    fn has_listed(&self, scope: &str) -> bool {
        let mut lists = self.first_lists(scope).into_iter();
        // Where the definition of quotas is not installed, there are none.
        lists.all(|list| list == FirstList::Arrived)
            && self.quotas.first_list(scope) != FirstList::Awaited
    }

    fn first_lists(&self, scope: &str) -> [FirstList; 8] {
        [
            self.databases.first_list(scope),
            self.pods.first_list(scope),
            self.claims.first_list(scope),
            self.secrets.first_list(scope),
            self.services.first_list(scope),
            self.slices.first_list(scope),
            self.budgets.first_list(scope),
            self.policies.first_list(scope),
        ]
    }

    /// The cluster's Secret of a Database as it was before somebody deleted it.
    pub fn deleted_secret(&self, key: &Key) -> Option<Arc<Secret>> {
        self.secrets.deleted(&Key {
            name: names::cluster_secret(&key.name),
            ..key.clone()
        })
    }

    /// Claims of a Database's members. Anybody can put its labels on another one.
    pub fn claims_of(&self, key: &Key) -> Vec<Arc<PersistentVolumeClaim>> {
        let database = self.databases.get(key);
        let prefix = database.as_deref().and_then(staging::target);
        let mut claims = self.claims.group(key);
        claims.retain(|claim| {
            let label = |name| label(&**claim, name).unwrap_or_default();
            let (component, volume) = (label(labels::COMPONENT), label(labels::VOLUME));
            names::is_claim(
                &claim.name_any(),
                prefix.unwrap_or(&key.name),
                component,
                volume,
            )
        });
        claims
    }

    /// What is kept of an image. The oldest object counts: no later one takes over who runs it.
    pub fn image(&self, pinned: &str) -> Option<Arc<DatabaseImage>> {
        let mut images = self.images.all();
        images.retain(|image| class::is_kept(image, pinned));
        let made = |image: &Arc<DatabaseImage>| image.creation_timestamp().map(|time| time.0);
        images.into_iter().min_by_key(made)
    }

    /// The class that a Database names.
    pub fn class_of(&self, database: &Database) -> Option<Arc<DatabaseClass>> {
        self.classes.get(&Key::global(&database.spec.class_name))
    }
}

/// Whether a Secret holds the keys of a Database that exists, by what its status says.
fn is_cluster_secret(databases: &Cache<Database>, secret: &Secret) -> bool {
    let name = label(secret, labels::DATABASE).unwrap_or_default();
    let database = databases.get(&Key {
        namespace: secret.namespace().unwrap_or_default(),
        name: name.to_owned(),
    });
    let status = database.as_ref().and_then(|it| it.status.as_ref());
    let cluster = status.and_then(|status| status.cluster_uid.as_ref());
    secret.name_any() == names::cluster_secret(name)
        && cluster.is_some_and(|cluster| belongs_to(secret, cluster))
}

/// Drops annotations of others, e.g. the copy of the whole object that `kubectl apply` leaves.
fn keep_own_annotations<K: Resource>(object: &mut K) {
    let inherited = platform::last_inherited(object.meta()).annotations;
    if let Some(annotations) = object.meta_mut().annotations.as_mut() {
        annotations.retain(|key, _| key.starts_with("backlot.dev/") || inherited.contains_key(key));
    }
}

/// A DatabaseBackup is kept with the Database that its spec names, whatever its labels say.
fn label_backup(backup: &mut DatabaseBackup) {
    keep_own_annotations(backup);
    let database = backup.spec.database_name.clone();
    backup
        .labels_mut()
        .insert(labels::DATABASE.to_owned(), database);
}

/// So is an Account.
fn label_account(account: &mut DatabaseAccount) {
    keep_own_annotations(account);
    let database = account.spec.database_name.clone();
    account
        .labels_mut()
        .insert(labels::DATABASE.to_owned(), database);
}

/// Groups a LinkGrant under the Database in its spec, regardless of its labels.
fn label_grant(grant: &mut LinkGrant) {
    keep_own_annotations(grant);
    let database = grant.spec.database_name.clone();
    grant
        .labels_mut()
        .insert(labels::DATABASE.to_owned(), database);
}

/// Whether a change of a Database is only in the texts that the operator writes into its status. Whether
/// clients are let in hangs on the condition `Restored`.
pub(crate) fn is_same_to_decisions(before: &Database, after: &Database) -> bool {
    let rejections = |it: &Database| it.conditions().iter().filter(|it| is_rejection(it)).count();
    if origin::told(before) != origin::told(after) || rejections(before) != rejections(after) {
        return false;
    }
    let mut before = before.clone();
    if let (Some(before), Some(after)) = (before.status.as_mut(), after.status.as_ref()) {
        before.conditions.clone_from(&after.conditions);
        before.summary.clone_from(&after.summary);
        before.ready_members = after.ready_members;
        before.desired_members = after.desired_members;
    }
    is_same_but_version(&before, after)
}

/// Of a pod, decisions read labels, node, phase and address, whether it is ready or nowhere to go, and what
/// its containers wait for. Everything else would be news that means nothing.
fn slim_pod(pod: &mut Pod) {
    keep_own_annotations(pod);
    if pods::revision(pod) == pods::BETWEEN_REVISIONS {
        // While it is resized its resources are read, too.
        return;
    }
    slim_pod_spec(pod);
    pod.status = pod.status.take().map(|status| PodStatus {
        phase: status.phase,
        pod_ip: status.pod_ip,
        pod_ips: status.pod_ips.filter(|all| all.len() > 1),
        conditions: status.conditions.map(slim_conditions),
        container_statuses: status.container_statuses.map(slim_containers),
        init_container_statuses: status.init_container_statuses.map(slim_containers),
        ..PodStatus::default()
    });
}

fn slim_pod_spec(pod: &mut Pod) {
    pod.spec = pod.spec.take().map(|spec| PodSpec {
        scheduler_name: spec.scheduler_name.filter(|_| spec.node_name.is_none()),
        node_name: spec.node_name,
        image_pull_secrets: spec.image_pull_secrets,
        ..PodSpec::default()
    });
}

fn slim_conditions(conditions: Vec<PodCondition>) -> Vec<PodCondition> {
    let is_read = |condition: &PodCondition| ["Ready", "PodScheduled"].contains(&&*condition.type_);
    let slim = |condition: PodCondition| PodCondition {
        type_: condition.type_,
        status: condition.status,
        reason: condition.reason,
        message: condition.message,
        ..PodCondition::default()
    };
    conditions.into_iter().filter(is_read).map(slim).collect()
}

fn slim_containers(containers: Vec<ContainerStatus>) -> Vec<ContainerStatus> {
    let state = |state: ContainerState| ContainerState {
        waiting: state.waiting,
        running: state.running.map(|_| ContainerStateRunning::default()),
        terminated: state
            .terminated
            .map(|_| ContainerStateTerminated::default()),
    };
    let slim = |container: ContainerStatus| ContainerStatus {
        name: container.name,
        restart_count: container.restart_count,
        state: container.state.map(state),
        ..ContainerStatus::default()
    };
    containers.into_iter().map(slim).collect()
}

/// Of a volume, decisions read the reclaim policy, why it is so, whose it is, and whether it says so.
fn slim_volume(volume: &mut PersistentVolume) {
    keep_own_annotations(volume);
    volume
        .labels_mut()
        .retain(|key, _| key == labels::CLUSTER_UID || key == labels::DATABASE);
    volume.annotations_mut().remove(labels::ESCROW);
    volume.status = None;
    volume.spec = volume.spec.take().map(|spec| PersistentVolumeSpec {
        persistent_volume_reclaim_policy: spec.persistent_volume_reclaim_policy,
        claim_ref: spec.claim_ref.map(|claim| ObjectReference {
            uid: claim.uid,
            ..ObjectReference::default()
        }),
        ..PersistentVolumeSpec::default()
    });
}

/// Entries are read of a Database's own two Secrets. Others may carry our labels and a megabyte.
fn slim_secret(secret: &mut Secret) {
    keep_own_annotations(secret);
    let database = secret.labels().get(labels::DATABASE).cloned();
    let name = secret.name_any();
    let is_read = database.is_some_and(|database| {
        name == names::cluster_secret(&database) || name == names::binding_secret(&database)
    });
    if name.ends_with(names::ACCOUNT_ENDING) {
        accounts::veil(secret);
    } else if !is_read {
        secret.data = None;
    }
}

fn slim_service(service: &mut Service) {
    let ours = service.annotations().get(labels::EXPOSED).cloned();
    let is_ours = |key: &str| ours.iter().flat_map(|it| it.split(',')).any(|it| it == key);
    let inherited = platform::last_inherited(&service.metadata).annotations;
    let is_inherited = |key: &str| key == labels::INHERITED || inherited.contains_key(key);
    if let Some(annotations) = &mut service.metadata.annotations {
        annotations.retain(|key, _| key == labels::EXPOSED || is_ours(key) || is_inherited(key));
    }
    service.status.take_if(|_| ours.is_none());
    if let Some(spec) = service.spec.as_mut() {
        spec.cluster_ips = None;
        spec.ip_families = None;
        spec.ip_family_policy = None;
        spec.internal_traffic_policy = None;
        spec.session_affinity = None;
    }
}

/// Kubernetes makes slices of its own for Services with a selector; what is in them is nothing to
/// the operator.
fn slim_slice(slice: &mut EndpointSlice) {
    keep_own_annotations(slice);
    if !slice.annotations().contains_key(labels::ROUTE_EPOCH) {
        slice.endpoints.clear();
        slice.ports = None;
    }
}

fn slim_budget(budget: &mut PodDisruptionBudget) {
    keep_own_annotations(budget);
    budget.status = None;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_pod_keeps_its_scheduler() {
        let pod = serde_json::json!({"spec": {"containers": [], "schedulerName": "custom"}});
        let mut pod = serde_json::from_value(pod).unwrap();
        slim_pod(&mut pod);
        assert_eq!(pod.spec.unwrap().scheduler_name.unwrap(), "custom");
    }
}
