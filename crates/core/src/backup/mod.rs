//! Backups of one Database, step by step: its restore ([`restore`], [`in_place_restore`]), backups that are due ([`schedule`]) or
//! asked for ([`execution`]), volume snapshots ([`volume_snapshots`]), their trial ([`verification`]), and what status says of it all ([`verdict`]). Whatever
//! touches data is done by a mover's pod, of which a Database has one at a time.
//!
//! Invariants: the store is the truth and DatabaseBackups are its mirror, so deleting an object deletes no data; what a
//! mover answers is written down before its pod goes.

pub mod archiver;
pub mod mover;
pub mod probes;
pub mod stores;

pub(crate) mod cutover;
mod execution;
mod in_place_restore;
mod log_status;
mod masking;
mod pod;
mod preflight;
mod presence;
mod restore;
mod schedule;
mod verdict;
mod verification;
mod volume_snapshots;

use std::time::Duration;

use backlot_api::Reason;
use backlot_api::backup::BackupMethod;
use backlot_api::protection::{BackupSettings, ProtectionStatus};
use backlot_api::reason::has_reason;
use backlot_api::{
    BackupStore, Database, DatabaseBackup, DatabaseOperation, DatabaseStatus, Shared,
    VolumeSnapshot,
};
use backlot_standard::request::MemberState;
use backlot_standard::status::MemberStatus;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::lifecycle::stopping;
use crate::model::reason::truncate;
use crate::model::snapshot::Snapshot;
use crate::planning::desired::Wanted;
pub use crate::records::origin::{PROTECTED, wants_archive};
use crate::records::{origin, receipt};
use mover::Mover;
use stores::Offers;

pub use crate::records::origin::RESTORED;
pub use pod::{listing_pod, mover_pod};
pub use verification::trial_name;

const MOST_ACTS: usize = 10;
/// Pause while something goes on that nobody tells of.
const SOON: Duration = Duration::from_secs(2);
/// Pause while only time has to pass.
const LATER: Duration = Duration::from_secs(15);

/// Everything that a decision about the backups of one Database may use.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The time.
    pub now: Timestamp,
    /// The Database, if it exists.
    pub snapshot: Option<&'a Snapshot>,
    /// What its members follow, if that is known.
    pub wanted: Option<&'a Wanted>,
    /// The stores, as its namespace sees them.
    pub offers: Offers<'a>,
    /// Backups that name it.
    pub backups: &'a [Shared<DatabaseBackup>],
    /// VolumeSnapshots that Backlot made in its namespace; `None` while they are not known.
    pub volume_snapshots: Option<&'a [Shared<VolumeSnapshot>]>,
    /// Names of those that Databases or Operations there are about to restore.
    pub snapshots_in_use: &'a [String],
    /// Operations that name it.
    pub operations: &'a [Shared<DatabaseOperation>],
    /// The pod of its mover.
    pub mover: Option<&'a Pod>,
    /// Pods of all movers.
    pub movers: &'a [Shared<Pod>],
    /// The Database that has the name of its trial.
    pub trial: Option<&'a Database>,
    /// Why its mover could not be started when that was tried last.
    pub trouble: Option<&'a str>,
}

/// A write. Each is guarded by the UID and the version of its object.
#[derive(Clone, Debug, PartialEq)]
pub enum Act {
    /// Write the status of the Database.
    Tell(Box<Database>),
    /// Write the status of a DatabaseBackup.
    Record(Box<DatabaseBackup>),
    /// Write the status of an Operation.
    Answer(Box<DatabaseOperation>),
    /// Write the status of a BackupStore.
    Judge(Box<BackupStore>),
    /// Create a VolumeSnapshot.
    Snapshot(Box<VolumeSnapshot>),
    /// Note on one that it was cut by this time.
    Approve(Shared<VolumeSnapshot>, Timestamp),
    /// Delete one, and its data with it.
    Release(Shared<VolumeSnapshot>),
    /// Create a DatabaseBackup.
    Order(Box<DatabaseBackup>),
    /// Delete the object of a DatabaseBackup.
    Drop(Shared<DatabaseBackup>),
    /// Create the Database in which a backup is tried.
    Try(Box<Database>),
    /// Delete it.
    Discard(Box<Database>),
    /// Create a mover's pod and its Secret, as far as they are not there.
    Start(Box<Mover>),
    /// Delete a mover's pod.
    Stop(Box<Pod>),
}

/// What is done now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// In order; one that fails ends the step.
    pub acts: Vec<Act>,
    /// When to look again without news.
    pub again: Option<Duration>,
    /// Whether VolumeSnapshots have to be known. Many clusters have no such kind, so they are not watched before.
    pub needs_volume_snapshots: bool,
    /// The job that the mover's pod is for.
    job: Option<String>,
}

/// A Database whose members follow a spec.
#[derive(Clone, Copy)]
struct Subject<'a> {
    snapshot: &'a Snapshot,
    wanted: &'a Wanted,
    settings: Option<&'a BackupSettings>,
}

