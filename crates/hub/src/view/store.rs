//! An in-memory object store that supports list, and watch from a revision.
//!
//! Invariant: every change increments the revision by one. The first revision is the current time
//! in microseconds, so revisions from an earlier process are too old and their watchers list again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use backlot_kubeio::cache::Key;
use jiff::Timestamp;
use kube::Resource;
use serde::Serialize;
use tokio::sync::watch;

/// Maximum number of changes by which a watcher may fall behind.
const JOURNAL_CAPACITY: usize = 4096;

/// An object in the hub's in-memory cache of the fleet.
pub trait Entry:
    Resource<DynamicType = ()> + Clone + PartialEq + Serialize + Send + Sync + 'static
{
    /// Returns the name of the site (managed Kubernetes cluster) to which the object belongs.
    fn site(&self) -> &str;

    /// Returns the namespace, or an empty string for a cluster-scoped object.
    fn namespace_or_empty(&self) -> &str {
        self.meta().namespace.as_deref().unwrap_or_default()
    }
}

/// The creation, update or deletion of an object.
#[derive(Clone)]
pub(crate) struct Change<K> {
    pub revision: u64,
    pub before: Option<Arc<K>>,
    pub after: Option<Arc<K>>,
}

/// Objects of one kind.
pub struct Store<K>(watch::Sender<State<K>>);

struct State<K> {
    revision: u64,
    objects: BTreeMap<Key, Arc<K>>,
    journal: VecDeque<Change<K>>,
}

impl<K> Default for Store<K> {
    fn default() -> Self {
        let revision = Timestamp::now().as_microsecond().unsigned_abs();
        Self(watch::Sender::new(State {
            revision,
            objects: BTreeMap::new(),
            journal: VecDeque::new(),
        }))
    }
}

impl<K: Entry> Store<K> {
    /// Returns the object with the given key.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.0.borrow().objects.get(key).cloned()
    }

    /// Returns all objects, ordered by namespace and name.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.list().1
    }

    pub(crate) fn of_site(&self, site: &str) -> Vec<Arc<K>> {
        self.0
            .borrow()
            .objects
            .values()
            .filter(|it| it.site() == site)
            .cloned()
            .collect()
    }

    /// Returns the current revision and all objects at that revision.
    pub(crate) fn list(&self) -> (u64, Vec<Arc<K>>) {
        let state = self.0.borrow();
        (state.revision, state.objects.values().cloned().collect())
    }

    /// Waits for the first change after `revision`. Returns `None` if the revision is no longer in
    /// the journal or was not issued by this process.
    pub(crate) async fn after(&self, revision: u64) -> Option<Change<K>> {
        let mut receiver = self.0.subscribe();
        let state = receiver.wait_for(|it| it.revision != revision).await.ok()?;
        let behind = usize::try_from(state.revision.checked_sub(revision)?).ok()?;
        state
            .journal
            .get(state.journal.len().checked_sub(behind)?)
            .cloned()
    }

    /// Stores an object. An unchanged object does not create a revision.
    pub(crate) fn put(&self, object: K) {
        self.set(Key::of(&object), Some(object));
    }

    pub(crate) fn remove(&self, key: Key) {
        self.set(key, None);
    }

    /// Replaces all objects of a site (managed Kubernetes cluster).
    pub(crate) fn replace(&self, site: &str, objects: impl IntoIterator<Item = K>) {
        let mut stale: BTreeSet<_> = self.of_site(site).iter().map(|it| Key::of(&**it)).collect();
        for object in objects {
            stale.remove(&Key::of(&object));
            self.put(object);
        }
        for key in stale {
            self.remove(key);
        }
    }

    fn set(&self, key: Key, mut object: Option<K>) {
        self.0.send_if_modified(|state| {
            let before = state.objects.get(&key).cloned();
            if let Some((object, before)) = object.as_mut().zip(before.as_ref()) {
                object
                    .meta_mut()
                    .resource_version
                    .clone_from(&before.meta().resource_version);
            }
            if object.as_ref() == before.as_deref() {
                return false;
            }
            state.revision += 1;
            let after = object.map(|mut it| {
                it.meta_mut().resource_version = Some(state.revision.to_string());
                Arc::new(it)
            });
            match &after {
                Some(after) => state.objects.insert(key, Arc::clone(after)),
                None => state.objects.remove(&key),
            };
            if state.journal.len() == JOURNAL_CAPACITY {
                state.journal.pop_front();
            }
            state.journal.push_back(Change {
                revision: state.revision,
                before,
                after,
            });
            true
        });
    }
}
