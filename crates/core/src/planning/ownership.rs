//! Patches that repair a Database's metadata after a namespace backup tool has restored its objects
//! without status and owner references.

use backlot_api::import::ImportPhase;
use backlot_api::labels;
use kube::ResourceExt as _;
use serde_json::json;

use crate::model::snapshot::{Snapshot, annotation, belongs_to};
use crate::planning::build::{self, Kind};
use crate::planning::desired::Desired;
use crate::planning::plan::{Target, Write};
use crate::records::{import_record, origin};

/// Returns patches that make the Database the owner of its ownerless pods, and that annotate the
/// Database once `spec.restoreFrom` or `spec.importFrom` has been carried out.
pub(crate) fn patches(snapshot: &Snapshot, desired: &Desired) -> Vec<Write> {
    let (database, uid) = (&snapshot.database, &desired.cluster_uid);
    let orphans = snapshot.objects.pods.iter().filter(|pod| {
        belongs_to(*pod, uid)
            && pod.owner_references().is_empty()
            && pod.metadata.deletion_timestamp.is_none()
    });
    let adoptions = orphans.map(|pod| Write::Patch {
        target: Target::of(Kind::Pod, pod),
        patch: json!({"metadata": {"ownerReferences": build::owner(desired)}}),
    });
    let is_restored = database.spec.restore_from.is_some()
        && origin::unfinished(database).is_none()
        || database.spec.import_from.is_some()
            && import_record::phase(snapshot).is_some_and(ImportPhase::is_open);
    let record =
        (is_restored && annotation(database, labels::RESTORED_CLUSTER) != Some(uid)).then(|| {
            Write::Patch {
                target: Target::of(Kind::Database, database),
                patch: json!({"metadata": {"annotations": {labels::RESTORED_CLUSTER: uid}}}),
            }
        });
    adoptions.chain(record).collect()
}
