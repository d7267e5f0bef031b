//! Backups that are VolumeSnapshots of the leader's volume (SPEC §5.6). The VolumeSnapshots are the truth, and DatabaseBackups
//! their mirror.
//!
//! Invariants: one counts only if its member has led until it was cut, for any other volume may be amid a copy. Only
//! those are deleted that do not count, and scheduled ones that are older than as many good ones as are kept and that
//! nobody is about to restore.

use backlot_api::Reason;
use backlot_api::backup::BackupResult;
use backlot_api::protection::{RestoreFrom, Volume, VolumeSnapshots};
use backlot_api::volume_snapshot::{Content, Source, VolumeSnapshotSpec};
use backlot_api::{DatabaseBackup, Shared, VolumeSnapshot, labels};
use backlot_standard::backup::Consistency;
use backlot_standard::status::MemberStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::execution::{State, is_running, record};
use super::{
    Act, Facts, SOON, Step, Subject, conditions_of, find, is_open, made, schedule, since, taken,
};
use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{belongs_to, label};
use crate::model::{names, quantity};
use crate::network::routes;

/// Seconds until a snapshot must be cut.
const CUT: i64 = 600;
/// Seconds until it must be ready: drivers may copy it far away.
const READY: i64 = 86_400;
/// Most snapshots of one Database.
const MOST: usize = 100;
/// Seconds by which the clocks of operator and members may differ.
const SKEW: i64 = 5;
const UNKNOWN: &str = "VolumeSnapshots cannot be listed; has the cluster a snapshot controller?";

fn settings(subject: Subject<'_>) -> Option<&VolumeSnapshots> {
    subject.settings?.policy.volume_snapshots.as_ref()
}

fn is_possible(subject: Subject<'_>) -> Result<(), Refusal> {
    let class = &subject.wanted.class;
    let refusal = || {
        refuse(
            Reason::BackupUnsupported,
            format!("the image of class {class} restores no volume snapshots"),
        )
    };
    subject
        .wanted
        .manifest
        .has_volume_snapshots()
        .then_some(())
        .ok_or_else(refusal)
}

/// Backups of this cluster, the oldest first.
fn own<'a>(facts: &Facts<'a>, subject: Subject<'_>) -> Vec<&'a Shared<DatabaseBackup>> {
    let uid = Some(&subject.wanted.cluster_uid);
    let is_own = |it: &&Shared<DatabaseBackup>| {
        it.status.as_ref().and_then(|it| it.cluster_uid.as_ref()) == uid
    };
    let mut own: Vec<_> = facts.backups.iter().filter(is_own).collect();
    own.sort_by_key(|backup| made(backup));
    own
}

fn named<'a>(facts: &Facts<'a>, name: &str) -> Option<&'a Shared<VolumeSnapshot>> {
    facts
        .volume_snapshots?
        .iter()
        .find(|it| it.name_any() == name)
}

/// Moves open DatabaseBackups on, and removes what is left of others.
pub(super) fn finish(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    step.needs_volume_snapshots |= !facts.backups.is_empty();
    for backup in facts.backups {
        if is_open(backup) {
            take(facts, subject, backup, step);
        } else if taken(backup).is_some()
            && facts.volume_snapshots.is_some()
            && named(facts, &backup.name_any()).is_none()
        {
            step.acts.push(Act::Drop(backup.clone()));
        }
    }
    step.acts
        .extend(abandoned(facts, subject).cloned().map(Act::Release));
}

