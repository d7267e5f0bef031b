//! Members' volumes: how they grow, and what becomes of them when nobody claims them any more.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind, DeletionPolicy, GroupStatus, MemberRecord};
use backlot_api::labels;
use backlot_standard::request::MemberState;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimCondition,
    PersistentVolumeClaimStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::model::quantity::{self, show_bytes};
use crate::model::reason::{Activity, paused, stuck, working};
use crate::model::snapshot::{Snapshot, annotation, belongs_to, label};
use crate::model::{names, pods};
use crate::planning::build::Kind;
use crate::planning::cluster::Group;
use crate::planning::desired::Wanted;
use crate::planning::plan::{Plan, Target, Write};
use crate::security::escrow;

/// Time that storage driver and kubelet have to enlarge a volume in use. Kubelets look once a minute.
const PATIENCE: SignedDuration = SignedDuration::from_mins(5);
/// Condition of a claim whose volume has grown and whose file system has not.
const FILE_SYSTEM_WAITS: &str = "FileSystemResizePending";

fn bytes(quantity: Option<&Quantity>) -> Option<u64> {
    quantity::bytes(&quantity?.0.as_str().into())
}

pub(crate) fn requested(claim: &PersistentVolumeClaim) -> Option<u64> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    bytes(resources.requests.as_ref()?.get("storage"))
}

/// What a claim's volume has; `None` before it is bound.
pub(crate) fn capacity(claim: &PersistentVolumeClaim) -> Option<u64> {
    let capacity = claim.status.as_ref()?.capacity.as_ref()?;
    bytes(capacity.get("storage"))
}

/// What a member's agent says of a volume that fills up: percent in use, and the size of its file system in bytes.
fn fullness(snapshot: &Snapshot, member: &str, volume: &str) -> Option<(u8, u64)> {
    let status = snapshot.agents.get(member)?.known()?;
    let size = status.full_at_bytes.get(volume).copied();
    Some((*status.nearly_full.get(volume)?, size.unwrap_or(0)))
}

/// The size that this volume is to have in every member of a group. Claims are the only memory of what has grown by itself.
pub(crate) fn size(group: &Group<'_>, volume: &str) -> u64 {
    let least = group.component.storage_bytes;
    let Some(growth) = group.wanted.growth else {
        return least;
    };
    let needs = |member: &MemberRecord| {
        let claims = names::claims(&group.wanted.manifest, &member.name);
        let claim = group.snapshot.objects.claim(claims.get(volume)?)?;
        let (asked, has) = (requested(claim)?, capacity(claim).unwrap_or(0));
        // A report of before the last step must not cause another one.
        let answered = annotation(claim, labels::FULL_AT).and_then(|size| size.parse::<u64>().ok());
        let is_full = |(percent, size)| percent >= growth.threshold && answered < Some(size);
        let grows =
            has >= asked && fullness(group.snapshot, &member.name, volume).is_some_and(is_full);
        Some(if grows {
            has.saturating_add(growth.step)
        } else {
            asked
        })
    };
    let most = group.record.members.iter().filter_map(needs).max();
    most.unwrap_or(0).min(growth.max).max(least)
}

/// The size of this volume of a member that is being replaced, unless smaller ones were approved: it may have been enlarged.
pub(crate) fn replaced_size(group: &Group<'_>, volume: &str) -> u64 {
    let size = |change: &Change| {
        let claims = names::claims(&group.wanted.manifest, &change.member);
        requested(group.snapshot.objects.claim(claims.get(volume)?)?)
    };
    let replaced = group.changes(ChangeKind::Move).find_map(size);
    replaced
        .filter(|_| !group.record.shrinks_volumes)
        .unwrap_or(0)
}

/// Asks for more storage, and says how far the storage driver is with it.
pub(crate) fn grow(
    group: &Group<'_>,
    member: &MemberRecord,
    volume: &str,
    claim: &PersistentVolumeClaim,
    plan: &mut Plan,
) {
    let wanted = size(group, volume);
    let Some(requested) = requested(claim) else {
        return;
    };
    let (name, has) = (claim.name_any(), capacity(claim));
    let refusal = claim.status.as_ref().and_then(refusal);
    let lacks = |size: u64| has.is_some_and(|has| has < size);
    // What the driver cannot give is asked for no longer than it is wanted.
    let is_too_much = refusal.is_some() && requested > wanted;
    if requested < wanted || (is_too_much && lacks(wanted)) {
        let mut patch =
            json!({"spec": {"resources": {"requests": {"storage": show_bytes(wanted)}}}});
        if let Some((_, size)) =
            group
                .wanted
                .growth
                .and(fullness(group.snapshot, &member.name, volume))
        {
            patch["metadata"] = json!({"annotations": {labels::FULL_AT: size.to_string()}});
        }
        let target = Target::of(Kind::Claim, claim);
        plan.writes.push(Write::Patch { target, patch });
        let message = format!("{name} is to grow to {}", show_bytes(wanted));
        plan.activities
            .push(working(Reason::VolumeExpanding, message));
    } else if lacks(requested) && !is_too_much {
        let message = format!("{name} grows to {}", show_bytes(requested));
        let obstacle = refusal.or_else(|| why_late(group, member, claim));
        plan.activities.push(match obstacle {
            Some(why) => stuck(Reason::VolumeResizeFailed, format!("{message}, but {why}")),
            None if waits_for_a_pod(group.snapshot, &member.name, claim) => {
                working(Reason::VolumeExpanding, format!("{message} with a new pod"))
            }
            None => working(Reason::VolumeExpanding, message),
        });
    }
}

