//! Watch caches: what the API server pushed, in groups, without what no decision reads.
//!
//! A cache may be behind. It is good enough to decide what to create; before anything is destroyed,
//! a controller reads afresh.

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

/// Objects that a list brings at once: they are held whole until the next page, and anybody may make
/// them large.
const PAGE: u32 = 50;

/// Namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// Namespace; empty for objects of the whole cluster.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl Key {
    /// The key of an object of the whole cluster.
    pub fn global(name: &str) -> Self {
        Self {
            namespace: String::new(),
            name: name.to_owned(),
        }
    }

    /// An object's own key.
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

/// How objects are grouped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// By namespace and the value of this label; objects without it are not kept.
    Label(&'static str),
    /// Each by itself.
    Own,
}

/// Whether a deleted object may still be needed.
pub type Remembers<K> = Box<dyn Fn(&K) -> bool + Send + Sync>;

/// What is special about one kind.
pub struct Rules<K> {
    /// How objects are grouped.
    pub grouping: Grouping,
    /// Drops what no decision reads, before an object is kept.
    pub slim: fn(&mut K),
    /// Whether two states of an object mean the same to every decision: such a change touches
    /// nobody.
    pub is_same: fn(&K, &K) -> bool,
    /// Which deleted objects are remembered, each for as long as this says so. What anybody can make
    /// must not be among them: nothing else bounds their number.
    pub remembers: Option<Remembers<K>>,
}

impl<K: Resource + Clone + PartialEq> Rules<K> {
    /// Objects are kept whole, and every change of something that is kept counts.
    pub fn whole(grouping: Grouping) -> Self {
        Self {
            grouping,
            slim: |_| {},
            is_same: is_same_but_version,
            remembers: None,
        }
    }

    /// The same without what `slim` drops.
    #[must_use]
    pub fn slimmed(self, slim: fn(&mut K)) -> Self {
        Self { slim, ..self }
    }
}

/// Whether two states of an object differ in nothing but their version.
pub fn is_same_but_version<K: Resource + Clone + PartialEq>(before: &K, after: &K) -> bool {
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

/// Another group than `now` that has an object of this namespace and name.
fn other_group<K: Resource>(groups: &Groups<K>, object: &K, now: Option<&Key>) -> Option<Key> {
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    let mut near = groups_in(groups, &namespace);
    let found = near.find(|(key, group)| Some(*key) != now && group.contains_key(&name));
    found.map(|(key, _)| key.clone())
}

fn remove<K>(groups: &mut Groups<K>, key: &Key, name: &str) -> Option<Arc<K>> {
    let group = groups.get_mut(key)?;
    let gone = group.remove(name);
    if group.is_empty() {
        groups.remove(key);
    }
    gone
}

/// Objects of one kind.
pub struct Cache<K> {
    rules: Rules<K>,
    state: RwLock<State<K>>,
}

/// What became of the first list of a scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstList {
    /// Nothing yet.
    #[default]
    Awaited,
    /// The API server refuses it: a namespace that is gone takes along the permission to read it.
    Refused,
    /// It is complete.
    Arrived,
}

struct State<K> {
    groups: Groups<K>,
    /// What was deleted and is remembered.
    deleted: BTreeMap<Key, Arc<K>>,
    /// First lists and lists after an interruption, while they arrive: by scope.
    arriving: BTreeMap<String, Groups<K>>,
    /// By scope.
    first_lists: BTreeMap<String, FirstList>,
}

impl<K: Resource + Clone> Cache<K> {
    /// An empty cache.
    pub fn new(rules: Rules<K>) -> Arc<Self> {
        Arc::new(Self {
            rules,
            state: RwLock::new(State {
                groups: BTreeMap::new(),
                deleted: BTreeMap::new(),
                arriving: BTreeMap::new(),
                first_lists: BTreeMap::new(),
            }),
        })
    }

    /// What became of the first list of `scope`: a namespace, or nothing for all.
    pub fn first_list(&self, scope: &str) -> FirstList {
        let state = self.read();
        state.first_lists.get(scope).copied().unwrap_or_default()
    }

    fn refuse(&self, scope: &str) {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let first_list = state.first_lists.entry(scope.to_owned()).or_default();
        if *first_list == FirstList::Awaited {
            *first_list = FirstList::Refused;
        }
    }

    /// Objects of one group.
    pub fn group(&self, key: &Key) -> Vec<Arc<K>> {
        self.read()
            .groups
            .get(key)
            .map(|group| group.values().cloned().collect())
            .unwrap_or_default()
    }

