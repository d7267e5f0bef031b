//! Watches a working store, so that the operator need not start pods to check it (ADR 79).
//!
//! The monitor reports nothing while all is well, and ends as soon as it finds a problem. The
//! operator then runs its regular checks, which identify the problem. Ending without cause is
//! therefore safe. The monitor has no repository passwords, and compares only names and sizes.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use anyhow::{Result, ensure};
use backlot_api::job::{INVENTORY_INTERVAL, PROBE_INTERVAL};

use crate::store::Store;

/// Calls `probe` periodically until it fails, and returns its error.
pub fn probe_until_failure(
    probe: impl Fn() -> Result<()>,
    pause: impl Fn(Duration),
) -> anyhow::Error {
    loop {
        pause(PROBE_INTERVAL);
        if let Err(error) = probe() {
            return error;
        }
    }
}

/// Lists the backups periodically until objects are lost or a listing fails, and returns the cause.
pub fn list_until_loss(
    open: impl Fn() -> Result<Store>,
    pause: impl Fn(Duration),
) -> anyhow::Error {
    let mut inventory = Inventory::default();
    loop {
        if let Err(error) = open().and_then(|store| inventory.update(&store)) {
            return error;
        }
        pause(INVENTORY_INTERVAL);
    }
}

/// The objects of all repositories in a store.
#[derive(Default)]
pub struct Inventory {
    hasher: RandomState,
    repositories: BTreeMap<String, Listing>,
}

/// The objects of one repository, as hashes of their names and sizes.
#[derive(Default)]
struct Listing {
    snapshots: HashSet<u64>,
    /// Pack files, and the second copies of the configuration and the key.
    others: HashSet<u64>,
    /// Whether a backup was added since the previous listing. Its retention may still be running.
    has_new_backup: bool,
}

impl Inventory {
    /// Lists the store and compares it with the previous listing.
    ///
    /// A repository with a new backup is exempt in this comparison and the next one, because
    /// retention deletes objects. The operator checks each new backup once after that.
    ///
    /// # Errors
    /// Fails if an object has disappeared or changed its size, or if the store cannot be listed.
    pub fn update(&mut self, store: &Store) -> Result<()> {
        let mut repositories = BTreeMap::new();
        for namespace in store.namespaces()? {
            for name in store.below(&namespace).directories()? {
                let path = format!("{namespace}/{name}");
                let listing = self.list(&store.below(&path))?;
                repositories.insert(path, listing);
            }
        }
        for (path, before) in &self.repositories {
            let mut missing = Listing::default();
            let after = repositories.get_mut(path).unwrap_or(&mut missing);
            after.has_new_backup = !after.snapshots.is_subset(&before.snapshots);
            let is_complete = before.snapshots.is_subset(&after.snapshots)
                && before.others.is_subset(&after.others);
            ensure!(
                is_complete || before.has_new_backup || after.has_new_backup,
                "objects of the repository {path} have disappeared or changed"
            );
        }
        self.repositories = repositories;
        Ok(())
    }

    fn list(&self, repository: &Store) -> Result<Listing> {
        let hashes = |directory| -> Result<HashSet<u64>> {
            let objects = repository.below(directory).list()?;
            Ok(objects.iter().map(|it| self.hasher.hash_one(it)).collect())
        };
        // A backup that completes during the listing has not deleted anything before its snapshot
        // exists, so the snapshots are listed last.
        let others = &hashes("data")? | &hashes("spare")?;
        Ok(Listing {
            snapshots: hashes("snapshots")?,
            others,
            has_new_backup: false,
        })
    }
}
