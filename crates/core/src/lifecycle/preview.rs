//! What an edit will do, told before anything is done. It asks the functions of `change` that the operator follows, and
//! decides there whether the edit waits for an approval.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::{Disruption, ExposureType, GroupStatus, MemberRecord, TlsMode};
use backlot_standard::changes::{PointOfNoReturn, line};
use backlot_standard::manifest::Elections;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde::Serialize;

pub use crate::lifecycle::change::point_of_no_return;
use crate::lifecycle::change::{self, Misplacement, is_live};
use crate::lifecycle::groups::groups;
use crate::model::gates;
use crate::model::quantity::show_bytes;
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::Group;
use crate::planning::desired::{Growth, Wanted, WantedComponent};
use crate::planning::revision;

/// What is going to happen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    /// How the spec differs from the one that members follow, in words.
    pub changes: Vec<String>,
    /// What members go through, in order; also what earlier edits have left to do.
    pub steps: Vec<Step>,
    /// Whether all members stop now, or start.
    pub stops: Option<bool>,
    /// When it cannot be taken back any more, and why.
    pub point_of_no_return: Option<String>,
    /// What the steps will lose or interrupt, according to the image.
    pub warnings: Vec<String>,
    /// The hash that must be approved before it begins.
    pub approval: Option<String>,
    /// When the maintenance window opens, if a step has to wait for it.
    pub window_opens: Option<Timestamp>,
    /// What stays as it is although the spec says otherwise.
    pub kept: Vec<String>,
    /// Whether it waits for an approval under any policy.
    #[serde(skip)]
    pub(crate) is_grave: bool,
    /// Why its moves cannot be made.
    #[serde(skip)]
    pub(crate) impossible: Option<String>,
}

/// What happens to one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// What.
    pub action: Action,
    /// To whom.
    pub member: String,
    /// What for.
    pub why: Vec<String>,
    /// What writers notice.
    pub write_gap: WriteGap,
}

/// Kinds of steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// It hands over what it has, and leaves.
    Remove,
    /// It joins, and gets data from the others.
    Add,
    /// A successor joins, then it leaves.
    Move,
    /// That, or a restart if the wanted nodes can have its volumes.
    MoveOrRestart,
    /// It gets more while it runs; if its node has no room, it restarts.
    Resize,
    /// Its engine stops and starts, once for all that is new.
    Restart,
}

/// What writers notice of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum WriteGap {
    /// Nothing, but that connections to the member end.
    None,
    /// Writes wait until another member leads.
    Handover,
    /// Writes fail until the member is back: nobody can stand in.
    Restart,
}

/// What happens when `wanted` takes the place of `before`, which is absent for a new Database.
pub(crate) fn preview(snapshot: &Snapshot, before: Option<&Wanted>, wanted: &Wanted) -> Preview {
    let mut preview = Preview {
        changes: before
            .map(|before| changes(before, wanted))
            .unwrap_or_default(),
        kept: wanted.kept.iter().map(|it| it.message.clone()).collect(),
        ..Preview::default()
    };
    let accepted = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.accepted_spec.as_ref());
    preview.stops = accepted
        .filter(|it| it.stopped != wanted.stopped)
        .map(|_| wanted.stopped);
    let to = &wanted.manifest.version;
    let from = before
        .map(|it| &it.manifest.version)
        .filter(|from| line(from) != line(to));
    if let Some(range) = from.and_then(|from| wanted.manifest.upgrade.from(from)) {
        preview.point_of_no_return = point_of_no_return(range, to);
        // The last step has an approval of its own.
        preview.is_grave = matches!(
            range.point_of_no_return,
            PointOfNoReturn::FirstMember | PointOfNoReturn::LastMember
        );
    }
    let (groups, next) = groups(snapshot, wanted);
    let mut restarts = vec![];
    for (group, next) in groups.iter().zip(next) {
        let staying = membership(group, next, &mut preview);
        restarts.push((
            change::component_rank(group),
            disruptions(group, before, &staying),
        ));
    }
    restarts.sort_by_key(|(rank, _)| *rank);
    preview
        .steps
        .extend(restarts.into_iter().flat_map(|(_, steps)| steps));
    let waits = |step: &Step| {
        matches!(
            step.action,
            Action::Move | Action::MoveOrRestart | Action::Restart
        )
    };
    preview.window_opens = gates::closed_until(&wanted.policy, snapshot.now)
        .filter(|_| preview.steps.iter().any(waits));
    preview.warnings = triggered_risks(snapshot, &preview);
    preview
}

