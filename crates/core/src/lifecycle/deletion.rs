//! Deletion of a Database with `deletionPolicy: Delete`: pods, then volumes, then the Secret, then
//! the finalizer.
//!
//! A Database with `Retain` has a finalizer only to archive its last log segments.
//! Garbage collection removes what it owns, and volumes
//! and Secret have no owner.

use backlot_api::Reason;
use backlot_api::database::DeletionPolicy;
use backlot_api::labels;
use kube::ResourceExt;
use serde_json::json;

use crate::lifecycle::stopping::final_archive;
use crate::lifecycle::volumes;
use crate::model::pods;
use crate::model::reason::{counted, working};
use crate::model::snapshot::{Snapshot, belongs_to};
use crate::planning::build::Kind;
use crate::planning::plan::{Plan, Target, Write};

/// Plans one reconcile for a Database that is being deleted.
pub(crate) fn plan(snapshot: &Snapshot) -> Plan {
    let database = &snapshot.database;
    let mut plan = Plan::untouched(snapshot);
    if !database
        .finalizers()
        .iter()
        .any(|finalizer| finalizer == labels::FINALIZER)
    {
        return plan;
    }
    let cluster_uid = database
        .status
        .as_ref()
        .and_then(|status| status.cluster_uid.clone())
        .or_else(|| database.uid())
        .unwrap_or_default();
    // The policy may have changed with the last edit before the deletion.
    let policy = database.spec.deletion_policy;
    volumes::set_reclaim_policies(snapshot, &cluster_uid, |_| policy, &mut plan);
    if !plan.writes.is_empty() {
        // Nothing looks after the volumes any more once the finalizer is gone.
        let message = "sets the volumes' reclaim policy first".to_owned();
        plan.activities.push(working(Reason::Deleting, message));
        return plan;
    }
    if let Some(left) = archive_log(snapshot, &cluster_uid, &mut plan) {
        plan.activities.push(working(Reason::Deleting, left));
        return plan;
    }
    if database.spec.deletion_policy == DeletionPolicy::Delete
        && let Some(left) = delete_everything(snapshot, &cluster_uid, &mut plan)
    {
        plan.activities.push(working(Reason::Deleting, left));
        return plan;
    }
    let rest: Vec<_> = database
        .finalizers()
        .iter()
        .filter(|finalizer| *finalizer != labels::FINALIZER)
        .collect();
    plan.writes.push(Write::Patch {
        target: Target::of(Kind::Database, database),
        patch: json!({"metadata": {"finalizers": rest}}),
    });
    plan
}

/// Stops the pods while the Database, and therefore its archiver, still exists. Returns what it is waiting for.
fn archive_log(snapshot: &Snapshot, cluster_uid: &str, plan: &mut Plan) -> Option<String> {
    let database = &snapshot.database;
    let requested_at = database.metadata.deletion_timestamp.as_ref()?.0;
    // `kubectl delete --cascade=orphan` leaves the pods running.
    let is_orphaning = database.finalizers().iter().any(|it| it == "orphan")
        || snapshot
            .objects
            .pods
            .iter()
            .all(|pod| pod.owner_references().is_empty());
    // Validation needs the Secret, which the deletion of a namespace may already have removed.
    let image = snapshot
        .images
        .get(database.status.as_ref()?.image.as_ref()?)?;
    if is_orphaning || !final_archive::applies(database, &image.manifest) {
        return None;
    }
    if final_archive::is_pending(snapshot, requested_at, plan) {
        return Some(final_archive::WAITING.to_owned());
    }
    // Events are published only with a change of the status.
    if final_archive::has_drain_failed(snapshot) {
        return stop_pods(snapshot, cluster_uid, "the Database is deleted", plan)
            .map(|_| final_archive::NOT_ARCHIVED_MESSAGE.to_owned());
    }
    // A pod on a dead node must not block the deletion.
    if snapshot.now.duration_since(requested_at) > final_archive::TIMEOUT * 2 {
        return None;
    }
    stop_pods(snapshot, cluster_uid, "the Database is deleted", plan)
}

/// Deletes pods, then claims, then the Secret; answers what must go before the next is touched.
fn delete_everything(snapshot: &Snapshot, cluster_uid: &str, plan: &mut Plan) -> Option<String> {
    let objects = &snapshot.objects;
    if let Some(left) = stop_pods(snapshot, cluster_uid, "the Database is deleted", plan) {
        return Some(left);
    }
    let claims = objects
        .claims
        .iter()
        .filter(|claim| belongs_to(*claim, cluster_uid));
    let why = "the Database is deleted and its deletionPolicy is Delete";
    let claims = delete(Kind::Claim, claims, why, plan);
    if claims > 0 {
        let claims = counted(claims, "volume goes", "volumes go");
        return Some(format!("{claims} as soon as no pod uses them"));
    }
    let secret = objects
        .secret
        .iter()
        .filter(|secret| belongs_to(*secret, cluster_uid));
    let why = "the Database and its volumes are gone";
    let secrets = delete(Kind::Secret, secret, why, plan);
    (secrets > 0).then(|| "the Secret with its keys is deleted".to_owned())
}

/// Deletes all pods of a cluster; answers what is waited for while there are any.
pub(crate) fn stop_pods(
    snapshot: &Snapshot,
    cluster_uid: &str,
    why: &'static str,
    plan: &mut Plan,
) -> Option<String> {
    let pods = snapshot.objects.pods.iter();
    let pods = pods.filter(|pod| belongs_to(*pod, cluster_uid));
    let overdue = pods
        .clone()
        .find_map(|pod| pods::overdue(pod, snapshot.now));
    let left = delete(Kind::Pod, pods, why, plan);
    let stop = || format!("{} first", counted(left, "pod stops", "pods stop"));
    overdue
        .map(|it| it.message)
        .or_else(|| (left > 0).then(stop))
}

/// Deletes what is not on its way out yet; answers how many objects are still there.
fn delete<'a, K: kube::Resource + 'a>(
    kind: Kind,
    objects: impl Iterator<Item = &'a K>,
    why: &'static str,
    plan: &mut Plan,
) -> usize {
    let mut count = 0;
    for object in objects {
        count += 1;
        if object.meta().deletion_timestamp.is_none() {
            let target = Target::of(kind, object);
            plan.writes.push(Write::Delete { target, why });
        }
    }
    count
}
