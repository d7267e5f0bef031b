//! Takes a backup, and afterwards removes those that are not kept.
//!
//! Invariants: one order makes one backup, however often it is given; nothing is removed unless a newer
//! backup of the same cluster was read back.

use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::backup::BackupResult;
use backlot_api::job::{Order, Outcome};
use backlot_standard::backup::{BackupOutput, is_segment_name};
use backlot_standard::segment_names::SegmentNames;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::expiry::{free_space, maintain};
use crate::log::Log;
use crate::member::Member;
use crate::repository::{Depth, Draft, Record, Repository, Snapshot};
use crate::store::{QuotaExhausted, WriteFailed};
use crate::{Site, sentence};

/// As many ids as fit into an outcome.
const MOST_NAMED: usize = 230;

/// All data of a backup, in no snapshot yet.
pub(crate) struct Given {
    pub draft: Draft,
    /// Who gave it, or began the set.
    pub member: String,
    /// What the verb said of it.
    pub output: Value,
}

/// Stores the one stream of a member.
pub(crate) fn stream(
    repository: &Repository,
    member: &Arc<dyn Member>,
    order: &Order,
) -> Result<Given> {
    let (params, asked) = (json!({"method": order.method.name}), Arc::clone(member));
    let draft = repository.draft(vec![Box::new(move || asked.backup(&params))], &order.about)?;
    Ok(Given {
        member: member.name().to_owned(),
        output: draft.parts[0].output.clone(),
        draft,
    })
}

/// Takes a backup, unless the store has that of this order.
pub(crate) fn take(
    site: &Site,
    order: &Order,
    draft: impl Fn(&Repository) -> Result<Given>,
    now: impl Fn() -> Timestamp,
) -> Result<Outcome> {
    let repository = Repository::open_or_make(site)?;
    let is_ordered = |snapshot: &&Snapshot| snapshot.record.id == order.id;
    let mut all = repository.snapshots()?;
    if !all.iter().any(|snapshot| is_ordered(&snapshot)) {
        if let Err(error) = write(site, &repository, order, draft, &now) {
            if error.is::<WriteFailed>()
                && let Err(error) = free_space(site, order, error.is::<QuotaExhausted>(), now())
            {
                tracing::warn!(error = sentence(&error), "cannot free space in the store");
            }
            return Err(error);
        }
        all = repository.snapshots()?;
    }
    all.retain(|snapshot| snapshot.record.cluster_uid == site.uid);
    let own = all
        .iter()
        .find(is_ordered)
        .context("the store has lost the backup")?;
    // The backup is good also where nothing can be removed, as in a store that locks its objects.
    let maintained =
        maintain(site, &repository, order, now()).context("old backups were not deleted");
    let warnings = [report_damage(&repository), maintained];
    let warnings: Vec<_> = warnings
        .into_iter()
        .filter_map(Result::err)
        .map(|it| sentence(&it))
        .collect();
    let warning = (!warnings.is_empty()).then(|| sentence(&anyhow!(warnings.join("; "))));
    // As the store has them now: a failure may have come half-way.
    let left = repository.snapshots().ok().map(|left| {
        let own = left
            .into_iter()
            .filter(|it| it.record.cluster_uid == site.uid);
        own.map(|it| it.record.taken.snapshot).collect::<Vec<_>>()
    });
    Ok(Outcome::Taken {
        taken: Box::new(own.record.taken.clone()),
        kept: left.filter(|kept| kept.len() <= MOST_NAMED),
        warning,
    })
}

fn write(
    site: &Site,
    repository: &Repository,
    order: &Order,
    draft: impl Fn(&Repository) -> Result<Given>,
    now: impl Fn() -> Timestamp,
) -> Result<()> {
    let log = Log::of(site, &site.uid)?;
    let started = Timestamp::from_second(now().as_second())?;
    let Given {
        draft,
        member: name,
        output,
    } = draft(repository)?;
    // Upwards: no moment before it can be restored from this backup.
    let finished = Timestamp::from_second(now().as_second() + 1)?;
    ensure!(draft.bytes > 0, "{name} gave an empty backup");
    let output: BackupOutput = serde_json::from_value(output)?;
    let is_named = output.log_from.as_deref().is_none_or(is_segment_name);
    ensure!(is_named, "{name} names no segment");
    ensure!(
        Log::of(site, &site.uid)?.generation == log.generation,
        "the history of the database forked during the backup; take another"
    );
    if let Some((first, lineage)) = output.log_from.as_ref().zip(output.lineage.as_ref()) {
        log.add_backup(first, lineage, finished)?;
    }
    let record = Record {
        id: order.id.clone(),
        name: order.name.clone(),
        is_scheduled: order.is_scheduled,
        cluster_uid: site.uid.clone(),
        engine: order.engine.clone(),
        version: order.version.clone(),
        method: order.method.name.clone(),
        sha256: draft.parts[0].sha256.clone(),
        shares: draft.parts[1..]
            .iter()
            .map(|it| it.sha256.clone())
            .collect(),
        namespace_uid: order.namespace_uid.clone(),
        is_restored: order.is_restored,
        segment_names: order.segment_names.clone().map(|names| SegmentNames {
            rollover: output.segment_rollover.or(names.rollover),
            ..names
        }),
        log_generation: log.generation,
        taken: BackupResult {
            snapshot: String::new(),
            member: name,
            start_time: started.into(),
            completion_time: finished.into(),
            bytes: draft.bytes,
            stored_bytes: draft.stored_bytes,
            consistency: order.method.consistency,
            position: (output.position).map(|text| {
                text.chars()
                    .filter(|it| it.is_ascii_graphic() || *it == ' ')
                    .take(64)
                    .collect()
            }),
            log_from: output.log_from,
        },
    };
    repository.commit(draft, &record)
}

/// Fails with a description of the damage that earlier backups have.
fn report_damage(repository: &Repository) -> Result<()> {
    let reader = repository.reader()?;
    let mut problems = vec![];
    for snapshot in repository.snapshots()?.iter().rev() {
        problems.extend(reader.damage(snapshot, Depth::Presence)?);
    }
    let damaged = repository.damaged_objects().into_iter();
    problems.extend(damaged.map(|path| format!("skipped the damaged object {path}")));
    problems.truncate(3);
    ensure!(problems.is_empty(), problems.join("; "));
    Ok(())
}
