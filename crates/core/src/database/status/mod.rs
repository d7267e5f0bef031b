//! Computes the status of a Database from the snapshot and the plan. Every reconcile path uses this
//! module.

mod members;
mod routing;
mod verdict;
mod version;
mod warnings;

use backlot_api::Reason;
use backlot_api::database::{
    BindingReference, DatabaseStatus, GroupStatus, LastLeader, MemberRecord, Revision,
};
use backlot_api::database_quota::Footprint;
use backlot_api::labels::{CLUSTER_UID, COMPONENT, LEFT};
use backlot_standard::request::MemberState;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt;

use crate::backup::cutover;
use crate::backup::{PROTECTED, RESTORED};
use crate::import;
use crate::lifecycle::validate::Validation;
use crate::lifecycle::{adoption, volumes};
use crate::model::names;
pub use crate::model::reason::NEEDS_INTERVENTION;
use crate::model::reason::{creating, is_unapplied, stuck, truncate, working};
use crate::model::snapshot::{Snapshot, belongs_to};
use crate::network::{exposure, routes};
use crate::planning::build::has_leader;
use crate::planning::desired::Desired;
use crate::planning::plan::{Activity, ActivityKind, BlueGreenUpdate, Plan};
use crate::records::link_record::LinkRecord;
use crate::records::{origin, staging};
use crate::security::{credentials, tls};
use members::Members;
pub(crate) use verdict::verdict;
use verdict::{Activities, Verdict};

/// Returns the status to write for a reconcile with the given validation result and plan.
pub fn status(snapshot: &Snapshot, validation: &Validation, plan: &Plan) -> DatabaseStatus {
    let now = snapshot.now;
    let mut previous = snapshot.database.status.clone().unwrap_or_default();
    // A Database that was refused from the start does not report the import of retained data.
    if validation.effective.is_some() || previous.import.is_some() {
        previous.import = import::status::of(snapshot, validation.effective.as_ref());
    }
    let generation = snapshot.database.metadata.generation;
    if snapshot.database.metadata.deletion_timestamp.is_some() {
        return shutdown_status(previous, Reason::Deleting, plan, generation, now);
    }
    if let Some(restore) = origin::pending_switch(&snapshot.database) {
        let reason = if restore.upgrade {
            Reason::Upgrading
        } else {
            Reason::Restoring
        };
        let status = shutdown_status(previous, reason, plan, generation, now);
        return cutover::status(snapshot, restore, status);
    }
    let before = previous.conditions.clone();
    let (mut status, mut verdicts) = match &validation.effective {
        Some(desired) if desired.stopped && !desired.paused => {
            stopped_status(snapshot, desired, plan, previous)
        }
        Some(desired) => {
            let is_held = validation.held.as_ref().is_some_and(|held| held.is_edit);
            active_status(snapshot, desired, plan, previous, is_held)
        }
        None => (unobserved(previous), vec![]),
    };
    if let Some(desired) = &validation.effective {
        routing::record(snapshot, desired, plan, &mut status, &mut verdicts);
        record_exposure(
            exposure::readiness(snapshot, desired, &plan.groups),
            &mut status,
            &mut verdicts,
        );
    }
    if !validation.refusals.is_empty() {
        status.summary = Some(verdict::refused(&validation.refusals, &mut verdicts));
    }
    status.accepted_spec = validation.spec_to_record(snapshot).map(Box::new);
    let followed = validation.effective.as_ref();
    verdicts.extend(followed.and_then(|desired| version::up_to_date(snapshot, desired, plan)));
    verdicts.extend(followed.map(|desired| {
        let (is_true, reason, message) =
            tls::encrypted_condition(snapshot, desired, status.tls.as_ref());
        verdict("Encrypted", is_true, reason, message)
    }));
    status.spec_refused = verdict::is_spec_refused(&validation.refusals);
    status.pending_plan.clone_from(&plan.pending_plan);
    status.last_approved_plan = validation.approved.clone().or(status.last_approved_plan);
    match plan.blue_green.clone() {
        Some(BlueGreenUpdate::Continue(state)) => status.blue_green = Some(state),
        Some(BlueGreenUpdate::Switch(switch)) => {
            status.backup.get_or_insert_default().in_place = Some(*switch);
        }
        Some(BlueGreenUpdate::Cancel) => status.blue_green = None,
        None => {}
    }
    record_leader(&mut status, now);
    status.warnings = warnings::collect(snapshot);
    status.observed_generation = generation;
    status.summary = status.summary.as_deref().map(truncate);
    status.conditions = conditions(&before, verdicts, generation, now);
    status
}