/// The messages of the risks in the status that this plan triggers.
fn triggered_risks(snapshot: &Snapshot, preview: &Preview) -> Vec<String> {
    let Some(status) = &snapshot.database.status else {
        return vec![];
    };
    let stops = preview.stops == Some(true);
    let triggered = status.warnings.iter().filter(|warning| {
        let mut own_steps = (preview.steps.iter()).filter(|step| step.member == warning.member);
        match warning.applies_to {
            None => false,
            Some(Disruption::Restart) => {
                stops
                    || own_steps
                        .any(|it| matches!(it.action, Action::Restart | Action::MoveOrRestart))
            }
            // After a stop, any member can be elected.
            Some(Disruption::LeaderChange) => {
                (stops && status.members > 1)
                    || own_steps.any(|it| it.write_gap == WriteGap::Handover)
            }
        }
    });
    let messages: BTreeSet<_> = triggered.map(|it| it.message.clone()).collect();
    messages.into_iter().collect()
}

/// Adds who goes, comes and moves; answers the others.
fn membership(
    group: &Group<'_>,
    mut next: GroupStatus,
    preview: &mut Preview,
) -> Vec<MemberRecord> {
    let wants = group.component.members as usize;
    let mut members = change::in_leaving_order(group, &next);
    for member in members.drain(..members.len().saturating_sub(wants)) {
        preview
            .steps
            .push(step(group, Action::Remove, &member, vec![]));
    }
    let known = next.members.len();
    change::grow(group, &mut next, wants - members.len());
    let new = next.members[known..].iter();
    preview
        .steps
        .extend(new.map(|member| step(group, Action::Add, member, vec![])));

    let mut all: Vec<_> = members.iter().collect();
    change::in_turn(group, &mut all, &BTreeMap::new());
    let mut staying = vec![];
    for member in all {
        let Some(why) =
            change::misplacement(group, member).filter(|_| member.incarnation.is_some())
        else {
            staying.push(member.clone());
            continue;
        };
        preview.is_grave |= matches!(why, Misplacement::Size(_)) && group.component.shrinks_volumes;
        let action = if matches!(why, Misplacement::Unsure(_)) {
            let stuck = change::why_not_all_move(group).map(|why| {
                format!(
                    "{} cannot move, and would hold the edit up: {why}",
                    member.name
                )
            });
            preview.kept.extend(stuck);
            Action::MoveOrRestart
        } else {
            preview.impossible = preview
                .impossible
                .take()
                .or_else(|| change::why_not_all_move(group));
            Action::Move
        };
        let why = [vec![why.to_string()], change::differences_of(group, member)].concat();
        preview.steps.push(step(group, action, member, why));
    }
    staying
}

/// Who of `members` is resized or restarts.
fn disruptions(group: &Group<'_>, before: Option<&Wanted>, members: &[MemberRecord]) -> Vec<Step> {
    let (wanted, config) = (group.wanted, &group.component.config);
    let followed = before.and_then(|it| component(it, &group.record.component));
    let pending = |member: &MemberRecord| -> BTreeMap<&String, Option<&String>> {
        let running = group
            .status(&member.name)
            .filter(|_| group.is_running(&member.name));
        let applied = running
            .map(|it| &it.config.applied)
            .or(followed.map(|it| &it.config))
            .unwrap_or(config);
        change::restarts_for(group, applied)
    };
    let durability = before.is_some_and(|it| it.durability != wanted.durability)
        && !wanted.has(Verb::Reconfigure)
        && !wanted.members_elect();
    let listeners = before
        .map(|it| restarts_for_listeners(group, it))
        .unwrap_or_default();
    let mut all: Vec<_> = members.iter().collect();
    change::in_turn(group, &mut all, &members.iter().flat_map(pending).collect());
    let mut steps = vec![];
    for member in all {
        let mut keys: Vec<_> = pending(member).into_keys().cloned().collect();
        keys.extend(durability.then(|| "durability".to_owned()));
        keys.extend(listeners.clone());
        let is_resize = keys.is_empty() && change::is_resizable(group, member);
        let why = [change::differences_of(group, member), keys].concat();
        if !why.is_empty() {
            steps.push(step(
                group,
                if is_resize {
                    Action::Resize
                } else {
                    Action::Restart
                },
                member,
                why,
            ));
        }
    }
    steps.sort_by_key(|step| step.action);
    steps
}

/// What of TLS and exposure the engine takes only at a start.
fn restarts_for_listeners(group: &Group<'_>, before: &Wanted) -> Vec<String> {
    let (wanted, manifest) = (group.wanted, &group.wanted.manifest);
    let from = before.tls.as_ref().map(|it| it.stage).unwrap_or_default();
    let restarts = manifest.tls.as_ref().zip(wanted.tls.as_ref());
    let tls = match restarts.map_or(0, |(offer, to)| {
        offer.restarts_between(from, crate::security::tls::goal(to.mode))
    }) {
        0 => None,
        1 => Some("tls".to_owned()),
        times => Some(format!("tls ({times} times)")),
    };
    // These two have the engine's own port.
    let port = |it: &Wanted| match it.exposure.as_ref()?.kind {
        ExposureType::PodAddress => Some(ExposureType::LoadBalancer),
        kind => Some(kind),
    };
    let advertises = manifest.advertised_port().is_some()
        && group.record.component == manifest.bound_component();
    let moves = advertises && wanted.exposure.is_some() && port(before) != port(wanted);
    tls.into_iter()
        .chain(moves.then(|| "exposure".to_owned()))
        .collect()
}