pub(super) fn advance(facts: &Facts<'_>, subject: Subject<'_>, step: &mut Step) {
    finish(facts, subject, step);
    let Some(settings) = settings(subject).filter(|_| is_possible(subject).is_ok()) else {
        return;
    };
    let own = own(facts, subject);
    let may_begin = subject.is_ready() || own.iter().any(|it| taken(it).is_some());
    let is_offered = facts
        .offers
        .snapshot_class(&settings.volume_snapshot_class_name)
        .is_ok();
    // One that a person has asked for may wait for long.
    let mut scheduled = facts.backups.to_vec();
    scheduled.retain(|it| label(it, labels::SCHEDULED).is_some());
    let of_schedule = Facts {
        backups: &scheduled,
        ..*facts
    };
    if schedule::is_due(&of_schedule, subject, &own, &settings.schedule, false, step)
        && may_begin
        && is_offered
    {
        schedule::order(
            facts,
            subject,
            Some(&settings.volume_snapshot_class_name),
            step,
        );
    }
    let is_scheduled = |it: &&Shared<VolumeSnapshot>| {
        belongs_to(*it, &subject.wanted.cluster_uid)
            && label(*it, labels::SCHEDULED).is_some()
            && it.moment().is_some()
    };
    let all = facts.volume_snapshots.unwrap_or_default();
    let mut good: Vec<_> = all.iter().filter(is_scheduled).collect();
    good.sort_by_key(|it| std::cmp::Reverse(it.cut_by()));
    // One at a time: those that cannot be deleted must not crowd out other acts.
    let mut old = good.into_iter().skip(settings.retention_count as usize);
    let old = old.rfind(|it| !facts.snapshots_in_use.contains(&it.name_any()));
    step.acts.extend(old.cloned().map(Act::Release));
}

/// One that will never count: its DatabaseBackup went, or failed, before it was cut.
fn abandoned<'a>(facts: &Facts<'a>, subject: Subject<'_>) -> Option<&'a Shared<VolumeSnapshot>> {
    facts.volume_snapshots?.iter().find(|it| {
        let backup = facts
            .backups
            .iter()
            .find(|backup| backup.name_any() == it.name_any());
        label(*it, labels::DATABASE) == Some(&subject.wanted.name)
            // One that has lost all its annotations may have been a good one.
            && it.content().is_some()
            && it.cut_by().is_none()
            && it.metadata.deletion_timestamp.is_none()
            && it
                .creation_timestamp()
                .is_some_and(|made| since(made.0, facts.now) > CUT)
            && backup.is_none_or(|backup| !is_open(backup) && taken(backup).is_none())
    })
}

fn take(facts: &Facts<'_>, subject: Subject<'_>, backup: &DatabaseBackup, step: &mut Step) {
    step.again = Some(SOON);
    let mut status = backup.status.clone().unwrap_or_default();
    let uid = status
        .cluster_uid
        .get_or_insert(subject.wanted.cluster_uid.clone());
    let mut acts = vec![];
    let state = if *uid == subject.wanted.cluster_uid {
        is_possible(subject).and_then(|()| match named(facts, &backup.name_any()) {
            Some(snapshot) => watch(
                facts,
                subject,
                (backup, snapshot),
                &mut status.result,
                &mut acts,
            ),
            None => begin(facts, subject, backup, &mut acts),
        })
    } else {
        Err(refuse(
            Reason::DatabaseNotFound,
            "the Database was deleted and made anew",
        ))
    };
    record(
        facts,
        backup,
        status,
        &state.unwrap_or_else(State::Failed),
        step,
    );
    step.acts.extend(acts);
}

/// What a DatabaseBackup has said last.
fn said(backup: &DatabaseBackup) -> String {
    let told = find(conditions_of(backup), "Complete");
    told.map_or("the operator was away".to_owned(), |it| it.message.clone())
}