/// Stores the Database's external address in the status. If external access is still pending and
/// the Database is otherwise ready, sets `Ready=False` with the reason `ExposurePending`.
fn record_exposure(
    exposed: exposure::ExposureReadiness,
    status: &mut DatabaseStatus,
    verdicts: &mut [Verdict],
) {
    status.external_address = exposed.address;
    let (Some(why), [ready, progressing, ..]) = (exposed.awaited, verdicts) else {
        return;
    };
    if !ready.is_true {
        return;
    }
    if !progressing.is_true {
        status.summary = Some(format!("Waiting: {why}"));
        *progressing = verdict("Progressing", true, Reason::ExposurePending, &why);
    }
    *ready = verdict("Ready", false, Reason::ExposurePending, why);
}

fn record_leader(status: &mut DatabaseStatus, now: Timestamp) {
    let last = status.last_leader.as_ref().map(|it| it.member.clone());
    if let Some(member) = status
        .leader
        .clone()
        .filter(|leader| Some(leader) != last.as_ref())
    {
        status.last_leader = Some(LastLeader {
            member,
            previous_member: last,
            start_time: Time(now),
        });
    }
}

/// Returns the status and conditions of a Database with an accepted spec. `Ready` is the first
/// condition.
fn active_status(
    snapshot: &Snapshot,
    desired: &Desired,
    plan: &Plan,
    previous: DatabaseStatus,
    is_held: bool,
) -> (DatabaseStatus, Vec<Verdict>) {
    let leader = routes::leader(snapshot, desired).map(|status| status.member.clone());
    let available = verdict::available(snapshot, desired, plan, leader.as_deref());
    let Members {
        all,
        joined,
        ready,
        unhealthy,
        recovering,
    } = Members::of(snapshot, &desired.manifest, &plan.groups);
    let desired_members: usize = desired
        .components
        .iter()
        .map(|it| it.members as usize)
        .sum();
    let first = |kind| plan.activities.iter().find(|it| it.kind == kind);
    let is_new = plan.groups.iter().any(|group| !group.bootstrapped);
    let is_changing = joined.len() < all || plan.groups.iter().any(|it| !it.changes.is_empty());
    let engine = verdict::engine(snapshot, &joined, is_changing);
    let is_urgent = |it: &&Activity| {
        // Report unhealthy members first, because they may be the reason that the volume fills up.
        it.reason != Reason::VolumeNearlyFull || unhealthy.is_empty() && engine.is_none()
    };
    let is_applied = !is_held && !plan.activities.iter().any(is_unapplied);
    let is_up = ready == desired_members && joined.len() == all && available.is_true && is_applied;
    let is_settled = is_up && first(ActivityKind::Working).is_none();
    let mut closed = client_access_blocker(snapshot, desired, is_settled).filter(|_| !is_new);
    let blocked = verdict::writes_blocked(snapshot, &joined).filter(|_| available.is_true);
    let is_running = is_up && closed.is_none();
    let is_complete = is_running && blocked.is_none();
    let available = blocked.unwrap_or(available);
    let available = closed.as_ref().map_or(available, |it| {
        verdict("Available", false, it.reason, &it.message)
    });
    let failure = closed.take_if(|it| it.kind == ActivityKind::Stuck);
    let obstacle = first(ActivityKind::Stuck)
        .filter(is_urgent)
        .or(failure.as_ref());
    let unplanned = unplanned_work(is_new, recovering).or(closed);
    let unplanned = unplanned.filter(|_| !desired.paused && obstacle.is_none());
    let current_activities = Activities {
        obstacle,
        pause: first(ActivityKind::Paused),
        work: first(ActivityKind::Working).or(unplanned.as_ref()),
    };
    let counts = format!("{ready} of {desired_members} members are ready");
    // While an edit awaits approval, hide an earlier edit's wait for the maintenance window.
    // Otherwise users would expect the unapproved edit to be applied in that window.
    let work = current_activities
        .work
        .filter(|it| !is_held || it.reason != Reason::WaitingForMaintenanceWindow);
    let reported = Activities {
        work,
        ..current_activities
    };
    let ready_now = verdict::ready(is_running, &counts, &unhealthy, reported, &available);
    let summary = verdict::summary(&ready_now, &unhealthy, reported, &available);
    let outage = verdict::outage(snapshot, plan, &available);
    let verdicts = vec![
        ready_now,
        verdict::progressing(current_activities),
        verdict::degraded(
            is_complete,
            &unhealthy,
            current_activities.obstacle,
            engine,
            outage,
        ),
        available,
    ];
    let status = DatabaseStatus {
        ready_members: u32::try_from(ready).ok(),
        desired_members: u32::try_from(desired_members).ok(),
        leader: leader.filter(|_| has_leader(desired)),
        summary: Some(summary),
        ..planned_status(snapshot, desired, plan, previous)
    };
    (status, verdicts)
}