/// Decides the next step.
pub fn step(facts: &Facts<'_>) -> Step {
    let mut step = Step::default();
    let is_snapshot = |it: &Shared<DatabaseBackup>| it.spec.method == BackupMethod::VolumeSnapshot;
    let (snapshots, stored): (Vec<_>, Vec<_>) =
        facts.backups.iter().cloned().partition(is_snapshot);
    let [of_snapshots, of_store] = [&snapshots, &stored].map(|backups| Facts { backups, ..*facts });
    let database = facts.snapshot.map(|snapshot| &snapshot.database);
    let database = database.filter(|it| it.metadata.deletion_timestamp.is_none());
    match (database, facts.snapshot.zip(facts.wanted)) {
        (None, _) => {
            in_place_restore::advance(facts, None, &mut step);
            execution::give_up(facts, &mut step);
        }
        (Some(_), Some((snapshot, wanted))) => {
            look_after([&of_store, &of_snapshots], snapshot, wanted, &mut step);
        }
        (Some(_), None) => {
            in_place_restore::advance(facts, None, &mut step);
            // What runs may go on until its Database is understood again.
            step.job = facts.mover.and_then(mover::job_of).map(str::to_owned);
            step.again = Some(SOON);
        }
    }
    let is_idle = |pod: &&Pod| mover::job_of(pod) != step.job.as_deref();
    let idle = facts.mover.filter(is_idle).cloned();
    step.acts.extend(idle.map(|pod| Act::Stop(Box::new(pod))));
    // Other Databases wait meanwhile; the rest comes with the next step.
    step.acts.truncate(MOST_ACTS);
    if !step.acts.is_empty() || step.job.is_some() {
        step.again = Some(SOON);
    }
    step
}

/// Backups in a store and volume snapshots never wait for each other, so each have their own facts.
fn look_after(
    [facts, of_snapshots]: [&Facts<'_>; 2],
    snapshot: &Snapshot,
    wanted: &Wanted,
    step: &mut Step,
) {
    let database = &snapshot.database;
    // A store that is away for a moment must not cost the spools, with all that it has not got yet.
    let spooled = wants_archive(database)
        .filter(|it| database.spec.backup.is_none() && facts.offers.store(&it.store_name).is_err());
    let inherited = spooled
        .cloned()
        .or_else(|| facts.offers.default_for(database));
    let subject = Subject {
        snapshot,
        wanted,
        settings: database.spec.backup.as_ref().or(inherited.as_ref()),
    };
    if in_place_restore::advance(facts, Some(subject), step) {
        step.again = Some(SOON);
        return;
    }
    let mut status = database.status.clone().unwrap_or_default();
    let is_shutting_down =
        database.spec.stopped && status.stop.as_ref().is_some_and(|it| it.log_archived);
    if (is_shutting_down || stopping::is_stopped(database)) && !subject.is_closed() {
        // No backup is due without writes, but a requested one gets an answer.
        execution::advance(facts, subject, step);
        volume_snapshots::finish(of_snapshots, subject, step);
        presence::advance(facts, subject, &mut status, step);
        verdict::tell_stopped(facts, subject, &mut status);
        if subject.settings.is_some() {
            step.again.get_or_insert(LATER);
        }
        return write_status(database, status, step);
    }
    let is_restoring = restore::advance(facts, subject, &mut status, step);
    if !is_restoring {
        execution::advance(facts, subject, step);
        schedule::advance(facts, subject, step);
        verification::advance(facts, subject, step);
        presence::advance(facts, subject, &mut status, step);
        volume_snapshots::advance(of_snapshots, subject, step);
    }
    verdict::tell([facts, of_snapshots], subject, &mut status);
    let backup = status.backup.get_or_insert_default();
    backup.inherited.clone_from(&inherited);
    status
        .backup
        .take_if(|it| *it == ProtectionStatus::default());
    write_status(database, status, step);
    if is_restoring {
        step.again = Some(SOON);
    } else if subject.settings.is_some() {
        step.again.get_or_insert(LATER);
    }
}

/// Writes the status before all other acts, if it has changed.
fn write_status(database: &Database, status: DatabaseStatus, step: &mut Step) {
    if database.status.as_ref() != Some(&status) {
        let updated = Database {
            status: Some(status),
            ..database.clone()
        };
        step.acts.insert(0, Act::Tell(Box::new(updated)));
    }
}

impl<'a> Subject<'a> {
    fn database(self) -> &'a Database {
        &self.snapshot.database
    }

    /// What the members that hold the data say, as far as they have joined; `None` for one that is silent.
    fn members(self) -> impl Iterator<Item = Option<&'a MemberStatus>> {
        let groups = self.database().status.iter().flat_map(|it| &it.groups);
        let bound = groups.filter(move |it| it.component == self.wanted.manifest.bound_component());
        let joined = bound
            .flat_map(|it| &it.members)
            .filter(|it| it.state == MemberState::Joined);
        joined.map(move |member| {
            let said = self.snapshot.agents.get(&member.name)?.known();
            said.filter(|said| said.member == member.name)
        })
    }

    fn ready_members(self) -> impl Iterator<Item = &'a MemberStatus> {
        let is_ready = |it: &&MemberStatus| it.health.as_ref().is_some_and(|health| health.ready);
        self.members().flatten().filter(is_ready)
    }

    /// The same, the leader first.
    fn serving(self) -> Vec<&'a MemberStatus> {
        let mut members: Vec<_> = self.ready_members().collect();
        members.sort_by_key(|member| !leads(member));
        members
    }

    /// Whether it is Ready, or would be but for its restore, its external address, a rejected API write or a resource limit.
    fn is_ready(self) -> bool {
        self.database().status.as_ref().is_some_and(|status| {
            let available = find(&status.conditions, "Available");
            let ready = find(&status.conditions, "Ready");
            is_true(&status.conditions, "Ready")
                || ready.is_some_and(|it| {
                    has_reason(
                        it,
                        &[
                            Reason::ExposurePending,
                            Reason::NotFullyApplied,
                            Reason::WritesBlocked,
                        ],
                    )
                })
                || available.is_some_and(|it| it.reason == Reason::Loading)
        })
    }

    /// The engine version that has written its data: during an upgrade the older one, which can take a backup back.
    fn version(self) -> String {
        let status = self.database().status.as_ref();
        status
            .and_then(|it| it.version.clone())
            .unwrap_or_else(|| self.wanted.manifest.version.clone())
    }

    fn is_closed(self) -> bool {
        origin::is_closed(self.database(), &self.wanted.manifest)
    }

    /// Whether its log is archived.
    fn archives(self) -> bool {
        let backup = self.wanted.manifest.backup.as_ref();
        backup.is_some_and(|it| it.spool.is_some())
            && self.settings.is_some_and(|it| it.policy.log_archive)
    }

    /// Backups of this cluster in the store of its settings, or in any without those; the oldest first.
    fn own(self, facts: &Facts<'a>) -> Vec<&'a Shared<DatabaseBackup>> {
        // An earlier store of its name may have been another place.
        let store = self
            .settings
            .and_then(|it| facts.offers.store(&it.store_name).ok());
        let first = store.and_then(|it| it.metadata.creation_timestamp.as_ref());
        let may_restore = |owner: &String| {
            owner == facts.offers.uid
                || store.is_some_and(|it| facts.offers.may_copy(it, facts.offers.namespace))
        };
        let is_own = |backup: &&Shared<DatabaseBackup>| {
            let status = backup.status.as_ref();
            status
                .filter(|_| first.is_none_or(|first| first.0 <= made(backup)))
                .is_some_and(|status| {
                    status.cluster_uid.as_ref() == Some(&self.wanted.cluster_uid)
                        && status.namespace_uid.as_ref().is_none_or(may_restore)
                        && self
                            .settings
                            .is_none_or(|it| status.store_name.as_ref() == Some(&it.store_name))
                })
        };
        let mut own: Vec<_> = facts.backups.iter().filter(is_own).collect();
        own.sort_by_key(|backup| made(backup));
        own
    }

    /// Sets a condition of the Database.
    fn say(self, status: &mut DatabaseStatus, said: Said<'_>) {
        let generation = self.database().metadata.generation;
        say(&mut status.conditions, said, generation, self.snapshot.now);
    }
}