fn begin(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    backup: &DatabaseBackup,
    acts: &mut Vec<Act>,
) -> Result<State, Refusal> {
    if since(made(backup), facts.now) > CUT {
        return Err(refuse(
            Reason::BackupFailed,
            format!("given up: {}", said(backup)),
        ));
    }
    let (wanted, class) = (
        subject.wanted,
        backup
            .spec
            .volume_snapshot_class_name
            .clone()
            .unwrap_or_default(),
    );
    facts.offers.snapshot_class(&class)?;
    is_running(subject)?;
    let all = facts.volume_snapshots.unwrap_or_default().iter();
    if all
        .filter(|it| label(*it, labels::DATABASE) == Some(&wanted.name))
        .count()
        >= MOST
    {
        return Err(refuse(
            Reason::BackupFailed,
            format!("the Database has {MOST} VolumeSnapshots; delete some"),
        ));
    }
    let is_ready =
        |leader: &&MemberStatus| subject.ready_members().any(|it| it.member == leader.member);
    let why = match routes::leader(subject.snapshot, wanted).filter(is_ready) {
        _ if facts.volume_snapshots.is_none() => UNKNOWN.to_owned(),
        None => "no leader is ready".to_owned(),
        Some(leader) => {
            let claims = names::claims(&wanted.manifest, &leader.member);
            let spec = VolumeSnapshotSpec {
                volume_snapshot_class_name: class,
                source: Source {
                    persistent_volume_claim_name: claims.into_values().next().unwrap_or_default(),
                },
            };
            let mut snapshot = VolumeSnapshot::new(&backup.name_any(), spec);
            snapshot.metadata.namespace = Some(wanted.namespace.clone());
            let scheduled = label(backup, labels::SCHEDULED).map(|it| (labels::SCHEDULED, it));
            let all = [
                (labels::MANAGED_BY, labels::MANAGED_BY_VALUE),
                (labels::DATABASE, &wanted.name),
                (labels::CLUSTER_UID, &wanted.cluster_uid),
            ];
            let all = all.into_iter().chain(scheduled);
            snapshot
                .labels_mut()
                .extend(all.map(|(key, value)| (key.into(), value.into())));
            let content = serde_json::json!(content(subject, backup, leader)).to_string();
            snapshot
                .annotations_mut()
                .insert(labels::CONTENT.into(), content);
            acts.push(Act::Snapshot(Box::new(snapshot)));
            "its VolumeSnapshot is not there yet".to_owned()
        }
    };
    Ok(State::Open(Reason::Waiting, why))
}

fn content(subject: Subject<'_>, backup: &DatabaseBackup, leader: &MemberStatus) -> Content {
    Content {
        backup: backup.uid().unwrap_or_default(),
        engine: subject.wanted.manifest.engine.clone(),
        version: subject.version(),
        member: leader.member.clone(),
        term: leader.role.as_ref().and_then(|role| role.term),
        incarnation: leader.incarnation.clone(),
        has_log: leader.log.is_some(),
    }
}

/// One that is no good is deleted; then it is begun anew, or given up.
fn watch(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    (backup, snapshot): (&DatabaseBackup, &Shared<VolumeSnapshot>),
    taken: &mut Option<BackupResult>,
    acts: &mut Vec<Act>,
) -> Result<State, Refusal> {
    let content = snapshot
        .content()
        .filter(|it| Some(&it.backup) == backup.metadata.uid.as_ref());
    let is_taken = || {
        refuse(
            Reason::NameConflict,
            "a VolumeSnapshot of this name is of another DatabaseBackup; choose another name",
        )
    };
    let content = content.ok_or_else(is_taken)?;
    if snapshot.metadata.deletion_timestamp.is_some() {
        return match State::Open(Reason::Waiting, said(backup)) {
            waits if since(made(backup), facts.now) <= CUT => Ok(waits),
            _ => begin(facts, subject, backup, acts),
        };
    }
    if let Some(moment) = snapshot.moment() {
        *taken = Some(BackupResult {
            snapshot: snapshot.name_any(),
            member: content.member.clone(),
            start_time: moment.clone(),
            completion_time: Time(facts.now),
            bytes: size(snapshot),
            stored_bytes: 0,
            consistency: Consistency::Exact,
            position: None,
            log_from: None,
        });
        return Ok(State::Complete(format!(
            "volume snapshot of {} at {}",
            content.member, moment.0
        )));
    }
    let status = snapshot.status.clone().unwrap_or_default();
    let leader =
        routes::leader(subject.snapshot, subject.wanted).filter(|_| snapshot.cut_by().is_none());
    let is_same = leader.map(|it| {
        let term = it.role.as_ref().and_then(|role| role.term);
        (&it.member, term, &it.incarnation) == (&content.member, content.term, &content.incarnation)
    });
    let (has_changed, patience) = (
        is_same == Some(false),
        snapshot.cut_by().map_or(CUT, |_| READY),
    );
    if is_same == Some(true) && status.creation_time.is_some() {
        acts.push(Act::Approve(snapshot.clone(), facts.now));
    } else if has_changed || since(made(backup), facts.now) > patience {
        acts.push(Act::Release(snapshot.clone()));
    }
    Ok(match status.error {
        _ if has_changed => State::Open(Reason::Waiting, "the leader has changed".to_owned()),
        Some(error) => State::Open(Reason::Waiting, error.message),
        None => State::Open(Reason::Running, "the storage driver is at work".to_owned()),
    })
}

