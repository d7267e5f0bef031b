//! Who has to take up what, and in which order. The operator and the preview of an edit both ask here.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{MemberRecord, Revision};
use backlot_standard::config::{Apply, RoleOrder};
use backlot_standard::manifest::RollOrder;
use backlot_standard::verb::Verb;

use crate::model::reason::{Activity, working};
use crate::model::{gates, pods};
use crate::planning::cluster::Group;
use crate::planning::desired::Wanted;
use crate::planning::revision::{differences, is_resize};

/// The number of the revision that a member runs: by what its pod says, where others may count on it.
fn runs(group: &Group<'_>, member: &MemberRecord) -> u32 {
    let pod = group.snapshot.objects.pod(&member.name);
    pod.filter(|_| group.may_be_needed(member))
        .map_or(member.revision, pods::revision)
}

fn own_and_wanted<'a>(group: &'a Group<'_>, number: u32) -> Option<(&'a Revision, &'a Revision)> {
    let own = group.revisions.iter().find(|it| it.number == number);
    own.zip(group.wanted_revision())
}

/// How the wanted revision differs from what a member runs, in words; empty when its pod is as good.
pub(crate) fn differences_of(group: &Group<'_>, member: &MemberRecord) -> Vec<String> {
    let known = own_and_wanted(group, runs(group, member));
    known.map_or_else(
        || vec!["its new pod".to_owned()],
        |(own, wanted)| differences(own, wanted),
    )
}

/// How it differs from the one on the member's record, for a message.
pub(super) fn describe(group: &Group<'_>, member: &MemberRecord) -> String {
    let known = own_and_wanted(group, member.revision);
    let changes = known.map(|(own, wanted)| differences(own, wanted).join(", "));
    changes
        .filter(|it| !it.is_empty())
        .unwrap_or("its new pod".to_owned())
}

/// Whether the engine takes a setting while it runs. One that its image does not know is not told to it.
pub(crate) fn is_live(wanted: &Wanted, key: &str) -> bool {
    let setting = wanted.manifest.config.get(key);
    setting.is_none_or(|it| it.apply == Apply::Live && wanted.has(Verb::Reconfigure))
}

/// Settings for which an engine that has `applied` will restart, each with its value in force; before its agent says so.
pub(crate) fn restarts_for<'a>(
    group: &'a Group<'_>,
    applied: &'a BTreeMap<String, String>,
) -> BTreeMap<&'a String, Option<&'a String>> {
    let config = &group.component.config;
    let keys = applied.keys().chain(config.keys());
    let changed =
        keys.filter(|key| applied.get(*key) != config.get(*key) && !is_live(group.wanted, key));
    changed.map(|key| (key, applied.get(key))).collect()
}

/// Whether a member can take up the wanted revision while it runs.
pub(crate) fn is_resizable(group: &Group<'_>, member: &MemberRecord) -> bool {
    let known = own_and_wanted(group, runs(group, member));
    known.is_some_and(|(own, wanted)| is_resize(own, wanted, &group.wanted.manifest.resize))
}

/// Why a member is left alone until the maintenance window opens. A restart that a person orders does not wait for it.
pub(super) fn window_is_closed(group: &Group<'_>, member: &MemberRecord) -> Option<Activity> {
    let opens = gates::closed_until(&group.wanted.policy, group.snapshot.now)?;
    let known = own_and_wanted(group, runs(group, member))
        .or_else(|| own_and_wanted(group, member.revision));
    let is_ordered =
        known.is_some_and(|(own, wanted)| own.restart_request_time != wanted.restart_request_time);
    let message = format!(
        "{} waits for the maintenance window, which opens at {opens}",
        member.name
    );
    (!is_ordered).then(|| working(Reason::WaitingForMaintenanceWindow, message))
}

/// The place of a group among those that restart.
pub(crate) fn component_rank(group: &Group<'_>) -> usize {
    let order = &group.wanted.manifest.upgrade.order;
    order
        .iter()
        .position(|name| *name == group.record.component)
        .unwrap_or(order.len())
}

/// Sorts members, the next one first. `pending` has the settings that wait for a restart, each with its value in force.
pub(crate) fn in_turn(
    group: &Group<'_>,
    members: &mut [&MemberRecord],
    pending: &BTreeMap<&String, Option<&String>>,
) {
    let first = pending
        .iter()
        .find_map(|(key, before)| first_role(group, key, *before));
    members.sort_by_key(|member| {
        let leads = group.is_leader(&member.name);
        let rank = match (first, group.wanted.manifest.roll.order) {
            (Some(RoleOrder::Leader), _) | (None, RollOrder::LeaderFirst) => !leads,
            (Some(RoleOrder::Followers), _) | (None, RollOrder::LeaderLast) => leads,
            (None, RollOrder::Any) => false,
        };
        (rank, member.ordinal)
    });
}

/// The role that must restart first, when a setting demands one: some engines refuse a follower with less than its
/// leader has. The order of a raised value is the setting's own, that of a lowered one the reverse.
fn first_role(group: &Group<'_>, key: &str, before: Option<&String>) -> Option<RoleOrder> {
    let setting = group.wanted.manifest.config.get(key)?;
    let raised = setting.raise_first_on?;
    let after = group.component.config.get(key).map(String::as_str);
    let is_lowered = setting
        .lowers(before.map(String::as_str), after)
        .unwrap_or(false);
    Some(match (raised, is_lowered) {
        (RoleOrder::Followers, false) | (RoleOrder::Leader, true) => RoleOrder::Followers,
        (RoleOrder::Followers, true) | (RoleOrder::Leader, false) => RoleOrder::Leader,
    })
}
