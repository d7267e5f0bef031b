//! Table rows shared by kubectl, the CLI and the console.

use std::collections::BTreeMap;

use backlot_api::DatabaseRollout;
use backlot_api::database_quota::Footprint;
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage, OperatorState};
use backlot_api::rollout::{Phase, Target};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::model::quantity::format_approximate;

/// Column headers for [`database`].
pub const DATABASE: [&str; 9] = [
    "Class", "Version", "Members", "Zones", "Health", "Backup", "Verified", "Since", "Status",
];
/// Column headers for [`site`].
pub const SITE: [&str; 6] = [
    "Source",
    "State",
    "Since",
    "Operator",
    "Databases",
    "Message",
];
/// Column headers for [`usage`].
pub const USAGE: [&str; 3] = ["Member-hours", "Memory-GiB-hours", "Storage-GiB-hours"];
/// Column headers for [`footprints`].
pub const FOOTPRINT: [&str; 6] = [
    "Namespace",
    "Site",
    "Databases",
    "Members",
    "Memory",
    "Storage",
];
/// Column headers for [`targets`].
pub const TARGET: [&str; 3] = ["Phase", "Wave", "Message"];

/// Returns the cells of a Database's row, excluding its name.
pub fn database(database: &FleetDatabase, now: Timestamp) -> [String; 9] {
    let state = database.state();
    [
        database.spec.class_name.clone(),
        or_dash(state.version.as_ref()),
        member_ratio(state.ready_members, state.desired_members),
        state.zones.len().to_string(),
        state.health.to_string(),
        age(state.last_backup_time.as_ref(), now),
        age(state.last_verification_time.as_ref(), now),
        age(state.last_update_time.as_ref(), now),
        state.summary.clone(),
    ]
}

/// Returns the cells of a site's row, excluding its name.
pub fn site(site: &FleetSite, now: Timestamp) -> [String; 6] {
    let status = site.status.clone().unwrap_or_default();
    [
        format!("{:?}", site.spec.source),
        if status.connected {
            "Connected"
        } else {
            "Unreachable"
        }
        .to_owned(),
        age(status.last_transition_time.as_ref(), now),
        format!("{:?}", status.operator),
        status
            .databases
            .map_or("unknown".to_owned(), |it| it.to_string()),
        status.message.unwrap_or_default(),
    ]
}

/// Returns the warning to show with a list of Databases if the site is unreachable or its operator
/// is down.
pub fn warning(site: &FleetSite) -> Option<String> {
    let name = site.name_any();
    let status = site.status.as_ref()?;
    if status.connected {
        return (status.operator == OperatorState::Down).then(|| {
            format!(
                "the operator of site {name} is down: its databases are not repaired or backed up, \
                 and their status is outdated"
            )
        });
    }
    let since = status.last_transition_time.as_ref()?.0;
    Some(match status.databases {
        Some(_) => {
            format!(
                "site {name} is unreachable (since {since:.0}): showing the last known state of its databases"
            )
        }
        None => format!(
            "site {name} is unreachable (since at least {since:.0}): its databases are unknown and not listed"
        ),
    })
}

/// Returns the cells for one month of usage.
pub fn usage(usage: &FleetUsage) -> [String; 3] {
    let used = usage.status.unwrap_or_default();
    [
        used.member_hours,
        used.memory_gib_hours,
        used.storage_gib_hours,
    ]
    .map(|it| format!("{it:.1}"))
}

/// Returns one row per namespace and site with the resources that are currently reserved.
pub fn footprints<'a>(databases: impl IntoIterator<Item = &'a FleetDatabase>) -> Vec<[String; 6]> {
    let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
    for database in databases {
        let address = database.address();
        by_namespace
            .entry((address.namespace, address.site))
            .or_default()
            .push(database.state().footprint);
    }
    let row = |((namespace, site), each): (_, Vec<Footprint>)| {
        let (count, sum): (_, Footprint) = (each.len().to_string(), each.into_iter().sum());
        [
            namespace,
            site,
            count,
            sum.members.to_string(),
            format_approximate(sum.memory_bytes),
            format_approximate(sum.storage_bytes),
        ]
    };
    by_namespace.into_iter().map(row).collect()
}

/// Returns each Database of a DatabaseRollout with its table cells, excluding the address column.
/// Databases that need attention come first.
pub fn targets(rollout: &DatabaseRollout) -> Vec<(&Target, [String; 3])> {
    let is_skipped = |target: &Target| rollout.spec.skips(&target.address);
    let mut all: Vec<_> = rollout.status.iter().flat_map(|it| &it.targets).collect();
    all.sort_by_cached_key(|it| (is_skipped(it), it.phase, it.message.is_none(), it.wave));
    let row = |target: &Target| {
        let phase = format!("{:?}", target.phase);
        if is_skipped(target) {
            let keeps_change = target.before.is_some() && target.phase == Phase::Pending;
            let message = if keeps_change {
                "the database is listed in spec.skip, so it keeps the rollout's change. To roll \
                 it back, remove it from spec.skip"
                    .to_owned()
            } else {
                format!(
                    "the database is skipped because it is listed in spec.skip; the last \
                     phase was {phase}"
                )
            };
            return ["Skipped".to_owned(), or_dash(target.wave), message];
        }
        [
            phase,
            or_dash(target.wave),
            target.message.clone().unwrap_or_default(),
        ]
    };
    all.into_iter().map(|it| (it, row(it))).collect()
}

/// Formats an age in the style of kubectl (`40s`, `5h`), or as a dash if `then` is `None`.
pub fn age(then: Option<&Time>, now: Timestamp) -> String {
    or_dash(
        then.map(|then| match now.duration_since(then.0).as_secs().max(0) {
            seconds @ ..120 => format!("{seconds}s"),
            seconds @ 120..7200 => format!("{}m", seconds / 60),
            seconds @ 7200..172_800 => format!("{}h", seconds / 3600),
            seconds => format!("{}d", seconds / 86_400),
        }),
    )
}

/// Formats ready and desired members as `2/3`, or as a dash if they are unknown.
pub fn member_ratio(ready: Option<u32>, desired: Option<u32>) -> String {
    or_dash(
        ready
            .zip(desired)
            .map(|(ready, desired)| format!("{ready}/{desired}")),
    )
}

/// Formats an optional value, using a dash for `None`.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |it| it.to_string())
}
