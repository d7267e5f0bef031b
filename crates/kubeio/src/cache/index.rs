//! Finds cached objects by name or by group, in logarithmic time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Key;
use super::storage::Stored;

/// Objects by namespace and name. Each belongs to one group in its namespace.
pub(super) struct Index<K>(BTreeMap<String, Namespace<K>>);

struct Namespace<K> {
    by_name: BTreeMap<Arc<str>, Entry<K>>,
    /// The group and the name of each entry.
    by_group: BTreeSet<(Arc<str>, Arc<str>)>,
}

/// An object and the name of its group.
pub(super) struct Entry<K> {
    group: Arc<str>,
    pub(super) object: Stored<K>,
}

impl<K> Entry<K> {
    /// Returns the key of the entry's group. `object` is the entry's own key.
    pub(super) fn group(&self, object: &Key) -> Key {
        key(&object.namespace, &self.group)
    }
}

fn key(namespace: &str, name: &str) -> Key {
    Key {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K> Index<K> {
    pub(super) fn get(&self, key: &Key) -> Option<&Entry<K>> {
        self.0.get(&key.namespace)?.by_name.get(key.name.as_str())
    }

    /// Adds an object to `group`, and returns the entry that it replaces.
    pub(super) fn insert(&mut self, key: &Key, group: &str, object: Stored<K>) -> Option<Entry<K>> {
        let replaced = self.remove(key);
        let namespace = self.0.entry(key.namespace.clone());
        let namespace = namespace.or_insert_with(|| Namespace {
            by_name: BTreeMap::new(),
            by_group: BTreeSet::new(),
        });
        let name = Arc::<str>::from(key.name.as_str());
        let group = if group == key.name {
            Arc::clone(&name)
        } else {
            group.into()
        };
        (namespace.by_group).insert((Arc::clone(&group), Arc::clone(&name)));
        namespace.by_name.insert(name, Entry { group, object });
        replaced
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Entry<K>> {
        let namespace = self.0.get_mut(&key.namespace)?;
        let (name, entry) = namespace.by_name.remove_entry(key.name.as_str())?;
        namespace.by_group.remove(&(Arc::clone(&entry.group), name));
        if namespace.by_name.is_empty() {
            self.0.remove(&key.namespace);
        }
        Some(entry)
    }

    /// Returns the objects of a group, ordered by name.
    pub(super) fn group(&self, group: &Key) -> impl Iterator<Item = &Stored<K>> {
        self.0.get(&group.namespace).into_iter().flat_map(|it| {
            let members = it.by_group.range((group.name.as_str().into(), "".into())..);
            members
                .take_while(|(other, _)| **other == *group.name)
                .filter_map(|(_, name)| Some(&it.by_name.get(name)?.object))
        })
    }

    /// Returns the key of every group, in order.
    pub(super) fn groups(&self) -> Vec<Key> {
        let mut keys = vec![];
        for (namespace, objects) in &self.0 {
            let groups = objects.by_group.iter();
            keys.extend(groups.map(|(group, _)| key(namespace, group)));
        }
        keys.dedup();
        keys
    }

    /// Returns the objects of a namespace, ordered by name.
    pub(super) fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &Stored<K>> {
        let entries = self.0.get(namespace).into_iter();
        entries.flat_map(|it| it.by_name.values().map(|entry| &entry.object))
    }

    /// Returns all objects, ordered by namespace and name.
    pub(super) fn objects(&self) -> impl Iterator<Item = &Stored<K>> {
        let entries = self.0.values().flat_map(|it| it.by_name.values());
        entries.map(|entry| &entry.object)
    }

    /// Returns all entries with their keys.
    pub(super) fn entries(&self) -> impl Iterator<Item = (Key, &Entry<K>)> {
        self.0.iter().flat_map(|(namespace, objects)| {
            let entries = objects.by_name.iter();
            entries.map(|(name, entry)| (key(namespace, name), entry))
        })
    }

    /// Removes and returns the objects of the namespace `scope`, or all objects if it is empty.
    pub(super) fn take(&mut self, scope: &str) -> Self {
        if scope.is_empty() {
            std::mem::take(self)
        } else {
            Self(self.0.remove_entry(scope).into_iter().collect())
        }
    }

    /// Adds the namespaces of `other`, replacing those with the same names.
    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}