/// Returns the status and conditions of a stopping or stopped Database. Absent members are not
/// reported as unhealthy.
fn stopped_status(
    snapshot: &Snapshot,
    desired: &Desired,
    plan: &Plan,
    previous: DatabaseStatus,
) -> (DatabaseStatus, Vec<Verdict>) {
    let (stop, mut all) = (plan.activities.last(), plan.activities.iter());
    let reported = all.find(|it| it.kind == ActivityKind::Stuck).or(stop);
    let (reason, message) = reported.map_or((Reason::Stopped, ""), |it| (it.reason, &*it.message));
    let is = |kind| reported.is_some_and(|it| it.kind == kind);
    let available = if let Some(stop) =
        stop.filter(|it| [Reason::Stopping, Reason::Stopped].contains(&it.reason))
    {
        verdict(
            "Available",
            false,
            stop.reason,
            "the Database does not serve clients because spec.stopped is set",
        )
    } else {
        let leader = routes::leader(snapshot, desired).map(|it| &*it.member);
        verdict::available(snapshot, desired, plan, leader)
    };
    let verdicts = vec![
        verdict("Ready", false, reason, message),
        verdict("Progressing", is(ActivityKind::Working), reason, message),
        verdict("Degraded", is(ActivityKind::Stuck), reason, message),
        available,
    ];
    let status = DatabaseStatus {
        summary: Some(format!("{reason}: {message}")),
        stop: Some(crate::lifecycle::stopping::final_archive::status(snapshot)),
        ..planned_status(snapshot, desired, plan, unobserved(previous))
    };
    (status, verdicts)
}

/// Fills in the status fields that do not depend on member health.
fn planned_status(
    snapshot: &Snapshot,
    desired: &Desired,
    plan: &Plan,
    previous: DatabaseStatus,
) -> DatabaseStatus {
    let bound = desired.manifest.bound_component();
    let runs = plan.groups.iter().find_map(oldest_revision);
    DatabaseStatus {
        cluster_uid: Some(desired.cluster_uid.clone()),
        version: unconverted_version(snapshot, plan).or(runs.map(|it| it.version.clone())),
        footprint: Some(footprint(snapshot, desired, plan, previous.footprint)),
        class_version: Some(desired.class_version.clone()),
        stop: None,
        image: runs.map(|revision| revision.image.clone()),
        // Replica count and pod selector for the scale subresource.
        members: joined_members(plan, bound),
        selector: Some(format!(
            "{CLUSTER_UID}={},{COMPONENT}={bound}",
            desired.cluster_uid
        )),
        binding: Some(BindingReference {
            name: names::binding_secret(&desired.name),
        }),
        link: LinkRecord::from_snapshot(snapshot).and_then(LinkRecord::status),
        secret_serial: credentials::highest_serial(snapshot),
        processed_requests: adoption::requests(snapshot, desired),
        groups: with_start_times(&plan.groups, snapshot.now),
        rotation: plan.rotation.clone().or(previous.rotation.clone()),
        tls: plan
            .tls
            .clone()
            .or(previous.tls.clone())
            .filter(|_| desired.tls.is_some()),
        ..previous
    }
}

