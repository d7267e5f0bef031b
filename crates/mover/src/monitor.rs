//! Watches a working store, so that the operator need not start pods to check it (ADR 79).
//!
//! The monitor reports nothing while all is well, and ends as soon as it finds a problem. The
//! operator then runs its regular checks, which identify the problem. Ending without cause is
//! therefore safe. The monitor has no repository passwords, and compares only names and sizes.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_api::job::PROBE_INTERVAL;
use jiff::Timestamp;
use pariter::IteratorExt as _;

use crate::store::Store;

/// Time between the starts of two listings.
const LISTING_INTERVAL: Duration = Duration::from_mins(15);
/// Maximum duration of a listing. A new backup is watched from the second listing that includes it,
/// which must precede the operator's check an hour after the backup.
const LISTING_TIMEOUT: Duration = Duration::from_mins(10);
const CONCURRENT_LISTINGS: usize = 16;
/// Directory of an object that is named after the time of a repository's newest backup. Unlike a
/// snapshot, it distinguishes a new backup from an old one that a rollback has brought back.
const LAST_BACKUP: &str = "last-backup";

/// Notifies the monitor that a repository has a new backup, so that retention may delete objects.
pub(crate) fn announce_backup(repository: &Store, now: Timestamp) -> Result<()> {
    let (markers, name) = (repository.below(LAST_BACKUP), now.as_second().to_string());
    markers.write(&name, vec!["\n".into()])?;
    let mut older = markers.list()?.into_iter().filter(|it| it.0 != name);
    older.try_for_each(|it| markers.remove(&it.0))
}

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

/// Lists the backups periodically.
///
/// # Errors
/// Returns only with an error: if objects are lost, or a listing fails or takes too long.
pub fn list_until_loss(open: impl Fn() -> Result<Store>) -> Result<std::convert::Infallible> {
    let mut inventory = Inventory::default();
    loop {
        let started = Instant::now();
        let (store, (sender, result)) = (open()?, mpsc::channel());
        spawn(move || drop(sender.send(inventory.update(&store).map(|()| inventory))));
        let listed = result.recv_timeout(LISTING_TIMEOUT);
        inventory = listed.context("the store could not be listed in ten minutes")??;
        sleep(LISTING_INTERVAL.saturating_sub(started.elapsed()));
    }
}

/// The objects of all repositories in a store.
#[derive(Default)]
pub struct Inventory {
    hasher: RandomState,
    repositories: BTreeMap<String, Listing>,
}

/// The state of one repository.
#[derive(Default)]
struct Listing {
    /// Hashes of the names and sizes of the objects that a restore needs.
    objects: HashSet<u64>,
    /// Time of the newest backup, in Unix seconds.
    last_backup: Option<i64>,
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
        let mut paths = vec![];
        for namespace in store.namespaces()? {
            let names = store.below(&namespace).directories()?;
            paths.extend(names.iter().map(|name| format!("{namespace}/{name}")));
        }
        let list = |path: String| self.list(&store.below(&path)).map(|it| (path, it));
        let mut repositories: BTreeMap<_, _> = std::thread::scope(|scope| {
            (paths.into_iter())
                .parallel_map_scoped_custom(scope, |it| it.threads(CONCURRENT_LISTINGS), list)
                .collect::<Result<_>>()
        })?;
        for (path, before) in &self.repositories {
            let mut missing = Listing::default();
            let after = repositories.get_mut(path).unwrap_or(&mut missing);
            after.has_new_backup = after.last_backup > before.last_backup;
            let is_exempt = after.has_new_backup
                || before.has_new_backup && after.last_backup == before.last_backup;
            ensure!(
                is_exempt || before.objects.is_subset(&after.objects),
                "objects of the repository {path} have disappeared or changed"
            );
        }
        self.repositories = repositories;
        Ok(())
    }

    fn list(&self, repository: &Store) -> Result<Listing> {
        let mut objects = HashSet::new();
        for directory in ["data", "snapshots", "spare"] {
            let found = repository.below(directory).list()?;
            objects.extend(found.iter().map(|it| self.hasher.hash_one((directory, it))));
        }
        // Listed last, because a backup writes it before its retention deletes anything.
        let markers = repository.below(LAST_BACKUP).list()?;
        Ok(Listing {
            objects,
            last_backup: markers.iter().filter_map(|it| it.0.parse().ok()).max(),
            has_new_backup: false,
        })
    }
}
