//! Selects the members' image: the class's image for the version, provided that it is compatible
//! with the existing data (SPEC.md §5.5).

use std::collections::BTreeMap;

use backlot_api::database::{GroupStatus, UpgradeRecord};
use backlot_api::upgrade::{Conversion, UpgradeStrategy};
use backlot_api::{Database, Reason};
use backlot_standard::changes::{PointOfNoReturn, Strategy, release_line, version_numbers};
use backlot_standard::manifest::{Component, Manifest};

use crate::lifecycle::change::has_passed_point_of_no_return;
use crate::model::reason::{Activity, Refusal, paused, refuse};
use crate::model::snapshot::{ImageFacts, Snapshot, UsableImage};
use crate::records::link_record::LinkRecord;
use crate::records::{bootstrap_record, import_record, origin};

/// Returns the pinned image reference of the last accepted spec.
fn recorded(snapshot: &Snapshot) -> Option<String> {
    let groups = snapshot
        .database
        .status
        .iter()
        .flat_map(|status| &status.groups);
    let mut desired = groups.filter_map(|group| {
        let mut revisions = group.revisions.iter();
        revisions.find(|known| known.number == group.revision)
    });
    let image = desired.next().map(|revision| revision.image.clone());
    image.or_else(|| bootstrap_record::read(snapshot).ok()??.image)
}

/// Returns the image of the last accepted spec, if it has been inspected.
pub(super) fn accepted(snapshot: &Snapshot) -> Option<&UsableImage> {
    snapshot.images.get(&recorded(snapshot)?)
}

/// Returns the unfinished upgrade from the status, or else from the copy on the cluster Secret.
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

/// Selects the image that members should run. If they cannot be updated to the DatabaseClass's
/// current image, returns their running image and a message that explains why.
///
/// # Errors
/// Fails if a required image is unusable or not yet inspected, or if the requested version change
/// is unsupported.
pub(super) fn choose(snapshot: &Snapshot) -> Result<(&UsableImage, Option<Activity>), Refusal> {
    let running = accepted(snapshot);
    let target = match (&snapshot.image, running) {
        (ImageFacts::Usable(target), _) => &**target,
        // A running Database does not depend on its class or on a new inspection of its image.
        (ImageFacts::Refused { .. }, Some(running))
            if !requests_other_version(snapshot, running) =>
        {
            return Ok((running, None));
        }
        (ImageFacts::Refused { reason, message }, _) => return Err(refuse(*reason, message)),
    };
    let Some(running) = running else {
        // No other image may use the data until the image that wrote it has been inspected.
        return match recorded(snapshot) {
            Some(image) => Err(refuse(
                Reason::ImageNotInspected,
                format!(
                    "the Database's current image {image} must be inspected again, before its \
                     members start or spec changes are applied. If this persists, check that the \
                     image can still be pulled, and add it to the DatabaseClass as a version"
                ),
            )),
            None => Ok((target, None)),
        };
    };
    if snapshot.database.spec.changes.upgrade_strategy == Some(UpgradeStrategy::BlueGreen)
        && upgrade(snapshot).is_some_and(|it| {
            !it.point_of_no_return_passed
                && release_line(&it.to) == release_line(&target.manifest.version)
        })
    {
        let message = "spec.changes.upgradeStrategy: an in-place upgrade has started. Set spec.version \
            back and wait for the rollback, before you start a blue/green upgrade";
        return Err(refuse(Reason::UpgradeUnsupported, message));
    }
    let Some(why) = version_change_blocker(snapshot, running, target) else {
        // In a blue/green upgrade, only the staging Database gets the new image.
        let is_staged = is_blue_green(snapshot, running, target);
        return Ok((if is_staged { running } else { target }, None));
    };
    let (from, to) = (&running.manifest.version, &target.manifest.version);
    if requests_other_version(snapshot, running) || running.pinned == target.pinned {
        let version = &running.class_version;
        return Err(refuse(
            Reason::UpgradeUnsupported,
            format!(
                "spec.version: {from} → {to} refused: {why}. Set spec.version back to {version}"
            ),
        ));
    }
    let message = format!("the class now specifies {to}, but members stay on {from}: {why}");
    Ok((running, Some(paused(Reason::UpgradeUnsupported, message))))
}