    /// The object with this key, for caches that group each object by itself.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.read()
            .groups
            .get(key)
            .and_then(|group| group.get(&key.name).cloned())
    }

    /// The object with this key as it was when it was deleted, if it is remembered.
    pub fn deleted(&self, key: &Key) -> Option<Arc<K>> {
        self.read().deleted.get(key).cloned()
    }

    fn remember(&self, state: &mut State<K>, object: Arc<K>) {
        if let Some(is_needed) = &self.rules.remembers {
            state.deleted.insert(Key::of(&*object), object);
            state.deleted.retain(|_, object| is_needed(object));
        }
    }

    /// The object of this name, in whatever group it is.
    fn known(&self, key: &Key) -> Option<K> {
        let state = self.read();
        let mut groups = state.groups.iter();
        groups.find_map(|(group, objects)| {
            let object = objects.get(&key.name)?;
            (group.namespace == key.namespace).then(|| K::clone(object))
        })
    }

    /// Every group's key.
    pub fn keys(&self) -> Vec<Key> {
        self.read().groups.keys().cloned().collect()
    }

    /// Every object.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.read()
            .groups
            .values()
            .flat_map(|group| group.values().cloned())
            .collect()
    }

    /// Every object of a namespace.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        let state = self.read();
        let near = groups_in(&state.groups, namespace);
        near.flat_map(|(_, group)| group.values().cloned())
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

    /// The same; who has lost the label stays where it was: it is still there, and may get the label back.
    fn group_in(&self, groups: &Groups<K>, object: &K) -> Option<Key> {
        self.group_of(object)
            .or_else(|| other_group(groups, object, None))
    }

    /// Comes before anything else is done with an object: it may be what gives it its group.
    fn slim(&self, mut object: K) -> Arc<K> {
        object.meta_mut().managed_fields = None;
        (self.rules.slim)(&mut object);
        Arc::new(object)
    }

    /// Takes what the API server answered to a write that was guarded by the version of `before`, so
    /// that the watch brings no news of it. Only while `before` is what is known: then nothing was
    /// missed, and an object that is gone stays gone.
    pub fn advance(&self, before: &K, after: K) {
        let after = self.slim(after);
        let Some(key) = self.group_of(&after) else {
            return;
        };
        let version = before.meta().resource_version.as_ref();
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let group = state.groups.get_mut(&key);
        if let Some(known) = group.and_then(|group| group.get_mut(&after.name_any()))
            && known.meta().resource_version.as_ref() == version
        {
            *known = after;
        }
    }

    /// Whether two states of a group mean the same to every decision.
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

    /// Takes one event of the watch over `scope` (a namespace, or nothing for all); answers the
    /// groups that it touches.
    pub fn take(&self, scope: &str, event: Event<K>) -> Vec<Key> {
        let mut guard = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *guard;
        match event {
            Event::Apply(object) => {
                let object = self.slim(object);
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
                let object = self.slim(object);
                let Some(key) = self.group_in(&state.groups, &object) else {
                    return vec![];
                };
                if let Some(gone) = remove(&mut state.groups, &key, &object.name_any()) {
                    self.remember(state, gone);
                }
                vec![key]
            }
            Event::Init => {
                state.arriving.insert(scope.to_owned(), BTreeMap::new());
                vec![]
            }
            Event::InitApply(object) => {
                let (object, arriving) = (self.slim(object), state.arriving.get_mut(scope));
                if let (Some(key), Some(arriving)) = (self.group_of(&object), arriving) {
                    let group = arriving.entry(key).or_default();
                    group.insert(object.name_any(), object);
                }
                vec![]
            }
            Event::InitDone => {
                let is_ours = |key: &Key| scope.is_empty() || key.namespace == scope;
                let arrived = state.arriving.remove(scope).unwrap_or_default();
                let before = state.groups.extract_if(.., |key, _| is_ours(key));
                let before: Groups<K> = before.collect();
                // After an interruption most is as it was, and touches nobody.
                let keys: BTreeSet<&Key> = before.keys().chain(arrived.keys()).collect();
                let differs = |key: &&Key| !self.is_same(before.get(*key), arrived.get(*key));
                let touched = keys.into_iter().filter(differs).cloned().collect();
                let before = before.into_values().flat_map(BTreeMap::into_values);
                // What is not in the new list was deleted while nobody watched.
                let is_here = |object: &Arc<K>| {
                    let group = self.group_of(object).and_then(|key| arrived.get(&key));
                    group.is_some_and(|group| group.contains_key(&object.name_any()))
                };
                let gone = before.filter(|object| !is_here(object));
                gone.for_each(|object| self.remember(state, object));
                state.groups.extend(arrived);
                let scope = scope.to_owned();
                state.first_lists.insert(scope, FirstList::Arrived);
                touched
            }
        }
    }
}

/// The event with what was known before of an object that its type cannot hold, because its
/// definition changed or is wider than the type. One such object must neither end the watch over all
/// others nor look as if it were gone.
fn readable<K: Resource + Clone>(cache: &Cache<K>, event: Event<Item<K>>) -> Option<Event<K>> {
    let read = |item: Item<K>| {
        let key = Key::of(&item);
        let kind = std::any::type_name::<K>();
        item.0.map_or_else(
            |error| {
                tracing::warn!(kind, object = %key, %error, "object cannot be read; its last state counts");
                cache.known(&key)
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

/// Watches `api`, which covers `scope`, into `cache` for ever; calls `touched` for each group that
/// an event touches.
pub async fn keep<K>(
    api: Api<Item<K>>,
    scope: String,
    config: watcher::Config,
    cache: Arc<Cache<K>>,
    touched: impl Fn(Key),
) where
    K: Resource + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let config = config.timeout(WATCH_SECONDS).page_size(PAGE);
    let mut stream = std::pin::pin!(watch(api, config).default_backoff());
    while let Some(event) = stream.next().await {
        match event.map(|event| readable(&cache, event)) {
            Ok(Some(event)) => cache.take(&scope, event).into_iter().for_each(&touched),
            Ok(None) => {}
            Err(error) => {
                let kind = std::any::type_name::<K>();
                tracing::warn!(
                    kind,
                    scope,
                    error = describe(&error),
                    "watch interrupted; it is tried again"
                );
                if is_refusal(&error) {
                    cache.refuse(&scope);
                }
            }
        }
    }
}

/// Whether the API server understood and will not answer, however often it is asked.
fn is_refusal(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.is_forbidden() || status.is_not_found())
}

#[cfg(test)]
#[path = "cache_tests.rs"]
mod tests;
