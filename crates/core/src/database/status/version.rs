//! The `UpToDate` condition: whether members run the version that the class recommends.

use backlot_api::DatabaseClass;
use backlot_api::Reason;
use backlot_api::database_class::ClassVersion;
use backlot_standard::changes::release_line;

use super::verdict::{Verdict, verdict};
use crate::model::snapshot::{ImageFacts, Snapshot};
use crate::planning::desired::Desired;
use crate::planning::plan::Plan;
use crate::records::staging;

/// The consequence if a running Database's class or version is removed, as by a Helm rollback.
const UNRESTORABLE: &str = "The Database keeps running, but a restore with this class and version \
    is refused";

/// Returns the `UpToDate` condition, or `None` if the state of the class is unknown.
pub(super) fn up_to_date(snapshot: &Snapshot, desired: &Desired, plan: &Plan) -> Option<Verdict> {
    let outdated = |reason: Reason, message: String| verdict("UpToDate", false, reason, message);
    if let ImageFacts::Refused {
        reason: Reason::ClassNotFound,
        ..
    } = snapshot.image
    {
        let name = &snapshot.database.spec.class_name;
        let message = format!(
            "DatabaseClass {name} no longer exists. {UNRESTORABLE}. Ask an administrator to \
             create the class again"
        );
        return Some(outdated(Reason::ClassNotFound, message));
    }
    let class = snapshot.class.as_ref()?;
    let (current, versions) = (&desired.class_version, &class.spec.versions);
    let index = versions.iter().position(|it| it.version == *current);
    let is_deprecated = index.is_some_and(|index| versions[index].deprecated);
    let later = &versions[index.map_or(versions.len(), |index| index + 1)..];
    let default = later
        .iter()
        .position(|it| Some(it) == class.spec.default_version());
    let goal = default.or_else(|| later.iter().position(|it| is_deprecated && !it.deprecated));
    let path = goal.and_then(|goal| first_step(class, desired, &later[..=goal]));
    let (name, namespace) = (&desired.name, &desired.namespace);
    let command = path.map(|to| format!(r#"kubectl patch db {name} -n {namespace} --type merge -p '{{"spec":{{"version":"{to}"}}}}'"#));
    let is_behind = plan.groups.iter().any(|group| {
        group.upgrade.is_some() || group.revisions.iter().any(|it| it.image != desired.image)
    });
    let is_kept = matches!(&snapshot.image, ImageFacts::Usable(it) if it.class_version == *current && it.pinned != desired.image);
    Some(match command {
        _ if staging::blue_green(&snapshot.database).is_some() => outdated(
            Reason::Upgrading,
            "a blue/green upgrade is in progress".to_owned(),
        ),
        _ if is_behind => outdated(
            Reason::Upgrading,
            format!(
                "the update to version {} is in progress",
                desired.manifest.version
            ),
        ),
        // The order of versions is known only from the class, so no command is safe to suggest.
        _ if index.is_none() => outdated(
            Reason::VersionNotFound,
            format!(
                "the DatabaseClass no longer lists version {current}. {UNRESTORABLE}. Ask an \
                 administrator to add the version again, or upgrade to a later one"
            ),
        ),
        Some(command) if is_deprecated => outdated(
            Reason::Deprecated,
            format!("version {current} is deprecated. To upgrade, run: {command}"),
        ),
        None if is_deprecated => outdated(
            Reason::Deprecated,
            format!("version {current} is deprecated, and the class has no later version"),
        ),
        Some(command) => outdated(
            Reason::NewerVersion,
            format!("the DatabaseClass has a newer default version. To upgrade, run: {command}"),
        ),
        None if is_kept => outdated(
            Reason::NewerVersion,
            format!(
                "the DatabaseClass has a different image for version {current}, but the members \
                 are not being updated to it; see the Progressing condition"
            ),
        ),
        None => verdict(
            "UpToDate",
            true,
            Reason::UpToDate,
            format!("the members run version {current}, which is up to date"),
        ),
    })
}

/// Returns the furthest version in the upgrade `path` that one upgrade can reach, without skipping
/// a required release series.
fn first_step<'a>(
    class: &DatabaseClass,
    desired: &Desired,
    path: &'a [ClassVersion],
) -> Option<&'a str> {
    let line_of = |version: &ClassVersion| {
        let mut inspected = class.status.iter().flat_map(|status| &status.versions);
        inspected
            .find(|it| it.version == version.version)?
            .engine_version
            .as_deref()
            .map(release_line)
    };
    let next = path
        .iter()
        .filter_map(line_of)
        .find(|it| *it != release_line(&desired.manifest.version));
    let step = path
        .iter()
        .rfind(|it| next.is_none() || line_of(it) == next);
    step.map(|it| &*it.version)
}