fn conditions(
    status: &PersistentVolumeClaimStatus,
) -> impl Iterator<Item = &PersistentVolumeClaimCondition> {
    let conditions = status.conditions.iter().flatten();
    conditions.filter(|condition| condition.status == "True")
}

/// The storage driver's words, when it cannot enlarge the volume.
fn refusal(status: &PersistentVolumeClaimStatus) -> Option<String> {
    let is_error = |kind: &str| matches!(kind, "ControllerResizeError" | "NodeResizeError");
    let told = conditions(status).find(|condition| is_error(&condition.type_));
    let words = told.and_then(|condition| condition.message.clone());
    let resizes = status.allocated_resource_statuses.as_ref();
    let state = resizes.and_then(|resizes| resizes.get("storage"));
    // The newer and the older name of the same state.
    let has_failed = |state: &&String| state.ends_with("Infeasible") || state.ends_with("Failed");
    let words = words.or_else(|| state.filter(has_failed).cloned())?;
    Some(format!(
        "the storage driver says: {words}. Use a size that it can give"
    ))
}

/// Why a volume that nobody refuses to enlarge should have grown by now.
fn why_late(
    group: &Group<'_>,
    member: &MemberRecord,
    claim: &PersistentVolumeClaim,
) -> Option<String> {
    let (snapshot, name) = (group.snapshot, claim.name_any());
    let see = format!("kubectl describe pvc {name}");
    if is_late(snapshot, claim, "Resizing", None) {
        return Some(format!(
            "the storage driver has not done it for minutes. See {see}"
        ));
    }
    let revision = group.revision_of(member)?;
    let is_remounted = requested(claim).is_some_and(|size| revision.volume_bytes >= size);
    let waits = waits_for_a_pod(snapshot, &member.name, claim);
    (is_remounted && waits)
        .then(|| format!("its file system stays small in a new pod too. See {see}"))
}

/// Whether a condition of the claim has held for too long, counted from a moment at the earliest.
fn is_late(
    snapshot: &Snapshot,
    claim: &PersistentVolumeClaim,
    kind: &str,
    earliest: Option<Timestamp>,
) -> bool {
    let mut conditions = claim.status.iter().flat_map(conditions);
    let condition = conditions.find(|condition| condition.type_ == kind);
    let since = condition.and_then(|condition| Some(condition.last_transition_time.as_ref()?.0));
    since.is_some_and(|since| {
        let since = earliest.map_or(since, |earliest| since.max(earliest));
        snapshot.now.duration_since(since) > PATIENCE
    })
}

/// Whether a running member's file system grows only when its volume is mounted anew.
fn waits_for_a_pod(snapshot: &Snapshot, member: &str, claim: &PersistentVolumeClaim) -> bool {
    let pod = snapshot.objects.pod(member);
    let Some(pod) = pod.filter(|pod| pods::has_started(pod)) else {
        return false;
    };
    let made = pod.creation_timestamp().map(|time| time.0);
    is_late(snapshot, claim, FILE_SYSTEM_WAITS, made)
}

/// The size that volumes of a group's members get only by new pods; 0 = none.
pub(crate) fn size_for_new_pods(snapshot: &Snapshot, wanted: &Wanted, group: &GroupStatus) -> u64 {
    let sizes = group.members.iter().flat_map(|member| {
        let claims = names::claims(&wanted.manifest, &member.name).into_values();
        let claims = claims.filter_map(|claim| snapshot.objects.claim(&claim));
        let waiting = claims.filter(|claim| waits_for_a_pod(snapshot, &member.name, claim));
        waiting.filter_map(requested).collect::<Vec<_>>()
    });
    sizes.max().unwrap_or(0)
}

/// Volumes that fill up. People hear of it early, and again when there is little time left.
pub(crate) fn nearly_full(snapshot: &Snapshot, groups: &[GroupStatus]) -> Vec<Activity> {
    let members = groups.iter().flat_map(|group| &group.members);
    let reports = members.filter_map(|member| snapshot.agents.get(&member.name)?.known());
    let volumes = reports.flat_map(|status| {
        let volumes = status.nearly_full.iter();
        volumes.map(|(volume, percent)| (*percent, volume, &status.member))
    });
    // Lower marks only trigger automatic growth.
    let mut volumes: Vec<_> = volumes.filter(|(percent, ..)| *percent >= 80).collect();
    volumes.sort_by_key(|(percent, ..)| Reverse(*percent));
    let field = if snapshot.database.spec.storage.auto_grow.is_some() {
        "autoGrow.maxSize if it is reached"
    } else {
        "size"
    };
    let told = volumes.into_iter().map(|(percent, volume, member)| {
        let message = format!(
            "volume {volume} of {member} is {percent} % full: raise spec.storage.{field}, or delete data that nobody needs"
        );
        if percent >= 90 {
            stuck(Reason::VolumeNearlyFull, message)
        } else {
            paused(Reason::VolumeNearlyFull, message)
        }
    });
    told.collect()
}

