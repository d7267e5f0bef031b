//! Deleting a LocalDatabaseLink makes a Database an independent writer only if its owner has
//! confirmed the promotion.
//!
//! The confirmation is an annotation of the Database, because owners must not be able to edit the
//! hub's decisions in a LocalDatabaseLink. Its value is the link's UID, so that a leftover
//! annotation has no effect on a later link.

use backlot_api::labels::PROMOTE;
use backlot_api::link::{LocalDatabaseLinkSpec, Phase};
use kube::ResourceExt as _;

use super::facts::{Facts, LinkedDatabase};

/// Whether the LocalDatabaseLink is being deleted and must wait for the annotation with which a
/// user confirms making the Database an independent writer. A Database that is missing or being
/// deleted never blocks the deletion.
pub(super) fn blocks_deletion(facts: &Facts<'_>) -> bool {
    let spec = &facts.local_link.spec;
    facts.local_link.metadata.deletion_timestamp.is_some()
        && facts.end.is_some_and(|end| {
            end.promoted_link_uid.as_ref() != Some(&spec.link_uid) && would_promote(end, spec)
        })
}

/// Whether leaving the replication link could make this Database accept writes independently of the
/// other linked Database.
fn would_promote(end: &LinkedDatabase, spec: &LocalDatabaseLinkSpec) -> bool {
    let record = end.record.as_ref();
    // Deleting the LocalDatabaseLink of a different link does not affect the active one.
    if record.is_some_and(|it| !it.has_ended() && it.spec.link_uid != spec.link_uid) {
        return false;
    }
    // The record can be lost or outdated while the members are unreachable.
    let is_confirmed = record.is_some_and(|it| end.has_confirmed(&it.view.link));
    let is_held_by_decision = match spec.decision.phase {
        Phase::Proposed => false,
        Phase::Switching => true,
        _ => spec.is_seeded(),
    };
    end.is_held()
        || end.is_record_unreadable
        || record.is_some_and(|it| !it.role().accepts_writes())
        || is_held_by_decision && !is_confirmed
}

/// Returns the status message for a LocalDatabaseLink whose deletion awaits confirmation. The
/// message warns of data loss and includes the command that confirms the promotion.
pub(super) fn instructions(facts: &Facts<'_>) -> String {
    format!(
        "deleting the LocalDatabaseLink requires promoting the Database to an independent \
         writer, which loses unreplicated writes and does not stop writes on the linked \
         Database. To confirm, run: kubectl -n {} annotate --overwrite databases.backlot.dev \
         {} {PROMOTE}={}",
        facts.local_link.namespace().unwrap_or_default(),
        facts.local_link.name_any(),
        facts.local_link.spec.link_uid
    )
}
