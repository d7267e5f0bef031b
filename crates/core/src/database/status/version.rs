//! The condition `UpToDate`: whether members run what the class recommends.

use backlot_api::DatabaseClass;
use backlot_api::Reason;
use backlot_api::database_class::ClassVersion;
use backlot_standard::changes::line;

use super::verdict::{Verdict, verdict};
use crate::model::snapshot::{ImageFacts, Snapshot};
use crate::planning::desired::Wanted;
use crate::planning::plan::Plan;

/// `None` without a class.
pub(super) fn up_to_date(snapshot: &Snapshot, wanted: &Wanted, plan: &Plan) -> Option<Verdict> {
    let class = snapshot.class.as_ref()?;
    let (own, versions) = (&wanted.class_version, &class.spec.versions);
    let place = versions.iter().position(|it| it.version == *own);
    let is_deprecated = place.is_none_or(|place| versions[place].deprecated);
    let later = &versions[place.map_or(0, |place| place + 1)..];
    let default = later
        .iter()
        .position(|it| Some(it) == class.spec.default_version());
    let goal = default.or_else(|| later.iter().position(|it| is_deprecated && !it.deprecated));
    let way =
        goal.and_then(|goal| first_step(class, wanted, &later[place.map_or(goal, |_| 0)..=goal]));
    let (name, namespace) = (&wanted.name, &wanted.namespace);
    let command = way.map(|to| format!(r#"kubectl patch db {name} -n {namespace} --type merge -p '{{"spec":{{"version":"{to}"}}}}'"#));
    let no = |reason: Reason, message: String| verdict("UpToDate", false, reason, message);
    let is_behind = plan.groups.iter().any(|group| {
        group.upgrade.is_some() || group.revisions.iter().any(|it| it.image != wanted.image)
    });
    let is_kept = matches!(&snapshot.image, ImageFacts::Usable(it) if it.class_version == *own && it.pinned != wanted.image);
    Some(match command {
        _ if is_behind => no(
            Reason::Upgrading,
            format!("the change to {} has not ended", wanted.manifest.version),
        ),
        Some(command) if is_deprecated => no(
            Reason::Deprecated,
            format!("{own} is deprecated: {command}"),
        ),
        None if is_deprecated => no(
            Reason::Deprecated,
            format!("{own} is deprecated, and the class has no later one"),
        ),
        Some(command) => no(
            Reason::NewerVersion,
            format!("the class's default is newer: {command}"),
        ),
        None if is_kept => no(
            Reason::NewerVersion,
            format!(
                "the class has another image for {own}, which is not taken up: see Progressing"
            ),
        ),
        None => verdict(
            "UpToDate",
            true,
            Reason::UpToDate,
            format!("members run {own}"),
        ),
    })
}

/// The last version of `way` that skips no release line.
fn first_step<'a>(
    class: &DatabaseClass,
    wanted: &Wanted,
    way: &'a [ClassVersion],
) -> Option<&'a str> {
    let line_of = |version: &ClassVersion| {
        let mut inspected = class.status.iter().flat_map(|status| &status.versions);
        inspected
            .find(|it| it.version == version.version)?
            .engine_version
            .as_deref()
            .map(line)
    };
    let next = way
        .iter()
        .filter_map(line_of)
        .find(|it| *it != line(&wanted.manifest.version));
    let step = way.iter().rfind(|it| next.is_none() || line_of(it) == next);
    step.map(|it| &*it.version)
}
