//! Reserves a Database's quota usage as soon as its spec is accepted.
//!
//! Invariant: specs are checked against a quota one at a time, including earlier reservations that
//! no watch has delivered yet. Databases that are created concurrently therefore cannot exceed the
//! quota together.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use backlot_api::database_quota::Footprint;
use backlot_api::{Database, Shared};
use backlot_core::lifecycle::validate::validate;
use backlot_core::model::snapshot::Snapshot;
use backlot_kubeio::cache::Key;

use crate::runtime::caches::Caches;

/// The latest reserved resource usage of each Database in a namespace with quotas.
#[derive(Default)]
pub(crate) struct Reservations(Mutex<HashMap<Key, Footprint>>);

impl Reservations {
    /// Adds the namespace's quotas and the usage of its other Databases to `snapshot`.
    /// Reserves the resources of this Database's accepted spec, so that concurrent reconciles
    /// cannot exceed a quota.
    pub(crate) fn reserve(&self, caches: &Caches, key: &Key, snapshot: &mut Snapshot) {
        let quotas = caches.quotas.in_namespace(&key.namespace);
        let mut granted = self.lock();
        granted.remove(key);
        if quotas.is_empty() {
            return;
        }
        let usage = |database: &Database| {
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
        snapshot.objects.used_by_others = others.iter().map(|it| usage(it)).sum();
        snapshot.objects.quotas = quotas.into_iter().map(Shared::from).collect();
        granted.extend(
            validate(snapshot)
                .effective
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
