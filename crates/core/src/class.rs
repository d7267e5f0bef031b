//! Decisions about a DatabaseClass: which images to inspect, whether an inspected image is usable,
//! and which version a Database runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use backlot_api::Reason;
use backlot_api::database_class::{
    ClassVersion, DatabaseClassStatus, InspectedVersion, PullSecretRef,
};
use backlot_api::{Database, DatabaseClass, DatabaseImage, DatabaseImageSpec, labels};
use backlot_standard::changes::{PointOfNoReturn, Resource, Strategy};
use backlot_standard::link::Topology;
use backlot_standard::manifest::{Elections, Manifest};
use backlot_standard::pass_through::SettingsPolicy;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt;
use serde_json::Value;

use crate::model::conditions::{self, Conditions as _};
use crate::model::reason::counted;
use crate::model::snapshot::{ImageFacts, UsableImage, annotation};
use crate::records::bootstrap_record::BootstrapRecord;

/// Whether an older operator rejected the image because it requires a version of the Database Image
/// Standard that the running operator supports.
pub fn needs_reinspection(version: &InspectedVersion) -> bool {
    version
        .required_standard
        .as_deref()
        .is_some_and(backlot_standard::supports)
}

/// Returns the versions whose current image reference has not been inspected yet.
pub fn to_inspect(class: &DatabaseClass) -> Vec<ClassVersion> {
    let inspected = |version: &ClassVersion| {
        class
            .status
            .iter()
            .flat_map(|status| &status.versions)
            .any(|known| known.version == version.version && known.image == version.image)
    };
    class
        .spec
        .versions
        .iter()
        .filter(|version| !inspected(version))
        .cloned()
        .collect()
}

/// Evaluates the manifest and verbs (lifecycle commands) that an image reported. Returns the
/// version's status entry and, if the image is usable, the DatabaseImage to store.
pub fn evaluate_inspection(
    class: &DatabaseClass,
    version: &ClassVersion,
    pinned_image: String,
    manifest: &Value,
    verbs: Vec<String>,
) -> (InspectedVersion, Option<DatabaseImage>) {
    let standard = manifest
        .get("standard")
        .and_then(Value::as_str)
        .unwrap_or_default();
    if !backlot_standard::supports(standard) {
        let supported = backlot_standard::STANDARD;
        let error = format!(
            "the image requires standard `{standard}`, but this operator supports \
             {supported}. Upgrade the operator, or use an image for {supported}"
        );
        let inspected = InspectedVersion {
            required_standard: Some(standard.to_owned()),
            ..refused(version, error)
        };
        return (inspected, None);
    }
    let mut manifest = match serde_json::from_value::<Manifest>(manifest.clone()) {
        Ok(manifest) => manifest,
        Err(error) => {
            return (
                refused(
                    version,
                    format!("the image's manifest is not valid: {error}"),
                ),
                None,
            );
        }
    };
    if let Some(error) = first_problem(&manifest, &verbs) {
        return (refused(version, error), None);
    }
    manifest.remove_inapplicable_upgrades();
    let inspected = InspectedVersion {
        version: version.version.clone(),
        image: version.image.clone(),
        pinned_image: Some(pinned_image.clone()),
        engine: Some(manifest.engine.clone()),
        engine_version: Some(manifest.version.clone()),
        error: None,
        required_standard: None,
    };
    let name = image_name(&manifest.engine, &manifest.version, &pinned_image);
    let spec = DatabaseImageSpec {
        image: pinned_image,
        image_pull_secrets: class.spec.image_pull_secrets.clone(),
        manifest: manifest.into(),
        verbs,
    };
    (inspected, Some(DatabaseImage::new(&name, spec)))
}

/// Name of the DatabaseImage of a version; `None` when its image cannot be used.
pub fn image_name_of(version: &InspectedVersion) -> Option<String> {
    let pinned = version.pinned_image.as_ref()?;
    Some(image_name(
        version.engine.as_ref()?,
        version.engine_version.as_ref()?,
        pinned,
    ))
}

/// Returns `<engine>-<version>-<digest prefix>` as a valid Kubernetes object name.
pub fn image_name(engine: &str, version: &str, pinned: &str) -> String {
    let digest = pinned.rsplit(':').next().unwrap_or_default();
    let name = format!("{engine}-{version}-{digest:.12}").to_lowercase();
    let allowed = |c: char| {
        if c.is_ascii_alphanumeric() || c == '.' {
            c
        } else {
            '-'
        }
    };
    name.chars().map(allowed).collect()
}

