//! The first stage of a reconcile: builds a snapshot of one Database's observed state.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::{Database, Shared, labels};
use backlot_core::class::{self, RecordedImages};
use backlot_core::model::snapshot::{Answers, Counterpart, Objects, Snapshot, belongs_to, label};
use backlot_core::model::{names, pods};
use backlot_core::records::staging;
use backlot_kubeio::cache::{Cache, FirstList, Key};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use crate::agent_client::agents::{Access, Agents};
use crate::runtime::caches::Caches;
use crate::runtime::context::Operator;
use crate::runtime::queues::is_edited;

/// Maximum number of images per Database that are queued for reinspection.
const MAX_LOST_IMAGES: usize = 8;

impl Caches {
    /// Returns the staging Database of `database`, or the target if `database` is one.
    fn counterpart(&self, database: &Database) -> Option<Counterpart> {
        let target = staging::target(database).map(str::to_owned);
        let names = target.into_iter().chain(staging::names(database));
        names
            .filter_map(|name| self.neighbor(database, name))
            .find(|other| {
                staging::is_pair(database, &other.database)
                    || staging::is_pair(&other.database, database)
            })
    }

    /// Returns the Database `name` in the namespace of `database`.
    fn neighbor(&self, database: &Database, name: String) -> Option<Counterpart> {
        let key = Key {
            name,
            ..Key::of(database)
        };
        let database = self.databases.get(&key)?.into();
        let Objects {
            secret,
            binding,
            pods,
            claims,
            ..
        } = self.objects(&key);
        Some(Counterpart {
            database,
            secret,
            binding,
            pods,
            claims,
        })
    }

    fn objects(&self, key: &Key) -> Objects {
        fn of<K: kube::Resource + Clone + PartialEq>(
            cache: &Cache<K>,
            key: &Key,
        ) -> Vec<Shared<K>> {
            cache.group(key).into_iter().map(Shared::from).collect()
        }
        let secrets = of(&self.secrets, key);
        let secret = |name: &str| {
            let mut secrets = secrets.iter();
            secrets.find(|secret| secret.name_any() == name).cloned()
        };
        let claims = self.claims_of(key).into_iter();
        let claims: Vec<Shared<PersistentVolumeClaim>> = claims.map(Shared::from).collect();
        let bound = claims
            .iter()
            .filter_map(|claim| claim.spec.as_ref()?.volume_name.clone());
        let volumes = bound.filter_map(|name| {
            let volume = self.volumes.get(&Key::global(&name))?;
            Some((name, volume.into()))
        });
        let services = of(&self.services, key);
        if services
            .iter()
            .any(|it| it.annotations().contains_key(labels::GATEWAY))
        {
            self.tls_routes_needed.notify_one();
        }
        // If TLSRoutes cannot be listed, assume that none exist. The failing write reports the
        // cause.
        let lists = ["", &key.namespace].map(|scope| self.tls_routes.first_list(scope));
        let has_routes =
            lists.contains(&FirstList::Complete) || lists.contains(&FirstList::Refused);
        let account_bindings = secrets
            .iter()
            .filter(|secret| secret.name_any().ends_with(names::ACCOUNT_SUFFIX));
        let prefix = names::files_secret(&key.name, "");
        let files = secrets.iter().filter(|it| {
            let name = it.name_any();
            name.starts_with(&prefix) && !name.ends_with(names::ACCOUNT_SUFFIX)
        });
        let mut foreign_slices = self.foreign_slices.in_namespace(&key.namespace);
        foreign_slices.retain(|it| {
            label(&**it, labels::SERVICE_NAME).is_some_and(|service| service.starts_with(&key.name))
        });
        Objects {
            foreign_slices: foreign_slices.into_iter().map(Shared::from).collect(),
            files: files.cloned().collect(),
            account_bindings: account_bindings.cloned().collect(),
            tls_routes: has_routes.then(|| of(&self.tls_routes, key)),
            secret: secret(&names::cluster_secret(&key.name)),
            binding: secret(&names::binding_secret(&key.name)),
            services,
            slices: of(&self.slices, key),
            budgets: of(&self.budgets, key),
            pods: of(&self.pods, key),
            volumes: volumes.collect(),
            policies: of(&self.policies, key),
            deleted_secret: self.deleted_secret(key).map(Shared::from),
            claims,
            ..Objects::default()
        }
    }
}

