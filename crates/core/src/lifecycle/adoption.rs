//! Determines the cluster identity of a Database and adopts what a deleted Database of the same
//! name left behind.
//!
//! Essential state is stored twice: in the Database's status, and in the bootstrap record on the
//! cluster Secret, which outlives the Database together with retained volumes. This module
//! reconstructs the state if only one copy remains. An ambiguous identity blocks all changes.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, ProcessedRequest, Revision};
use backlot_api::labels;
use backlot_standard::config::Apply;
use backlot_standard::manifest::{BootstrapMode, Component, Manifest};
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde_json::json;

use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{Snapshot, annotation, belongs_to, label};
use crate::model::{names, pods};
use crate::planning::build::Kind;
use crate::planning::cluster::join_change;
use crate::planning::desired::{Desired, DesiredComponent};
use crate::planning::plan::{Plan, Target, Write};
use crate::planning::revision;
use crate::records::bootstrap_record::{self, BootstrapGroup, BootstrapRecord};
use crate::records::{origin, staging};

/// The UID of the database cluster that a Database manages, and any state recovered from an earlier
/// Database of the same name.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) cluster_uid: String,
    /// The state recovered from the cluster Secret. Set only if the status has no cluster UID.
    pub(crate) adopted: Option<BootstrapRecord>,
}

/// Determines the cluster of a Database: its own, or the cluster whose volumes and Secret a deleted
/// Database of the same name and class left behind.
///
/// # Errors
/// Fails if the Secret or a claim belongs to another cluster or class, if the Database forbids
/// adoption, if the bootstrap record is unreadable, or if the retained data comes from an
/// interrupted restore.
pub(crate) fn identity(snapshot: &Snapshot) -> Result<Identity, Refusal> {
    let database = &snapshot.database;
    let name = database.name_any();
    let secret_name = names::cluster_secret(&name);
    let status = database.status.as_ref();
    let stored = status.and_then(|status| status.cluster_uid.clone());
    let secret = snapshot.objects.secret.as_ref();
    let cluster_uid = match (&stored, secret) {
        (Some(uid), Some(secret)) if !belongs_to(secret, uid) => {
            return Err(refuse(
                Reason::SecretIdentityMismatch,
                format!(
                    "Secret {secret_name} does not belong to this Database (status.clusterUid \
                     {uid}). Restore the correct Secret from a backup"
                ),
            ));
        }
        (Some(uid), _) => uid.clone(),
        (None, Some(_)) => retained_cluster(snapshot)?,
        (None, None) => database.uid().unwrap_or_default(),
    };
    let claims = snapshot.objects.claims.iter();
    let mut own = claims.filter(|claim| label(*claim, labels::DATABASE) == Some(&name));
    if let Some(claim) = own.find(|claim| {
        !belongs_to(*claim, &cluster_uid) && !staging::is_superseded(snapshot, *claim)
    }) {
        let claim = claim.name_any();
        return Err(refuse(
            Reason::VolumeIdentityMismatch,
            format!(
                "claim {claim} holds data of an earlier Database, and its Secret {secret_name} is \
                 missing or belongs to a different database. To keep the data, run kubectl \
                 backlot adopt {name} -n {}; otherwise delete the claim",
                database.namespace().unwrap_or_default()
            ),
        ));
    }
    // This also recovers the bootstrap record of a Database whose own status was lost.
    let adopted = if stored.is_none() {
        bootstrap_record::read(snapshot)?
    } else {
        None
    };
    if stored.is_none() {
        check_restore_completed(snapshot, &cluster_uid, adopted.as_ref())?;
    }
    Ok(Identity {
        cluster_uid,
        adopted,
    })
}

