//! Rows of tables, the same for kubectl, the command line and the page.

use std::collections::BTreeMap;

use backlot_api::DatabaseRollout;
use backlot_api::database_quota::Footprint;
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage};
use backlot_api::rollout::{Phase, Target};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::model::quantity::about;

/// Heads of [`database`].
pub const DATABASE: [&str; 9] = [
    "Class", "Version", "Members", "Zones", "Health", "Backup", "Verified", "Since", "Status",
];
/// Heads of [`site`].
pub const SITE: [&str; 5] = ["Source", "State", "Since", "Databases", "Message"];
/// Heads of [`usage`].
pub const USAGE: [&str; 3] = ["Member-hours", "Memory-GiB-hours", "Storage-GiB-hours"];
/// Heads of [`footprints`].
pub const FOOTPRINT: [&str; 6] = [
    "Namespace",
    "Site",
    "Databases",
    "Members",
    "Memory",
    "Storage",
];
/// Heads of [`targets`].
pub const TARGET: [&str; 3] = ["Phase", "Wave", "Why"];

/// What follows the name of a Database.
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

/// What follows the name of a site.
pub fn site(site: &FleetSite, now: Timestamp) -> [String; 5] {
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
        status
            .databases
            .map_or("unknown".to_owned(), |it| it.to_string()),
        status.message.unwrap_or_default(),
    ]
}

/// What whoever lists Databases must be told of a site.
pub fn warning(site: &FleetSite) -> Option<String> {
    let name = site.name_any();
    let status = site.status.as_ref().filter(|it| !it.connected)?;
    let since = status.last_transition_time.as_ref()?.0;
    Some(match status.databases {
        Some(_) => {
            format!("site {name} is away since {since:.0}: its databases are shown as they were")
        }
        None => format!(
            "site {name} is away, at least since {since:.0}: its databases are not known, and missing here"
        ),
    })
}

/// The amounts of a month.
pub fn usage(usage: &FleetUsage) -> [String; 3] {
    let used = usage.status.unwrap_or_default();
    [
        used.member_hours,
        used.memory_gib_hours,
        used.storage_gib_hours,
    ]
    .map(|it| format!("{it:.1}"))
}

/// What each namespace reserves at each site now.
pub fn footprints<'a>(databases: impl IntoIterator<Item = &'a FleetDatabase>) -> Vec<[String; 6]> {
    let mut teams = BTreeMap::<_, Vec<_>>::new();
    for database in databases {
        let address = database.address();
        teams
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
            about(sum.memory_bytes),
            about(sum.storage_bytes),
        ]
    };
    teams.into_iter().map(row).collect()
}

/// The Databases of a DatabaseRollout, each with what follows its address; first those that a person should look at.
pub fn targets(rollout: &DatabaseRollout) -> Vec<(&Target, [String; 3])> {
    let is_skipped = |target: &Target| rollout.spec.skips(&target.address);
    let mut all: Vec<_> = rollout.status.iter().flat_map(|it| &it.targets).collect();
    all.sort_by_cached_key(|it| (is_skipped(it), it.phase, it.message.is_none(), it.wave));
    let row = |target: &Target| {
        let phase = format!("{:?}", target.phase);
        if is_skipped(target) {
            let keeps_change = target.before.is_some() && target.phase == Phase::Pending;
            let why = if keeps_change {
                "it keeps the change until it is taken out of spec.skip".to_owned()
            } else {
                format!("by spec.skip; it was {phase}")
            };
            return ["Skipped".to_owned(), or_dash(target.wave), why];
        }
        [
            phase,
            or_dash(target.wave),
            target.message.clone().unwrap_or_default(),
        ]
    };
    all.into_iter().map(|it| (it, row(it))).collect()
}

/// How long ago something was, as kubectl tells it: `40s`, `5h`; a dash for never.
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

/// A cell that may have nothing to say.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |it| it.to_string())
}
