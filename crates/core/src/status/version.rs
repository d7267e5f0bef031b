//! The condition `UpToDate`: whether members run what the class recommends.

use super::verdict::{Verdict, verdict};
use crate::plan::Plan;
use crate::snapshot::{ImageFacts, Snapshot};
use crate::wanted::Wanted;

/// `None` without a class.
pub(super) fn up_to_date(snapshot: &Snapshot, wanted: &Wanted, plan: &Plan) -> Option<Verdict> {
    let class = &snapshot.class.as_ref()?.spec;
    let (own, default) = (&wanted.class_version, &class.default_version()?.version);
    let place = |version: &String| class.versions.iter().position(|it| it.version == *version);
    let (name, namespace) = (&wanted.name, &wanted.namespace);
    let command = format!(
        r#"kubectl patch db {name} -n {namespace} --type merge -p '{{"spec":{{"version":"{default}"}}}}'"#
    );
    let no = |reason: &str, message: String| Some(verdict("UpToDate", false, reason, message));
    let is_behind = plan.groups.iter().any(|group| {
        group.upgrade.is_some() || group.revisions.iter().any(|it| it.image != wanted.image)
    });
    match place(own).map(|index| &class.versions[index]) {
        _ if is_behind => no(
            "Upgrading",
            format!("the change to {} has not ended", wanted.manifest.version),
        ),
        Some(it) if it.deprecated && own == default => no(
            "Deprecated",
            format!("{own} is deprecated, and the class has no other"),
        ),
        Some(it) if it.deprecated => no("Deprecated", format!("{own} is deprecated: {command}")),
        None => no(
            "Deprecated",
            format!("the class does not have {own} any more: {command}"),
        ),
        Some(_) if place(own) < place(default) => no(
            "NewerVersion",
            format!("the class's default is {default}: {command}"),
        ),
        Some(_) if matches!(&snapshot.image, ImageFacts::Usable(it) if it.class_version == *own && it.pinned != wanted.image) => {
            no(
                "NewerVersion",
                format!(
                    "the class has another image for {own}, which is not taken up: see Progressing"
                ),
            )
        }
        Some(_) => Some(verdict(
            "UpToDate",
            true,
            "UpToDate",
            format!("members run {own}"),
        )),
    }
}
