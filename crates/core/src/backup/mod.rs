//! Plans the backups and restores of one Database (ADR 18).
//!
//! This module does no IO. The operator's backup controller calls [`step`] with what it has
//! observed, and performs the returned actions. Data is transferred by a *mover*: a pod in the
//! operator's namespace that runs the `backlot-mover` crate. A Database has one mover at a time.
//!
//! # The path of one backup
//!
//! 1. `schedule` creates a DatabaseBackup when a backup is due. Users can also create one.
//! 2. `execution` picks the oldest unfinished DatabaseBackup. It checks with [`stores`] that the
//!    namespace may use the BackupStore, ranks the source members and waits for a free slot.
//! 3. [`mover`] requests the mover, and [`mover_pod`] builds its pod. The operator passes the job
//!    to the pod in a Secret.
//! 4. The mover streams the data from a member into the store, reads it back and applies retention.
//!    `crates/mover/src/lib.rs` describes these steps.
//! 5. `execution` copies the outcome from the pod's termination message into the DatabaseBackup's
//!    status, and deletes the resources of expired backups. The pod is deleted afterwards.
//! 6. `verdict` updates the Database's `status.backup` and its `Protected` condition.
//! 7. Later, `presence` checks that the backup still exists. If configured, `verification` restores
//!    it into a temporary Database.
//!
//! # Other modules
//!
//! - [`archiver`], `log_status`: log archiving for point-in-time recovery.
//! - `restore`, `masking`, `preflight`: restores into a new Database.
//! - `in_place_restore`, `cutover`: restores into an existing Database.
//! - `volume_snapshots`: backups that are VolumeSnapshots.
//! - [`probes`]: health checks of a BackupStore.
//!
//! # Invariants
//!
//! - The store is the source of truth. Deleting a DatabaseBackup deletes no stored data.
//! - A mover's outcome is recorded before its pod is deleted.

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
mod transfer;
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
use backlot_standard::changes::release_line;
use backlot_standard::request::MemberState;
use backlot_standard::status::MemberStatus;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::lifecycle::stopping;
use crate::model::reason::truncate;
use crate::model::snapshot::Snapshot;
use crate::planning::desired::Desired;
pub use crate::records::origin::{PROTECTED, archive_settings};
use crate::records::{backup_settings, origin, receipt};
use mover::Mover;
use stores::StoreAccess;

pub use crate::records::origin::RESTORED;
pub use pod::{listing_pod, mover_pod};
pub use verification::verification_name;

const MAX_ACTIONS: usize = 10;
/// Delay until the next reconcile while backup or restore work is in progress, which may produce no
/// watch event.
const REQUEUE_BUSY: Duration = Duration::from_secs(2);
/// Maximum delay until the next reconcile otherwise. It is the precision of retries and checks.
const REQUEUE_IDLE: Duration = Duration::from_mins(2);

/// The inputs for reconciling the backups of one Database.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The Database, if it exists.
    pub snapshot: Option<&'a Snapshot>,
    /// The desired state of the Database, if known.
    pub desired: Option<&'a Desired>,
    /// The BackupStores, and the access that the Database's namespace has to them.
    pub store_access: StoreAccess<'a>,
    /// DatabaseBackups that reference the Database.
    pub backups: &'a [Shared<DatabaseBackup>],
    /// VolumeSnapshots that Backlot created in the namespace; `None` until they are listed.
    pub volume_snapshots: Option<&'a [Shared<VolumeSnapshot>]>,
    /// Names of the VolumeSnapshots that pending restores in the namespace need.
    pub snapshots_in_use: &'a [String],
    /// DatabaseOperations that reference the Database.
    pub operations: &'a [Shared<DatabaseOperation>],
    /// The pod that runs the Database's current backup or restore job, if any.
    pub mover: Option<&'a Pod>,
    /// All backup, restore and log archiver pods, including those of other Databases.
    pub movers: &'a [Shared<Pod>],
    /// The temporary Database for test restores, found by [`verification_name`]. An unrelated
    /// Database may have the same name.
    pub verification_database: Option<&'a Database>,
    /// The error of the last attempt to start the backup or restore pod.
    pub mover_start_error: Option<&'a str>,
}