/// What the scheduler does not say of a pod that waits for its volume: the claim and its class.
pub(crate) fn why_unbound(group: &Group<'_>, member: &str, scheduler: &str) -> Option<String> {
    if !scheduler.contains("PersistentVolumeClaim") {
        return None;
    }
    let claims = names::claims(&group.wanted.manifest, member).into_values();
    let mut claims = claims.filter_map(|claim| group.snapshot.objects.claim(&claim));
    let (name, spec) = claims.find_map(|claim| {
        let spec = claim.spec.as_ref()?;
        spec.volume_name.is_none().then(|| (claim.name_any(), spec))
    })?;
    Some(match &spec.storage_class_name {
        Some(class) => format!(
            ". Claim {name} has no volume yet: does StorageClass `{class}` exist, and can it give one? \
             See kubectl describe pvc {name}"
        ),
        None => format!(
            ". Claim {name} names no StorageClass, and the cluster has no default one. Make one the \
             default"
        ),
    })
}

/// Volumes outlive their claims, or go with them, as `deletionPolicy` says now; those of members that
/// left too. One whose claim somebody deletes under a member that is needed always stays.
pub(crate) fn keep(snapshot: &Snapshot, wanted: &Wanted, groups: &[GroupStatus], plan: &mut Plan) {
    let members = groups.iter().flat_map(|group| &group.members);
    let needed: BTreeSet<String> = members
        .filter(|member| member.state != MemberState::Left)
        .flat_map(|member| names::claims(&wanted.manifest, &member.name).into_values())
        .collect();
    let policy = |claim: &PersistentVolumeClaim| {
        let is_deleted = claim.metadata.deletion_timestamp.is_some();
        if is_deleted && needed.contains(&claim.name_any()) {
            DeletionPolicy::Retain
        } else {
            wanted.deletion_policy
        }
    };
    set_reclaim_policies(snapshot, &wanted.cluster_uid, policy, plan);
}

/// Has each volume of a cluster outlive its claim, or go with it.
pub(crate) fn set_reclaim_policies(
    snapshot: &Snapshot,
    cluster_uid: &str,
    policy: impl Fn(&PersistentVolumeClaim) -> DeletionPolicy,
    plan: &mut Plan,
) {
    let objects = &snapshot.objects;
    for claim in objects
        .claims
        .iter()
        .filter(|claim| belongs_to(*claim, cluster_uid))
    {
        let name = claim
            .spec
            .as_ref()
            .and_then(|spec| spec.volume_name.as_ref());
        let volume = name.and_then(|name| objects.volumes.get(name));
        // Who makes a claim writes any volume's name into it; whose a volume is, it says itself.
        let volume = volume.filter(|volume| {
            let spec = volume.spec.as_ref();
            let bound_to = spec.and_then(|spec| spec.claim_ref.as_ref()?.uid.clone());
            bound_to.is_some() && bound_to == claim.uid()
        });
        let Some(volume) = volume else { continue };
        let mut patch = reclaim(volume, policy(claim));
        let is_retained = match patch["spec"]["persistentVolumeReclaimPolicy"].as_str() {
            Some(policy) => policy == "Retain",
            None => is_retained(volume),
        };
        // By the labels of its claim people find a volume that nobody claims any more, and claim it
        // again (docs/runbook.md).
        let is_labelled = belongs_to(volume, cluster_uid)
            && label(volume, labels::DATABASE) == label(claim, labels::DATABASE);
        if is_retained && !is_labelled {
            patch["metadata"]["labels"] = json!(claim.labels());
        }
        let escrow = is_retained.then(|| escrow::annotations(snapshot, volume));
        for (key, value) in escrow.flatten().into_iter().flatten() {
            patch["metadata"]["annotations"][key] = value;
        }
        if !patch.is_null() {
            plan.writes.push(Write::Patch {
                target: Target::of(Kind::Volume, volume),
                patch,
            });
        }
    }
}

fn is_retained(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Retain")
}

/// What brings a volume's reclaim policy to what `deletionPolicy` says; null when nothing is to be done.
fn reclaim(volume: &PersistentVolume, policy: DeletionPolicy) -> Value {
    // Only what was set to Retain here is set back: an administrator's own Retain stays.
    let is_ours = annotation(volume, labels::RETAINED).is_some();
    let (reclaim, mark) = match (policy, is_retained(volume)) {
        (DeletionPolicy::Retain, false) => ("Retain", json!("true")),
        (DeletionPolicy::Delete, true) if is_ours => ("Delete", Value::Null),
        (DeletionPolicy::Retain | DeletionPolicy::Delete, _) => return Value::Null,
    };
    json!({
        "metadata": {"annotations": {labels::RETAINED: mark}},
        "spec": {"persistentVolumeReclaimPolicy": reclaim},
    })
}
