//! Imports the data of an existing server into a new Database (ADR 63).
//!
//! Invariants: a phase is stored before a member acts on it. Clients get access only after a cutover
//! has succeeded. The Database is not deleted while the source may have objects of the import.

mod phases;
pub(crate) mod status;

use backlot_api::import::{ImportFrom, ImportPhase};
use backlot_api::labels::SKIP_IMPORT_CLEANUP;
use backlot_standard::import::ImportReport;
use backlot_standard::request::MemberState;
use kube::ResourceExt as _;
use serde_json::json;

use crate::model::gates;
use crate::model::snapshot::{Observed, Snapshot, annotation};
use crate::model::sources::{Source, SourceError};
use crate::network::routes;
use crate::planning::build::{self, Kind};
use crate::planning::desired::Desired;
use crate::planning::plan::{Plan, Target, Write};
use crate::records::import_record::{self, ImportRecord, stored_status};

/// Plans the next write of the import's record.
pub(crate) fn advance(snapshot: &Snapshot, desired: &Desired) -> Plan {
    Plan {
        writes: next_write(snapshot, desired).into_iter().collect(),
        ..Plan::default()
    }
}

fn next_write(snapshot: &Snapshot, desired: &Desired) -> Option<Write> {
    let phase = import_record::phase(snapshot).filter(|it| *it != ImportPhase::Completed)?;
    let target = Target::of(Kind::Secret, snapshot.objects.secret.as_ref()?);
    let is_deleted = snapshot.database.metadata.deletion_timestamp.is_some();
    let stored = ImportRecord::of(snapshot);
    let wanted = desired.import_from.as_ref().filter(|_| !is_deleted);
    let mut record = match stored
        .clone()
        .filter(|it| it.phase != ImportPhase::Cancelled)
    {
        Some(mut record) => {
            let inputs = phases::Inputs {
                wanted,
                is_deleted,
                report: report(snapshot, desired, &record),
                request: stored_status(snapshot).and_then(|it| it.requested_cutover.as_ref()),
                have_members_joined: have_members_joined(snapshot),
                skips_cleanup: skips_cleanup(snapshot, &record.id),
                now: snapshot.now,
            };
            phases::advance(&mut record, &inputs);
            record
        }
        None if phase.is_open() => return None,
        None => begin(snapshot, wanted?, stored.as_ref()),
    };
    if let Some(from) = desired
        .import_from
        .as_ref()
        .filter(|_| record.step().is_some())
    {
        let source = Source::Secret(from.secret_name.clone());
        let fingerprints = snapshot.objects.sources.as_ref()?.0.get(&source);
        let allowed = &snapshot.operator.platform.allow.import_sources;
        let digest = gates::hash(&json!([from.secret_name, fingerprints, allowed]));
        if digest != record.secret_digest {
            // The preflight check has not seen this content.
            let unchanged = stored
                .clone()
                .filter(|it| it.phase == ImportPhase::Preflight);
            record = ImportRecord {
                secret_digest: digest,
                ..unchanged.unwrap_or(record)
            };
            if fingerprints.is_some() {
                return Some(Write::ImportSecret {
                    target,
                    source,
                    record: Box::new(record),
                });
            }
            record
                .credentials
                .take_if(|_| record.phase == ImportPhase::Preflight);
            record.secret_error = Some(SourceError::Missing(source).to_string());
        }
    }
    (stored.as_ref() != Some(&record)).then(|| Write::Patch {
        target,
        patch: record.patch(),
    })
}

fn begin(snapshot: &Snapshot, from: &ImportFrom, previous: Option<&ImportRecord>) -> ImportRecord {
    let database = &snapshot.database;
    ImportRecord {
        id: gates::hash(&json!([database.uid(), previous.map(|it| &it.id)])),
        namespace: database.namespace().unwrap_or_default(),
        attempt: from.attempt,
        mode: from.mode.unwrap_or_default(),
        since: snapshot.now,
        cutover: previous.and_then(|it| it.cutover.clone()),
        ..ImportRecord::default()
    }
}

/// The report for the current step. A former leader's report does not count.
fn report<'a>(
    snapshot: &'a Snapshot,
    desired: &Desired,
    record: &ImportRecord,
) -> Option<&'a ImportReport> {
    let revision = record.view(snapshot)?.revision;
    let members: Vec<_> = if build::has_leader(desired) {
        routes::leader(snapshot, desired).into_iter().collect()
    } else {
        snapshot
            .agents
            .values()
            .filter_map(Observed::known)
            .collect()
    };
    let mut reports = members.into_iter().filter_map(|it| it.import.as_deref());
    reports.find(|it| it.revision == revision)
}

fn have_members_joined(snapshot: &Snapshot) -> bool {
    let mut groups = snapshot.database.status.iter().flat_map(|it| &it.groups);
    groups.all(|group| {
        group.changes.is_empty()
            && group
                .members
                .iter()
                .all(|it| it.state == MemberState::Joined)
    })
}

/// The annotation names one attempt, so that a forgotten one does not affect the next.
fn skips_cleanup(snapshot: &Snapshot, id: &str) -> bool {
    annotation(&snapshot.database, SKIP_IMPORT_CLEANUP) == Some(id)
}