fn first_problem(manifest: &Manifest, verbs: &[String]) -> Option<String> {
    let problems: Vec<_> = manifest.check().iter().map(ToString::to_string).collect();
    if !problems.is_empty() {
        return Some(format!(
            "the image's manifest violates the standard: {}",
            problems.join("; ")
        ));
    }
    if let Some(backup) = &manifest.backup {
        let needed = [Verb::Backup, Verb::Restore].into_iter();
        let mut needed = needed.chain(backup.spool.as_ref().map(|_| Verb::RotateLog));
        if let Some(verb) = needed.find(|verb| !verbs.iter().any(|known| known == verb.name())) {
            return Some(format!(
                "the image is missing the executable /db/verbs/{}, which the manifest's backup section requires. Add the executable or correct the manifest",
                verb.name()
            ));
        }
    }
    let mut ranges = manifest.upgrade.ranges.iter();
    let has_step = ranges.any(|it| it.point_of_no_return == PointOfNoReturn::UpgradeStep);
    let converts = (manifest.upgrade.ranges.iter()).any(|it| it.strategy == Strategy::Offline);
    let topology = manifest.link().map(|it| it.0);
    let mirrors = topology == Some(Topology::Mirror);
    let declared = [
        (Verb::UpgradeStep, has_step),
        (Verb::UpgradePlan, converts),
        (Verb::UpgradeData, converts),
        (Verb::Maintain, !manifest.maintenance.is_empty()),
        (
            Verb::Reconfigure,
            manifest.resize.contains(&Resource::Memory) || manifest.tls.is_some(),
        ),
        (Verb::Account, manifest.accounts.is_some()),
        (
            Verb::RotateSecret,
            manifest.secrets.iter().any(|it| it.rotation.is_some()),
        ),
        (Verb::Object, !manifest.objects.is_empty()),
        (Verb::Import, manifest.import.is_some()),
        (Verb::LinkApply, topology.is_some()),
        (Verb::LinkSeed, mirrors),
        (Verb::LinkStatus, topology.is_some()),
        (
            Verb::LinkFollow,
            mirrors && manifest.elections == Elections::Agent,
        ),
        (
            Verb::Fence,
            mirrors && manifest.elections == Elections::Agent,
        ),
    ];
    let lacks = |(verb, is_needed): &(Verb, bool)| {
        *is_needed && !verbs.iter().any(|known| known == verb.name())
    };
    if let Some((verb, _)) = declared.into_iter().find(lacks) {
        return Some(format!(
            "the image is missing the executable /db/verbs/{}, which its manifest requires. Add the executable or correct the manifest",
            verb.name()
        ));
    }
    let needed = [Verb::Render, Verb::Health, Verb::Role].map(Verb::name);
    let missing: Vec<_> = needed
        .into_iter()
        .filter(|verb| !verbs.iter().any(|known| known == verb))
        .collect();
    (!missing.is_empty()).then(|| {
        format!(
            "the image is missing required executables in /db/verbs: {}. Every image must provide `render`, `health` and `role`",
            missing.join(", ")
        )
    })
}

/// Resolves the image that a Database's spec selects. `find` looks up an inspected image by its
/// pinned reference.
pub fn image_of<I: Deref<Target = DatabaseImage>>(
    database: &Database,
    recorded: &RecordedImages,
    class: Option<&DatabaseClass>,
    find: impl Fn(&str) -> Option<I>,
) -> ImageFacts {
    let desired = &database.spec.class_name;
    let refused = |reason, message| ImageFacts::Refused { reason, message };
    let Some(class) = class else {
        return refused(
            Reason::ClassNotFound,
            format!(
                "spec.className: there is no DatabaseClass {desired}. List them: kubectl get \
                 databaseclasses"
            ),
        );
    };
    let versions = &class.spec.versions;
    // Without `spec.version`, keep the version that was selected first, so that adding a version to
    // a class upgrades no Database.
    let before = recorded.class_version.as_ref();
    let chosen = database.spec.version.as_ref().or(before);
    let version = match chosen {
        Some(chosen) => versions.iter().find(|version| version.version == *chosen),
        None => class.spec.default_version(),
    };
    let Some(version) = version else {
        let known: Vec<_> = versions
            .iter()
            .map(|version| version.version.as_str())
            .collect();
        let chosen = chosen.cloned().unwrap_or_default();
        return refused(
            Reason::VersionNotFound,
            format!(
                "spec.version: DatabaseClass {desired} has no version {chosen}; it has {}",
                known.join(", ")
            ),
        );
    };
    let matches_version = |known: &&InspectedVersion| {
        known.version == version.version && known.image == version.image
    };
    let mut known = class.status.iter().flat_map(|status| &status.versions);
    let Some(inspected) = known.find(matches_version) else {
        let message = format!("image {} is being inspected", version.image);
        return refused(Reason::ImageNotInspected, message);
    };
    if let Some(error) = &inspected.error {
        return refused(
            Reason::ImageRefused,
            format!("image {} was refused: {error}", version.image),
        );
    }
    let pinned = inspected.pinned_image.as_deref().unwrap_or_default();
    match find(pinned) {
        Some(image) => ImageFacts::Usable(Box::new(UsableImage {
            pull_secrets: PullSecretRef::names(&class.spec.image_pull_secrets),
            settings_policy: class.spec.settings.clone(),
            ..usable(&image, pinned, &version.version)
        })),
        None => refused(
            Reason::ImageNotInspected,
            format!(
                "image {} is waiting to be inspected again by the operator",
                version.image
            ),
        ),
    }
}