/// Refuses to reuse the volumes of a deleted Database whose restore had not finished. The remaining
/// restore steps are unknown, because only the deleted spec described them.
fn check_restore_completed(
    snapshot: &Snapshot,
    cluster_uid: &str,
    record: Option<&BootstrapRecord>,
) -> Result<(), Refusal> {
    if !record.is_some_and(|it| it.unfinished) || origin::of(&snapshot.database).is_some() {
        return Ok(());
    }
    let (name, label) = (
        names::cluster_secret(&snapshot.database.name_any()),
        labels::CLUSTER_UID,
    );
    let message = format!(
        "Secret {name} belongs to a restore that is incomplete or was never masked. Delete the \
         Secret and the volume claims labelled {label}={cluster_uid}, then restore again"
    );
    Err(refuse(Reason::RestoreInterrupted, message))
}

/// Returns the cluster UID on the Secret that an earlier Database of this name left behind.
fn retained_cluster(snapshot: &Snapshot) -> Result<String, Refusal> {
    let name = snapshot.database.name_any();
    let secret_name = names::cluster_secret(&name);
    let Some(secret) = &snapshot.objects.secret else {
        return Ok(snapshot.database.uid().unwrap_or_default());
    };
    let is_own = belongs_to(secret, &snapshot.database.uid().unwrap_or_default());
    if !is_own && forbids_adoption(snapshot) {
        return Err(refuse(
            Reason::AdoptionForbidden,
            format!(
                "Secret {secret_name} of an earlier Database {name} still exists. Delete this \
                 Database, which the hub created. To use the name, apply your own manifest at the \
                 site afterwards"
            ),
        ));
    }
    let class = label(secret, labels::CLASS).unwrap_or("unknown");
    let desired = &snapshot.database.spec.class_name;
    if class != desired {
        return Err(refuse(
            Reason::RetainedClassMismatch,
            format!(
                "volumes and Secret {secret_name} of an earlier Database {name} of class \
                 {class} still exist and cannot be used with class {desired}. Choose another \
                 name, or delete the Secret and the claims labelled {}={name}",
                labels::DATABASE
            ),
        ));
    }
    let uid = label(secret, labels::CLUSTER_UID).map(ToOwned::to_owned);
    uid.ok_or_else(|| {
        refuse(
            Reason::SecretIdentityMismatch,
            format!(
                "Secret {secret_name} has no label {}, so it cannot be matched to the Database's \
                 volumes. Restore the correct Secret from a backup, or delete it",
                labels::CLUSTER_UID
            ),
        )
    })
}

fn forbids_adoption(snapshot: &Snapshot) -> bool {
    annotation(&snapshot.database, labels::FORBID_ADOPTION).is_some()
}

/// Removes the annotation that forbids adoption once the Database's cluster UID is stored. A
/// Database that is later restored from a backup of its namespace must adopt its own volumes.
pub(crate) fn allow_later_adoption(snapshot: &Snapshot) -> Option<Write> {
    let status = snapshot.database.status.as_ref()?;
    (status.cluster_uid.is_some() && forbids_adoption(snapshot)).then(|| Write::Patch {
        target: Target::of(Kind::Database, &snapshot.database),
        patch: json!({"metadata": {"annotations": {labels::FORBID_ADOPTION: null}}}),
    })
}

/// Whether a volume claim belongs to the cluster `cluster_uid` and to a member that has not been
/// removed.
fn is_member_claim(claim: &PersistentVolumeClaim, cluster_uid: &str) -> bool {
    belongs_to(claim, cluster_uid) && annotation(claim, labels::LEFT).is_none()
}

