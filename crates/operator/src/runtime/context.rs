//! What reconciles share.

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

/// By Database: its class, and images that its members run and nobody knows any more.
pub type LostImages = BTreeMap<Key, (String, BTreeSet<String>)>;

/// What reconciles share.
pub struct Operator<A> {
    /// Kubernetes.
    pub client: Client,
    /// Watch caches.
    pub caches: Caches,
    /// Members' agents.
    pub agents: A,
    /// The highest epoch that members have seen.
    pub seen_epoch: SeenEpoch,
    /// Images that classes are to look at again.
    pub lost_images: watch::Sender<LostImages>,
    /// How long a volume waits for a node that is gone for good.
    pub replace_after: Duration,
    facts: OperatorFacts,
    pub(crate) events: Events,
    /// Numbers of views are never used twice by one process, also not for a Database that was
    /// deleted and made again.
    pub(crate) view_numbers: AtomicU64,
    pub(crate) reservations: Reservations,
    memories: Mutex<HashMap<Key, Memory>>,
}

impl<A> Operator<A> {
    /// An operator.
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
            view_numbers: AtomicU64::new(0),
            reservations: Reservations::default(),
            memories: Mutex::default(),
        }
    }

    /// The operator's facts in one epoch of its leadership.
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

    /// A copy of a new object with the metadata that it inherits. `database` names a Database in its namespace.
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

    /// Forgets a Database; whether it was known.
    pub(crate) fn forget(&self, key: &Key) -> bool {
        self.reservations.release(key);
        self.lost_images
            .send_if_modified(|lost| lost.remove(key).is_some());
        let mut memories = self.memories.lock().unwrap_or_else(PoisonError::into_inner);
        memories.remove(key).is_some()
    }
}