/// Returns the image that the spec selects (see [`image_of`]), and all images that members run or
/// should run, keyed by their digest-pinned reference.
pub fn images_of<I: Deref<Target = DatabaseImage>>(
    database: &Database,
    recorded: &RecordedImages,
    class: Option<&DatabaseClass>,
    find: impl Fn(&str) -> Option<I>,
) -> (ImageFacts, BTreeMap<String, UsableImage>) {
    let desired = image_of(database, recorded, class, &find);
    let known = |pinned: &String| {
        let image = find(pinned)?;
        let version = recorded.class_version.as_ref();
        let version = version.unwrap_or(&image.spec.manifest.version);
        let mut image = usable(&image, pinned, version);
        if let Some(class) = class {
            // The DatabaseImage has the pull Secrets of its first inspection.
            image.pull_secrets = PullSecretRef::names(&class.spec.image_pull_secrets);
            image.settings_policy = class.spec.settings.clone();
        }
        Some((pinned.clone(), image))
    };
    let mut images: BTreeMap<_, _> = recorded.images.iter().filter_map(known).collect();
    if let ImageFacts::Usable(image) = &desired {
        images.insert(image.pinned.clone(), (**image).clone());
    }
    (desired, images)
}

/// The images of a Database's members, as recorded in its status and, in case the status is lost,
/// on the cluster Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedImages {
    /// Pinned references of the current and desired images of the members.
    pub images: BTreeSet<String>,
    /// The DatabaseClass version that the Database selected.
    pub class_version: Option<String>,
}

impl RecordedImages {
    /// Reads the recorded images from a Database's status and its cluster Secret.
    pub fn of(database: &Database, secret: Option<&Secret>) -> Self {
        let status = database.status.as_ref();
        let bootstrap = secret
            .and_then(|secret| annotation(secret, labels::BOOTSTRAPPED))
            .and_then(|text| serde_json::from_str::<BootstrapRecord>(text).ok())
            .unwrap_or_default();
        let groups = status.into_iter().flat_map(|status| &status.groups);
        let bootstrap_revisions = bootstrap.groups.iter().flat_map(|group| &group.revisions);
        let revisions = groups
            .flat_map(|group| &group.revisions)
            .chain(bootstrap_revisions);
        let images = revisions.map(|revision| revision.image.clone());
        Self {
            images: images.chain(bootstrap.image).collect(),
            class_version: status
                .and_then(|status| status.class_version.clone())
                .or(bootstrap.class_version),
        }
    }
}

/// Whether a DatabaseImage describes the image `pinned` and has the name that the operator derives
/// from its spec.
pub fn is_record_of(stored: &DatabaseImage, pinned: &str) -> bool {
    let (image, manifest) = (&stored.spec.image, &stored.spec.manifest);
    is_same_image(image, pinned)
        && stored.name_any() == image_name(&manifest.engine, &manifest.version, image)
}

/// An image's name without tag and digest.
pub fn repository(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    // A colon after the last slash separates the tag; one before it belongs to a registry's port.
    let tag = name
        .rfind(':')
        .filter(|colon| name.rfind('/').is_none_or(|slash| slash < *colon));
    &name[..tag.unwrap_or(name.len())]
}

/// Whether a class has an image in the same repository as `image`.
pub fn has_repository_of(class: &DatabaseClass, image: &str) -> bool {
    let mut versions = class.spec.versions.iter();
    versions.any(|version| repository(&version.image) == repository(image))
}

/// Whether two pinned references identify the same image, possibly in different registries.
fn is_same_image(one: &str, other: &str) -> bool {
    match (one.split_once('@'), other.split_once('@')) {
        (Some((_, one)), Some((_, other))) => one == other,
        (Some(_) | None, Some(_) | None) => one == other,
    }
}

