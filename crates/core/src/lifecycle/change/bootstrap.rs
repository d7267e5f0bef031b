//! Founding: once per group, by the member that status names before anybody is told to.
//!
//! An empty volume alone founds nothing; data that no record explains stops everything.

use backlot_api::Reason;
use backlot_api::database::{BootstrapMember, GroupStatus, MemberRecord};
use backlot_standard::manifest::{Elections, Founding, Leadership, StartOrder};
use backlot_standard::operation::{Act, OperationState};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::DataState;
use backlot_standard::status::MemberStatus;
use backlot_standard::verb::Verb;

use super::joining::{admit, admit_beside, engine_id};
use super::{Progress, why_not_done, zones};

use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::objects;
use crate::model::names;
use crate::model::reason::{Activity, creating, stuck, working};
use crate::planning::cluster::Group;
use crate::planning::plan::{Event, Plan};
use crate::records::{bootstrap_record, origin};

/// Chooses the founder, then has it found the group. Busy until the group is founded.
pub(super) fn found(group: &Group<'_>, next: &mut GroupStatus, plan: &mut Plan) -> Progress {
    if group.record.bootstrapped {
        return Progress::Settled;
    }
    let activity = if let Some(root) = group.founding_group() {
        follow(group, next, plan, root)
    } else if let Some(founder) = &group.record.bootstrap_member {
        operate(group, next, plan, founder)
    } else {
        match choose(group, next, plan) {
            Ok(founder) => {
                let said = format!("{} is to found {}", founder.member, group.in_words());
                name_founder(group, next, founder);
                working(Reason::Bootstrapping, said)
            }
            Err(reason) => reason,
        }
    };
    plan.activities.push(activity);
    Progress::Busy
}

/// Members of a component that joins another's cluster may come as soon as that one is founded.
fn follow(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    root: &GroupStatus,
) -> Activity {
    let (title, root_name) = (group.in_words(), &root.component);
    if root.bootstrapped {
        next.bootstrapped = true;
        admit(group, next, plan);
        working(
            Reason::Joining,
            format!("{title} joins what {root_name} founded"),
        )
    } else {
        working(
            Reason::WaitingForComponent,
            format!("{title} waits until {root_name} is founded"),
        )
    }
}

fn name_founder(group: &Group<'_>, next: &mut GroupStatus, founder: BootstrapMember) {
    if group.wanted.manifest.elections == Elections::Agent
        && group.component.declared.leader != Leadership::None
    {
        next.leader = Some(founder.member.clone());
        next.epoch = 1;
        next.lease_milliseconds = group
            .wanted
            .members_elect()
            .then_some(group.wanted.failover.lease_milliseconds());
    }
    next.bootstrap_member = Some(founder);
}

/// The member that is to found, or why nobody is named yet.
fn choose(
    group: &Group<'_>,
    next: &GroupStatus,
    plan: &mut Plan,
) -> Result<BootstrapMember, Activity> {
    let title = group.in_words();
    if let Some(waits_for) = unfounded_dependency(group) {
        return Err(working(
            Reason::WaitingForComponent,
            format!("{title} waits until {waits_for} is founded"),
        ));
    }
    // Also data of a component that would join: it belongs to a cluster that was.
    let others = group.peers.iter().flat_map(|peer| &peer.members);
    let all: Vec<_> = next.members.iter().chain(others).collect();
    let data = |member: &MemberRecord| group.status(&member.name).and_then(|status| status.data);
    let holds_data =
        |member: &&&MemberRecord| data(member).is_some_and(|data| data != DataState::Fresh);
    if let Some(member) = all.iter().find(holds_data) {
        return Err(stuck(
            Reason::UnexpectedData,
            format!(
                "{title} is not founded: the volume of {} holds data already, but no record says \
                 that the group was founded. Nothing was touched; move the data away or restore \
                 the Secret of its cluster",
                member.name
            ),
        ));
    }
    // What an older volume holds must be known before anything is founded beside it.
    let is_unknown = |member: &&&MemberRecord| {
        member.state == MemberState::New
            && data(member).is_none()
            && has_older_volume(group.snapshot, &group.wanted.manifest, &member.name)
    };
    if let Some(member) = all.iter().find(is_unknown) {
        let name = &member.name;
        return Err(working(
            Reason::WaitingForMembers,
            format!("{title} waits to see what the earlier volume of {name} holds"),
        ));
    }
    first_fresh(group, next, plan).ok_or_else(creating)
}

/// Before a group is founded nobody goes who may hold data of an earlier cluster: founding waits for
/// what is known of it, and would forget it with the member.
pub(super) fn unexplained_data(
    group: &Group<'_>,
    victims: &[MemberRecord],
) -> Option<(String, String)> {
    let may_hold_data = |member: &&MemberRecord| {
        let status = group.status(&member.name);
        match status.and_then(|status| status.data) {
            Some(data) => data != DataState::Fresh,
            None => has_older_volume(group.snapshot, &group.wanted.manifest, &member.name),
        }
    };
    let mut victims = victims.iter().filter(|_| !group.record.bootstrapped);
    let member = victims.find(may_hold_data)?;
    let why = "its volume may hold data that no record explains".to_owned();
    Some((member.name.clone(), why))
}