/// Returns the image to which the spec requests a possible blue/green upgrade.
pub(crate) fn blue_green_target(snapshot: &Snapshot) -> Option<&UsableImage> {
    let ImageFacts::Usable(target) = &snapshot.image else {
        return None;
    };
    let running = accepted(snapshot)?;
    (is_blue_green(snapshot, running, target)
        && version_change_blocker(snapshot, running, target).is_none())
    .then_some(target)
}

/// Whether a major upgrade keeps clients out. A pause would then prolong the outage indefinitely.
pub(super) fn is_in_downtime(database: &Database) -> bool {
    database.status.iter().any(|status| {
        let mut conversions = status.groups.iter().filter_map(GroupStatus::conversion);
        status.blue_green.iter().any(|it| it.fence_time.is_some())
            || conversions.any(Conversion::is_in_downtime)
    })
}

fn is_blue_green(snapshot: &Snapshot, running: &UsableImage, target: &UsableImage) -> bool {
    snapshot.database.spec.changes.upgrade_strategy == Some(UpgradeStrategy::BlueGreen)
        && release_line(&running.manifest.version) != release_line(&target.manifest.version)
        && upgrade(snapshot).is_none()
}

/// Returns the reason why the upgrade strategy cannot be used for a change of the release line.
fn strategy_blocker(
    snapshot: &Snapshot,
    running: &UsableImage,
    target: &UsableImage,
) -> Option<&'static str> {
    let is_blue_green = is_blue_green(snapshot, running, target);
    let range = target.manifest.upgrade.from(&running.manifest.version);
    let can_fence =
        |it: &UsableImage| (it.manifest.import.iter()).any(|it| it.fence_setting.is_some());
    if !is_blue_green && range.is_none_or(|it| it.strategy == Strategy::Rolling) {
        None
    } else if is_blue_green && !(can_fence(running) && can_fence(target)) {
        Some("the images do not support spec.changes.upgradeStrategy BlueGreen")
    } else if is_blue_green && !requests_other_version(snapshot, running) {
        Some("a blue/green upgrade starts only with a change of spec.version")
    } else if LinkRecord::from_snapshot(snapshot).is_some_and(|it| !it.has_ended()) {
        Some("the Database's replication link must be deleted first")
    } else if import_record::is_unfinished(snapshot)
        || origin::unfinished(&snapshot.database).is_some()
    {
        Some("the Database's import or restore must complete first")
    } else {
        None
    }
}

/// Whether `spec.version` requests a version other than the running one.
fn requests_other_version(snapshot: &Snapshot, running: &UsableImage) -> bool {
    let version = snapshot.database.spec.version.as_ref();
    version.is_some_and(|version| *version != running.class_version)
}

/// Returns the reason why a rolling update to `target` is impossible, if it is.
fn version_change_blocker(
    snapshot: &Snapshot,
    running: &UsableImage,
    target: &UsableImage,
) -> Option<String> {
    let (from, to) = (&running.manifest, &target.manifest);
    if from.engine != to.engine {
        return Some(format!(
            "engine {} cannot be changed to engine {}",
            from.engine, to.engine
        ));
    }
    if shape(snapshot, from) != shape(snapshot, to) {
        return Some(
            "the new image declares different volumes or components than the running image"
                .to_owned(),
        );
    }
    let (from_line, to_line) = (release_line(&from.version), release_line(&to.version));
    match upgrade(snapshot) {
        Some(it)
            if to_line == release_line(&it.from)
                && has_passed_point_of_no_return(snapshot, &it) =>
        {
            Some(format!(
                "the upgrade to {} has passed its point of no return",
                it.to
            ))
        }
        Some(it) if to_line == release_line(&it.from) && from_line != to_line => {
            patch_change_blocker(snapshot, &it.from, target)
        }
        Some(it) if to_line == release_line(&it.to) && from_line != to_line => {
            patch_change_blocker(snapshot, &it.to, target)
        }
        _ if from_line == to_line => patch_change_blocker(snapshot, &from.version, target),
        Some(it) => Some(format!(
            "the upgrade from {} to {} is still in progress",
            it.from, it.to
        )),
        None if snapshot.database.accepted_spec().is_none() => Some(
            "retained volumes must be adopted with the version that wrote them, and \
                 upgraded afterwards"
                .to_owned(),
        ),
        None => line_change_blocker(snapshot, from, to)
            .or_else(|| strategy_blocker(snapshot, running, target).map(str::to_owned)),
    }
}