/// Refuses to take over a deleted Database's data if one of its initialized replication groups has
/// no volumes left. Such a group would never start.
pub(crate) fn check_adopted(
    snapshot: &Snapshot,
    manifest: &Manifest,
    identity: &Identity,
) -> Vec<Refusal> {
    let database = snapshot.database.name_any();
    let secret = names::cluster_secret(&database);
    // An optional component that only joined needs no volumes: its members can join again.
    let can_rejoin = |group: &BootstrapGroup, known: &Component| {
        group.bootstrap_member.is_none() && known.members.min == 0
    };
    let is_stateful = |group: &&BootstrapGroup| {
        let component = manifest.component(&group.component);
        component.is_some_and(|known| !known.stateless && !can_rejoin(group, known))
    };
    let has_volume = |group: &BootstrapGroup| {
        let claims = snapshot.objects.claims.iter();
        let mut own = claims.filter(|claim| is_member_claim(claim, &identity.cluster_uid));
        own.any(|claim| label(claim, labels::COMPONENT) == Some(&group.component))
    };
    let groups = identity.adopted.iter().flat_map(|adopted| &adopted.groups);
    let missing = groups
        .filter(is_stateful)
        .filter(|group| !has_volume(group));
    missing
        .map(|_| {
            refuse(
                Reason::RetainedVolumesMissing,
                format!(
                    "Secret {secret} belongs to a database that was already initialized, but none \
                     of its volumes exists. Restore the claims labelled {}={database}, or delete \
                     the Secret to start with an empty database",
                    labels::DATABASE
                ),
            )
        })
        .collect()
}

/// Whether a member's claim is older than the Database, and so may hold an earlier Database's data.
pub(crate) fn has_older_volume(snapshot: &Snapshot, manifest: &Manifest, member: &str) -> bool {
    let created_at = |meta: &ObjectMeta| meta.creation_timestamp.as_ref().map(|time| time.0);
    let database = created_at(&snapshot.database.metadata);
    names::claims(manifest, member)
        .into_values()
        .filter_map(|claim| snapshot.objects.claim(&claim))
        .any(|claim| created_at(&claim.metadata) < database)
}

/// Whether the Database has the volumes of an earlier Database, and no pod that uses them.
pub(crate) fn is_starting(snapshot: &Snapshot, desired: &Desired, groups: &[GroupStatus]) -> bool {
    let members = || groups.iter().flat_map(|group| &group.members);
    members().all(|member| snapshot.objects.pod(&member.name).is_none())
        && members().any(|member| has_older_volume(snapshot, &desired.manifest, &member.name))
}

/// Returns a replication group's stored status. On the first reconcile, reconstructs it from the
/// cluster Secret and the existing volumes.
pub(crate) fn stored_group(
    snapshot: &Snapshot,
    desired: &Desired,
    component: &DesiredComponent,
    shard: u32,
) -> GroupStatus {
    let name = &component.declared.name;
    let status = snapshot
        .database
        .status
        .iter()
        .flat_map(|status| &status.groups);
    let mut stored = status.filter(|group| group.component == *name && group.shard == shard);
    if let Some(group) = stored.next() {
        return group.clone();
    }
    let adopted = desired.adopted.iter().flat_map(|adopted| &adopted.groups);
    let mut recorded = adopted.filter(|group| group.component == *name && group.shard == shard);
    let recorded = recorded.next().cloned().unwrap_or_default();
    let members = retained_members(snapshot, desired, component, shard, &recorded);
    let joined = members
        .iter()
        .filter(|member| member.state == MemberState::Joined);
    let mut group = GroupStatus {
        component: name.clone(),
        shard,
        changes: joined.map(|member| join_change(&member.name)).collect(),
        members,
        bootstrap_member: recorded.bootstrap_member,
        bootstrapped: recorded.bootstrapped,
        epoch: recorded.epoch,
        lease_milliseconds: recorded.lease_milliseconds,
        revisions: recorded.revisions,
        upgrade: recorded.upgrade,
        ..GroupStatus::default()
    };
    let image = desired.adopted.as_ref().and_then(|it| it.image.as_ref());
    let image = image.and_then(|image| snapshot.images.get(image));
    revision::assign_initial(desired, component, image, &mut group);
    group
}