/// Converts a DatabaseImage to a [`UsableImage`] with the given reference and class version.
pub fn usable(image: &DatabaseImage, pinned: &str, class_version: &str) -> UsableImage {
    UsableImage {
        class_version: class_version.to_owned(),
        pinned: pinned.to_owned(),
        manifest: image.spec.manifest.clone(),
        verbs: image
            .spec
            .verbs
            .iter()
            .filter_map(|verb| Verb::from_name(verb))
            .collect(),
        pull_secrets: PullSecretRef::names(&image.spec.image_pull_secrets),
        settings_policy: SettingsPolicy::default(),
    }
}

/// Computes the status of a class from inspection results.
///
/// `pending` has a message for each unfinished inspection of a listed version. `pending_unlisted`
/// has one for each image that only existing Databases use. Such an image may no longer exist, so
/// it is reported but does not affect readiness: other Databases can still use the class.
pub fn class_status(
    class: &DatabaseClass,
    versions: Vec<InspectedVersion>,
    pending: &[String],
    pending_unlisted: &[String],
    now: Timestamp,
) -> DatabaseClassStatus {
    let is_listed = |known: &InspectedVersion| {
        let mut versions = class.spec.versions.iter();
        versions.any(|listed| listed.version == known.version && listed.image == known.image)
    };
    let listed: Vec<_> = versions.into_iter().filter(is_listed).collect();
    let usable: Vec<_> = listed
        .iter()
        .filter(|version| version.error.is_none())
        .collect();
    let errors: Vec<_> = listed
        .iter()
        .filter_map(|version| Some(format!("{}: {}", version.version, version.error.as_ref()?)))
        .collect();
    let is_ready = !usable.is_empty() && pending.is_empty() && errors.is_empty();
    let (reason, message) = match (pending.first(), errors.first(), usable.is_empty()) {
        (Some(first), _, _) => (Reason::Inspecting, first.clone()),
        (None, Some(_), _) => (Reason::ImageRefused, errors.join("; ")),
        (None, None, true) => (
            Reason::NoVersions,
            "this DatabaseClass has no usable version; check spec.versions".to_owned(),
        ),
        (None, None, false) => (
            Reason::Inspected,
            counted(usable.len(), "version is usable", "versions are usable"),
        ),
    };
    let message = match pending_unlisted.first() {
        Some(first) => format!("{message}. A Database needs another image, {first}"),
        None => message,
    };
    let engine = usable.iter().find_map(|version| version.engine.clone());
    let summary: Vec<_> = usable
        .iter()
        .map(|version| version.version.clone())
        .collect();
    let status = if is_ready { "True" } else { "False" };
    let previous = class
        .find_condition("Ready")
        .filter(|it| it.status == status);
    let ready = Condition {
        type_: "Ready".to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message,
        observed_generation: class.metadata.generation,
        last_transition_time: previous.map_or(Time(now), |it| it.last_transition_time.clone()),
    };
    DatabaseClassStatus {
        observed_generation: class.metadata.generation,
        engine,
        tier: class.spec.default_version().and_then(|it| it.tier),
        versions_summary: Some(summary.join(", ")),
        versions: listed.clone(),
        conditions: conditions::carry_over([ready], class.conditions()),
    }
}

/// Returns the status entry of a version whose image is unusable.
pub fn refused(version: &ClassVersion, mut error: String) -> InspectedVersion {
    // The text can quote a manifest of any size.
    error.truncate(error.floor_char_boundary(4096));
    InspectedVersion {
        version: version.version.clone(),
        image: version.image.clone(),
        error: Some(error),
        ..InspectedVersion::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_listed_versions_decide_whether_a_class_is_ready() {
        let version = json!({"version": "2", "image": "acme:2"});
        let class = json!({"metadata": {"name": "acme"}, "spec": {"versions": [version]}});
        let class: DatabaseClass = serde_json::from_value(class).unwrap();
        let ready = |pending: &[String], unlisted: &[String]| {
            let inspected = vec![serde_json::from_value(version.clone()).unwrap()];
            let mut status = class_status(&class, inspected, pending, unlisted, Timestamp::MIN);
            status.conditions.remove(0)
        };
        let problem = ["image acme:1: ImagePullBackOff".to_owned()];
        assert_eq!(ready(&problem, &[]).status, "False");
        let condition = ready(&[], &problem);
        assert_eq!(condition.status, "True");
        assert!(condition.message.ends_with(&problem[0]));
    }
}
