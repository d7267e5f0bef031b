//! Watch caches that group objects and strip the fields that no controller reads.
//!
//! A cache may be stale. That is sufficient for deciding what to create, but a controller must read
//! from the API server before it destroys anything.

mod index;
mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::iter;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use futures::StreamExt;
use kube::api::Api;
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher as watch};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;

use crate::deadline::WATCH_SECONDS;
use crate::errors::describe;
use crate::item::Item;
use index::Index;
pub use storage::{Storage, Stored};

/// Page size of list requests. A page is held in memory unstripped, and users can make objects
/// large.
const PAGE_SIZE: u32 = 50;

/// A cache or queue key: the namespace and name of an object, or of a group of objects that share a
/// label value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The namespace. Empty for cluster-scoped objects.
    pub namespace: String,
    /// The name of the object or group.
    pub name: String,
}

impl Key {
    /// Returns the key of a cluster-scoped object.
    pub fn global(name: &str) -> Self {
        Self {
            namespace: String::new(),
            name: name.to_owned(),
        }
    }

    /// Returns the key of `object`.
    pub fn of<K: Resource>(object: &K) -> Self {
        Self {
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
        }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

/// How the cache groups objects under a lookup key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// Objects are grouped by namespace and the value of this label. Objects without the label are
    /// not cached.
    Label(&'static str),
    /// Each object is cached under its own namespace and name.
    Own,
}

/// A predicate that decides whether a deleted object may still be needed.
pub type RetainDeleted<K> = Box<dyn Fn(&K) -> bool + Send + Sync>;

/// The cache configuration for one kind.
pub struct Rules<K> {
    /// How the cache groups objects under a lookup key.
    pub grouping: Grouping,
    /// Strips unused fields before an object is cached.
    pub strip: fn(&mut K),
    /// Whether two versions of an object are equivalent. Such an update triggers no reconcile.
    pub is_same: fn(&K, &K) -> bool,
    /// Retains a deleted object while this predicate is true. It must exclude objects that any user
    /// can create, because nothing else limits the number of retained objects.
    pub retain_deleted: Option<RetainDeleted<K>>,
    /// How objects are held in memory.
    pub storage: Storage<K>,
}

impl<K: Resource + Clone + PartialEq> Rules<K> {
    /// Returns rules that cache complete objects and report every change to a cached field.
    pub fn new(grouping: Grouping) -> Self {
        Self {
            grouping,
            strip: |_| {},
            is_same: is_equal_ignoring_version,
            retain_deleted: None,
            storage: Storage::decoded(),
        }
    }

    /// Sets the function that strips unused fields.
    #[must_use]
    pub fn with_strip(self, slim: fn(&mut K)) -> Self {
        Self {
            strip: slim,
            ..self
        }
    }
}

/// Whether two objects are equal except for their `resourceVersion`.
pub fn is_equal_ignoring_version<K: Resource + Clone + PartialEq>(before: &K, after: &K) -> bool {
    let mut before = before.clone();
    let version = after.meta().resource_version.clone();
    before.meta_mut().resource_version = version;
    before == *after
}

/// A watch cache for objects of one kind.
pub struct Cache<K> {
    rules: Rules<K>,
    state: RwLock<State<K>>,
}

/// The state of the initial list request for one watched namespace, or for all namespaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstList {
    /// The initial list request has not completed yet.
    #[default]
    Pending,
    /// The API server rejected the initial list request. This also happens when a watched namespace
    /// is deleted, because the permission to read it is deleted with it.
    Refused,
    /// The initial list request is complete.
    Complete,
}

struct State<K> {
    objects: Index<K>,
    /// The last state of deleted objects that a controller may still need.
    deleted: BTreeMap<Key, Arc<K>>,
    /// Initial lists and relists that are in progress, by watched namespace.
    pending_lists: BTreeMap<String, Index<K>>,
    /// The state of the initial list request, by watched namespace.
    first_lists: BTreeMap<String, FirstList>,
}

impl<K: Resource + Clone + PartialEq> Cache<K> {
    /// Creates an empty cache.
    pub fn new(rules: Rules<K>) -> Arc<Self> {
        Arc::new(Self {
            rules,
            state: RwLock::new(State {
                objects: Index::default(),
                deleted: BTreeMap::new(),
                pending_lists: BTreeMap::new(),
                first_lists: BTreeMap::new(),
            }),
        })
    }

    /// Returns the state of the initial list of `scope`: a namespace, or empty for all namespaces.
    pub fn first_list(&self, scope: &str) -> FirstList {
        let state = self.read();
        state.first_lists.get(scope).copied().unwrap_or_default()
    }

