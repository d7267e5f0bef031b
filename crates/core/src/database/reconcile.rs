//! From a snapshot to the plan of one reconcile.

use backlot_api::Reason;
use backlot_api::database::{DeletionPolicy, GroupStatus, MemberRecord};
use backlot_api::labels;
use kube::ResourceExt;
use serde_json::json;

use crate::backup::cutover;
use crate::database::view;
use crate::lifecycle::groups::groups;
use crate::lifecycle::validate::{self, Validation};
use crate::lifecycle::{adoption, change, deletion, objects, stopping, volumes};
use crate::model::reason::paused;
use crate::model::snapshot::Snapshot;
use crate::network::exposure;
use crate::planning::cluster::Group;
use crate::planning::desired::Wanted;
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::planning::{build, inheritance, ownership};
use crate::records::origin;
use crate::security::{credentials, tls};

/// Plans one reconcile: the deletion when there is one, else towards what members are to follow.
pub fn plan(snapshot: &Snapshot, validation: &Validation) -> Plan {
    if cutover::is_being_taken_over(snapshot)
        && snapshot.database.metadata.deletion_timestamp.is_some()
    {
        return Plan::untouched(snapshot);
    }
    if snapshot.database.metadata.deletion_timestamp.is_some() {
        return deletion::plan(snapshot);
    }
    if let Some(restore) = origin::pending_switch(&snapshot.database) {
        return cutover::plan(snapshot, restore);
    }
    let mut plan = match &validation.followed {
        Some(wanted) => follow(snapshot, wanted),
        None => Plan {
            writes: exposure::close_what_is_forbidden(snapshot),
            ..Plan::untouched(snapshot)
        },
    };
    if let Some(wanted) = validation.followed.as_ref().filter(|it| !it.paused) {
        plan.writes
            .extend(inheritance::patches(snapshot, wanted, &plan.groups));
        plan.writes.extend(ownership::patches(snapshot, wanted));
    }
    if let Some(held) = &validation.held {
        // Also in the place of an upgrade's last step: one plan is shown at a time.
        plan.held = Some(held.plan.clone());
        plan.activities.splice(0..0, held.why.clone());
    }
    plan
}

/// Plans one reconcile for a valid spec.
pub fn follow(snapshot: &Snapshot, wanted: &Wanted) -> Plan {
    let mut plan = Plan::default();
    let (groups, mut next) = groups(snapshot, wanted);
    plan.activities.extend(wanted.kept.iter().cloned());
    if wanted.paused || wanted.stopped {
        return rest(
            snapshot,
            wanted,
            groups.into_iter().map(|group| group.record).collect(),
            plan,
        );
    }
    stopping::start(snapshot, &mut next);
    change::note_upgrade(&groups, &mut next, &mut plan);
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
    plan.events.extend(changed_durability(snapshot, wanted));
    objects::cluster_secret(snapshot, wanted, &next, &mut plan);
    objects::common(snapshot, wanted, &groups, &next, &mut plan);
    volumes::keep(snapshot, wanted, &next, &mut plan);
    let mut encryption = Plan::default();
    let unreadable = objects::unreadable(snapshot.objects.secret.as_deref());
    let unreadable = unreadable.or_else(|| credentials::outdated(snapshot));
    let has_keys = unreadable.is_none() && tls::advance(snapshot, wanted, &next, &mut encryption);
    plan.activities.extend(unreadable);
    // Members that have joined start by the view on their volumes.
    let is_founded = next.iter().any(|group| group.bootstrapped);
    if snapshot.objects.secret.is_some() && (has_keys || is_founded) {
        // Pods mount the Secret; they follow when it exists.
        for (group, next) in groups.iter().zip(&next) {
            objects::members(group, next, &mut plan);
        }
        objects::strays(snapshot, wanted, &next, &mut plan);
        if has_keys {
            change::advance(&groups, &mut next, &mut plan);
        }
    }
    plan.activities
        .extend(volumes::nearly_full(snapshot, &next));
    let records: Vec<_> = groups.iter().map(|group| group.record.clone()).collect();
    adoption::record(snapshot, wanted, &records, &mut plan);
    let told = groups
        .iter()
        .zip(&next)
        .map(|(group, next)| told(group, next));
    plan.append(encryption);
    if has_keys {
        plan.append(credentials::advance(snapshot, wanted, &next));
    }
    let stage = plan.tls.as_ref().map(|it| it.stage).unwrap_or_default();
    plan.view = has_keys.then(|| view::view(snapshot, wanted, &told.collect::<Vec<_>>(), stage));
    plan.groups = next;
    keep_finalizer(snapshot, wanted, &mut plan);
    plan
}

/// Records stay as they are, and members keep the view that they hold, settings included.
fn rest(snapshot: &Snapshot, wanted: &Wanted, records: Vec<GroupStatus>, mut plan: Plan) -> Plan {
    let rest = if wanted.paused {
        plan.writes
            .extend(exposure::close_what_is_forbidden(snapshot));
        paused(
            Reason::Paused,
            "spec.paused is set: the operator observes and keeps routes, and changes nothing else",
        )
    } else {
        objects::cluster_secret(snapshot, wanted, &records, &mut plan);
        volumes::keep(snapshot, wanted, &records, &mut plan);
        // What leads outside is closed, or follows the pods, also now.
        exposure::services(snapshot, wanted, &records, &mut plan);
        stopping::stop(snapshot, wanted, &mut plan)
    };
    plan.activities.push(rest);
    plan.groups = records;
    for upgrade in plan
        .groups
        .iter_mut()
        .filter_map(|group| group.upgrade.as_mut())
    {
        upgrade.point_of_no_return_passed = change::has_passed(snapshot, upgrade);
    }
    keep_finalizer(snapshot, wanted, &mut plan);
    plan
}

/// The group as it is sent to agents. It includes members that this reconcile adds; every other
/// change is sent only after it was saved in status.
fn told(group: &Group<'_>, next: &GroupStatus) -> GroupStatus {
    let mut told = group.record.clone();
    let is_new = |member: &&MemberRecord| {
        !group
            .record
            .members
            .iter()
            .any(|known| known.name == member.name)
    };
    told.members
        .extend(next.members.iter().filter(is_new).cloned());
    told.members.sort_by_key(|member| member.ordinal);
    told
}

/// Another number of members can mean another level of durability, which nobody asked for by name.
fn changed_durability(snapshot: &Snapshot, wanted: &Wanted) -> Option<Event> {
    let before = validate::accepted_durability(snapshot)?;
    let level = wanted.durability.filter(|level| *level != before)?;
    Some(Event {
        reason: Reason::DurabilityChanged,
        message: format!("acknowledged writes are {level:?} from now on, no longer {before:?}"),
    })
}

/// Before anything else, so that a deletion that comes next leaves nothing behind.
fn keep_finalizer(snapshot: &Snapshot, wanted: &Wanted, plan: &mut Plan) {
    let finalizers = snapshot.database.finalizers();
    let is_due = wanted.deletion_policy == DeletionPolicy::Delete
        || stopping::final_archive::applies(&snapshot.database, &wanted.manifest);
    if is_due && !finalizers.iter().any(|known| known == labels::FINALIZER) {
        let own = finalizers.iter().map(String::as_str);
        let all: Vec<_> = own.chain([labels::FINALIZER]).collect();
        plan.writes = vec![Write::Patch {
            target: Target::of(build::Kind::Database, &snapshot.database),
            patch: json!({"metadata": {"finalizers": all}}),
        }];
        plan.operations.clear();
    }
}