/// Returns the version of the data during an offline upgrade, in which the image's may be newer.
fn unconverted_version(snapshot: &Snapshot, plan: &Plan) -> Option<String> {
    plan.groups.iter().find_map(|group| {
        let (upgrade, conversion) = (group.upgrade.as_ref()?, group.conversion()?);
        let leader = group
            .leader
            .as_ref()
            .and_then(|it| members::agent(snapshot, it));
        let reported = leader.and_then(|it| it.health.as_ref()?.data_version.clone());
        reported.or_else(|| (!conversion.has_succeeded()).then(|| upgrade.from.clone()))
    })
}

/// Returns the resources that count against quotas. Resources that only an earlier spec reserved
/// still count until the members and volumes release them.
fn footprint(
    snapshot: &Snapshot,
    desired: &Desired,
    plan: &Plan,
    before: Option<Footprint>,
) -> Footprint {
    let members = plan.groups.iter().flat_map(|group| {
        group.members.iter().map(|member| {
            let revision = group
                .revisions
                .iter()
                .find(|it| it.number == member.revision);
            Footprint {
                members: 1,
                memory_bytes: revision.map_or(0, |it| it.memory_bytes),
                storage_bytes: 0,
            }
        })
    });
    let claims =
        snapshot.objects.claims.iter().filter(|it| {
            belongs_to(*it, &desired.cluster_uid) && !it.annotations().contains_key(LEFT)
        });
    let volumes = claims.map(|it| Footprint {
        storage_bytes: volumes::requested(it).unwrap_or(0),
        ..Footprint::default()
    });
    let held = before
        .unwrap_or_default()
        .zip_with(members.chain(volumes).sum(), u64::min);
    desired.footprint.zip_with(held, u64::max)
}

/// Returns the progress or error to report while an unfinished restore or import blocks client
/// access, or `None` if clients have access.
fn client_access_blocker(
    snapshot: &Snapshot,
    desired: &Desired,
    is_settled: bool,
) -> Option<Activity> {
    if let Some(activity) = import::status::client_access_blocker(snapshot, desired) {
        return Some(activity);
    }
    let database = &snapshot.database;
    if staging::blue_green(database).is_some_and(|it| it.allowed_clients.is_some()) {
        return Some(working(
            Reason::Upgrading,
            "clients are disconnected for the cutover",
        ));
    }
    let reported = origin::restored_condition(database);
    let detail = reported
        .map(|it| format!(": {}", it.message))
        .unwrap_or_default();
    let reason = if is_settled {
        Reason::Loading
    } else {
        Reason::Restoring
    };
    let message = format!("client access is not enabled yet{detail}");
    let activity = match reported.map(Reason::of) {
        Some(Reason::VerificationFailed) => stuck(Reason::VerificationFailed, message),
        None | Some(Reason::Restoring | Reason::Masking) => working(reason, message),
        Some(_) => stuck(reason, message),
    };
    origin::is_closed(snapshot, &desired.manifest).then_some(activity)
}

/// Returns progress to report that is not part of the plan: initial creation or a recovering
/// member.
fn unplanned_work(is_new: bool, recovering: Option<&str>) -> Option<Activity> {
    let recovery = |member| working(Reason::MembersRecovering, format!("{member} is recovering"));
    is_new.then(creating).or_else(|| recovering.map(recovery))
}

fn joined_members(plan: &Plan, component: &str) -> u32 {
    let groups = plan.groups.iter();
    let of_component = groups.filter(|group| group.component == component);
    let members = of_component.flat_map(|group| &group.members);
    let joined = members.filter(|member| member.state == MemberState::Joined);
    u32::try_from(joined.count()).unwrap_or(u32::MAX)
}

/// Returns the pod revision (image and resources) to report in the status: the old revision until
/// the last member has been updated.
fn oldest_revision(group: &GroupStatus) -> Option<&Revision> {
    let runs = |member: &&MemberRecord| member.revision != group.revision;
    let number = group
        .members
        .iter()
        .find(runs)
        .map_or(group.revision, |member| member.revision);
    group
        .revisions
        .iter()
        .find(|revision| revision.number == number)
}

