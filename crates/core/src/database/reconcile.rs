//! Computes the actions of one reconcile from the observed state of a Database.

use backlot_api::Reason;
use backlot_api::database::{DeletionPolicy, GroupStatus, MemberRecord};
use backlot_api::labels;
use kube::ResourceExt;
use serde_json::json;

use crate::backup::cutover;
use crate::database::view;
use crate::import::{self, blue_green};
use crate::lifecycle::groups::groups;
use crate::lifecycle::validate::{self, Validation};
use crate::lifecycle::{adoption, change, deletion, objects, stopping, volumes};
use crate::model::reason::{creating, paused};
use crate::model::snapshot::{Snapshot, named};
use crate::network::exposure;
use crate::planning::cluster::Group;
use crate::planning::desired::Desired;
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::planning::{build, inheritance, ownership};
use crate::records::{origin, staging};
use crate::security::{credentials, tls};

/// Plans one reconcile: a deletion or an in-place restore cutover if one is pending, otherwise the
/// next steps towards the accepted spec.
pub fn plan(snapshot: &Snapshot, validation: &Validation) -> Plan {
    if cutover::is_being_taken_over(snapshot)
        && snapshot.database.metadata.deletion_timestamp.is_some()
    {
        return Plan::untouched(snapshot);
    }
    if snapshot.database.metadata.deletion_timestamp.is_some() {
        let cleanup = plan_import_cleanup(snapshot, validation.effective.as_ref());
        return cleanup.unwrap_or_else(|| deletion::plan(snapshot));
    }
    if let Some(restore) = origin::pending_switch(&snapshot.database) {
        return cutover::plan(snapshot, restore);
    }
    let mut plan = match &validation.effective {
        Some(desired) => plan_towards(snapshot, desired),
        None => Plan {
            writes: exposure::withdraw_forbidden(snapshot),
            ..Plan::untouched(snapshot)
        },
    };
    if let Some(desired) = validation.effective.as_ref().filter(|it| !it.paused) {
        plan.writes
            .extend(inheritance::patches(snapshot, desired, &plan.groups));
        plan.writes.extend(ownership::patches(snapshot, desired));
        plan.writes.extend(adoption::allow_later_adoption(snapshot));
    }
    if let Some(held) = &validation.held {
        // Status shows one pending plan at a time, so this also replaces an upgrade's last step.
        plan.pending_plan = Some(held.plan.clone());
        plan.activities.splice(0..0, held.why.clone());
    }
    plan
}

/// Keeps the members of a deleted Database until the source of an import is cleaned up. In a
/// blue/green upgrade, they are that source.
fn plan_import_cleanup(snapshot: &Snapshot, desired: Option<&Desired>) -> Option<Plan> {
    let mut plan = Plan::untouched(snapshot);
    if let Some(activity) = blue_green::pending_cleanup(snapshot) {
        plan.activities.push(activity);
        return Some(plan);
    }
    plan.activities
        .push(import::status::pending_cleanup(snapshot, desired)?);
    if let Some(desired) = desired.filter(|_| snapshot.objects.secret.is_some()) {
        let tls = snapshot
            .database
            .status
            .as_ref()
            .and_then(|it| it.tls.as_ref());
        let stage = tls.map(|it| it.stage).unwrap_or_default();
        plan.view = Some(view::view(snapshot, desired, &plan.groups, stage));
        plan.append(import::advance(snapshot, desired));
        plan.writes.extend(recreate_members(snapshot, desired));
    }
    Some(plan)
}