fn step(group: &Group<'_>, action: Action, member: &MemberRecord, why: Vec<String>) -> Step {
    let (manifest, members) = (&group.wanted.manifest, group.component.members);
    let leads = group.is_leader(&member.name);
    let has_elections = group.record.leader.is_none() || group.record.lease_milliseconds.is_some();
    let votes = group.wanted.root(&group.record.component) == group.record.component;
    let is_needed = members == 1
        || (members == 2 && votes && manifest.membership.quorum)
        || (leads && !has_elections && manifest.elections == Elections::Agent);
    let write_gap = match action {
        Action::Add | Action::Resize => WriteGap::None,
        Action::Restart | Action::MoveOrRestart if is_needed => WriteGap::Restart,
        _ if leads => WriteGap::Handover,
        _ => WriteGap::None,
    };
    Step {
        action,
        member: member.name.clone(),
        why,
        write_gap,
    }
}

fn component<'a>(wanted: &'a Wanted, name: &str) -> Option<&'a WantedComponent> {
    wanted.components.iter().find(|it| it.declared.name == name)
}

/// Every difference that members notice, in words.
fn changes(before: &Wanted, wanted: &Wanted) -> Vec<String> {
    let mut all = vec![];
    let mut note = |text: String| {
        if !all.contains(&text) {
            all.push(text);
        }
    };
    let differ = |what: &str, from: String, to: String| {
        (from != to).then(|| format!("{what} {from} → {to}"))
    };
    let text = |value: Option<&String>| {
        value
            .map_or("default", |it| if it.is_empty() { "\"\"" } else { it })
            .to_owned()
    };
    let several = wanted.components.iter().filter(|it| it.members > 0).count() > 1;
    for to in &wanted.components {
        let Some(from) =
            component(before, &to.declared.name).filter(|from| from.members + to.members > 0)
        else {
            continue;
        };
        let members = if several {
            format!("members of {}", to.declared.name)
        } else {
            "members".to_owned()
        };
        let mut found =
            revision::differences(&revision::of(before, from), &revision::of(wanted, to));
        found.extend(differ(
            &members,
            from.members.to_string(),
            to.members.to_string(),
        ));
        found.extend(differ(
            "volumes",
            show_bytes(from.storage_bytes),
            show_bytes(to.storage_bytes),
        ));
        for key in from
            .config
            .keys()
            .chain(to.config.keys())
            .collect::<BTreeSet<_>>()
        {
            let change = differ(key, text(from.config.get(key)), text(to.config.get(key)));
            found.extend(change.map(|it| {
                if is_live(wanted, key) {
                    it + " (live)"
                } else {
                    it
                }
            }));
        }
        found.into_iter().for_each(&mut note);
    }
    let class = |it: &Wanted| text(it.storage_class.as_ref());
    let others = [
        differ("StorageClass", class(before), class(wanted)),
        differ("durability", level(before), level(wanted)),
        differ("TLS", tls(before), tls(wanted)),
        differ("rotation", rotation(before), rotation(wanted)),
        differ("exposure", exposure(before), exposure(wanted)),
        differ("growth", growth(before), growth(wanted)),
    ];
    others.into_iter().flatten().for_each(note);
    all
}

fn level(wanted: &Wanted) -> String {
    let level = wanted.durability.map(|level| format!("{level:?}"));
    level.unwrap_or_default()
}

fn rotation(wanted: &Wanted) -> String {
    let request = wanted.rotation.request_id.as_deref();
    request.unwrap_or("none").to_owned()
}

fn tls(wanted: &Wanted) -> String {
    let Some(tls) = &wanted.tls else {
        return format!("{:?}", TlsMode::Disabled);
    };
    let request = tls
        .rotation
        .request_id
        .iter()
        .flat_map(|it| [", authority ", it]);
    format!("{:?}{}", tls.mode, request.collect::<String>())
}

fn exposure(wanted: &Wanted) -> String {
    wanted.exposure.as_ref().map_or("none".to_owned(), |it| {
        let members = if it.per_member { " per member" } else { "" };
        let ranges: String = it
            .source_ranges
            .iter()
            .flat_map(|range| [", ", range])
            .collect();
        format!("{:?}{members}{ranges}", it.kind)
    })
}

fn growth(wanted: &Wanted) -> String {
    let show = |it: Growth| {
        format!(
            "{} at {} % up to {}",
            show_bytes(it.step),
            it.threshold,
            show_bytes(it.max)
        )
    };
    wanted.growth.map_or("none".to_owned(), show)
}
