//! The Databases whose backups or backup checks wait for a free slot of their BackupStore.
//!
//! Thousands can wait at once, so they are not polled. The list only orders their reconciles, and
//! may be lost at any time.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use backlot_kubeio::cache::Key;
use jiff::Timestamp;

/// Number of namespaces per store that are offered a slot at once. Each backup that starts causes
/// another offer.
const CANDIDATES: usize = 8;

/// The name of a queue of a BackupStore, and the time since which the Database has been waiting.
type Entry = (String, Timestamp);

/// The waiting Databases.
#[derive(Default)]
pub(crate) struct Waitlist(Mutex<BTreeMap<Key, Entry>>);

impl Waitlist {
    /// Adds a Database, or removes it if `entry` is `None`.
    pub(crate) fn set(&self, database: &Key, entry: Option<Entry>) {
        match entry {
            Some(entry) => self.lock().insert(database.clone(), entry),
            None => self.lock().remove(database),
        };
    }

    /// Returns the Databases that should try to get a slot, oldest first. Each namespace has one
    /// candidate per store, because some slots are reserved for namespaces without a running backup.
    pub(crate) fn candidates(&self) -> Vec<Key> {
        let waiting = self.lock();
        let mut oldest_first: Vec<_> = waiting.iter().collect();
        oldest_first.sort_by_key(|(_, (_, created))| *created);
        let mut namespaces = HashMap::<_, HashSet<_>>::new();
        oldest_first.retain(|(database, (store, _))| {
            let chosen = namespaces.entry(store).or_default();
            chosen.len() < CANDIDATES && chosen.insert(&database.namespace)
        });
        oldest_first.into_iter().map(|it| it.0.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_backup_of_each_namespace_and_store_is_a_candidate() {
        let key = |namespace: &str, name: &str| Key {
            namespace: namespace.into(),
            name: name.into(),
        };
        let waitlist = Waitlist::default();
        for (namespace, name, store, second) in [
            ("a", "new", "vault", 3),
            ("a", "old", "vault", 1),
            ("a", "other", "tape", 4),
            ("b", "only", "vault", 2),
        ] {
            let created = Timestamp::from_second(second).unwrap();
            waitlist.set(&key(namespace, name), Some((store.into(), created)));
        }
        let names = || -> Vec<_> {
            waitlist
                .candidates()
                .into_iter()
                .map(|it| it.name)
                .collect()
        };
        assert_eq!(names(), ["old", "only", "other"]);
        waitlist.set(&key("a", "old"), None);
        assert_eq!(names(), ["only", "new", "other"]);
    }
}