/// Recreates the missing pods of a deleted Database, and the objects that they need.
///
/// A foreground deletion, which is Argo CD's default, removes them before the import's cleanup. The
/// garbage collector leaves new ones alone once it has removed its finalizer.
fn recreate_members(snapshot: &Snapshot, desired: &Desired) -> Vec<Write> {
    if deletion::is_in_foreground(&snapshot.database) {
        return vec![];
    }
    let (groups, _) = groups(snapshot, desired);
    let records: Vec<_> = groups.iter().map(|group| group.record.clone()).collect();
    let mut plan = Plan::default();
    objects::files(snapshot, desired, &records, &mut plan);
    objects::common(snapshot, desired, &groups, &records, &mut plan);
    for group in &groups {
        objects::members(group, &group.record, &mut plan);
    }
    plan.writes.retain(|write| match write {
        Write::Create(object) => object.kind != build::Kind::Claim,
        other => matches!(other, Write::Files { .. }),
    });
    plan.writes
}

/// Plans one reconcile for a valid spec.
pub fn plan_towards(snapshot: &Snapshot, desired: &Desired) -> Plan {
    let mut plan = Plan::default();
    let (groups, mut next) = groups(snapshot, desired);
    plan.activities
        .extend(desired.unapplied_changes.iter().cloned());
    if desired.paused || desired.stopped {
        return plan_paused_or_stopped(
            snapshot,
            desired,
            groups.into_iter().map(|group| group.record).collect(),
            plan,
        );
    }
    stopping::start(snapshot, &mut next);
    change::record_upgrade(&groups, &mut next, &mut plan);
    for (group, next) in groups.iter().zip(&mut next) {
        plan.activities.extend(change::resize(group, next));
        for member in next
            .members
            .iter_mut()
            .filter(|member| member.revision == 0)
        {
            member.revision = group.revision;
        }
    }
    plan.events.extend(changed_durability(snapshot, desired));
    objects::cluster_secret(snapshot, desired, &next, &mut plan);
    objects::files(snapshot, desired, &next, &mut plan);
    objects::common(snapshot, desired, &groups, &next, &mut plan);
    volumes::keep(snapshot, desired, &next, &mut plan);
    let mut encryption = Plan::default();
    let unreadable = objects::unreadable(snapshot.objects.secret.as_deref());
    let unreadable = unreadable.or_else(|| credentials::outdated(snapshot));
    let has_keys = unreadable.is_none() && tls::advance(snapshot, desired, &next, &mut encryption);
    plan.activities.extend(unreadable);
    if may_run_members(snapshot, desired, &next, has_keys) {
        for (group, next) in groups.iter().zip(&next) {
            objects::members(group, next, &mut plan);
        }
        objects::delete_stray_pods(snapshot, desired, &next, &mut plan);
        if has_keys {
            change::advance(&groups, &mut next, &mut plan);
        }
    } else if has_keys && adoption::is_starting(snapshot, desired, &next) {
        plan.activities.push(creating());
    }
    plan.activities
        .extend(volumes::nearly_full(snapshot, &next));
    plan.activities
        .extend(groups.iter().find_map(volumes::overridden_class));
    let records: Vec<_> = groups.iter().map(|group| group.record.clone()).collect();
    adoption::record(snapshot, desired, &records, &mut plan);
    let published = groups
        .iter()
        .zip(&next)
        .map(|(group, next)| published_group(group, next));
    plan.append(encryption);
    if has_keys {
        plan.append(credentials::advance(snapshot, desired, &next));
        plan.append(import::advance(snapshot, desired));
        plan.activities
            .extend(import::status::pending_cleanup(snapshot, Some(desired)));
        blue_green::advance(snapshot, desired, &groups, &mut plan);
    }
    let stage = plan.tls.as_ref().map(|it| it.stage).unwrap_or_default();
    plan.view =
        has_keys.then(|| view::view(snapshot, desired, &published.collect::<Vec<_>>(), stage));
    plan.groups = next;
    ensure_finalizer(snapshot, desired, &mut plan);
    plan
}

/// Whether the objects exist that member pods need. `has_keys` is whether a view can be sent.
fn may_run_members(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
    has_keys: bool,
) -> bool {
    // Members that have joined can start from the view stored on their volumes.
    let is_bootstrapped = groups.iter().any(|group| group.bootstrapped);
    // Without the NetworkPolicy, the peer ports are open to every pod. That keeps a Database from
    // starting, but must not turn the loss of a pod into an outage. A Database with adopted volumes
    // counts as starting whenever it has no pod.
    let has_policy = named(&snapshot.objects.policies, &desired.name).is_some();
    let has_started = is_bootstrapped && !adoption::is_starting(snapshot, desired, groups);
    // Pods mount the Secret.
    snapshot.objects.secret.is_some()
        && (has_keys || is_bootstrapped)
        && (has_policy || has_started)
}

