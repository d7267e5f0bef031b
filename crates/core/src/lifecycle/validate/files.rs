//! Validates `spec.files` and the settings that refer to those files.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{DatabaseStatus, File};
use backlot_standard::pass_through::user_file;
use serde_json::json;

use super::draft::Draft;
use crate::model::gates;
use crate::model::reason::{Refusal, refuse};
use crate::model::sources::{self, Source, Sources};
use crate::planning::desired::{DesiredFiles, FileEntry};

/// Maximum size of all files. They are copied into one Secret, which holds at most 1 MiB.
const MAX_BYTES: usize = 1_000_000;

fn entry(sources: &Sources, file: &File) -> Result<FileEntry, Refusal> {
    let invalid = |why: &str| {
        let message = format!("spec.files[{}]: {why}", file.name);
        refuse(Reason::InvalidFile, message)
    };
    let (source, key) =
        Source::of(file).ok_or_else(|| invalid("set configMapKeyRef or secretKeyRef"))?;
    let fingerprint = sources.fingerprint(&source, key);
    Ok(FileEntry {
        name: file.name.clone(),
        fingerprint: fingerprint
            .map_err(|error| invalid(&error.to_string()))?
            .to_owned(),
        key: key.to_owned(),
        source,
    })
}

fn entries(sources: &Sources, files: &[File]) -> Result<Vec<FileEntry>, Refusal> {
    let entries = files.iter().map(|file| entry(sources, file));
    let entries = entries.collect::<Result<Vec<_>, _>>()?;
    let sizes = entries.iter().map(|it| sources::size(&it.fingerprint));
    let bytes: usize = sizes.sum();
    if bytes > MAX_BYTES {
        let message = format!(
            "spec.files: the files have {bytes} bytes, but at most {MAX_BYTES} are allowed. Add \
             large files to the database image instead"
        );
        return Err(refuse(Reason::InvalidFile, message));
    }
    Ok(entries)
}

pub(super) fn are_readable(draft: &Draft<'_>) -> Vec<Refusal> {
    let sources = draft.snapshot.objects.sources.iter();
    let refusals = sources.filter_map(|sources| entries(sources, &draft.spec.files).err());
    refusals.collect()
}

/// Checks every setting, because agents postpone settings that name a file which their pod lacks.
pub(super) fn settings_name_listed_files(draft: &Draft<'_>) -> Vec<Refusal> {
    let settings = draft.parts.iter().flat_map(|part| &part.config);
    let refusals = settings.filter_map(|(_, given)| {
        let name = user_file(&given.value)?;
        let message = format!(
            "{}: spec.files has no file named {name}. Add the file, or remove the setting",
            given.field
        );
        let is_listed = draft.spec.files.iter().any(|file| file.name == name);
        (!is_listed).then(|| refuse(Reason::InvalidSetting, message))
    });
    refusals.collect()
}

/// Returns the desired files. While a source is unavailable, members keep the files that they have.
pub(super) fn desired(draft: &Draft<'_>) -> DesiredFiles {
    let files = &draft.spec.files;
    if files.is_empty() {
        return DesiredFiles::default();
    }
    let sources = draft.snapshot.objects.sources.as_ref();
    if let Some(entries) = sources.and_then(|sources| entries(sources, files).ok()) {
        let contents = entries.iter().map(|it| (&it.name, &it.fingerprint));
        let digest = gates::hash(&json!(contents.collect::<BTreeMap<_, _>>()));
        return DesiredFiles { digest, entries };
    }
    let status = draft.snapshot.database.status.as_ref();
    let current = status.and_then(|status| current_digest(status, files));
    DesiredFiles {
        // Only a preview has new files without their contents. Any new digest shows the restart.
        digest: current.unwrap_or_else(|| gates::hash(&json!(files))),
        entries: vec![],
    }
}

/// Returns the digest of the newest pod revision, if the accepted spec lists the same `files`.
fn current_digest(status: &DatabaseStatus, files: &[File]) -> Option<String> {
    let accepted = status.accepted_spec.as_ref()?;
    let group = status.groups.first().filter(|_| accepted.files == files)?;
    let mut revisions = group.revisions.iter();
    let revision = revisions.find(|it| it.number == group.revision)?;
    Some(revision.files.clone())
}