/// Reconstructs the members of an earlier Database or a lost status: members that have a volume,
/// and members that are still part of the engine's membership.
fn retained_members(
    snapshot: &Snapshot,
    desired: &Desired,
    component: &DesiredComponent,
    shard: u32,
    recorded: &BootstrapGroup,
) -> Vec<MemberRecord> {
    let name = &component.declared.name;
    let mut members: Vec<MemberRecord> = ordinals_with_volume(snapshot, desired, name, shard)
        .map(|ordinal| {
            // An unrecorded member with a volume may or may not have joined. It joins again, which
            // is idempotent.
            let known = recorded
                .members
                .iter()
                .find(|member| member.ordinal == ordinal);
            known.cloned().unwrap_or_else(|| {
                let name = names::member(
                    &desired.cluster_name,
                    &desired.manifest,
                    name,
                    shard,
                    ordinal,
                );
                // The record may have been written before the bootstrap completed.
                let bootstrap_member = recorded
                    .bootstrap_member
                    .iter()
                    .find(|it| it.member == name);
                MemberRecord {
                    incarnation: bootstrap_member.map(|it| it.incarnation.clone()),
                    zone: bootstrap_member.and_then(|it| it.zone.clone()),
                    name,
                    ordinal,
                    ..MemberRecord::default()
                }
            })
        })
        .collect();
    // Keep members whose volume is gone, because the engine still counts them. An empty member with
    // the same ordinal would vote without the writes that it had acknowledged.
    let has_claim = |member: &MemberRecord| members.iter().any(|m| m.ordinal == member.ordinal);
    let has_left = |member: &MemberRecord| {
        let claims = names::claims(&desired.manifest, &member.name).into_values();
        let mut claims = claims.filter_map(|claim| snapshot.objects.claim(&claim));
        claims.any(|claim| annotation(claim, labels::LEFT).is_some())
    };
    // Members of an optional component that only joined can join again.
    let can_rejoin = recorded.bootstrap_member.is_none() && component.declared.members.min == 0;
    let lost: Vec<_> = recorded
        .members
        .iter()
        .filter(|member| !can_rejoin && !has_claim(member) && !has_left(member))
        .cloned()
        .collect();
    members.extend(lost);
    members.sort_by_key(|member| member.ordinal);
    // If only the status was lost, pods keep running, because their revisions are recorded too.
    let is_known = |number: &u32| recorded.revisions.iter().any(|it| it.number == *number);
    for member in &mut members {
        let pod = snapshot.objects.pod(&member.name);
        let pod = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none());
        let number = pod.map(pods::revision).filter(is_known);
        member.revision = number.unwrap_or(0);
    }
    members
}

/// Returns the ordinals of the members for which the first declared volume exists.
fn ordinals_with_volume<'a>(
    snapshot: &'a Snapshot,
    desired: &'a Desired,
    component: &'a str,
    shard: u32,
) -> impl Iterator<Item = u32> + 'a {
    let first = desired
        .manifest
        .volumes
        .first()
        .map(|volume| volume.name.as_str());
    let claims = snapshot.objects.claims.iter();
    let own = claims.filter(move |claim| {
        is_member_claim(claim, &desired.cluster_uid)
            && label(*claim, labels::COMPONENT) == Some(component)
            && label(*claim, labels::VOLUME) == first
            && label(*claim, labels::SHARD) == Some(shard.to_string().as_str())
    });
    own.filter_map(|claim| label(claim, labels::ORDINAL)?.parse().ok())
}

/// Returns the `DatabaseOperation` requests that were already executed, from the Database's status
/// or, if that was lost, from the copy on the cluster Secret.
pub(crate) fn requests(snapshot: &Snapshot, desired: &Desired) -> Vec<ProcessedRequest> {
    let adopted = desired.adopted.as_ref().map(|it| &it.requests);
    let stored = snapshot
        .database
        .status
        .as_ref()
        .map(|it| &it.processed_requests);
    adopted.or(stored).cloned().unwrap_or_default()
}

