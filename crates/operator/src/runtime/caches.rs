//! The operator's watch caches. Fields that planning does not read are removed before an object is
//! cached, because every replica holds the objects of every Database.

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
use backlot_core::model::sources::{self, Source, Sources};
use backlot_core::model::{cached_pod, names, platform};
use backlot_core::records::{origin, staging};
use backlot_core::{accounts, class};
use backlot_kubeio::cache::{
    Cache, FirstList, Grouping, Key, Rules, Storage, is_equal_ignoring_version,
};
use k8s_openapi::api::core::v1::{
    ConfigMap, Namespace, ObjectReference, PersistentVolume, PersistentVolumeClaim,
    PersistentVolumeSpec, Pod, Secret, Service,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Every cache of the operator.
#[derive(Clone)]
pub struct Caches {
    /// Watch cache of Databases.
    pub databases: Arc<Cache<Database>>,
    /// Watch cache of DatabaseQuota objects.
    pub quotas: Arc<Cache<DatabaseQuota>>,
    /// DatabaseClass objects.
    pub classes: Arc<Cache<DatabaseClass>>,
    /// Watch cache of the members' pods.
    pub pods: Arc<Cache<Pod>>,
    /// Watch cache of persistent volume claims.
    pub claims: Arc<Cache<PersistentVolumeClaim>>,
    /// All persistent volumes, reduced to their reclaim policy, claim and Backlot metadata.
    pub volumes: Arc<Cache<PersistentVolume>>,
    /// Secrets that Backlot manages.
    pub secrets: Arc<Cache<Secret>>,
    /// Watch cache of Services.
    pub services: Arc<Cache<Service>>,
    /// Gateway API TLS routes. The watch starts when `tls_routes_needed` is notified.
    pub tls_routes: Arc<Cache<TlsRoute>>,
    /// Notified when a Service is exposed through a Gateway.
    pub tls_routes_needed: Arc<tokio::sync::Notify>,
    /// Watch cache of endpoint slices.
    pub slices: Arc<Cache<EndpointSlice>>,
    /// EndpointSlices that neither Backlot nor a Service's selector has created, by Service name.
    pub foreign_slices: Arc<Cache<EndpointSlice>>,
    /// Watch cache of disruption budgets.
    pub budgets: Arc<Cache<PodDisruptionBudget>>,
    /// Watch cache of network policies.
    pub policies: Arc<Cache<NetworkPolicy>>,
    /// Watch cache of DatabaseImage objects, which hold the manifests of database images.
    pub images: Arc<Cache<DatabaseImage>>,
    /// Watch cache of DatabaseOperations. The Database controller does not wait for this cache, or
    /// the caches declared after it, to sync.
    pub operations: Arc<Cache<DatabaseOperation>>,
    /// DatabaseAccounts, grouped by Database.
    pub accounts: Arc<Cache<DatabaseAccount>>,
    /// Watch cache of DatabaseObjects.
    pub database_objects: Arc<Cache<DatabaseObject>>,
    /// LocalDatabaseLinks, which have the same names as their Databases.
    pub local_links: Arc<Cache<LocalDatabaseLink>>,
    /// Link grants, by Database.
    pub link_grants: Arc<Cache<LinkGrant>>,
    /// User-owned Secrets that are labeled for a DatabaseAccount, grouped by account name.
    pub account_secrets: Arc<Cache<Secret>>,
    /// User-owned ConfigMaps that Databases may read, with fingerprints instead of values.
    pub readable_config_maps: Arc<Cache<ConfigMap>>,
    /// User-owned Secrets that Databases may read, with fingerprints instead of values.
    pub readable_secrets: Arc<Cache<Secret>>,
    /// DatabaseBackups, grouped by Database.
    pub backups: Arc<Cache<DatabaseBackup>>,
    /// VolumeSnapshots that Backlot created. The watch starts when `snapshots_needed` is notified.
    pub volume_snapshots: Arc<Cache<VolumeSnapshot>>,
    /// Notified when a Database uses volume snapshots.
    pub snapshots_needed: Arc<tokio::sync::Notify>,
    /// Watch cache of backup stores.
    pub stores: Arc<Cache<BackupStore>>,
    /// Namespaces, for their labels.
    pub namespaces: Arc<Cache<Namespace>>,
    /// Backup, restore and log archiver pods, in the operator's own namespace.
    pub movers: Arc<Cache<Pod>>,
}

/// Creates a cache for a kind that is numerous, and is read only for one Database at a time.
fn new_encoded_cache<K>(grouping: Grouping, strip: fn(&mut K)) -> Arc<Cache<K>>
where
    K: Resource + Clone + PartialEq + Serialize + DeserializeOwned + 'static,
{
    Cache::new(Rules {
        storage: Storage::encoded(),
        ..Rules::new(grouping).with_strip(strip)
    })
}

impl Default for Caches {
    fn default() -> Self {
        let ours = Grouping::Label(labels::DATABASE);
        let databases = Cache::new(Rules {
            strip: keep_own_annotations,
            is_same: is_equal_for_planning,
            ..Rules::new(Grouping::Own)
        });
        let known = Arc::clone(&databases);
        Self {
            databases,
            quotas: Cache::new(Rules::new(Grouping::Own).with_strip(keep_own_annotations)),
            classes: Cache::new(Rules::new(Grouping::Own).with_strip(keep_own_annotations)),
            pods: new_encoded_cache(ours, strip_pod),
            claims: new_encoded_cache(ours, keep_own_annotations),
            volumes: new_encoded_cache(Grouping::Own, strip_volume),
            // Retain deleted cluster Secrets, so that a running replica can restore their keys and
            // passwords.
            secrets: Cache::new(Rules {
                retain_deleted: Some(Box::new(move |secret| is_cluster_secret(&known, secret))),
                storage: Storage::encoded(),
                ..Rules::new(ours).with_strip(strip_secret)
            }),
            services: new_encoded_cache(ours, strip_service),
            tls_routes: Cache::new(Rules::new(ours).with_strip(keep_own_annotations)),
            tls_routes_needed: Arc::default(),
            slices: new_encoded_cache(ours, strip_slice),
            foreign_slices: Cache::new(
                Rules::new(Grouping::Label(labels::SERVICE_NAME)).with_strip(strip_foreign_slice),
            ),
            budgets: new_encoded_cache(ours, strip_budget),
            policies: new_encoded_cache(ours, keep_own_annotations),
            images: Cache::new(Rules::new(Grouping::Own).with_strip(keep_own_annotations)),
            operations: Cache::new(Rules::new(Grouping::Own).with_strip(keep_own_annotations)),
            accounts: Cache::new(Rules::new(ours).with_strip(label_account)),
            database_objects: Cache::new(
                Rules::new(Grouping::Own).with_strip(keep_own_annotations),
            ),
            local_links: Cache::new(Rules::new(Grouping::Own).with_strip(keep_own_annotations)),
            link_grants: Cache::new(Rules::new(ours).with_strip(label_grant)),
            account_secrets: Cache::new(
                Rules::new(Grouping::Label(labels::ACCOUNT))
                    .with_strip(accounts::trim_referenced_secret),
            ),
            readable_config_maps: Cache::new(
                Rules::new(Grouping::Own).with_strip(sources::strip_config_map),
            ),
            readable_secrets: Cache::new(
                Rules::new(Grouping::Own).with_strip(sources::strip_secret),
            ),
            backups: new_encoded_cache(ours, label_backup),
            volume_snapshots: Cache::new(Rules::new(ours).with_strip(keep_own_annotations)),
            snapshots_needed: Arc::default(),
            stores: Cache::new(Rules {
                is_same: is_equal_ignoring_probe_details,
                ..Rules::new(Grouping::Own).with_strip(keep_own_annotations)
            }),
            namespaces: Cache::new(Rules::new(Grouping::Own).with_strip(keep_own_annotations)),
            movers: Cache::new(Rules::new(Grouping::Own).with_strip(cached_pod::strip_spec)),
        }
    }
}

impl Caches {
    /// Whether controllers can start: cluster-scoped kinds are listed, every watched namespace in
    /// `scopes` is either listed or forbidden, and at least one is listed or being deleted. An empty
    /// string means all namespaces.
    pub fn are_ready(&self, scopes: &BTreeSet<String>) -> bool {
        let global = [
            self.images.first_list(""),
            self.classes.first_list(""),
            self.volumes.first_list(""),
        ];
        let is_decided = |scope: &String| {
            self.has_listed(scope) || self.first_lists(scope).contains(&FirstList::Refused)
        };
        // Its Role is gone, but its objects may still have the operator's finalizers.
        let is_terminating = |scope: &String| {
            let namespace = self.namespaces.get(&Key::global(scope));
            namespace.is_some_and(|it| it.metadata.deletion_timestamp.is_some())
        };
        global == [FirstList::Complete; 3]
            && scopes.iter().all(is_decided)
            && scopes
                .iter()
                .any(|scope| self.has_listed(scope) || is_terminating(scope))
    }

    /// Whether Databases and their objects have been listed for a namespace. Nothing in the
    /// namespace is reconciled until then.
    pub fn has_synced(&self, namespace: &str) -> bool {
        self.has_listed("") || self.has_listed(namespace)
    }

    /// Whether the caches of [`Self::has_synced`], and those of DatabaseAccounts and their Secrets,
    /// are loaded for a namespace.
    pub fn has_synced_accounts(&self, namespace: &str) -> bool {
        let has = |scope| {
            [
                self.accounts.first_list(scope),
                self.account_secrets.first_list(scope),
            ] == [FirstList::Complete; 2]
        };
        self.has_synced(namespace) && (has("") || has(namespace))
    }

    /// Whether the caches of [`Self::has_synced`], and those of LocalDatabaseLinks and LinkGrants,
    /// are loaded for a namespace.
    pub fn has_synced_links(&self, namespace: &str) -> bool {
        let has = |scope| {
            [
                self.local_links.first_list(scope),
                self.link_grants.first_list(scope),
            ] == [FirstList::Complete; 2]
        };
        self.has_synced(namespace) && (has("") || has(namespace))
    }

    /// Whether the ConfigMaps and Secrets that the Database `key` refers to are loaded, if any.
    pub fn has_synced_sources(&self, key: &Key) -> bool {
        let has = |scope| {
            [
                self.readable_config_maps.first_list(scope),
                self.readable_secrets.first_list(scope),
            ]
            .iter()
            .all(|list| *list != FirstList::Pending)
        };
        let database = self.databases.get(key);
        has("") || has(&key.namespace) || database.is_none_or(|it| sources_of(&it).next().is_none())
    }

    /// Returns the fingerprints of the readable ConfigMaps and Secrets that a Database refers to.
    pub fn sources(&self, database: &Database) -> Sources {
        let key = |name: &String| Key {
            name: name.clone(),
            ..Key::of(database)
        };
        let read = |source: Source| {
            let fingerprints = match &source {
                Source::ConfigMap(name) => {
                    self.readable_config_maps.get(&key(name))?.data.clone()?
                }
                Source::Secret(name) => {
                    let data = self.readable_secrets.get(&key(name))?.data.clone()?;
                    let text = |value: Vec<u8>| String::from_utf8(value).unwrap_or_default();
                    data.into_iter()
                        .map(|(key, it)| (key, text(it.0)))
                        .collect()
                }
            };
            Some((source, fingerprints))
        };
        Sources(sources_of(database).filter_map(read).collect())
    }

    /// Returns the Databases in `namespace` that refer to `source`.
    pub fn readers_of(&self, namespace: &str, source: &Source) -> Vec<Key> {
        let databases = self.databases.in_namespace(namespace).into_iter();
        let readers = databases.filter(|database| sources_of(database).any(|it| it == *source));
        readers.map(|database| Key::of(&*database)).collect()
    }

    /// Returns the Databases to reconcile when an account's Secret changes: those of all
    /// DatabaseAccounts that are named `to.name` and may use Secrets in `to.namespace`.
    pub fn databases_of_accounts(&self, to: &Key) -> Vec<Key> {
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

    /// The user-owned Secrets labeled for an account, in its own namespace and those in
    /// `spec.bindingNamespaces`.
    pub fn secrets_for_account(&self, account: &DatabaseAccount) -> Vec<Arc<Secret>> {
        let others = account.spec.binding_namespaces.iter().cloned();
        let key = |namespace| Key {
            namespace,
            name: account.name_any(),
        };
        let namespaces = account.namespace().into_iter().chain(others);
        namespaces
            .flat_map(|it| self.account_secrets.group(&key(it)))
            .collect()
    }

    /// Whether the caches of [`Self::has_synced`], and those of the backup resources, are loaded
    /// for a namespace. `own` is the operator's namespace.
    pub fn has_synced_backups(&self, namespace: &str, own: &str) -> bool {
        let has = |list| list == FirstList::Complete;
        let others = [
            self.stores.first_list(""),
            self.namespaces.first_list(""),
            self.movers.first_list(own),
        ];
        let backups = ["", namespace].map(|scope| self.backups.first_list(scope));
        self.has_synced(namespace) && backups.into_iter().any(has) && others.into_iter().all(has)
    }

    /// The VolumeSnapshots of a namespace, or `None` until they have been listed.
    pub fn volume_snapshots_in(&self, namespace: &str) -> Option<Vec<Arc<VolumeSnapshot>>> {
        let lists = ["", namespace].map(|scope| self.volume_snapshots.first_list(scope));
        let is_listed = lists.contains(&FirstList::Complete);
        is_listed.then(|| self.volume_snapshots.in_namespace(namespace))
    }

    fn has_listed(&self, scope: &str) -> bool {
        let mut lists = self.first_lists(scope).into_iter();
        // A failed list counts as empty, because the DatabaseQuota CRD may not be installed.
        lists.all(|list| list == FirstList::Complete)
            && self.quotas.first_list(scope) != FirstList::Pending
    }

    fn first_lists(&self, scope: &str) -> [FirstList; 9] {
        [
            self.databases.first_list(scope),
            self.pods.first_list(scope),
            self.claims.first_list(scope),
            self.secrets.first_list(scope),
            self.services.first_list(scope),
            self.slices.first_list(scope),
            self.foreign_slices.first_list(scope),
            self.budgets.first_list(scope),
            self.policies.first_list(scope),
        ]
    }

    /// The last cached state of a Database's cluster Secret, if it was deleted.
    pub fn deleted_secret(&self, key: &Key) -> Option<Arc<Secret>> {
        self.secrets.deleted(&Key {
            name: names::cluster_secret(&key.name),
            ..key.clone()
        })
    }

    /// The claims of a Database's members. Names are checked too, because any claim can carry the
    /// labels.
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

    /// The DatabaseImage for a pinned reference. The oldest match wins, so that a newer object
    /// cannot replace the manifest of running databases.
    pub fn image(&self, pinned: &str) -> Option<Arc<DatabaseImage>> {
        let mut images = self.images.all();
        images.retain(|image| class::is_record_of(image, pinned));
        let created_at = |image: &Arc<DatabaseImage>| image.creation_timestamp().map(|time| time.0);
        images.into_iter().min_by_key(created_at)
    }

    /// The class that a Database names.
    pub fn class_of(&self, database: &Database) -> Option<Arc<DatabaseClass>> {
        self.classes.get(&Key::global(&database.spec.class_name))
    }
}

/// The ConfigMaps and Secrets that the current or the last accepted spec refers to.
fn sources_of(database: &Database) -> impl Iterator<Item = Source> {
    let accepted = database.accepted_spec().into_iter();
    accepted.chain([&database.spec]).flat_map(Source::all_of)
}

/// Whether a Secret is the cluster Secret of an existing Database, according to its status.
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

/// Removes annotations that Backlot does not manage, such as the object copy from `kubectl apply`.
fn keep_own_annotations<K: Resource>(object: &mut K) {
    let inherited = platform::last_inherited(object.meta()).annotations;
    if let Some(annotations) = object.meta_mut().annotations.as_mut() {
        annotations.retain(|key, _| key.starts_with("backlot.dev/") || inherited.contains_key(key));
    }
}

/// Makes the cache index a DatabaseBackup under the Database in its spec, regardless of its labels.
fn label_backup(backup: &mut DatabaseBackup) {
    keep_own_annotations(backup);
    let database = backup.spec.database_name.clone();
    backup
        .labels_mut()
        .insert(labels::DATABASE.to_owned(), database);
}

/// Labels the cached DatabaseAccount with the Database that its spec names, so that the index
/// ignores labels set by users.
fn label_account(account: &mut DatabaseAccount) {
    keep_own_annotations(account);
    let database = account.spec.database_name.clone();
    account
        .labels_mut()
        .insert(labels::DATABASE.to_owned(), database);
}

/// Makes the cache index a LinkGrant under the Database in its spec, regardless of its labels.
fn label_grant(grant: &mut LinkGrant) {
    keep_own_annotations(grant);
    let database = grant.spec.database_name.clone();
    grant
        .labels_mut()
        .insert(labels::DATABASE.to_owned(), database);
}

/// Whether two versions of a Database differ only in informational status fields. Write rejections
/// and the `Restored` condition, which gates client access, are not informational.
pub(crate) fn is_equal_for_planning(before: &Database, after: &Database) -> bool {
    let rejections = |it: &Database| it.conditions().iter().filter(|it| is_rejection(it)).count();
    if origin::restored_condition(before) != origin::restored_condition(after)
        || rejections(before) != rejections(after)
    {
        return false;
    }
    let mut before = before.clone();
    if let (Some(before), Some(after)) = (before.status.as_mut(), after.status.as_ref()) {
        before.conditions.clone_from(&after.conditions);
        before.summary.clone_from(&after.summary);
        before.ready_members = after.ready_members;
        before.desired_members = after.desired_members;
    }
    is_equal_ignoring_version(&before, after)
}

/// Whether a BackupStore has changed only by another probe with the same result, which concerns no
/// Database.
fn is_equal_ignoring_probe_details(before: &BackupStore, after: &BackupStore) -> bool {
    let mut before = before.clone();
    if let (Some(before), Some(after)) = (before.status.as_mut(), after.status.as_ref()) {
        before.last_probe_time.clone_from(&after.last_probe_time);
        for (before, after) in before.conditions.iter_mut().zip(&after.conditions) {
            before.message.clone_from(&after.message);
        }
    }
    is_equal_ignoring_version(&before, after)
}

fn strip_pod(pod: &mut Pod) {
    keep_own_annotations(pod);
    cached_pod::strip(pod);
}

/// When caching, keeps a volume's reclaim policy, claim UID and Backlot metadata, except the
/// annotation with the encrypted copy of the cluster's Secret.
fn strip_volume(volume: &mut PersistentVolume) {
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

/// When caching, keeps the full data only for a Database's cluster and binding Secrets. Any other
/// Secret can carry Backlot's labels and hold up to 1 MiB.
fn strip_secret(secret: &mut Secret) {
    keep_own_annotations(secret);
    let database = secret.labels().get(labels::DATABASE).cloned();
    let name = secret.name_any();
    let is_read = database.is_some_and(|database| {
        name == names::cluster_secret(&database) || name == names::binding_secret(&database)
    });
    if name.ends_with(names::ACCOUNT_SUFFIX) {
        accounts::hash_secret_values(secret);
    } else if !is_read {
        secret.data = None;
    }
}

fn strip_service(service: &mut Service) {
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
        spec.session_affinity.take_if(|it| it == "None");
    }
}

/// Removes endpoints and ports from the slices that Kubernetes manages for Services with a
/// selector.
fn strip_slice(slice: &mut EndpointSlice) {
    keep_own_annotations(slice);
    if !slice.annotations().contains_key(labels::ROUTE_EPOCH) {
        slice.endpoints.clear();
        slice.ports = None;
    }
}

/// Keeps only the slice's Service and whether it has endpoints, so that other changes trigger no
/// reconcile.
fn strip_foreign_slice(slice: &mut EndpointSlice) {
    let metadata = &mut slice.metadata;
    (
        metadata.annotations,
        metadata.finalizers,
        metadata.owner_references,
    ) = (None, None, None);
    slice
        .labels_mut()
        .retain(|key, _| key == labels::SERVICE_NAME);
    slice.endpoints = vec![Endpoint::default(); slice.endpoints.len().min(1)];
    slice.ports = None;
}

fn strip_budget(budget: &mut PodDisruptionBudget) {
    keep_own_annotations(budget);
    budget.status = None;
}