fn size(snapshot: &VolumeSnapshot) -> u64 {
    let size = snapshot
        .status
        .as_ref()
        .and_then(|it| it.restore_size.as_ref());
    size.and_then(quantity::bytes).unwrap_or_default()
}

/// The moment of the newest.
pub(super) fn last(facts: &Facts<'_>, subject: Subject<'_>) -> Option<Time> {
    let own = own(facts, subject).into_iter();
    own.filter_map(|backup| Some(taken(backup)?.start_time.clone()))
        .max()
}

/// Why snapshots are not made as the settings want them.
pub(super) fn verdict(facts: &Facts<'_>, subject: Subject<'_>) -> Result<(), Refusal> {
    let Some(settings) = settings(subject) else {
        return Ok(());
    };
    if let Err(refusal) = is_possible(subject) {
        // A store's default is for all types.
        return subject
            .database()
            .spec
            .backup
            .as_ref()
            .map_or(Ok(()), |_| Err(refusal));
    }
    facts
        .offers
        .snapshot_class(&settings.volume_snapshot_class_name)?;
    let own = own(facts, subject);
    let mut scheduled = own
        .iter()
        .filter(|it| label(**it, labels::SCHEDULED).is_some());
    let newest = scheduled.clone().next_back();
    let due = schedule::next(
        subject,
        &settings.schedule,
        newest.map_or(facts.now, |it| made(it)),
    )?;
    if let Some(failed) = scheduled
        .rfind(|it| !is_open(it))
        .filter(|it| taken(it).is_none())
    {
        return Err(refuse(
            Reason::BackupFailed,
            format!("{}: {}", failed.name_any(), said(failed)),
        ));
    }
    if since(due, facts.now) > schedule::GRACE {
        return Err(refuse(
            Reason::BackupOverdue,
            format!("the volume snapshot of {due} was not begun"),
        ));
    }
    Ok(())
}

/// The snapshot that a restore names, or why it cannot be restored.
pub(super) fn chosen(
    facts: &Facts<'_>,
    subject: Subject<'_>,
    from: &RestoreFrom,
    step: &mut Step,
) -> Result<Option<Volume>, Refusal> {
    let (Some(name), wanted) = (&from.volume_snapshot_name, subject.wanted) else {
        return Ok(None);
    };
    let refused = |why: &str| {
        refuse(
            Reason::SnapshotNotFound,
            format!("spec.restoreFrom.volumeSnapshotName: {why}"),
        )
    };
    step.needs_volume_snapshots = true;
    is_possible(subject)?;
    facts.volume_snapshots.ok_or_else(|| refused(UNKNOWN))?;
    let source = from
        .database_name
        .strip_prefix(&format!("{}/", wanted.namespace));
    let source = source.unwrap_or(&from.database_name);
    let snapshot = named(facts, name).filter(|it| label(*it, labels::DATABASE) == Some(source));
    let (snapshot, content) = snapshot
        .and_then(|it| Some((it, it.content()?)))
        .ok_or_else(|| {
            refused(&format!(
                "this namespace has no {name} of {source}; see kubectl get databasebackups"
            ))
        })?;
    let moment = snapshot
        .moment()
        .ok_or_else(|| refused("it is not complete"))?
        .0;
    let cut_by = snapshot.cut_by().unwrap_or(moment);
    let (least, sizes) = (size(snapshot), wanted.components.iter());
    let why = if content.engine != wanted.manifest.engine {
        format!(
            "it is of {}, not of {}",
            content.engine, wanted.manifest.engine
        )
    } else if sizes.map(|it| it.storage_bytes).min() < Some(least) {
        let least = quantity::show_bytes(least);
        format!("it needs a spec.storage.size of {least} or more")
    } else if from.target_time.is_some() && !content.has_log {
        "no log was archived when it was made, so no time can be had from it".to_owned()
    } else if from
        .target_time
        .is_some_and(|time| since(cut_by, time) < SKEW)
    {
        format!("it may hold writes until {cut_by:.0}; a time must be {SKEW} seconds later or more")
    } else {
        return Ok(Some(Volume {
            name: name.clone(),
            cluster_uid: label(snapshot, labels::CLUSTER_UID)
                .unwrap_or_default()
                .to_owned(),
            version: content.version,
            time: moment,
        }));
    };
    Err(refused(&why))
}