/// Plans a reconcile of a paused or stopped Database. The member list in the status and the
/// configuration sent to members do not change.
fn plan_paused_or_stopped(
    snapshot: &Snapshot,
    desired: &Desired,
    records: Vec<GroupStatus>,
    mut plan: Plan,
) -> Plan {
    let activity = if desired.paused {
        plan.writes.extend(exposure::withdraw_forbidden(snapshot));
        // The Services are not updated, but their problems are still reported.
        let mut unapplied = Plan::default();
        exposure::services(snapshot, desired, &records, &mut unapplied);
        plan.foreign_endpoints = unapplied.foreign_endpoints;
        paused(
            Reason::Paused,
            "spec.paused is set: the operator only updates status and client routing",
        )
    } else {
        objects::cluster_secret(snapshot, desired, &records, &mut plan);
        volumes::keep(snapshot, desired, &records, &mut plan);
        // External Services are still removed or updated while the Database is stopped.
        exposure::services(snapshot, desired, &records, &mut plan);
        objects::delete_stray_pods(snapshot, desired, &records, &mut plan);
        stopping::stop(snapshot, desired, &mut plan)
    };
    plan.activities.push(activity);
    plan.groups = records;
    for upgrade in plan
        .groups
        .iter_mut()
        .filter_map(|group| group.upgrade.as_mut())
    {
        upgrade.point_of_no_return_passed =
            change::has_passed_point_of_no_return(snapshot, upgrade);
    }
    ensure_finalizer(snapshot, desired, &mut plan);
    plan
}

/// Returns the membership of a replication group to send to the agents: the stored status, plus the
/// members that this reconcile adds in `next`. Other changes are sent only after they were saved.
fn published_group(group: &Group<'_>, next: &GroupStatus) -> GroupStatus {
    let mut published_group = group.record.clone();
    let is_new = |member: &&MemberRecord| {
        !group
            .record
            .members
            .iter()
            .any(|known| known.name == member.name)
    };
    published_group
        .members
        .extend(next.members.iter().filter(is_new).cloned());
    published_group.members.sort_by_key(|member| member.ordinal);
    published_group
}

/// Returns an event if the durability level changes. Scaling can change the level implicitly.
fn changed_durability(snapshot: &Snapshot, desired: &Desired) -> Option<Event> {
    let before = validate::accepted_durability(snapshot)?;
    let level = desired.durability.filter(|level| *level != before)?;
    Some(Event {
        reason: Reason::DurabilityChanged,
        message: format!(
            "the durability of acknowledged writes changed from {before:?} to {level:?}"
        ),
    })
}

/// Adds the Database's finalizer if it is required and missing. That patch replaces all other
/// writes of the plan, so that no object is created before the finalizer guarantees its cleanup.
fn ensure_finalizer(snapshot: &Snapshot, desired: &Desired, plan: &mut Plan) {
    let finalizers = snapshot.database.finalizers();
    let is_required = desired.deletion_policy == DeletionPolicy::Delete
        || desired.import_from.is_some()
        || staging::blue_green(&snapshot.database).is_some()
        || stopping::final_archive::applies(&snapshot.database, &desired.manifest);
    if is_required && !finalizers.iter().any(|known| known == labels::FINALIZER) {
        let own = finalizers.iter().map(String::as_str);
        let all: Vec<_> = own.chain([labels::FINALIZER]).collect();
        plan.writes = vec![Write::Patch {
            target: Target::of(build::Kind::Database, &snapshot.database),
            patch: json!({"metadata": {"finalizers": all}}),
        }];
        plan.operations.clear();
    }
}