/// A write to the Kubernetes API. Writes to existing objects are guarded by UID and resource
/// version.
#[derive(Clone, Debug, PartialEq)]
pub enum BackupAction {
    /// Write the status of the Database.
    UpdateDatabaseStatus(Box<Database>),
    /// Write the status of a DatabaseBackup.
    UpdateBackupStatus(Box<DatabaseBackup>),
    /// Write the status of a DatabaseOperation.
    UpdateOperationStatus(Box<DatabaseOperation>),
    /// Write the status of a BackupStore.
    UpdateStoreStatus(Box<BackupStore>),
    /// Create a VolumeSnapshot.
    CreateVolumeSnapshot(Box<VolumeSnapshot>),
    /// Annotate a VolumeSnapshot with a time by which the storage driver had captured the volume.
    MarkVolumeSnapshotCut(Shared<VolumeSnapshot>, Timestamp),
    /// Delete a VolumeSnapshot and its data.
    DeleteVolumeSnapshot(Shared<VolumeSnapshot>),
    /// Create a DatabaseBackup.
    CreateBackup(Box<DatabaseBackup>),
    /// Delete a DatabaseBackup resource. No stored data is deleted.
    DeleteBackupResource(Shared<DatabaseBackup>),
    /// Create a temporary Database for a test restore or an in-place restore.
    CreateTemporaryDatabase(Box<Database>),
    /// Delete a temporary Database for a test restore or an in-place restore.
    DeleteTemporaryDatabase(Box<Database>),
    /// Create a backup or restore pod and its Secret, unless they exist.
    StartMover(Box<Mover>),
    /// Delete a backup or restore pod.
    StopMover(Box<Pod>),
}

/// The result of one reconcile of a Database's backups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// The writes to perform, in order. The first failure can skip the remaining writes.
    pub actions: Vec<BackupAction>,
    /// When to reconcile again if no event arrives.
    pub requeue_after: Option<Duration>,
    /// The queue in which a backup or a check waits, and since when. Each BackupStore has one queue
    /// for each. The controller must reconcile the oldest ones when a slot may have become free.
    pub waits_for_slot: Option<(String, Timestamp)>,
    /// Whether the controller must watch VolumeSnapshots. The watch starts on demand, because many
    /// Kubernetes clusters do not have that kind.
    pub needs_volume_snapshots: bool,
    /// Name of the job that the Database's backup or restore pod should run. A pod that runs any
    /// other job is deleted.
    job: Option<String>,
}

/// The Database whose backups are being planned, with its desired state and effective backup
/// settings.
#[derive(Clone, Copy)]
struct Subject<'a> {
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    settings: Option<&'a BackupSettings>,
}

/// Plans one reconcile of a Database's backups and restores.
pub fn step(facts: &Facts<'_>) -> Step {
    let mut step = Step::default();
    let is_snapshot = |it: &Shared<DatabaseBackup>| it.spec.method == BackupMethod::VolumeSnapshot;
    let (snapshots, stored): (Vec<_>, Vec<_>) =
        facts.backups.iter().cloned().partition(is_snapshot);
    let [snapshot_facts, store_facts] =
        [&snapshots, &stored].map(|backups| Facts { backups, ..*facts });
    let database = facts.snapshot.map(|snapshot| &snapshot.database);
    let database = database.filter(|it| it.metadata.deletion_timestamp.is_none());
    match (database, facts.snapshot.zip(facts.desired)) {
        (None, _) => {
            in_place_restore::advance(facts, None, &mut step);
            execution::fail_orphaned_backups(facts, &mut step);
        }
        (Some(_), Some((snapshot, desired))) => {
            plan_database(
                [&store_facts, &snapshot_facts],
                snapshot,
                desired,
                &mut step,
            );
        }
        (Some(database), None) => {
            in_place_restore::advance(facts, None, &mut step);
            // Leave a running mover alone until the desired state is known again.
            step.job = facts.mover.and_then(mover::job_of).map(str::to_owned);
            // The acceptance of a first spec changes the status, which triggers a reconcile.
            let is_accepted = database.accepted_spec().is_some();
            step.requeue_after = Some(if is_accepted {
                REQUEUE_BUSY
            } else {
                REQUEUE_IDLE
            });
        }
    }
    let is_idle = |pod: &&Pod| mover::job_of(pod) != step.job.as_deref();
    let idle = facts.mover.filter(is_idle).cloned();
    step.actions
        .extend(idle.map(|pod| BackupAction::StopMover(Box::new(pod))));
    // Limit the writes so that other Databases are not starved. The next step plans the rest.
    step.actions.truncate(MAX_ACTIONS);
    if !step.actions.is_empty() || step.job.is_some() {
        step.requeue_after = Some(REQUEUE_BUSY);
    }
    step
}