    fn mark_rejected(&self, scope: &str) {
        let mut state = self.write();
        let first_list = state.first_lists.entry(scope.to_owned()).or_default();
        if *first_list == FirstList::Pending {
            *first_list = FirstList::Refused;
        }
    }

    /// Returns the cached objects that are grouped under `key`, ordered by name.
    pub fn group(&self, key: &Key) -> Vec<Arc<K>> {
        let state = self.read();
        state.objects.group(key).map(Stored::load).collect()
    }

    /// Returns the object with this namespace and name.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        Some(self.read().objects.get(key)?.object.load())
    }

    /// Returns the last state of a deleted object, if it is still retained.
    pub fn deleted(&self, key: &Key) -> Option<Arc<K>> {
        self.read().deleted.get(key).cloned()
    }

    /// Returns all keys under which objects are cached.
    pub fn keys(&self) -> Vec<Key> {
        self.read().objects.groups()
    }

    /// Returns all objects, ordered by namespace and name. With [`Storage::encoded`], this decodes
    /// each of them.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.read().objects.objects().map(Stored::load).collect()
    }

    /// Returns all objects in a namespace. With [`Storage::encoded`], this decodes each of them.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        let state = self.read();
        let objects = state.objects.in_namespace(namespace);
        objects.map(Stored::load).collect()
    }

    /// Stores the response to a write that was guarded by the `resourceVersion` of `before`, so
    /// that the resulting watch event triggers no reconcile.
    ///
    /// Does nothing unless the cache still holds `before`. No update is therefore missed, and a
    /// deleted object is not restored.
    pub fn record_write(&self, before: &K, after: K) {
        let Prepared { key, group, object } = self.prepare(after);
        let mut state = self.write();
        if let (Some(group), Some(cached)) = (group, state.objects.get(&key))
            && cached.group(&key) == group
            && cached.object.load().meta().resource_version == before.meta().resource_version
        {
            state.objects.insert(&key, &group.name, object);
        }
    }

    /// Applies an event from the watch on `scope` (a namespace, or empty for all namespaces).
    /// Returns the keys of the groups that changed.
    pub fn apply_event(&self, scope: &str, event: Event<K>) -> Vec<Key> {
        match event {
            Event::Apply(object) => self.update(self.prepare(object)),
            Event::Delete(object) => self.delete(self.prepare(object)),
            Event::Init => {
                let mut state = self.write();
                state.pending_lists.insert(scope.into(), Index::default());
                vec![]
            }
            Event::InitApply(object) => {
                self.add_to_list(scope, self.prepare(object));
                vec![]
            }
            Event::InitDone => self.complete_list(scope),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, State<K>> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State<K>> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn prepare(&self, mut object: K) -> Prepared<K> {
        object.meta_mut().managed_fields = None;
        // Stripping may set the label that determines the group.
        (self.rules.strip)(&mut object);
        let key = Key::of(&object);
        let group = match self.rules.grouping {
            Grouping::Label(label) => object.labels().get(label).map(|name| Key {
                namespace: key.namespace.clone(),
                name: name.clone(),
            }),
            Grouping::Own => Some(key.clone()),
        };
        let object = self.rules.storage.store(object);
        Prepared { key, group, object }
    }

    fn is_same(&self, before: &Stored<K>, after: &Stored<K>) -> bool {
        before == after || (self.rules.is_same)(&before.load(), &after.load())
    }

    fn update(&self, Prepared { key, group, object }: Prepared<K>) -> Vec<Key> {
        let mut state = self.write();
        let former = state.objects.get(&key).map(|entry| entry.group(&key));
        // An object that has lost its label stays in its group, because it still exists and the
        // label may be restored.
        let Some(group) = group.or_else(|| former.clone()) else {
            return vec![];
        };
        let replaced = state.objects.insert(&key, &group.name, object.clone());
        drop(state);
        let former = former.filter(|former| *former != group);
        if former.is_none() && replaced.is_some_and(|it| self.is_same(&it.object, &object)) {
            return vec![];
        }
        iter::once(group).chain(former).collect()
    }

    fn delete(&self, Prepared { key, group, .. }: Prepared<K>) -> Vec<Key> {
        let mut state = self.write();
        let Some(removed) = state.objects.remove(&key) else {
            return Vec::from_iter(group);
        };
        self.retain_deleted(&mut state, &removed.object);
        vec![removed.group(&key)]
    }

    fn retain_deleted(&self, state: &mut State<K>, object: &Stored<K>) {
        if let Some(is_needed) = &self.rules.retain_deleted {
            let object = object.load();
            state.deleted.insert(Key::of(&*object), object);
            state.deleted.retain(|_, object| is_needed(object));
        }
    }

    fn add_to_list(&self, scope: &str, Prepared { key, group, object }: Prepared<K>) {
        let mut state = self.write();
        // Sharing unchanged objects keeps a relist from doubling the cache's memory.
        let cached = state.objects.get(&key).map(|entry| &entry.object);
        let object = cached
            .filter(|it| **it == object)
            .cloned()
            .unwrap_or(object);
        if let (Some(group), Some(list)) = (group, state.pending_lists.get_mut(scope)) {
            list.insert(&key, &group.name, object);
        }
    }

    /// Replaces the objects of `scope` with the listed ones, and returns the groups that differ.
    fn complete_list(&self, scope: &str) -> Vec<Key> {
        let mut state = self.write();
        let listed = state.pending_lists.remove(scope).unwrap_or_default();
        let mut unlisted = state.objects.take(scope);
        let mut changed = BTreeSet::new();
        for (key, after) in listed.entries() {
            let before = unlisted.remove(&key);
            let former = before.as_ref().map(|it| it.group(&key));
            let group = after.group(&key);
            if former.as_ref() != Some(&group)
                || !before.is_some_and(|it| self.is_same(&it.object, &after.object))
            {
                changed.extend(iter::once(group).chain(former));
            }
        }
        // These objects were deleted while the watch was down.
        for (key, entry) in unlisted.entries() {
            changed.insert(entry.group(&key));
            self.retain_deleted(&mut state, &entry.object);
        }
        state.objects.extend(listed);
        state.first_lists.insert(scope.into(), FirstList::Complete);
        changed.into_iter().collect()
    }
}

/// A stripped object that is ready to be cached.
struct Prepared<K> {
    key: Key,
    /// `None` if the object lacks the label that determines its group.
    group: Option<Key>,
    object: Stored<K>,
}

/// Replaces an undecodable object in `event` with its last cached state, or drops the event if
/// there is none. Decoding fails if the schema has changed or allows more than the Rust type. Such
/// an object must neither end the watch nor appear deleted.
fn decode_event<K: Resource + Clone + PartialEq>(
    cache: &Cache<K>,
    event: Event<Item<K>>,
) -> Option<Event<K>> {
    let read = |item: Item<K>| {
        let key = Key::of(&item);
        let kind = std::any::type_name::<K>();
        item.0.map_or_else(
            |error| {
                tracing::warn!(kind, object = %key, %error, "cannot decode a Kubernetes object; using its last known state");
                cache.get(&key).map(Arc::unwrap_or_clone)
            },
            Some,
        )
    };
    match event {
        Event::Apply(object) => read(object).map(Event::Apply),
        Event::Delete(object) => read(object).map(Event::Delete),
        Event::InitApply(object) => read(object).map(Event::InitApply),
        Event::Init => Some(Event::Init),
        Event::InitDone => Some(Event::InitDone),
    }
}

/// Watches `api`, which covers `scope`, and keeps `cache` up to date. Calls `changed` for each
/// group that changes. Never returns; errors are logged and retried.
pub async fn run_watch<K>(
    api: Api<Item<K>>,
    scope: String,
    config: watcher::Config,
    cache: Arc<Cache<K>>,
    changed: impl Fn(Key),
) where
    K: Resource + Clone + PartialEq + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let config = config.timeout(WATCH_SECONDS).page_size(PAGE_SIZE);
    let start = || Box::pin(watch(api.clone(), config.clone()).default_backoff());
    let mut stream = start();
    while let Some(event) = stream.next().await {
        match event.map(|event| decode_event(&cache, event)) {
            Ok(Some(event)) => cache
                .apply_event(&scope, event)
                .into_iter()
                .for_each(&changed),
            Ok(None) => {}
            Err(error) => {
                let kind = std::any::type_name::<K>();
                tracing::warn!(
                    kind,
                    scope,
                    error = describe(&error),
                    "Kubernetes API watch interrupted; retrying"
                );
                if is_refusal(&error) {
                    cache.mark_rejected(&scope);
                } else if is_watch_forbidden(&error) {
                    // In a deleted namespace, only a list can still show that objects are gone.
                    tokio::time::sleep(RELIST_DELAY).await;
                    stream = start();
                }
            }
        }
    }
}

/// Time until a kind is listed again, if it may be listed but not watched.
const RELIST_DELAY: Duration = Duration::from_secs(30);

fn is_watch_forbidden(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchError(status) => status.is_forbidden(),
        _ => false,
    }
}

/// Whether the watch's list request failed with 403 or 404, which a retry alone does not fix.
fn is_refusal(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.is_forbidden() || status.is_not_found())
}

#[cfg(test)]
mod tests;