fn leads(member: &MemberStatus) -> bool {
    member.role.as_ref().is_some_and(|role| role.writable)
}

/// Whether something is still to be done for a backup.
fn is_open(backup: &DatabaseBackup) -> bool {
    !["Complete", "Failed"]
        .iter()
        .any(|kind| is_true(conditions_of(backup), kind))
}

fn made(backup: &DatabaseBackup) -> Timestamp {
    receipt::created(backup).map_or(Timestamp::UNIX_EPOCH, |time| time.0)
}

fn taken(backup: &DatabaseBackup) -> Option<&backlot_api::backup::BackupResult> {
    backup.status.as_ref()?.result.as_ref()
}

fn conditions_of(backup: &DatabaseBackup) -> &[Condition] {
    backup
        .status
        .as_ref()
        .map_or(&[], |status| &status.conditions)
}

fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == kind)
}

fn is_true(conditions: &[Condition], kind: &str) -> bool {
    find(conditions, kind).is_some_and(|condition| condition.status == "True")
}

/// Type of a condition, whether it holds, reason, message.
type Said<'a> = (&'static str, bool, Reason, &'a str);

/// Sets a condition; its time changes only with its status.
fn say(conditions: &mut Vec<Condition>, said: Said<'_>, generation: Option<i64>, now: Timestamp) {
    let (kind, holds, reason, message) = said;
    let status = if holds { "True" } else { "False" };
    let same = find(conditions, kind).filter(|known| known.status == status);
    let condition = Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message: truncate(message),
        observed_generation: generation,
        last_transition_time: same.map_or(Time(now), |it| it.last_transition_time.clone()),
    };
    match conditions.iter_mut().find(|known| known.type_ == kind) {
        Some(known) => *known = condition,
        None => conditions.push(condition),
    }
}

/// Whole seconds from `then` until `now`.
fn since(then: Timestamp, now: Timestamp) -> i64 {
    now.as_second() - then.as_second()
}