/// Sets the start time of the member changes, such as joins and restarts, that this reconcile adds.
fn with_start_times(groups: &[GroupStatus], now: Timestamp) -> Vec<GroupStatus> {
    let mut groups = groups.to_vec();
    for change in groups.iter_mut().flat_map(|group| &mut group.changes) {
        change.start_time.get_or_insert(Time(now));
    }
    groups
}

/// Returns the Database's status while all members are shut down, either for its deletion or to
/// switch to the data of an in-place restore.
fn shutdown_status(
    previous: DatabaseStatus,
    reason: Reason,
    plan: &Plan,
    generation: Option<i64>,
    now: Timestamp,
) -> DatabaseStatus {
    let message = plan.activities.first().map_or_else(
        || "the Database is being deleted".to_owned(),
        |activity| activity.message.clone(),
    );
    let activity = plan.activities.first();
    let obstacle = activity.filter(|it| it.kind == ActivityKind::Stuck);
    let mut verdicts = vec![
        verdict("Ready", false, reason, message.clone()),
        verdict("Progressing", obstacle.is_none(), reason, message.clone()),
    ];
    verdicts.extend(obstacle.map(|it| verdict("Degraded", true, it.reason, message.clone())));
    DatabaseStatus {
        observed_generation: generation,
        spec_refused: false,
        summary: Some(truncate(&format!("{reason}: {message}"))),
        conditions: conditions(&previous.conditions, verdicts, generation, now),
        ..unobserved(previous)
    }
}

/// Clears the member counts and the leader in a Database's status, for use when the members were
/// not observed.
fn unobserved(previous: DatabaseStatus) -> DatabaseStatus {
    DatabaseStatus {
        ready_members: None,
        desired_members: None,
        leader: None,
        ..previous
    }
}

/// Converts computed results (verdicts) to Kubernetes conditions. `lastTransitionTime` changes only
/// when the status does. Previous conditions without a verdict become `Unknown`, except for those
/// that [`crate::backup`] or [`crate::health`] manages.
pub(crate) fn conditions(
    previous: &[Condition],
    verdicts: Vec<Verdict>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = verdicts
        .into_iter()
        .map(|verdict| {
            let status = if verdict.is_true { "True" } else { "False" };
            let same = previous
                .iter()
                .find(|condition| condition.type_ == verdict.kind && condition.status == status);
            Condition {
                type_: verdict.kind.to_owned(),
                status: status.to_owned(),
                reason: verdict.reason.to_string(),
                message: truncate(&verdict.message),
                observed_generation: generation,
                last_transition_time: same.map_or_else(
                    || Time(now),
                    |condition| condition.last_transition_time.clone(),
                ),
            }
        })
        .collect();
    let kept = previous
        .iter()
        .filter(|known| {
            !conditions
                .iter()
                .any(|condition| condition.type_ == known.type_)
        })
        .map(|known| match &*known.type_ {
            PROTECTED | RESTORED => known.clone(),
            _ if crate::model::conditions::is_managed(known) => known.clone(),
            _ => unknown_condition(known, generation, now),
        })
        .collect::<Vec<_>>();
    conditions.extend(kept);
    conditions
}

fn unknown_condition(known: &Condition, generation: Option<i64>, now: Timestamp) -> Condition {
    let is_new = known.status != "Unknown";
    Condition {
        status: "Unknown".to_owned(),
        reason: Reason::NotObserved.to_string(),
        message: "the operator is not collecting the status of the members; see the Ready \
             condition for the cause"
            .to_owned(),
        observed_generation: generation,
        last_transition_time: if is_new {
            Time(now)
        } else {
            known.last_transition_time.clone()
        },
        ..known.clone()
    }
}

/// Name of a Database for logs: `namespace/name`.
pub fn title(snapshot: &Snapshot) -> String {
    format!(
        "{}/{}",
        snapshot.database.namespace().unwrap_or_default(),
        snapshot.database.name_any()
    )
}
