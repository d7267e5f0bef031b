//! Protects a backup from retention while it is being restored, however long that takes.
//!
//! A restore writes the object `restores/SNAPSHOT-TIME` and replaces it every hour. The time is in
//! the name, because a store with object lock refuses to overwrite an object.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;

use crate::progress::repeat_during;
use crate::store::Store;
use crate::{Surroundings, format_error};

const LEASES: &str = "restores";
const RENEWAL_INTERVAL: Duration = Duration::from_hours(1);
/// Seconds after which the lease of a restore that has crashed ends.
const LEASE_SECONDS: i64 = 86_400;

/// Runs `work` while holding a lease on the backup with the restic snapshot ID `snapshot`.
///
/// A store that cannot be written must not prevent a restore, so a failure is only logged. The data
/// of an expired backup then remains for a day.
pub(crate) fn hold<T>(
    store: &Store,
    snapshot: &str,
    environment: &impl Surroundings,
    work: impl FnOnce() -> T,
) -> T {
    let (leases, current) = (store.below(LEASES), Mutex::new(None::<String>));
    let replace = |name: Option<String>| {
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        let old = std::mem::replace(&mut *current, name);
        if let Some(old) = old.filter(|old| Some(old) != current.as_ref()) {
            // A lease that remains expires.
            let _ = leases.remove(&old);
        }
    };
    let renew = || {
        // Concurrent restores of one backup need different names.
        let name = format!("{snapshot}-{}", environment.now().as_nanosecond());
        match leases.write(&name, vec!["a restore is reading this backup\n".into()]) {
            Ok(()) => replace(Some(name)),
            Err(error) => tracing::warn!(
                error = format_error(&error),
                "cannot protect the backup from retention during the restore"
            ),
        }
    };
    renew();
    let result = repeat_during(RENEWAL_INTERVAL, renew, work);
    replace(None);
    result
}

/// Returns the restic snapshot IDs of the backups that are being restored, and deletes expired
/// leases.
pub(crate) fn leased_snapshots(store: &Store, now: Timestamp) -> Result<BTreeSet<String>> {
    let (leases, mut snapshots) = (store.below(LEASES), BTreeSet::new());
    for (name, _) in leases.list()? {
        let Some((snapshot, time)) = name.split_once('-') else {
            continue;
        };
        let time = time.parse().ok();
        let time = time.and_then(|it| Timestamp::from_nanosecond(it).ok());
        if time.is_some_and(|it| (now.as_second() - it.as_second()).abs() < LEASE_SECONDS) {
            snapshots.insert(snapshot.to_owned());
        } else {
            let _ = leases.remove(&name);
        }
    }
    Ok(snapshots)
}
