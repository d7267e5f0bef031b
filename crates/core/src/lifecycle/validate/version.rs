//! Which image members are to run: the one that the class names for the version, as long as the data
//! can go there (SPEC §5.5).

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::UpgradeRecord;
use backlot_standard::changes::{PointOfNoReturn, line, numbers};
use backlot_standard::manifest::{Component, Manifest};

use crate::lifecycle::change::has_passed;
use crate::model::reason::{Activity, Refusal, paused, refuse};
use crate::model::snapshot::{ImageFacts, Snapshot, UsableImage};
use crate::records::bootstrap_record;

/// The image that members were to run when a spec was accepted last, by its pinned reference.
fn recorded(snapshot: &Snapshot) -> Option<String> {
    let groups = snapshot
        .database
        .status
        .iter()
        .flat_map(|status| &status.groups);
    let mut wanted = groups.filter_map(|group| {
        let mut revisions = group.revisions.iter();
        revisions.find(|known| known.number == group.revision)
    });
    let image = wanted.next().map(|revision| revision.image.clone());
    image.or_else(|| bootstrap_record::read(snapshot).ok()??.image)
}

/// The same, when its manifest is known.
pub(super) fn accepted(snapshot: &Snapshot) -> Option<&UsableImage> {
    snapshot.images.get(&recorded(snapshot)?)
}

/// The upgrade that has not ended, by status or else by the founding record.
pub(super) fn upgrade(snapshot: &Snapshot) -> Option<UpgradeRecord> {
    let status = snapshot.database.status.as_ref();
    match status.filter(|status| !status.groups.is_empty()) {
        Some(status) => status.groups.iter().find_map(|group| group.upgrade.clone()),
        None => bootstrap_record::read(snapshot)
            .ok()??
            .groups
            .into_iter()
            .find_map(|group| group.upgrade),
    }
}

/// The image for the spec, and why it is not the one that the class names now.
pub(super) fn choose(snapshot: &Snapshot) -> Result<(&UsableImage, Option<Activity>), Refusal> {
    let running = accepted(snapshot);
    let target = match (&snapshot.image, running) {
        (ImageFacts::Usable(target), _) => &**target,
        // What runs needs neither its class nor another look at its image.
        (ImageFacts::Refused { .. }, Some(running)) if !asks_for_another(snapshot, running) => {
            return Ok((running, None));
        }
        (ImageFacts::Refused { reason, message }, _) => return Err(refuse(*reason, message)),
    };
    let Some(running) = running else {
        // Data may not go to any other image before it is known which one it comes from.
        return match recorded(snapshot) {
            Some(image) => Err(refuse(
                Reason::ImageNotInspected,
                format!("image {image}, which wrote the data, is being inspected again"),
            )),
            None => Ok((target, None)),
        };
    };
    let Some(why) = why_not(snapshot, running, target) else {
        return Ok((target, None));
    };
    let (from, to) = (&running.manifest.version, &target.manifest.version);
    if asks_for_another(snapshot, running) || running.pinned == target.pinned {
        let version = &running.class_version;
        return Err(refuse(
            Reason::UpgradeUnsupported,
            format!(
                "spec.version: {from} → {to} refused: {why}. Set spec.version back to {version}"
            ),
        ));
    }
    let message = format!("the class names {to} now, members stay on {from}: {why}");
    Ok((running, Some(paused(Reason::UpgradeUnsupported, message))))
}

/// Whether the user names another version than the one that runs.
fn asks_for_another(snapshot: &Snapshot, running: &UsableImage) -> bool {
    let version = snapshot.database.spec.version.as_ref();
    version.is_some_and(|version| *version != running.class_version)
}