/// Plans the backups of a Database whose desired state is known. Backups to a BackupStore and
/// volume snapshots never wait for each other, so they are planned separately.
fn plan_database(
    [facts, snapshot_facts]: [&Facts<'_>; 2],
    snapshot: &Snapshot,
    desired: &Desired,
    step: &mut Step,
) {
    let database = &snapshot.database;
    let own = backup_settings::own(database);
    let inherited = facts.store_access.inherited_settings(database);
    let subject = Subject {
        snapshot,
        desired,
        settings: own.or(inherited.as_ref()),
    };
    if in_place_restore::advance(facts, Some(subject), step) {
        step.requeue_after = Some(REQUEUE_BUSY);
        return;
    }
    let mut status = database.status.clone().unwrap_or_default();
    let is_shutting_down =
        database.spec.stopped && status.stop.as_ref().is_some_and(|it| it.log_archived);
    if (is_shutting_down || stopping::is_stopped(database)) && !subject.is_closed() {
        // A stopped Database needs no scheduled backups, but a requested backup must get a result.
        execution::advance(facts, subject, step);
        volume_snapshots::finish(snapshot_facts, subject, step);
        if facts.verification_database.is_some() {
            verification::advance(facts, subject, step);
        }
        presence::advance(facts, subject, &mut status, step);
        verdict::update_stopped_status(facts, subject, &mut status);
        verdict::report_withheld_changes(facts, subject, &mut status);
        if subject.settings.is_some() {
            step.requeue_after.get_or_insert(REQUEUE_IDLE);
        }
        return write_status(database, status, step);
    }
    let is_restoring = restore::advance(facts, subject, &mut status, step);
    if !is_restoring {
        execution::advance(facts, subject, step);
        schedule::advance(facts, subject, step);
        verification::advance(facts, subject, step);
        presence::advance(facts, subject, &mut status, step);
        volume_snapshots::advance(snapshot_facts, subject, step);
    }
    verdict::update_status([facts, snapshot_facts], subject, &mut status);
    verdict::report_withheld_changes(facts, subject, &mut status);
    let backup = status.backup.get_or_insert_default();
    if inherited.is_some() || !backup_settings::is_being_added(database) {
        backup.inherited.clone_from(&inherited);
    }
    status
        .backup
        .take_if(|it| *it == ProtectionStatus::default());
    write_status(database, status, step);
    if is_restoring {
        step.requeue_after = Some(REQUEUE_BUSY);
    } else if subject.settings.is_some() {
        let delay = schedule::until_next(subject, facts.now).min(REQUEUE_IDLE);
        step.requeue_after = Some(step.requeue_after.map_or(delay, |it| it.min(delay)));
    }
}

/// Inserts an update of the Database's status as the first action of `step`, if `status` differs
/// from the stored status.
fn write_status(database: &Database, status: DatabaseStatus, step: &mut Step) {
    if database.status.as_ref() != Some(&status) {
        let updated = Database {
            status: Some(status),
            ..database.clone()
        };
        step.actions
            .insert(0, BackupAction::UpdateDatabaseStatus(Box::new(updated)));
    }
}

fn is_healthy(member: &MemberStatus) -> bool {
    member.health.as_ref().is_some_and(|health| health.ready)
}

impl<'a> Subject<'a> {
    fn database(self) -> &'a Database {
        &self.snapshot.database
    }

    /// Returns the status of each joined data member, or `None` for a member that has not reported.
    fn members(self) -> impl Iterator<Item = Option<&'a MemberStatus>> {
        self.members_of(self.desired.manifest.bound_component())
    }

    fn members_of(self, component: &'a str) -> impl Iterator<Item = Option<&'a MemberStatus>> {
        let groups = self.database().status.iter().flat_map(|it| &it.groups);
        let joined = groups
            .filter(move |it| it.component == component)
            .flat_map(|it| &it.members)
            .filter(|it| it.state == MemberState::Joined);
        joined.map(move |member| {
            let reported = self.snapshot.agents.get(&member.name)?.known();
            reported.filter(|reported| reported.member == member.name)
        })
    }

    fn ready_members(self) -> impl Iterator<Item = &'a MemberStatus> {
        self.members().flatten().filter(|it| is_healthy(it))
    }

    /// Returns the members of the other stateful components in the data members' engine cluster,
    /// such as dedicated voters and storage tiers. They take part in backup sets (SPEC §5.6).
    fn other_participants(self) -> impl Iterator<Item = Option<&'a MemberStatus>> {
        let manifest = &self.desired.manifest;
        let (bound, has_sets) = (manifest.bound_component(), manifest.restores_running());
        let others = manifest.components.iter().filter(move |it| {
            let is_same_cluster =
                manifest.root_component(&it.name) == manifest.root_component(bound);
            has_sets && is_same_cluster && it.name != bound && !it.stateless
        });
        others.flat_map(move |it| self.members_of(&it.name))
    }

    /// Returns the ready members, leader first.
    fn serving(self) -> Vec<&'a MemberStatus> {
        let mut members: Vec<_> = self.ready_members().collect();
        members.sort_by_key(|member| !is_leader(member));
        members
    }

    /// Whether the Database is `Ready`, or is unready only because of a running restore, a pending
    /// external address, the routing of clients, a rejected Kubernetes API write, a postponed leader
    /// change or an engine resource limit.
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
                            Reason::ForeignEndpoints,
                            Reason::LeaderNotRouted,
                            Reason::NotFullyApplied,
                            Reason::UnreplicatedData,
                            Reason::WritesBlocked,
                        ],
                    )
                })
                || available.is_some_and(|it| it.reason == Reason::Loading)
        })
    }

    /// The engine version that wrote the Database's data. During an upgrade this is the older
    /// version, which can restore a backup taken now.
    fn version(self) -> String {
        let status = self.database().status.as_ref();
        status
            .and_then(|it| it.version.clone())
            .unwrap_or_else(|| self.desired.manifest.version.clone())
    }

    /// Whether the spec requests an offline upgrade that can still be rolled back.
    fn awaits_conversion(self) -> bool {
        let groups = self.database().status.iter().flat_map(|it| &it.groups);
        groups.filter_map(|it| it.upgrade.as_ref()).any(|it| {
            it.conversion.is_some()
                && !it.point_of_no_return_passed
                && release_line(&it.to) == release_line(&self.desired.manifest.version)
        })
    }

    fn is_closed(self) -> bool {
        origin::is_closed(self.snapshot, &self.desired.manifest)
    }

    /// Whether log archiving is enabled and supported by the image.
    fn archives(self) -> bool {
        self.has_log() && self.settings.is_some_and(|it| it.policy.log_archive)
    }

    /// Whether the engine has a log that can be archived.
    fn has_log(self) -> bool {
        let backup = self.desired.manifest.backup.as_ref();
        backup.is_some_and(|it| it.spool.is_some())
    }

    /// Returns the backups of the Database's current cluster UID in its configured BackupStore,
    /// oldest first. Without backup settings, all stores are included.
    fn own_backups(self, facts: &Facts<'a>) -> Vec<&'a Shared<DatabaseBackup>> {
        // An earlier BackupStore with the same name may have had a different location.
        let store = self
            .settings
            .and_then(|it| facts.store_access.store(&it.store_name).ok());
        let first = store.and_then(|it| it.metadata.creation_timestamp.as_ref());
        let may_restore = |owner: &String| {
            owner == facts.store_access.uid
                || store.is_some_and(|it| {
                    facts
                        .store_access
                        .has_restore_grant(it, facts.store_access.namespace)
                })
        };
        let is_own = |backup: &&Shared<DatabaseBackup>| {
            let status = backup.status.as_ref();
            status
                .filter(|_| first.is_none_or(|first| first.0 <= creation_time(backup)))
                .is_some_and(|status| {
                    status.cluster_uid.as_ref() == Some(&self.desired.cluster_uid)
                        && status.namespace_uid.as_ref().is_none_or(may_restore)
                        && self
                            .settings
                            .is_none_or(|it| status.store_name.as_ref() == Some(&it.store_name))
                })
        };
        let mut own: Vec<_> = facts.backups.iter().filter(is_own).collect();
        own.sort_by_key(|backup| creation_time(backup));
        own
    }

    /// Sets a condition of the Database.
    fn set_condition(self, status: &mut DatabaseStatus, update: ConditionUpdate<'_>) {
        let generation = self.database().metadata.generation;
        set_condition(
            &mut status.conditions,
            update,
            generation,
            self.snapshot.now,
        );
    }
}

fn is_leader(member: &MemberStatus) -> bool {
    member.role.as_ref().is_some_and(|role| role.writable)
}

/// Whether a backup has neither completed nor failed.
fn is_unfinished(backup: &DatabaseBackup) -> bool {
    !["Complete", "Failed"]
        .iter()
        .any(|kind| is_true(conditions_of(backup), kind))
}

fn creation_time(backup: &DatabaseBackup) -> Timestamp {
    receipt::created(backup).map_or(Timestamp::UNIX_EPOCH, |time| time.0)
}

fn backup_result(backup: &DatabaseBackup) -> Option<&backlot_api::backup::BackupResult> {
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

/// The type, status, reason and message of a condition.
type ConditionUpdate<'a> = (&'static str, bool, Reason, &'a str);

/// Sets a condition. The transition time changes only if the status changes.
fn set_condition(
    conditions: &mut Vec<Condition>,
    update: ConditionUpdate<'_>,
    generation: Option<i64>,
    now: Timestamp,
) {
    let (kind, value, reason, message) = update;
    let status = if value { "True" } else { "False" };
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
fn seconds_between(then: Timestamp, now: Timestamp) -> i64 {
    now.as_second() - then.as_second()
}