/// Returns the reason why a version change within the release line of `from` is impossible.
fn patch_change_blocker(snapshot: &Snapshot, from: &str, target: &UsableImage) -> Option<String> {
    let groups = snapshot
        .database
        .status
        .iter()
        .flat_map(|status| &status.groups);
    // A rollback is allowed as long as at least one member still runs the older image.
    let is_still_run = groups
        .flat_map(|group| &group.revisions)
        .any(|it| it.image == target.pinned);
    let patch = |version: &str| version.rsplit('.').next()?.parse::<u64>().ok();
    let is_older = patch(&target.manifest.version) < patch(from);
    (is_older && !is_still_run)
        .then(|| "data written by a newer patch version cannot be used by an older one".to_owned())
}

/// Returns the reason why a change to another release line is impossible, including any
/// intermediate versions that the class offers.
fn line_change_blocker(snapshot: &Snapshot, from: &Manifest, to: &Manifest) -> Option<String> {
    let (current, desired) = (
        version_numbers(release_line(&from.version)),
        version_numbers(release_line(&to.version)),
    );
    if desired < current {
        let upgrade_range = from.upgrade.from(&to.version);
        let is_reversible =
            upgrade_range.is_some_and(|it| it.point_of_no_return == PointOfNoReturn::None);
        return (!is_reversible).then(|| {
            "this downgrade is not supported; to return to the older version, restore a backup \
             that was taken with it"
                .to_owned()
        });
    }
    if to.upgrade.from(&from.version).is_some() {
        return None;
    }
    let lines: Vec<_> = to.upgrade.ranges.iter().map(|it| &*it.from).collect();
    if lines.is_empty() {
        return Some(
            "the new version's image cannot upgrade data from another release line".to_owned(),
        );
    }
    let offered = snapshot
        .class
        .iter()
        .flat_map(|class| &class.status)
        .flat_map(|status| &status.versions);
    let offered = offered.filter_map(|it| {
        Some((
            version_numbers(release_line(it.engine_version.as_ref()?)),
            &*it.version,
        ))
    });
    // The map keeps the last, and therefore newest, version of each release line.
    let between: BTreeMap<_, _> = offered
        .filter(|(line, _)| current < *line && *line < desired)
        .collect();
    let advice = if between.is_empty() {
        "and the class has no intermediate version".to_owned()
    } else {
        format!(
            "so upgrade to {} first",
            between.into_values().collect::<Vec<_>>().join(", then ")
        )
    };
    Some(format!(
        "the new version supports upgrades from {} only, {advice}",
        lines.join(" or ")
    ))
}

/// Returns the parts of a manifest that must be equal for a rolling update between two images: the
/// election mode, the components and the volume paths.
fn shape(snapshot: &Snapshot, manifest: &Manifest) -> impl PartialEq + use<> {
    // An optional component may be added or removed while it has no members.
    let counts = |it: &&Component| {
        let mut groups = snapshot
            .database
            .status
            .iter()
            .flat_map(|status| &status.groups);
        it.members.min > 0
            || groups.any(|group| group.component == it.name && !group.members.is_empty())
    };
    let component = |it: &Component| {
        let above = manifest.chain(&it.name).skip(1);
        let mut used = above.filter_map(|name| manifest.component(name).filter(counts));
        let joined = used.next().map(|it| it.name.clone());
        let ids = manifest.ids(&it.name);
        (it.name.clone(), it.leader, it.stateless, joined, ids)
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
