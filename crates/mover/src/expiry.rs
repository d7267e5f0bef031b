//! Deletes the backups and the log that retention no longer covers.
//!
//! Invariant: nothing within the store's minimum retention is deleted, and no backup that is being
//! restored.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use backlot_api::job::BackupRequest;
use jiff::Timestamp;

use crate::continuity::{first_gap, list_after};
use crate::log::Log;
use crate::repository::{Depth, Repository, Snapshot};
use crate::retention::Origin;
use crate::{ClusterAccess, lease, retention};

/// Maximum number of backups that are retained only because they follow a gap in the log.
const MAX_AFTER_GAPS: usize = 10;

/// Repairs the repository and applies retention after a successful backup.
pub(crate) fn maintain(
    access: &ClusterAccess,
    repository: &Repository,
    request: &BackupRequest,
    now: Timestamp,
) -> Result<()> {
    repository.repair()?;
    remove_abandoned_uploads(access);
    if request.keep.is_none() {
        return Ok(());
    }
    // The log is cut first, so that it outlives its backup by one cycle and a running restore can
    // finish.
    cut_log(access, repository)?;
    let own = own_backups(access, repository, request)?;
    let leased = lease::leased_snapshots(&access.store, now)?;
    repository.forget(&expired(access, &own, &leased, request, false, now)?)?;
    // A running restore has loaded the index, so its data must stay in the same packs.
    if leased.is_empty() {
        repository.prune()?;
    }
    ensure!(
        !has_foreign_backups(access, repository, request)?,
        "old log segments cannot be deleted, because the store has backups of an earlier \
         namespace with the same name. Ask an administrator to add the namespace as both \
         `fromNamespace` and `toNamespace` to spec.restoreGrants of the BackupStore"
    );
    Ok(())
}

/// Applies retention without a grace period, and deletes what failed backups have uploaded.
pub(crate) fn free_space(
    access: &ClusterAccess,
    request: &BackupRequest,
    is_over_quota: bool,
    now: Timestamp,
) -> Result<()> {
    remove_abandoned_uploads(access);
    // A new handle, because threads of the failed upload may still report errors to the old one.
    let repository = Repository::open(access)?.context(
        "cannot delete old backups: the backup \
        repository is missing",
    )?;
    let own = own_backups(access, &repository, request)?;
    let leased = lease::leased_snapshots(&access.store, now)?;
    if let Some(newest) = own.last().filter(|_| request.keep.is_some()) {
        let expired = expired(access, &own, &leased, request, is_over_quota, now)?;
        let discards_log = is_over_quota
            && leased.is_empty()
            && request.log_archive == Some(false)
            && !has_foreign_backups(access, &repository, request)?;
        if (discards_log || !expired.is_empty())
            && repository
                .reader()?
                .damage(newest, Depth::Content)?
                .is_none()
        {
            repository.forget(&expired)?;
            if discards_log {
                discard_log(access, &own, request, now)?;
            }
        }
        cut_log(access, &repository)?;
    }
    if leased.is_empty() {
        repository.prune_now()
    } else {
        repository.delete_unused_packs()
    }
}

/// A failure is only logged, because it must not prevent retention.
fn remove_abandoned_uploads(access: &ClusterAccess) {
    if let Err(error) = access.store.remove_abandoned_uploads() {
        tracing::warn!("{error:#}");
    }
}

fn may_expire(backup: &Snapshot, request: &BackupRequest) -> bool {
    request.inherits_backups || backup.record.belongs_to(request.namespace_uid.as_deref())
}

fn own_backups(
    access: &ClusterAccess,
    repository: &Repository,
    request: &BackupRequest,
) -> Result<Vec<Snapshot>> {
    let mut own = repository.snapshots()?;
    own.retain(|it| it.record.cluster_uid == access.uid && may_expire(it, request));
    Ok(own)
}

fn has_foreign_backups(
    access: &ClusterAccess,
    repository: &Repository,
    request: &BackupRequest,
) -> Result<bool> {
    let is_foreign =
        |it: &Snapshot| it.record.cluster_uid == access.uid && !may_expire(it, request);
    Ok(repository.snapshots()?.iter().any(is_foreign))
}

/// Deletes the archived log segments that cannot be replayed on any remaining backup of the
/// database.
fn cut_log(access: &ClusterAccess, repository: &Repository) -> Result<()> {
    let backups = repository.snapshots()?;
    let current = Log::of(access, &access.uid)?.generation;
    for generation in 0..=current {
        let log = Log::open(access, &access.uid, generation)?;
        let starts = backups
            .iter()
            .filter(|it| {
                it.record.cluster_uid == access.uid && it.record.log_generation == generation
            })
            .filter_map(|it| it.record.taken.log_from.as_ref());
        if let Some(first) = starts.min() {
            log.cut(first)?;
        } else if generation < current {
            log.clear()?;
        } else if let Some(last) = log.marks(0)?.pop() {
            // The next backup may continue from here.
            log.cut(&last.segment)?;
        }
    }
    Ok(())
}