/// The first new member whose volume is known to be empty, and where it is.
fn first_fresh(group: &Group<'_>, next: &GroupStatus, plan: &mut Plan) -> Option<BootstrapMember> {
    let new = next
        .members
        .iter()
        .filter(|member| member.state == MemberState::New);
    // Where members come one after the other, they come in the order of their ordinals.
    let candidates = match group.wanted.manifest.membership.start {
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

fn operate(
    group: &Group<'_>,
    next: &mut GroupStatus,
    plan: &mut Plan,
    founder: &BootstrapMember,
) -> Activity {
    let (name, title) = (&founder.member, group.in_words());
    let Some(status) = group.status(name) else {
        return working(
            Reason::WaitingForMembers,
            format!("waits for {name} to found {title}"),
        );
    };
    let Some(incarnation) = group.volume_identity(status) else {
        return working(
            Reason::WaitingForMembers,
            format!("waits for the volume of {name}"),
        );
    };
    if incarnation != founder.incarnation {
        // Also while the Secret does not name the founder: that may be a cache that is behind, or a
        // Secret that was put back, and proves nothing about what the lost volume held.
        return stuck(
            Reason::BootstrapVolumeReplaced,
            format!(
                "the volume of {name} was replaced while it founded {title}: whether data exists \
                 elsewhere is unknown, so nothing is founded again. If nobody needs it, delete the \
                 Database, its claims and Secret {}, and create it anew",
                names::cluster_secret(&group.wanted.name)
            ),
        );
    }
    let id = group.founding_id();
    let report = status.operations.iter().find(|report| report.id == id);
    if let Some(report) = report.filter(|report| report.state == OperationState::Done) {
        next.bootstrapped = true;
        if let Some(member) = next.members.iter_mut().find(|member| member.name == *name) {
            member.state = MemberState::Joined;
            member.incarnation = Some(incarnation);
            member.zone.clone_from(&founder.zone);
            member.engine_id = engine_id(report);
        }
        next.changes.extend(group.arrival(name));
        admit(group, next, plan);
        plan.events.push(Event {
            reason: Reason::Bootstrapped,
            message: format!("{name} founded {title}"),
        });
        return working(Reason::Bootstrapped, format!("{name} founded {title}"));
    }
    if let Some(restore) = awaited_restore(group, status) {
        return restore;
    }
    let founding = working(Reason::Bootstrapping, format!("{name} founds {title}"));
    if !is_recorded_on_secret(group, founder) {
        // That record comes first: it outlives the Database together with what is founded now.
        return founding;
    }
    if group.wanted.manifest.membership.founding == Founding::Together {
        admit_beside(group, next, plan, founder);
    }
    plan.operations.push(group.operation(
        name,
        &id,
        Act::Verb(Verb::Found),
        CallReason::Create,
        name,
    ));
    match report.filter(|report| report.state == OperationState::Failed) {
        Some(report) => stuck(
            Reason::BootstrapFailed,
            format!("{name}: {}", why_not_done(report)),
        ),
        None => founding,
    }
}

fn awaited_restore(group: &Group<'_>, founder: &MemberStatus) -> Option<Activity> {
    let holds_data = group.record.component == group.wanted.manifest.bound_component();
    let comes_first = holds_data && !group.wanted.manifest.restores_running();
    origin::awaited(&group.snapshot.database, &founder.member).filter(|_| {
        comes_first && (!founder.restored || origin::has_failed(&group.snapshot.database))
    })
}

fn is_recorded_on_secret(group: &Group<'_>, founder: &BootstrapMember) -> bool {
    bootstrap_record::read(group.snapshot).is_ok_and(|record| {
        let mut groups = record.iter().flat_map(|record| &record.groups);
        groups.any(|known| {
            known.component == group.record.component && known.founder.as_ref() == Some(founder)
        })
    })
}

fn unfounded_dependency(group: &Group<'_>) -> Option<String> {
    let status = group.snapshot.database.status.as_ref();
    let groups = || status.into_iter().flat_map(|status| &status.groups);
    let is_founded = |component: &str| {
        let mut own = groups()
            .filter(|group| group.component == component)
            .peekable();
        own.peek().is_some() && own.all(|group| group.bootstrapped)
    };
    let is_wanted = |name: &str| {
        let mut components = group.wanted.components.iter();
        components.any(|known| known.declared.name == name && known.members > 0)
    };
    let mut dependencies = group.component.declared.depends_on.iter();
    dependencies
        .find(|component| is_wanted(component) && !is_founded(component))
        .cloned()
}
