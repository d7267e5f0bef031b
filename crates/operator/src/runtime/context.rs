//! State shared by all controllers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use backlot_api::Shared;
use backlot_core::model::platform::Platform;
use backlot_core::model::snapshot::OperatorFacts;
use backlot_kubeio::cache::Key;
use backlot_kubeio::events::Events;
use backlot_kubeio::leadership::SeenEpoch;
use kube::{Client, Resource};
use tokio::sync::watch;

use crate::runtime::caches::Caches;
use crate::runtime::memory::Memory;
use crate::runtime::reservations::Reservations;
use crate::runtime::waitlist::Waitlist;

/// For each Database, its class name and the images in use that have no DatabaseImage.
pub type LostImages = BTreeMap<Key, (String, BTreeSet<String>)>;

/// The clients, caches and in-memory state shared by all controllers.
pub struct Operator<A> {
    /// Kubernetes client.
    pub client: Client,
    /// Watch caches.
    pub caches: Caches,
    /// Client for member agents.
    pub agents: A,
    /// The highest epoch (sequence number) of the operator's leader election that any member's
    /// agent has reported.
    pub seen_epoch: SeenEpoch,
    /// Container images that Databases use but whose DatabaseImage is missing. The DatabaseClass
    /// controller inspects them again.
    pub lost_images: watch::Sender<LostImages>,
    /// How long a local volume may have no usable node before it counts as lost.
    pub replace_after: Duration,
    facts: OperatorFacts,
    pub(crate) events: Events,
    /// Counter for the generations of member configurations. It is process-wide, so that a
    /// recreated Database never reuses one.
    pub(crate) view_generations: AtomicU64,
    pub(crate) reservations: Reservations,
    pub(crate) backup_waitlist: Waitlist,
    memories: Mutex<HashMap<Key, Memory>>,
}

impl<A> Operator<A> {
    /// Creates the shared state. `replace_after` defaults to five minutes.
    pub fn new(client: Client, caches: Caches, agents: A, facts: OperatorFacts) -> Self {
        Self {
            events: Events::new(client.clone(), "operator"),
            client,
            caches,
            agents,
            facts,
            seen_epoch: SeenEpoch::default(),
            lost_images: watch::Sender::default(),
            replace_after: Duration::from_mins(5),
            view_generations: AtomicU64::new(0),
            reservations: Reservations::default(),
            backup_waitlist: Waitlist::default(),
            memories: Mutex::default(),
        }
    }

    /// The operator's configuration, with the given leadership epoch.
    pub fn facts(&self, epoch: u64) -> OperatorFacts {
        OperatorFacts {
            epoch,
            ..self.facts.clone()
        }
    }

    /// The installation's defaults for pods and other objects.
    pub(crate) fn platform(&self) -> Shared<Platform> {
        self.facts.platform.clone()
    }

    /// Returns a copy of `object` with the labels and annotations that it inherits from the
    /// installation and, if given, from the Database named `database` in the same namespace.
    pub(crate) fn with_metadata<K>(&self, object: &K, database: Option<&String>) -> K
    where
        K: Resource<DynamicType = ()> + Clone,
    {
        let key = database.map(|name| Key {
            name: name.clone(),
            ..Key::of(object)
        });
        let database = key.and_then(|key| self.caches.databases.get(&key));
        let mut object = object.clone();
        self.facts
            .platform
            .add_metadata(object.meta_mut(), &K::kind(&()), database.as_deref());
        object
    }

    pub(crate) fn memory<T>(&self, key: &Key, work: impl FnOnce(&mut Memory) -> T) -> T {
        let mut memories = self.memories.lock().unwrap_or_else(PoisonError::into_inner);
        work(memories.entry(key.clone()).or_default())
    }

    /// Discards the in-memory state of a Database. Returns whether there was any.
    pub(crate) fn forget(&self, key: &Key) -> bool {
        self.reservations.release(key);
        self.lost_images
            .send_if_modified(|lost| lost.remove(key).is_some());
        let mut memories = self.memories.lock().unwrap_or_else(PoisonError::into_inner);
        memories.remove(key).is_some()
    }
}