/// Why members cannot take up `target` one by one; `None` = they can.
fn why_not(snapshot: &Snapshot, running: &UsableImage, target: &UsableImage) -> Option<String> {
    let (from, to) = (&running.manifest, &target.manifest);
    if from.engine != to.engine {
        return Some(format!("{} cannot become {}", from.engine, to.engine));
    }
    if shape(snapshot, from) != shape(snapshot, to) {
        return Some("its volumes or components differ".to_owned());
    }
    let (from_line, to_line) = (line(&from.version), line(&to.version));
    match upgrade(snapshot) {
        Some(it) if to_line == line(&it.from) && has_passed(snapshot, &it) => Some(format!(
            "the upgrade to {} has passed its point of no return",
            it.to
        )),
        Some(it) if to_line == line(&it.from) && from_line != to_line => {
            why_not_patched(snapshot, &it.from, target)
        }
        Some(it) if to_line == line(&it.to) && from_line != to_line => {
            why_not_patched(snapshot, &it.to, target)
        }
        _ if from_line == to_line => why_not_patched(snapshot, &from.version, target),
        Some(it) => Some(format!(
            "the upgrade from {} to {} has not ended",
            it.from, it.to
        )),
        None if snapshot
            .database
            .status
            .as_ref()
            .is_none_or(|it| it.accepted_spec.is_none()) =>
        {
            Some(
                "volumes are taken back with the version that wrote them, and upgraded afterwards"
                    .to_owned(),
            )
        }
        None => why_no_way(snapshot, from, to),
    }
}

/// The same for a version of the same line as `from`.
fn why_not_patched(snapshot: &Snapshot, from: &str, target: &UsableImage) -> Option<String> {
    let groups = snapshot
        .database
        .status
        .iter()
        .flat_map(|status| &status.groups);
    // As long as a member has not left the older one, all can go back to it.
    let is_still_run = groups
        .flat_map(|group| &group.revisions)
        .any(|it| it.image == target.pinned);
    let patch = |version: &str| version.rsplit('.').next()?.parse::<u64>().ok();
    let is_older = patch(&target.manifest.version) < patch(from);
    (is_older && !is_still_run).then(|| {
        "data that a newer patch level has written is not given to an older one".to_owned()
    })
}

/// The same for another line; names the versions of the class that lie between.
fn why_no_way(snapshot: &Snapshot, from: &Manifest, to: &Manifest) -> Option<String> {
    let (own, wanted) = (numbers(line(&from.version)), numbers(line(&to.version)));
    if wanted < own {
        let way_here = from.upgrade.from(&to.version);
        let is_open = way_here.is_some_and(|it| it.point_of_no_return == PointOfNoReturn::None);
        return (!is_open)
            .then(|| "there is no way back to it; restore a backup that it has made".to_owned());
    }
    if to.upgrade.from(&from.version).is_some() {
        return None;
    }
    let lines: Vec<_> = to.upgrade.ranges.iter().map(|it| &*it.from).collect();
    if lines.is_empty() {
        return Some("its image takes no data of another release line".to_owned());
    }
    let offered = snapshot
        .class
        .iter()
        .flat_map(|class| &class.status)
        .flat_map(|status| &status.versions);
    let offered =
        offered.filter_map(|it| Some((numbers(line(it.engine_version.as_ref()?)), &*it.version)));
    // Of each line the last, which is the newest.
    let between: BTreeMap<_, _> = offered
        .filter(|(line, _)| own < *line && *line < wanted)
        .collect();
    let way = if between.is_empty() {
        "and the class has no version between".to_owned()
    } else {
        format!(
            "so go by {} first",
            between.into_values().collect::<Vec<_>>().join(", then ")
        )
    };
    Some(format!(
        "it takes over from {} only, {way}",
        lines.join(" or ")
    ))
}

/// What two images must have in common, so that members of both form one cluster on the same volumes.
fn shape(snapshot: &Snapshot, manifest: &Manifest) -> impl PartialEq + use<> {
    // One without data may come and go while it has no members.
    let counts = |it: &&Component| {
        let mut groups = snapshot
            .database
            .status
            .iter()
            .flat_map(|status| &status.groups);
        !it.stateless
            || it.members.min > 0
            || groups.any(|group| group.component == it.name && !group.members.is_empty())
    };
    let component = |component: &Component| {
        let Component {
            name,
            leader,
            stateless,
            joins,
            ids,
            ..
        } = component.clone();
        (name, leader, stateless, joins, ids)
    };
    let volumes = manifest.volumes.iter();
    (
        manifest.elections,
        manifest
            .components
            .iter()
            .filter(counts)
            .map(component)
            .collect::<Vec<_>>(),
        volumes
            .map(|volume| (volume.name.clone(), volume.path.clone()))
            .collect::<Vec<_>>(),
    )
}