impl<A: Agents> Operator<A> {
    /// Builds the snapshot of a Database, or returns `None` if it does not exist. Also updates the
    /// set of watched members.
    pub fn snapshot(&self, key: &Key, epoch: u64) -> Option<Snapshot> {
        self.read(key, epoch, false)
    }

    /// Like [`Self::snapshot`], but a new process connects to the members ahead of other Databases.
    pub fn urgent_snapshot(&self, key: &Key, epoch: u64) -> Option<Snapshot> {
        self.read(key, epoch, true)
    }

    fn read(&self, key: &Key, epoch: u64, is_urgent: bool) -> Option<Snapshot> {
        let database = (*self.caches.databases.get(key)?).clone();
        // The counterpart is read first, so that a claim that is being transferred is seen at least
        // once.
        let objects = Objects {
            counterpart: self.caches.counterpart(&database),
            import_sources: (database.imports())
                .filter_map(|from| from.database_name.clone())
                .filter_map(|name| Some((name.clone(), self.caches.neighbor(&database, name)?)))
                .collect(),
            sources: Some(self.caches.sources(&database)),
            ..self.caches.objects(key)
        };
        let has_unready_pod = !objects.pods.iter().all(|pod| pods::is_ready(pod));
        let is_urgent = is_urgent || is_edited(&database) || has_unready_pod;
        if let Some(access) = access(&objects, is_urgent) {
            self.agents.follow(key, &access);
        }
        let reports = objects
            .pods
            .iter()
            .map(|pod| (pod.name_any(), self.agents.observe(key, &pod.name_any())));
        let recorded = RecordedImages::of(&database, objects.secret.as_deref());
        let class = self.caches.class_of(&database);
        let find = |pinned: &str| self.caches.image(pinned);
        let (image, images) = class::images_of(&database, &recorded, class.as_deref(), find);
        if epoch > 0 {
            // Only the operator leader requests inspections.
            let lost = recorded.images.into_iter();
            self.record_lost_images(&database, lost.filter(|image| !images.contains_key(image)));
        }
        Some(Snapshot {
            now: Timestamp::now(),
            agents: reports.collect::<BTreeMap<_, _>>(),
            class: class.map(Shared::from),
            image,
            images,
            database,
            objects,
            answers: Answers::default(),
            operator: self.facts(epoch),
        })
    }

    /// Queues a Database's images that have no DatabaseImage for inspection. Only images named in
    /// the status or from one of the class's repositories are queued, because a user who can write
    /// Secrets can put any image into the cluster's Secret.
    fn record_lost_images(&self, database: &Database, images: impl Iterator<Item = String>) {
        let own = RecordedImages::of(database, None).images;
        let class = self.caches.class_of(database);
        let is_trusted = |image: &String| {
            let mut class = class.iter();
            own.contains(image) || class.any(|class| class::has_repository_of(class, image))
        };
        let lost: BTreeSet<_> = images.filter(is_trusted).take(MAX_LOST_IMAGES).collect();
        let key = Key::of(database);
        self.lost_images.send_if_modified(|known| {
            let before = known.get(&key).map(|(_, images)| images);
            let has_changed = before.map_or(!lost.is_empty(), |before| *before != lost);
            if has_changed {
                known.insert(key, (database.spec.class_name.clone(), lost));
            }
            has_changed
        });
    }
}

/// Returns the members' addresses and the TLS Secret. Ignores pods whose cluster UID differs from
/// the Secret's.
fn access(objects: &Objects, is_urgent: bool) -> Option<Access> {
    let secret = objects.secret.clone()?;
    let cluster_uid = label(&secret, labels::CLUSTER_UID)?.to_owned();
    let members = objects
        .pods
        .iter()
        .filter(|pod| belongs_to(*pod, &cluster_uid))
        .filter_map(|pod| Some((pod.name_any(), pod.status.as_ref()?.pod_ip.clone()?)))
        .collect();
    Some(Access {
        cluster_uid,
        secret,
        members,
        is_urgent,
    })
}