/// Deletes the archived logs of these backups, except logs that extend into the store's minimum
/// retention period.
fn discard_log(
    access: &ClusterAccess,
    backups: &[Snapshot],
    request: &BackupRequest,
    now: Timestamp,
) -> Result<()> {
    for backup in backups {
        let log = Log::after(access, &backup.record)?;
        if request.minimum_retention_days == 0
            || log.marks(retention_start(request, now))?.is_empty()
        {
            log.clear()?;
        }
    }
    Ok(())
}

/// Returns the time, in Unix seconds, after which backups are protected from deletion by the
/// store's minimum retention period.
fn retention_start(request: &BackupRequest, now: Timestamp) -> i64 {
    now.as_second() - i64::from(request.minimum_retention_days) * 86_400
}

/// Returns the IDs of the newest backups that the archived log does not reach from the preceding
/// one, and that completed after `since`, in Unix seconds.
fn first_after_gaps<'a>(
    access: &ClusterAccess,
    all: &'a [Snapshot],
    since: i64,
) -> Result<Vec<&'a str>> {
    let records = all.iter().map(|it| &it.record);
    let bases: Vec<_> = records.filter(|it| it.taken.log_from.is_some()).collect();
    let mut ids = vec![];
    for bases in bases.chunk_by(|a, b| a.log_generation == b.log_generation) {
        let (marks, segments) = list_after(&Log::after(access, bases[0])?, bases[0])?;
        for (earlier, base) in bases.iter().zip(&bases[1..]) {
            let end = marks.partition_point(|it| it.timestamp() < base.taken.completion_time.0);
            if base.taken.completion_time.0.as_second() > since
                && first_gap(earlier, &marks[..marks.len().min(end + 1)], &segments).is_some()
            {
                ids.push(base.id.as_str());
            }
        }
    }
    Ok(ids.into_iter().rev().take(MAX_AFTER_GAPS).collect())
}

/// Returns the backups that neither the retention policy (`request.keep`) nor the store's minimum
/// retention period protects, and that are not `leased` by a restore. Returns none if there is no
/// policy.
fn expired<'a>(
    access: &ClusterAccess,
    all: &'a [Snapshot],
    leased: &BTreeSet<String>,
    request: &BackupRequest,
    is_over_quota: bool,
    now: Timestamp,
) -> Result<Vec<&'a Snapshot>> {
    let Some(keep) = request.keep else {
        return Ok(vec![]);
    };
    // The first backup of a log generation is the only base for the times until the second, so it
    // is also retained like a manual one. An exhausted quota ends that if `keep` asks for no period.
    let pins_first = !is_over_quota || keep.daily + keep.weekly + keep.monthly > 0;
    // The same holds after a gap in the log. A member can cause gaps, so the quota takes precedence.
    let after_gaps = if is_over_quota {
        vec![]
    } else {
        first_after_gaps(access, all, now.as_second() - retention::span(keep))?
    };
    let is_first = |backup: &Snapshot| {
        let mut bases = all.iter().filter(|it| it.record.taken.log_from.is_some());
        let first = bases.find(|it| it.record.log_generation == backup.record.log_generation);
        pins_first && first.is_some_and(|it| it.record.id == backup.record.id)
    };
    let origin = |it: &Snapshot| match (it.record.is_scheduled, it.record.is_extra) {
        (false, _) => Origin::Manual,
        // Under an exhausted quota, no new backup could ever displace an extra one.
        (true, true) if !is_over_quota => Origin::Extra,
        (true, _) => Origin::Scheduled,
    };
    let kept = |origin: &dyn Fn(&Snapshot) -> Origin| {
        let ages = all
            .iter()
            .map(|it| (it.record.taken.completion_time.0, origin(it)));
        // The entry for the present lets backups age while new ones fail.
        let ages: Vec<_> = ages.chain([(now, Origin::Manual)]).collect();
        retention::kept(&ages, keep)
    };
    // Being the first must add to a backup's protection, and not replace it.
    let when_pinned = kept(&|it| {
        if is_first(it) {
            Origin::Manual
        } else {
            origin(it)
        }
    });
    let stays = kept(&origin)
        .into_iter()
        .zip(when_pinned)
        .map(|(a, b)| a || b);
    // Recovery to the start of the period needs the last backup before it.
    let period_start = retention_start(request, now);
    let deletable = match request.minimum_retention_days {
        0 => all.len(),
        _ => all
            .iter()
            .rposition(|it| it.record.taken.completion_time.0.as_second() <= period_start)
            .unwrap_or(0),
    };
    let old = all[..deletable]
        .iter()
        .zip(stays)
        .filter(|(it, stays)| !stays && !leased.contains(&it.record.taken.snapshot))
        .filter(|(it, _)| !after_gaps.contains(&it.record.id.as_str()));
    Ok(old.map(|(it, _)| it).collect())
}