/// Saves the bootstrap and membership state in an annotation of the cluster Secret. No member
/// bootstraps the database before this state is saved.
pub(crate) fn record(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
    plan: &mut Plan,
) {
    let (Some(secret), Ok(before)) = (&snapshot.objects.secret, bootstrap_record::read(snapshot))
    else {
        return;
    };
    let begun = groups
        .iter()
        .filter(|group| group.bootstrapped || group.bootstrap_member.is_some());
    let recorded: Vec<_> = begun
        .map(|group| recorded_group(before.as_ref(), group, desired))
        .collect();
    if recorded.is_empty() {
        return;
    }
    let immutable = before.as_ref().map(|record| record.immutable.clone());
    let record = BootstrapRecord {
        groups: recorded,
        immutable: immutable.unwrap_or_else(|| immutable_settings(desired)),
        image: common_image(groups).or_else(|| before.as_ref()?.image.clone()),
        class_version: Some(desired.class_version.clone()),
        unfinished: bootstrap_record::was_never_open(snapshot, &desired.manifest),
        requests: requests(snapshot, desired),
    };
    let is_sufficient =
        |before: &BootstrapRecord| has_pending_members(groups) && before.can_defer_update(&record);
    if before.as_ref() != Some(&record)
        && !before.as_ref().is_some_and(is_sufficient)
        && let Ok(text) = serde_json::to_string(&record)
    {
        plan.writes.push(Write::Patch {
            target: Target::of(Kind::Secret, secret),
            patch: json!({"metadata": {"annotations": {labels::BOOTSTRAPPED: text}}}),
        });
    }
}

/// Whether any member is new or joining.
fn has_pending_members(groups: &[GroupStatus]) -> bool {
    let mut members = groups.iter().flat_map(|group| &group.members);
    members.any(|member| matches!(member.state, MemberState::New | MemberState::Joining))
}

fn recorded_group(
    before: Option<&BootstrapRecord>,
    group: &GroupStatus,
    desired: &Desired,
) -> BootstrapGroup {
    let mut known = before.into_iter().flat_map(|record| &record.groups);
    let known =
        known.find(|known| known.component == group.component && known.shard == group.shard);
    // A member that started together with the bootstrap member may hold all of its data.
    let bootstraps_together = desired.manifest.membership.founding == BootstrapMode::Together;
    let counts = |member: &&MemberRecord| match member.state {
        MemberState::Joined | MemberState::Leaving => true,
        MemberState::Joining => bootstraps_together && member.incarnation.is_some(),
        MemberState::New | MemberState::Left | MemberState::Dead => false,
    };
    // A leaving member is recorded as leaving, because the engine may already have removed it.
    let members: Vec<_> = group.members.iter().filter(counts).cloned().collect();
    let is_run = |revision: &&Revision| members.iter().any(|it| it.revision == revision.number);
    BootstrapGroup {
        component: group.component.clone(),
        shard: group.shard,
        bootstrap_member: group.bootstrap_member.clone(),
        bootstrapped: group.bootstrapped,
        // Keep the last known leader as a hint while the group has no leader.
        leader: group.leader.clone().or_else(|| known?.leader.clone()),
        epoch: group.epoch,
        lease_milliseconds: group.lease_milliseconds,
        revisions: group.revisions.iter().filter(is_run).cloned().collect(),
        upgrade: group.upgrade.clone(),
        members,
    }
}

/// Returns the members' image if all members run the same one.
fn common_image(groups: &[GroupStatus]) -> Option<String> {
    let mut images = groups.iter().flat_map(|group| {
        let revisions = &group.revisions;
        group.members.iter().filter_map(|member| {
            let own = revisions
                .iter()
                .find(|known| known.number == member.revision)?;
            Some(&own.image)
        })
    });
    let first = images.next()?;
    images.all(|image| image == first).then(|| first.clone())
}

fn immutable_settings(desired: &Desired) -> BTreeMap<String, BTreeMap<String, String>> {
    let settings = desired.manifest.config.iter();
    let immutable: Vec<_> = settings
        .filter(|(_, setting)| setting.apply == Apply::Immutable)
        .collect();
    // Record defaults too, because a newer image may have different defaults.
    let of = |config: &BTreeMap<String, String>| -> BTreeMap<_, _> {
        let settings = immutable.iter().filter_map(|(key, setting)| {
            let given = config.get(*key).map(String::as_str);
            Some(((*key).clone(), setting.effective_value(given)?))
        });
        settings.collect()
    };
    let components = desired.components.iter();
    components
        .map(|component| (component.declared.name.clone(), of(&component.config)))
        .collect()
}
