//! Predicts the effects of a spec edit (ADR 20). The preview uses the same functions of `change` as
//! the reconcile, and validation uses it to decide whether the edit needs approval.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::{
    Disruption, ExposureType, GroupStatus, MemberRecord, TlsMode, Warning,
};
use backlot_standard::changes::{PointOfNoReturn, release_line};
use backlot_standard::manifest::Elections;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde::Serialize;

pub use crate::lifecycle::change::point_of_no_return;
use crate::lifecycle::change::{self, Misplacement, is_live};
use crate::lifecycle::groups::groups;
use crate::model::gates;
use crate::model::quantity::format_bytes;
use crate::model::snapshot::Snapshot;
use crate::planning::cluster::Group;
use crate::planning::desired::{Desired, DesiredComponent, Growth};
use crate::planning::revision;
use crate::records::{backup_settings, origin};

/// The predicted effects of a spec edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    /// Human-readable differences from the last accepted spec.
    pub changes: Vec<String>,
    /// The steps in execution order, including steps that remain from earlier edits.
    pub steps: Vec<Step>,
    /// `Some(true)` if the edit stops the Database, `Some(false)` if it starts the Database.
    pub stops: Option<bool>,
    /// When and why the change becomes irreversible.
    pub point_of_no_return: Option<String>,
    /// The image's warnings about data that the planned change will lose or service that it will
    /// interrupt.
    pub warnings: Vec<String>,
    /// The hash that the user must approve before the spec edit is applied, if approval is
    /// required.
    pub approval: Option<String>,
    /// When the maintenance window opens, if a step has to wait for it.
    pub window_opens: Option<Timestamp>,
    /// Messages about parts of the spec that will not be applied.
    pub kept: Vec<String>,
    /// Whether the edit needs approval regardless of the approval policy.
    #[serde(skip)]
    pub(crate) always_needs_approval: bool,
    /// The field that requires a move to new volumes, why members cannot be moved, and the remedy.
    #[serde(skip)]
    pub(crate) impossible: Option<String>,
}

/// One predicted action on one member, in the preview of a spec edit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// What happens to a member when a spec edit is applied.
    pub action: Action,
    /// The name of the affected member.
    pub member: String,
    /// Descriptions of the spec changes that require this action on the member.
    pub why: Vec<String>,
    /// The effect on client writes.
    pub write_gap: WriteGap,
}

/// What happens to a member when a spec edit is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// The member transfers its data to the other members and leaves the cluster.
    Remove,
    /// The member joins and receives data from the other members.
    Add,
    /// The member moves to new volumes: a replacement member joins, then the old member leaves.
    Move,
    /// The member restarts if the selected nodes can access its volumes, and is otherwise replaced
    /// by a member with new volumes.
    MoveOrRestart,
    /// The member gets more CPU or memory in place. It restarts if its node lacks capacity.
    Resize,
    /// The member's engine restarts to apply all pending changes together.
    Restart,
}

/// The effect of a planned member change, such as a restart, on client writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum WriteGap {
    /// Client writes continue during the member change, although connections to the member may
    /// close.
    None,
    /// Writes pause until another member has become the leader.
    Handover,
    /// Writes fail until the member has restarted, because no other member can take over.
    Restart,
}

