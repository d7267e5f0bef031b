//! Watch caches that group objects and strip the fields that no controller reads.
//!
//! A cache may be stale. That is sufficient for deciding what to create, but a controller must read
//! from the API server before it destroys anything.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::iter;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use futures::StreamExt;
use kube::api::Api;
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher as watch};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;

use crate::deadline::WATCH_SECONDS;
use crate::errors::describe;
use crate::item::Item;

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
}

impl<K: Resource + Clone + PartialEq> Rules<K> {
    /// Returns rules that cache complete objects and report every change to a cached field.
    pub fn new(grouping: Grouping) -> Self {
        Self {
            grouping,
            strip: |_| {},
            is_same: is_equal_ignoring_version,
            retain_deleted: None,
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

type Group<K> = BTreeMap<String, Arc<K>>;
type Groups<K> = BTreeMap<Key, Group<K>>;

fn groups_in<'a, K>(
    groups: &'a Groups<K>,
    namespace: &'a str,
) -> impl Iterator<Item = (&'a Key, &'a Group<K>)> {
    let first = Key {
        namespace: namespace.to_owned(),
        name: String::new(),
    };
    groups
        .range(first..)
        .take_while(move |(key, _)| key.namespace == namespace)
}

/// Finds a cache key other than `except` that has an object with the same namespace and name as
/// `object`.
fn other_group<K: Resource>(groups: &Groups<K>, object: &K, except: Option<&Key>) -> Option<Key> {
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    let mut candidates = groups_in(groups, &namespace);
    let found = candidates.find(|(key, group)| Some(*key) != except && group.contains_key(&name));
    found.map(|(key, _)| key.clone())
}

fn remove<K>(groups: &mut Groups<K>, key: &Key, name: &str) -> Option<Arc<K>> {
    let group = groups.get_mut(key)?;
    let removed = group.remove(name);
    if group.is_empty() {
        groups.remove(key);
    }
    removed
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
    groups: Groups<K>,
    /// The last state of deleted objects that a controller may still need.
    deleted: BTreeMap<Key, Arc<K>>,
    /// Initial lists and relists that are in progress, by watched namespace.
    pending_lists: BTreeMap<String, Groups<K>>,
    /// The state of the initial list request, by watched namespace.
    first_lists: BTreeMap<String, FirstList>,
}

impl<K: Resource + Clone> Cache<K> {
    /// Creates an empty cache.
    pub fn new(rules: Rules<K>) -> Arc<Self> {
        Arc::new(Self {
            rules,
            state: RwLock::new(State {
                groups: BTreeMap::new(),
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
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let first_list = state.first_lists.entry(scope.to_owned()).or_default();
        if *first_list == FirstList::Pending {
            *first_list = FirstList::Refused;
        }
    }

    /// Returns the cached objects that are grouped under `key`.
    pub fn group(&self, key: &Key) -> Vec<Arc<K>> {
        self.read()
            .groups
            .get(key)
            .map(|group| group.values().cloned().collect())
            .unwrap_or_default()
    }

    /// Returns the object with this key. Only for caches with [`Grouping::Own`].
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.read()
            .groups
            .get(key)
            .and_then(|group| group.get(&key.name).cloned())
    }

    /// Returns the last state of a deleted object, if it is still retained.
    pub fn deleted(&self, key: &Key) -> Option<Arc<K>> {
        self.read().deleted.get(key).cloned()
    }

    fn retain_deleted(&self, state: &mut State<K>, object: Arc<K>) {
        if let Some(is_needed) = &self.rules.retain_deleted {
            state.deleted.insert(Key::of(&*object), object);
            state.deleted.retain(|_, object| is_needed(object));
        }
    }

    /// Searches all groups for the object with this key.
    fn find(&self, key: &Key) -> Option<K> {
        let state = self.read();
        let mut groups = state.groups.iter();
        groups.find_map(|(group, objects)| {
            let object = objects.get(&key.name)?;
            (group.namespace == key.namespace).then(|| K::clone(object))
        })
    }

    /// Returns all keys under which objects are cached.
    pub fn keys(&self) -> Vec<Key> {
        self.read().groups.keys().cloned().collect()
    }

    /// Returns all objects.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.read()
            .groups
            .values()
            .flat_map(|group| group.values().cloned())
            .collect()
    }

    /// Returns all objects in a namespace.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        let state = self.read();
        let candidates = groups_in(&state.groups, namespace);
        candidates
            .flat_map(|(_, group)| group.values().cloned())
            .collect()
    }

    fn read(&self) -> RwLockReadGuard<'_, State<K>> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn group_of(&self, object: &K) -> Option<Key> {
        let name = match self.rules.grouping {
            Grouping::Label(label) => object.labels().get(label)?.clone(),
            Grouping::Own => object.name_any(),
        };
        Some(Key {
            namespace: object.namespace().unwrap_or_default(),
            name,
        })
    }

    /// Returns the key of the cache group that the object belongs to. An object that has lost its
    /// label stays in its previous group, because it still exists and the label may be restored.
    fn group_in(&self, groups: &Groups<K>, object: &K) -> Option<Key> {
        self.group_of(object)
            .or_else(|| other_group(groups, object, None))
    }

    /// Removes unused fields before an object is cached. Must run before the object's cache key is
    /// computed, because it may set the label that determines the key.
    fn strip(&self, mut object: K) -> Arc<K> {
        object.meta_mut().managed_fields = None;
        (self.rules.strip)(&mut object);
        Arc::new(object)
    }

    /// Stores the response to a write that was guarded by the `resourceVersion` of `before`, so
    /// that the resulting watch event triggers no reconcile.
    ///
    /// Does nothing unless the cache still holds `before`. No update is therefore missed, and a
    /// deleted object is not restored.
    pub fn record_write(&self, before: &K, after: K) {
        let after = self.strip(after);
        let Some(key) = self.group_of(&after) else {
            return;
        };
        let version = before.meta().resource_version.as_ref();
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let group = state.groups.get_mut(&key);
        if let Some(cached) = group.and_then(|group| group.get_mut(&after.name_any()))
            && cached.meta().resource_version.as_ref() == version
        {
            *cached = after;
        }
    }

    /// Whether two versions of a group of cached objects contain equivalent objects.
    fn is_same(&self, before: Option<&Group<K>>, after: Option<&Group<K>>) -> bool {
        let (Some(before), Some(after)) = (before, after) else {
            return false;
        };
        let mut pairs = before.iter().zip(after);
        before.len() == after.len()
            && pairs.all(|((name, before), (same, after))| {
                name == same && (self.rules.is_same)(before, after)
            })
    }

    /// Applies an event from the watch on `scope` (a namespace, or empty for all namespaces).
    /// Returns the keys of the groups that changed.
    pub fn apply_event(&self, scope: &str, event: Event<K>) -> Vec<Key> {
        let mut guard = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *guard;
        match event {
            Event::Apply(object) => {
                let object = self.strip(object);
                let Some(key) = self.group_in(&state.groups, &object) else {
                    return vec![];
                };
                let (name, groups) = (object.name_any(), &mut state.groups);
                let group = groups.entry(key.clone()).or_default();
                if let Some(before) = group.insert(name.clone(), Arc::clone(&object)) {
                    let is_same = (self.rules.is_same)(&before, &object);
                    return if is_same { vec![] } else { vec![key] };
                }
                let former = other_group(groups, &*object, Some(&key));
                if let Some(former) = &former {
                    remove(groups, former, &name);
                }
                iter::once(key).chain(former).collect()
            }
            Event::Delete(object) => {
                let object = self.strip(object);
                let Some(key) = self.group_in(&state.groups, &object) else {
                    return vec![];
                };
                if let Some(removed) = remove(&mut state.groups, &key, &object.name_any()) {
                    self.retain_deleted(state, removed);
                }
                vec![key]
            }
            Event::Init => {
                state
                    .pending_lists
                    .insert(scope.to_owned(), BTreeMap::new());
                vec![]
            }
            Event::InitApply(object) => {
                let (object, pending_lists) =
                    (self.strip(object), state.pending_lists.get_mut(scope));
                if let (Some(key), Some(pending_lists)) = (self.group_of(&object), pending_lists) {
                    let group = pending_lists.entry(key).or_default();
                    group.insert(object.name_any(), object);
                }
                vec![]
            }
            Event::InitDone => {
                let in_scope = |key: &Key| scope.is_empty() || key.namespace == scope;
                let listed = state.pending_lists.remove(scope).unwrap_or_default();
                let before = state.groups.extract_if(.., |key, _| in_scope(key));
                let before: Groups<K> = before.collect();
                // Most groups are unchanged after a relist and need no reconcile.
                let keys: BTreeSet<&Key> = before.keys().chain(listed.keys()).collect();
                let differs = |key: &&Key| !self.is_same(before.get(*key), listed.get(*key));
                let changed = keys.into_iter().filter(differs).cloned().collect();
                let before = before.into_values().flat_map(BTreeMap::into_values);
                // Objects missing from the new list were deleted while the watch was down.
                let is_listed = |object: &Arc<K>| {
                    let group = self.group_of(object).and_then(|key| listed.get(&key));
                    group.is_some_and(|group| group.contains_key(&object.name_any()))
                };
                let removed = before.filter(|object| !is_listed(object));
                removed.for_each(|object| self.retain_deleted(state, object));
                state.groups.extend(listed);
                let scope = scope.to_owned();
                state.first_lists.insert(scope, FirstList::Complete);
                changed
            }
        }
    }
}

/// Replaces an undecodable object in `event` with its last cached state, or drops the event if
/// there is none. Decoding fails if the schema has changed or allows more than the Rust type. Such
/// an object must neither end the watch nor appear deleted.
fn decode_event<K: Resource + Clone>(cache: &Cache<K>, event: Event<Item<K>>) -> Option<Event<K>> {
    let read = |item: Item<K>| {
        let key = Key::of(&item);
        let kind = std::any::type_name::<K>();
        item.0.map_or_else(
            |error| {
                tracing::warn!(kind, object = %key, %error, "cannot decode a Kubernetes object; using its last known state");
                cache.find(&key)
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
    K: Resource + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let config = config.timeout(WATCH_SECONDS).page_size(PAGE_SIZE);
    let mut stream = std::pin::pin!(watch(api, config).default_backoff());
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
                }
            }
        }
    }
}

/// Whether the watch's list request failed with 403 or 404, which a retry alone does not fix.
fn is_refusal(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.is_forbidden() || status.is_not_found())
}

#[cfg(test)]
#[path = "cache_tests.rs"]
mod tests;
