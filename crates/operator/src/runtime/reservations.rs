//! What Databases take of their namespace's quotas, from the moment at which a spec is accepted.
//!
//! Invariant: specs are judged against a quota one at a time, each with what was granted before, also if no watch has
//! shown that yet. So ten Databases that are made at once cannot all get the last place.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use backlot_api::database_quota::Footprint;
use backlot_api::{Database, Shared};
use backlot_core::lifecycle::validate::validate;
use backlot_core::model::snapshot::Snapshot;
use backlot_kubeio::cache::Key;

use crate::runtime::caches::Caches;

/// The footprint that each Database was granted last, where there are quotas.
#[derive(Default)]
pub(crate) struct Reservations(Mutex<HashMap<Key, Footprint>>);

impl Reservations {
    /// Adds the quotas to a snapshot, and reserves what will be accepted by it.
    pub(crate) fn reserve(&self, caches: &Caches, key: &Key, snapshot: &mut Snapshot) {
        let quotas = caches.quotas.in_namespace(&key.namespace);
        let mut granted = self.lock();
        granted.remove(key);
        if quotas.is_empty() {
            return;
        }
        let takes = |database: &Database| {
            let stored = database
                .status
                .as_ref()
                .and_then(|it| it.footprint)
                .unwrap_or_default();
            granted
                .get(&Key::of(database))
                .map_or(stored, |it| it.zip_with(stored, u64::max))
        };
        let mut others = caches.databases.in_namespace(&key.namespace);
        others.retain(|it| it.metadata.name.as_ref() != Some(&key.name));
        snapshot.objects.taken_by_others = others.iter().map(|it| takes(it)).sum();
        snapshot.objects.quotas = quotas.into_iter().map(Shared::from).collect();
        granted.extend(
            validate(snapshot)
                .followed
                .map(|it| (key.clone(), it.footprint)),
        );
    }

    pub(crate) fn release(&self, key: &Key) {
        self.lock().remove(key);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Footprint>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