/// Predicts the effects of changing from `before` to `desired`. `before` is `None` for a new
/// Database.
pub(crate) fn preview(snapshot: &Snapshot, before: Option<&Desired>, desired: &Desired) -> Preview {
    let mut preview = Preview {
        changes: before
            .map(|before| changes(before, desired))
            .unwrap_or_default(),
        kept: desired
            .unapplied_changes
            .iter()
            .map(|it| it.message.clone())
            .collect(),
        ..Preview::default()
    };
    let accepted = snapshot.database.accepted_spec();
    preview.stops = accepted
        .filter(|it| it.stopped != desired.stopped)
        .map(|_| desired.stopped);
    let to = &desired.manifest.version;
    let from = before
        .map(|it| &it.manifest.version)
        .filter(|from| release_line(from) != release_line(to));
    if let Some(range) = from.and_then(|from| desired.manifest.upgrade.from(from)) {
        preview.point_of_no_return = point_of_no_return(range, to);
        // An `upgrade-step` is approved separately.
        preview.always_needs_approval = matches!(
            range.point_of_no_return,
            PointOfNoReturn::FirstMember | PointOfNoReturn::LastMember
        );
    }
    let (groups, next) = groups(snapshot, desired);
    let mut restarts = vec![];
    for (group, next) in groups.iter().zip(next) {
        if preview.point_of_no_return.is_none() {
            preview.point_of_no_return = permanent_expansion(group, before);
        }
        let staying = membership(group, before, next, &mut preview);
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
    preview.window_opens = gates::closed_until(&desired.policy, snapshot.now)
        .filter(|_| preview.steps.iter().any(waits));
    preview.warnings = triggered_risks(snapshot, &preview);
    preview
}

/// Describes an expansion that cannot be reverted. Volumes shrink only by moving the members.
fn permanent_expansion(group: &Group<'_>, before: Option<&Desired>) -> Option<String> {
    let from = component(before?, &group.record.component)?.storage_bytes;
    let to = group.component.storage_bytes;
    let has_volumes = group.record.bootstrapped && !group.component.declared.stateless;
    let blocker = change::group_move_blocker(group).filter(|_| has_volumes && to > from)?;
    Some(format!(
        "when the first volume has grown to {}. Volumes cannot shrink again, because {blocker}",
        format_bytes(to)
    ))
}

/// Returns the image's warnings from the status that apply to the planned change.
fn triggered_risks(snapshot: &Snapshot, preview: &Preview) -> Vec<String> {
    let Some(status) = &snapshot.database.status else {
        return vec![];
    };
    let stops = preview.stops == Some(true);
    let triggered = status.warnings.iter().filter(|warning| {
        let mut own_steps = (preview.steps.iter()).filter(|step| step.member == warning.member);
        match warning.applies_to {
            None | Some(Disruption::LinkSwitchover) => false,
            Some(Disruption::Restart) => {
                stops
                    || own_steps
                        .any(|it| matches!(it.action, Action::Restart | Action::MoveOrRestart))
            }
            // After a stop, any member can be elected.
            Some(Disruption::LeaderChange) => {
                (stops && status.members > 1)
                    || own_steps.any(|it| {
                        it.write_gap == WriteGap::Handover || it.action == Action::MoveOrRestart
                    })
            }
        }
    });
    let describe = |warning: &Warning| match warning.applies_to {
        Some(Disruption::LeaderChange) if !stops => format!(
            "{}. If this still applies when the leader is due to change, the change waits",
            warning.message.trim_end_matches('.')
        ),
        _ => warning.message.clone(),
    };
    let messages: BTreeSet<_> = triggered.map(describe).collect();
    messages.into_iter().collect()
}

/// Adds to the preview the steps that remove, add and move members. Returns the members that these
/// steps do not affect.
fn membership(
    group: &Group<'_>,
    before: Option<&Desired>,
    mut next: GroupStatus,
    preview: &mut Preview,
) -> Vec<MemberRecord> {
    let desired_members = group.component.members as usize;
    let mut members = change::in_leaving_order(group, &next);
    for member in members.drain(..members.len().saturating_sub(desired_members)) {
        preview
            .steps
            .push(step(group, Action::Remove, &member, vec![]));
    }
    let known = next.members.len();
    change::grow(group, &mut next, desired_members - members.len());
    let new = next.members[known..].iter();
    preview
        .steps
        .extend(new.map(|member| step(group, Action::Add, member, vec![])));

    let mut all: Vec<_> = members.iter().collect();
    change::sort_for_restart(group, &mut all, &BTreeMap::new());
    let mut staying = vec![];
    for member in all {
        let Some(why) =
            change::misplacement(group, member).filter(|_| member.incarnation.is_some())
        else {
            staying.push(member.clone());
            continue;
        };
        preview.always_needs_approval |=
            matches!(why, Misplacement::Size(_)) && group.component.shrinks_volumes;
        let action = if matches!(why, Misplacement::Unsure(_)) {
            let stuck = change::group_move_blocker(group).map(|why| {
                format!(
                    "{} cannot move to new volumes and would block the edit: {why}",
                    member.name
                )
            });
            preview.kept.extend(stuck);
            Action::MoveOrRestart
        } else {
            if let Some(blocker) = change::group_move_blocker(group) {
                let field = field_path_of_move(group, &why);
                let accepted = before.and_then(|it| component(it, &group.record.component));
                let remedy = match (&why, accepted) {
                    // The edit may itself be the revert of an expansion, so name the size.
                    (Misplacement::Size(_), Some(it)) => {
                        format!("Set the size back to {}", format_bytes(it.storage_bytes))
                    }
                    _ => "Revert the change".to_owned(),
                };
                let message = format!("{field}: {why} refused: {blocker}. {remedy}");
                preview.impossible.get_or_insert(message);
            }
            Action::Move
        };
        let why = [vec![why.to_string()], change::differences_of(group, member)].concat();
        preview.steps.push(step(group, action, member, why));
    }
    staying
}

/// Returns the resize and restart steps for `members`.
fn disruptions(group: &Group<'_>, before: Option<&Desired>, members: &[MemberRecord]) -> Vec<Step> {
    let (desired, config) = (group.desired, &group.component.config);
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
    let durability = before.is_some_and(|it| it.durability != desired.durability)
        && !desired.has(Verb::Reconfigure)
        && !desired.members_elect();
    let listeners = before
        .map(|it| restarts_for_listeners(group, it))
        .unwrap_or_default();
    let database = &group.snapshot.database;
    let starts_archiving = (desired.manifest.backup.iter()).any(|it| it.spool.is_some())
        && backup_settings::enables_log_archive(database)
        && !origin::is_copy(database);
    let mut all: Vec<_> = members.iter().collect();
    change::sort_for_restart(group, &mut all, &members.iter().flat_map(pending).collect());
    let mut steps = vec![];
    for member in all {
        let mut keys: Vec<_> = pending(member).into_keys().cloned().collect();
        keys.extend(durability.then(|| "durability".to_owned()));
        keys.extend(listeners.clone());
        keys.extend(starts_archiving.then(|| "backup.logArchive".to_owned()));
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

/// Returns the TLS and exposure changes that require an engine restart.
fn restarts_for_listeners(group: &Group<'_>, before: &Desired) -> Vec<String> {
    let (desired, manifest) = (group.desired, &group.desired.manifest);
    let from = before.tls.as_ref().map(|it| it.stage).unwrap_or_default();
    let restarts = manifest.tls.as_ref().zip(desired.tls.as_ref());
    let tls = match restarts.map_or(0, |(offer, to)| {
        offer.restarts_between(from, crate::security::tls::goal(to.mode))
    }) {
        0 => None,
        1 => Some("tls".to_owned()),
        times => Some(format!("tls ({times} times)")),
    };
    // `PodAddress` and `LoadBalancer` both use the engine's own port.
    let port = |it: &Desired| match it.exposure.as_ref()?.kind {
        ExposureType::PodAddress => Some(ExposureType::LoadBalancer),
        kind => Some(kind),
    };
    let advertises = manifest.advertised_port().is_some()
        && group.record.component == manifest.bound_component();
    let moves = advertises && desired.exposure.is_some() && port(before) != port(desired);
    tls.into_iter()
        .chain(moves.then(|| "exposure".to_owned()))
        .collect()
}

/// Returns the path of the spec field that makes the group's members move.
fn field_path_of_move(group: &Group<'_>, why: &Misplacement) -> String {
    let name = &group.record.component;
    let own = group.snapshot.database.spec.component(name);
    let own = own.cloned().unwrap_or_default();
    let (field, is_overridden) = match why {
        Misplacement::Size(_) => ("storage", own.storage.size.is_some()),
        Misplacement::Class(_) => ("storage", own.storage.storage_class_name.is_some()),
        Misplacement::Nodes | Misplacement::Unsure(_) => {
            ("placement", own.placement.node_selector.is_some())
        }
    };
    if is_overridden {
        format!("spec.components[{name}].{field}")
    } else {
        format!("spec.{field}")
    }
}

/// Whether a group with this many `members` can elect another leader while its leader is down.
pub fn can_elect_another(group: &GroupStatus, members: usize) -> bool {
    let has_elections = group.leader.is_none() || group.lease_milliseconds.is_some();
    // One of two members is not a majority.
    has_elections && members > 2
}

fn step(group: &Group<'_>, action: Action, member: &MemberRecord, why: Vec<String>) -> Step {
    let (manifest, members) = (&group.desired.manifest, group.component.members);
    let leads = group.is_leader(&member.name);
    let can_elect_another = can_elect_another(&group.record, members as usize);
    let votes = group.desired.root(&group.record.component) == group.record.component;
    let is_needed = members == 1
        || (members == 2 && votes && manifest.membership.quorum)
        || (leads && !can_elect_another && manifest.elections == Elections::Agent);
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

fn component<'a>(desired: &'a Desired, name: &str) -> Option<&'a DesiredComponent> {
    desired
        .components
        .iter()
        .find(|it| it.declared.name == name)
}

/// Describes every difference between the specs that affects members.
fn changes(before: &Desired, desired: &Desired) -> Vec<String> {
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
    let several = desired
        .components
        .iter()
        .filter(|it| it.members > 0)
        .count()
        > 1;
    for to in &desired.components {
        let Some(from) =
            component(before, &to.declared.name).filter(|from| from.members + to.members > 0)
        else {
            continue;
        };
        let of_component = |what: &str| {
            if several {
                format!("{what} of {}", to.declared.name)
            } else {
                what.to_owned()
            }
        };
        let mut found =
            revision::differences(&revision::of(before, from), &revision::of(desired, to));
        let placement = revision::placement_differences(&from.placement, &to.placement);
        let is_own = |it: &DesiredComponent| it.members > 0 && it.placement != to.placement;
        if desired.components.iter().any(is_own) {
            let changes = found.iter_mut().filter(|it| placement.contains(it));
            changes.for_each(|it| *it = of_component(it));
        }
        found.extend(differ(
            &of_component("members"),
            from.members.to_string(),
            to.members.to_string(),
        ));
        found.extend(differ(
            "volumes",
            format_bytes(from.storage_bytes),
            format_bytes(to.storage_bytes),
        ));
        found.extend(differ(
            &of_component("StorageClass"),
            text(from.storage_class.as_ref()),
            text(to.storage_class.as_ref()),
        ));
        for key in from
            .config
            .keys()
            .chain(to.config.keys())
            .collect::<BTreeSet<_>>()
        {
            let change = differ(key, text(from.config.get(key)), text(to.config.get(key)));
            found.extend(change.map(|it| it + how_applied(desired, key)));
        }
        found.into_iter().for_each(&mut note);
    }
    let others = [
        differ("durability", level(before), level(desired)),
        differ("TLS", tls(before), tls(desired)),
        differ("rotation", rotation(before), rotation(desired)),
        differ("exposure", exposure(before), exposure(desired)),
        differ("growth", growth(before), growth(desired)),
    ];
    others.into_iter().flatten().for_each(note);
    all
}

/// Returns the suffix that marks a change of the setting `key` as needing no restart.
fn how_applied(desired: &Desired, key: &str) -> &'static str {
    let manifest = &desired.manifest;
    match is_live(desired, key) {
        false => "",
        // Only the engine knows whether it can change an undeclared setting at runtime.
        true if manifest.pass_through.is_some() && !manifest.config.contains_key(key) => {
            " (live, or by a rolling restart if the engine requires one)"
        }
        true => " (live)",
    }
}

fn level(desired: &Desired) -> String {
    let level = desired.durability.map(|level| format!("{level:?}"));
    level.unwrap_or_default()
}

fn rotation(desired: &Desired) -> String {
    let request = desired.rotation.request_id.as_deref();
    request.unwrap_or("none").to_owned()
}

fn tls(desired: &Desired) -> String {
    let Some(tls) = &desired.tls else {
        return format!("{:?}", TlsMode::Disabled);
    };
    let request = tls
        .rotation
        .request_id
        .iter()
        .flat_map(|it| [", CA rotation ", it]);
    let issuer = tls.issuer.as_ref().map(|it| format!(" from {it}"));
    let (issuer, request) = (issuer.unwrap_or_default(), request.collect::<String>());
    format!("{:?}{issuer}{request}", tls.mode)
}

fn exposure(desired: &Desired) -> String {
    desired.exposure.as_ref().map_or("none".to_owned(), |it| {
        let members = if it.per_member { " per member" } else { "" };
        let ranges: String = it
            .source_ranges
            .iter()
            .flat_map(|range| [", ", range])
            .collect();
        format!("{:?}{members}{ranges}", it.kind)
    })
}

fn growth(desired: &Desired) -> String {
    let show = |it: Growth| {
        format!(
            "add {} at {} % full, up to {}",
            format_bytes(it.step),
            it.threshold,
            format_bytes(it.max)
        )
    };
    desired.growth.map_or("none".to_owned(), show)
}
