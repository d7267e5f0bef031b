//! Objects in memory that can be listed, and watched from a revision on.
//!
//! Invariant: revisions rise by one with each change. They begin at the clock's microseconds, so that those of an earlier
//! process are too old, and its watchers list again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use backlot_kubeio::cache::Key;
use jiff::Timestamp;
use kube::Resource;
use serde::Serialize;
use tokio::sync::watch;

/// Changes that a watcher may be behind.
const JOURNAL: usize = 4096;

/// An object of the view.
pub trait Entry:
    Resource<DynamicType = ()> + Clone + PartialEq + Serialize + Send + Sync + 'static
{
    /// The site that it tells of.
    fn site(&self) -> &str;

    /// Its namespace; empty if it has none.
    fn namespace_or_empty(&self) -> &str {
        self.meta().namespace.as_deref().unwrap_or_default()
    }
}

/// An object that came, changed or went.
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
    /// One object.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.0.borrow().objects.get(key).cloned()
    }

    /// All, by namespace and name.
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

    /// The present revision, and all objects of it.
    pub(crate) fn list(&self) -> (u64, Vec<Arc<K>>) {
        let state = self.0.borrow();
        (state.revision, state.objects.values().cloned().collect())
    }

    /// Waits for the change after a revision; `None` if that is forgotten, or none of this process.
    pub(crate) async fn after(&self, revision: u64) -> Option<Change<K>> {
        let mut news = self.0.subscribe();
        let state = news.wait_for(|it| it.revision != revision).await.ok()?;
        let behind = usize::try_from(state.revision.checked_sub(revision)?).ok()?;
        state
            .journal
            .get(state.journal.len().checked_sub(behind)?)
            .cloned()
    }

    /// Stores an object, unless it is there just so.
    pub(crate) fn put(&self, object: K) {
        self.set(Key::of(&object), Some(object));
    }

    pub(crate) fn remove(&self, key: Key) {
        self.set(key, None);
    }

    /// Makes these the only objects of a site.
    pub(crate) fn replace(&self, site: &str, objects: impl IntoIterator<Item = K>) {
        let mut gone: BTreeSet<_> = self.of_site(site).iter().map(|it| Key::of(&**it)).collect();
        for object in objects {
            gone.remove(&Key::of(&object));
            self.put(object);
        }
        for key in gone {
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
            if state.journal.len() == JOURNAL {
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
