//! Bootstraps (initializes) each replication group exactly once. The member that does so is saved
//! in the status before it is asked to run the image's `found` command.
//!
//! An empty volume alone never triggers a bootstrap. Data without a matching record blocks it.

use backlot_api::Reason;
use backlot_api::database::{BootstrapMember, GroupStatus, MemberRecord};
use backlot_standard::manifest::{BootstrapMode, Elections, Leadership, StartOrder};
use backlot_standard::operation::{OperationAction, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::DataState;
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;

use super::joining::{admit, admit_with_bootstrap_member, engine_id};
use super::{Progress, failure_message, zones};

use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::objects;
use crate::model::names;
use crate::model::progress;
use crate::model::reason::{Activity, creating, stuck, working};
use crate::planning::cluster::Group;
use crate::planning::plan::{Event, Plan};
use crate::records::{bootstrap_record, origin};

/// Chooses the member that initializes a new replication group, then requests the bootstrap from
/// it. Returns `Busy` until the group is bootstrapped.
pub(super) fn advance(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    if group.record.bootstrapped {
        return Progress::Settled;
    }
    if group.record.proxy && pending_dependency(group).is_none() {
        next.bootstrapped = true;
        return Progress::Settled;
    }
    let activity = if let Some(root) = group.bootstrap_group() {
        join_root_component(group, next, plan, root)
    } else if let Some(bootstrap_member) = &group.record.bootstrap_member {
        run_bootstrap(group, next, plan, bootstrap_member)
    } else {
        match choose(group, next, plan) {
            Ok(bootstrap_member) => {
                let message = format!(
                    "{} was selected to bootstrap {}",
                    bootstrap_member.member,
                    group.display_name()
                );
                record_bootstrap_member(group, next, bootstrap_member);
                working(Reason::Bootstrapping, message)
            }
            Err(reason) => reason,
        }
    };
    plan.activities.push(activity);
    Progress::Busy
}

/// Allows a component's members to start once the component whose cluster they join is
/// bootstrapped.
fn join_root_component(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    root: &GroupStatus,
) -> Activity {
    let (title, root_name) = (group.display_name(), &root.component);
    if root.bootstrapped {
        next.bootstrapped = true;
        admit(group, next, plan);
        working(
            Reason::Joining,
            format!("{title} is joining the cluster that component {root_name} bootstrapped"),
        )
    } else {
        working(
            Reason::WaitingForComponent,
            format!("{title} is waiting for component {root_name} to be bootstrapped"),
        )
    }
}

fn record_bootstrap_member(
    group: &Group<'_>,
    next: &mut GroupStatus,
    bootstrap_member: BootstrapMember,
) {
    if group.desired.manifest.elections == Elections::Agent
        && group.component.declared.leader != Leadership::None
    {
        next.leader = Some(bootstrap_member.member.clone());
        next.epoch = 1;
        next.lease_milliseconds = group
            .desired
            .members_elect()
            .then_some(group.desired.failover.lease_milliseconds());
    }
    next.bootstrap_member = Some(bootstrap_member);
}

/// Chooses the member that initializes the database, or returns the reason why none can be chosen
/// yet.
fn choose(
    group: &Group<'_>,
    next: &GroupStatus,
    plan: &mut Plan,
) -> Result<BootstrapMember, Activity> {
    let title = group.display_name();
    if let Some(waits_for) = pending_dependency(group) {
        return Err(working(
            Reason::WaitingForComponent,
            format!("{title} is waiting for component {waits_for} to be bootstrapped"),
        ));
    }
    // Check joining components too: any data on their volumes belongs to an earlier cluster.
    let others = group.peers.iter().flat_map(|peer| &peer.members);
    let all: Vec<_> = next.members.iter().chain(others).collect();
    let data = |member: &MemberRecord| group.status(&member.name).and_then(|status| status.data);
    let holds_data =
        |member: &&&MemberRecord| data(member).is_some_and(|data| data != DataState::Fresh);
    if let Some(member) = all.iter().find(holds_data) {
        return Err(stuck(
            Reason::UnexpectedData,
            format!(
                "cannot bootstrap {title}: the volume of {} already holds data, but the operator \
                 has no record of initializing this database. The data is unchanged; restore the \
                 original Secret {}, or move the data off the volume",
                member.name,
                names::cluster_secret(&group.desired.name)
            ),
        ));
    }
    // The contents of every pre-existing volume must be known before the bootstrap.
    let is_unknown = |member: &&&MemberRecord| {
        member.state == MemberState::New
            && data(member).is_none()
            && has_older_volume(group.snapshot, &group.desired.manifest, &member.name)
    };
    if let Some(member) = all.iter().find(is_unknown) {
        let name = &member.name;
        return Err(working(
            Reason::WaitingForMembers,
            format!("{title} is waiting for {name} to report the contents of its existing volume"),
        ));
    }
    first_fresh(group, next, plan).ok_or_else(creating)
}

/// Returns a member of `to_remove` whose volume may hold an earlier Database's data, and a message.
/// Such a member blocks the bootstrap, and removing it would bypass that check. `None` once the
/// group is bootstrapped.
pub(super) fn unexplained_data(
    group: &Group<'_>,
    to_remove: &[MemberRecord],
) -> Option<(String, String)> {
    let may_hold_data = |member: &&MemberRecord| {
        let status = group.status(&member.name);
        match status.and_then(|status| status.data) {
            Some(data) => data != DataState::Fresh,
            None => has_older_volume(group.snapshot, &group.desired.manifest, &member.name),
        }
    };
    let mut to_remove = to_remove.iter().filter(|_| !group.record.bootstrapped);
    let member = to_remove.find(may_hold_data)?;
    let why = "the member's volume may hold data of an earlier Database".to_owned();
    Some((member.name.clone(), why))
}

/// Returns the first new member whose volume is known to be empty, with its zone.
fn first_fresh(group: &Group<'_>, next: &GroupStatus, plan: &mut Plan) -> Option<BootstrapMember> {
    let new = next
        .members
        .iter()
        .filter(|member| member.state == MemberState::New);
    // With a serial start order, members start in the order of their ordinals.
    let candidates = match group.desired.manifest.membership.start {
        StartOrder::Serial => 1,
        StartOrder::Parallel => usize::MAX,
    };
    let (member, incarnation) = new.take(candidates).find_map(|member| {
        let status = group.status(&member.name)?;
        let incarnation = group.volume_identity(status)?;
        let has_origin = origin::volume_snapshot(&group.snapshot.database).is_none()
            || objects::is_from_snapshot(group, &member.name);
        (status.data == Some(DataState::Fresh) && has_origin).then_some((&member.name, incarnation))
    })?;
    let zone = zones::of(group, member, plan)?;
    Some(BootstrapMember {
        member: member.clone(),
        incarnation,
        zone: Some(zone).filter(|zone| !zone.is_empty()),
    })
}

fn run_bootstrap(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    bootstrap_member: &BootstrapMember,
) -> Activity {
    let (name, title) = (&bootstrap_member.member, group.display_name());
    let Some(status) = group.status(name) else {
        return working(
            Reason::WaitingForMembers,
            format!("waiting for {name} to bootstrap {title}"),
        );
    };
    let Some(incarnation) = group.volume_identity(status) else {
        return working(
            Reason::WaitingForMembers,
            format!("waiting for the volume of {name}"),
        );
    };
    if incarnation != bootstrap_member.incarnation {
        // Block even if the Secret does not name the bootstrap member. The Secret may come from a
        // stale cache or a backup, so it proves nothing about the contents of the lost volume.
        return stuck(
            Reason::BootstrapVolumeReplaced,
            format!(
                "the volume of {name} was replaced while it was bootstrapping {title}. Data may \
                 exist elsewhere, so the bootstrap is not repeated. If the data is not needed, \
                 delete the Database, its claims and Secret {}, then create the Database again",
                names::cluster_secret(&group.desired.name)
            ),
        );
    }
    let id = group.bootstrap_id();
    let report = status.operations.iter().find(|report| report.id == id);
    if let Some(report) = report.filter(|report| report.state == OperationState::Done) {
        next.bootstrapped = true;
        if let Some(member) = next.members.iter_mut().find(|member| member.name == *name) {
            member.state = MemberState::Joined;
            member.incarnation = Some(incarnation);
            member.zone.clone_from(&bootstrap_member.zone);
            member.engine_id = engine_id(report);
        }
        next.changes.extend(group.pending_join(name));
        admit(group, next, plan);
        plan.events.push(Event {
            reason: Reason::Bootstrapped,
            message: format!("{name} bootstrapped {title}"),
        });
        return working(Reason::Bootstrapped, format!("{name} bootstrapped {title}"));
    }
    if let Some(restore) = awaited_restore(group, status) {
        return restore;
    }
    let loading = progress::describe_loading(Some(status)).map(|it| format!(" ({it})"));
    let bootstrapping = working(
        Reason::Bootstrapping,
        format!(
            "{name} is bootstrapping {title}{}",
            loading.unwrap_or_default()
        ),
    );
    if !is_recorded_on_secret(group, bootstrap_member) {
        // The record on the Secret must be written first: like the data, it outlives the Database.
        return bootstrapping;
    }
    if group.desired.manifest.membership.founding == BootstrapMode::Together {
        admit_with_bootstrap_member(group, next, plan, bootstrap_member);
    }
    plan.operations.push(group.operation(
        name,
        &id,
        OperationAction::Verb(Verb::Found),
        CallReason::Create,
        name,
    ));
    match report.filter(|report| report.state == OperationState::Failed) {
        Some(report) => stuck(
            Reason::BootstrapFailed,
            format!("{name}: {}", failure_message(report)),
        ),
        None => bootstrapping,
    }
}

fn awaited_restore(group: &Group<'_>, bootstrap_member: &MemberStatus) -> Option<Activity> {
    let holds_data = group.record.component == group.desired.manifest.bound_component();
    let comes_first = holds_data && !group.desired.manifest.restores_running();
    origin::restore_activity(&group.snapshot.database, &bootstrap_member.member).filter(|_| {
        comes_first && (!bootstrap_member.restored || origin::has_failed(&group.snapshot.database))
    })
}

fn is_recorded_on_secret(group: &Group<'_>, bootstrap_member: &BootstrapMember) -> bool {
    bootstrap_record::read(group.snapshot).is_ok_and(|record| {
        let mut groups = record.iter().flat_map(|record| &record.groups);
        groups.any(|known| {
            known.component == group.record.component
                && known.bootstrap_member.as_ref() == Some(bootstrap_member)
        })
    })
}

fn pending_dependency(group: &Group<'_>) -> Option<String> {
    let status = group.snapshot.database.status.as_ref();
    let groups = || status.into_iter().flat_map(|status| &status.groups);
    let is_bootstrapped = |component: &str| {
        let mut own = groups()
            .filter(|group| group.component == component)
            .peekable();
        own.peek().is_some() && own.all(|group| group.bootstrapped)
    };
    let is_desired = |name: &str| {
        let mut components = group.desired.components.iter();
        components.any(|known| known.declared.name == name && known.members > 0)
    };
    let mut dependencies = group.component.declared.depends_on.iter();
    dependencies
        .find(|component| is_desired(component) && !is_bootstrapped(component))
        .cloned()
}
