//! Which cluster a Database is, and what an earlier Database of its name left behind.
//!
//! What must never be forgotten is kept twice: in the Database's status, and on the cluster's Secret,
//! which outlives the Database together with retained volumes. What only one place still knows is put
//! together again by the rules here; doubt about identity stops everything.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{GroupStatus, MemberRecord, ProcessedRequest, Revision};
use backlot_api::labels;
use backlot_standard::config::Apply;
use backlot_standard::manifest::{Component, Founding, Manifest};
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde_json::json;

use crate::model::reason::{Refusal, refuse};
use crate::model::snapshot::{Snapshot, annotation, belongs_to, label};
use crate::model::{names, pods};
use crate::planning::build::Kind;
use crate::planning::cluster::comes_up;
use crate::planning::desired::{Wanted, WantedComponent};
use crate::planning::plan::{Plan, Target, Write};
use crate::planning::revision;
use crate::records::bootstrap_record::{self, FoundedGroup, FoundingRecord};
use crate::records::{origin, staging};

/// Which cluster a Database is.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) cluster_uid: String,
    /// The founding record, when status does not know the cluster.
    pub(crate) adopted: Option<FoundingRecord>,
}

/// Decides which cluster a Database is: its own, or the one whose volumes and Secret a deleted
/// Database of the same name and class left behind.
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
                    "Secret {secret_name} does not belong to this cluster ({uid}). Restore the \
                     right one from a backup"
                ),
            ));
        }
        (Some(uid), _) => uid.clone(),
        (None, Some(_)) => retained_cluster(snapshot)?,
        (None, None) => database.uid().unwrap_or_default(),
    };
    let claims = snapshot.objects.claims.iter();
    let mut own = claims.filter(|claim| label(*claim, labels::DATABASE) == Some(&name));
    if let Some(claim) = own
        .find(|claim| !belongs_to(*claim, &cluster_uid) && !staging::is_set_aside(snapshot, *claim))
    {
        let claim = claim.name_any();
        return Err(refuse(
            Reason::VolumeIdentityMismatch,
            format!(
                "claim {claim} holds data of another cluster, and its Secret {secret_name} is missing \
                 or belongs to a different database. To keep the data, run kubectl backlot adopt {name}; \
                 otherwise delete the claim"
            ),
        ));
    }
    // Also a Database whose own status was lost finds its founding again.
    let adopted = if stored.is_none() {
        bootstrap_record::read(snapshot)?
    } else {
        None
    };
    if stored.is_none() {
        is_whole(snapshot, &cluster_uid, adopted.as_ref())?;
    }
    Ok(Identity {
        cluster_uid,
        adopted,
    })
}

/// Refuses to take back what a restore left half done: only the Database that is gone knew the rest.
fn is_whole(
    snapshot: &Snapshot,
    cluster_uid: &str,
    record: Option<&FoundingRecord>,
) -> Result<(), Refusal> {
    if !record.is_some_and(|it| it.unfinished) || origin::of(&snapshot.database).is_some() {
        return Ok(());
    }
    let (name, label) = (
        names::cluster_secret(&snapshot.database.name_any()),
        labels::CLUSTER_UID,
    );
    let message = format!(
        "Secret {name} is of a copy that is not whole, or was never masked. Delete it and the claims labelled {label}={cluster_uid}, then restore again"
    );
    Err(refuse(Reason::RestoreInterrupted, message))
}

/// The cluster of the Secret that an earlier Database of this name left.
fn retained_cluster(snapshot: &Snapshot) -> Result<String, Refusal> {
    let name = snapshot.database.name_any();
    let secret_name = names::cluster_secret(&name);
    let Some(secret) = &snapshot.objects.secret else {
        return Ok(snapshot.database.uid().unwrap_or_default());
    };
    let class = label(secret, labels::CLASS).unwrap_or("unknown");
    let wanted = &snapshot.database.spec.class_name;
    if class != wanted {
        return Err(refuse(
            Reason::RetainedClassMismatch,
            format!(
                "volumes and Secret {secret_name} of an earlier Database {name} of class {class} \
                 are still here, not {wanted}. Choose another name, or delete the Secret and the \
                 claims {name}-*"
            ),
        ));
    }
    let uid = label(secret, labels::CLUSTER_UID).map(ToOwned::to_owned);
    uid.ok_or_else(|| {
        refuse(
            Reason::SecretIdentityMismatch,
            format!(
                "Secret {secret_name} has no label {}, so whose keys it holds is unknown. Restore \
                 the right one from a backup, or delete it",
                labels::CLUSTER_UID
            ),
        )
    })
}

/// Whether a claim holds a member's data: of this cluster, and of nobody who left.
fn is_of_member(claim: &PersistentVolumeClaim, cluster_uid: &str) -> bool {
    belongs_to(claim, cluster_uid) && annotation(claim, labels::LEFT).is_none()
}

/// Whether anything is left of what a founding record speaks of: a founded group without volumes
/// would never start.
pub(crate) fn check_adopted(
    snapshot: &Snapshot,
    manifest: &Manifest,
    identity: &Identity,
) -> Vec<Refusal> {
    let database = snapshot.database.name_any();
    let secret = names::cluster_secret(&database);
    // What only joined may be gone: its members join anew.
    let joins_anew =
        |group: &FoundedGroup, known: &Component| group.founder.is_none() && known.members.min == 0;
    let is_stateful = |group: &&FoundedGroup| {
        let component = manifest.component(&group.component);
        component.is_some_and(|known| !known.stateless && !joins_anew(group, known))
    };
    let has_volume = |group: &FoundedGroup| {
        let claims = snapshot.objects.claims.iter();
        let mut own = claims.filter(|claim| is_of_member(claim, &identity.cluster_uid));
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
                    "Secret {secret} tells of a founded cluster, but none of its volumes is here. \
                     Restore the claims {database}-*, or delete the Secret to begin with an empty \
                     database"
                ),
            )
        })
        .collect()
}

/// Whether a member's volume was there before its Database, so that it may hold an earlier one's
/// data.
pub(crate) fn has_older_volume(snapshot: &Snapshot, manifest: &Manifest, member: &str) -> bool {
    let made = |meta: &ObjectMeta| meta.creation_timestamp.as_ref().map(|time| time.0);
    let database = made(&snapshot.database.metadata);
    names::claims(manifest, member)
        .into_values()
        .filter_map(|claim| snapshot.objects.claim(&claim))
        .any(|claim| made(&claim.metadata) < database)
}

/// A group's record as status holds it or, on the first reconcile, put together from the founding
/// record and the volumes that are there.
pub(crate) fn stored_group(
    snapshot: &Snapshot,
    wanted: &Wanted,
    component: &WantedComponent,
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
    let adopted = wanted.adopted.iter().flat_map(|adopted| &adopted.groups);
    let mut recorded = adopted.filter(|group| group.component == *name && group.shard == shard);
    let recorded = recorded.next().cloned().unwrap_or_default();
    let members = members_left(snapshot, wanted, component, shard, &recorded);
    let joined = members
        .iter()
        .filter(|member| member.state == MemberState::Joined);
    let mut group = GroupStatus {
        component: name.clone(),
        shard,
        changes: joined.map(|member| comes_up(&member.name)).collect(),
        members,
        bootstrap_member: recorded.founder,
        bootstrapped: recorded.founded,
        epoch: recorded.epoch,
        lease_milliseconds: recorded.lease_milliseconds,
        revisions: recorded.revisions,
        upgrade: recorded.upgrade,
        ..GroupStatus::default()
    };
    let image = wanted.adopted.as_ref().and_then(|it| it.image.as_ref());
    let image = image.and_then(|image| snapshot.images.get(image));
    revision::begin(wanted, component, image, &mut group);
    group
}

/// Members that an earlier Database, or a lost status, left: those with a volume, and those that the
/// engine counts on.
fn members_left(
    snapshot: &Snapshot,
    wanted: &Wanted,
    component: &WantedComponent,
    shard: u32,
    recorded: &FoundedGroup,
) -> Vec<MemberRecord> {
    let name = &component.declared.name;
    let mut members: Vec<MemberRecord> = volumes(snapshot, wanted, name, shard)
        .map(|ordinal| {
            // Others with a volume may have joined or not: they join once more, which changes
            // nothing for a member.
            let known = recorded
                .members
                .iter()
                .find(|member| member.ordinal == ordinal);
            known.cloned().unwrap_or_else(|| {
                let name =
                    names::member(&wanted.cluster_name, &wanted.manifest, name, shard, ordinal);
                // The record may be from before the founder was done.
                let founder = recorded.founder.iter().find(|it| it.member == name);
                MemberRecord {
                    incarnation: founder.map(|it| it.incarnation.clone()),
                    zone: founder.and_then(|it| it.zone.clone()),
                    name,
                    ordinal,
                    ..MemberRecord::default()
                }
            })
        })
        .collect();
    // The engine counts on members whose volume is gone, too: an empty one under the same number
    // would vote without knowing what it confirmed.
    let is_here = |member: &MemberRecord| members.iter().any(|m| m.ordinal == member.ordinal);
    let has_left = |member: &MemberRecord| {
        let claims = names::claims(&wanted.manifest, &member.name).into_values();
        let mut claims = claims.filter_map(|claim| snapshot.objects.claim(&claim));
        claims.any(|claim| annotation(claim, labels::LEFT).is_some())
    };
    // Those of a component that only joined may join anew.
    let joins_anew = recorded.founder.is_none() && component.declared.members.min == 0;
    let lost: Vec<_> = recorded
        .members
        .iter()
        .filter(|member| !joins_anew && !is_here(member) && !has_left(member))
        .cloned()
        .collect();
    members.extend(lost);
    members.sort_by_key(|member| member.ordinal);
    // When only the status was lost, pods run on, as what they were made from is on record too.
    let is_known = |number: &u32| recorded.revisions.iter().any(|it| it.number == *number);
    for member in &mut members {
        let pod = snapshot.objects.pod(&member.name);
        let pod = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none());
        let number = pod.map(pods::revision).filter(is_known);
        member.revision = number.unwrap_or(0);
    }
    members
}

/// Ordinals of a group's members that have a first volume.
fn volumes<'a>(
    snapshot: &'a Snapshot,
    wanted: &'a Wanted,
    component: &'a str,
    shard: u32,
) -> impl Iterator<Item = u32> + 'a {
    let first = wanted
        .manifest
        .volumes
        .first()
        .map(|volume| volume.name.as_str());
    let claims = snapshot.objects.claims.iter();
    let own = claims.filter(move |claim| {
        is_of_member(claim, &wanted.cluster_uid)
            && label(*claim, labels::COMPONENT) == Some(component)
            && label(*claim, labels::VOLUME) == first
            && label(*claim, labels::SHARD) == Some(shard.to_string().as_str())
    });
    own.filter_map(|claim| label(claim, labels::ORDINAL)?.parse().ok())
}

/// The Operations that were executed, from the status or, if that was lost, from the founding record.
pub(crate) fn requests(snapshot: &Snapshot, wanted: &Wanted) -> Vec<ProcessedRequest> {
    let adopted = wanted.adopted.as_ref().map(|it| &it.requests);
    let stored = snapshot
        .database
        .status
        .as_ref()
        .map(|it| &it.processed_requests);
    adopted.or(stored).cloned().unwrap_or_default()
}

/// Keeps the founding record up to date. Founding waits for it.
pub(crate) fn record(
    snapshot: &Snapshot,
    wanted: &Wanted,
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
    let founded: Vec<_> = begun
        .map(|group| recorded_group(before.as_ref(), group, wanted))
        .collect();
    if founded.is_empty() {
        return;
    }
    let immutable = before.as_ref().map(|record| record.immutable.clone());
    let record = FoundingRecord {
        groups: founded,
        immutable: immutable.unwrap_or_else(|| immutable_settings(wanted)),
        image: image_of_all(groups).or_else(|| before.as_ref()?.image.clone()),
        class_version: Some(wanted.class_version.clone()),
        unfinished: bootstrap_record::was_never_open(snapshot, &wanted.manifest),
        requests: requests(snapshot, wanted),
    };
    let will_do = |before: &FoundingRecord| is_coming(groups) && before.is_as_good_as(&record);
    if before.as_ref() != Some(&record)
        && !before.as_ref().is_some_and(will_do)
        && let Ok(text) = serde_json::to_string(&record)
    {
        plan.writes.push(Write::Patch {
            target: Target::of(Kind::Secret, secret),
            patch: json!({"metadata": {"annotations": {labels::BOOTSTRAPPED: text}}}),
        });
    }
}

/// Whether there will be more members soon.
fn is_coming(groups: &[GroupStatus]) -> bool {
    let mut members = groups.iter().flat_map(|group| &group.members);
    members.any(|member| matches!(member.state, MemberState::New | MemberState::Joining))
}

fn recorded_group(
    before: Option<&FoundingRecord>,
    group: &GroupStatus,
    wanted: &Wanted,
) -> FoundedGroup {
    let mut known = before.into_iter().flat_map(|record| &record.groups);
    let known =
        known.find(|known| known.component == group.component && known.shard == group.shard);
    // Who started beside the founder may have all that it has.
    let founds_together = wanted.manifest.membership.founding == Founding::Together;
    let counts = |member: &&MemberRecord| match member.state {
        MemberState::Joined | MemberState::Leaving => true,
        MemberState::Joining => founds_together && member.incarnation.is_some(),
        MemberState::New | MemberState::Left | MemberState::Dead => false,
    };
    // Who leaves goes on leaving: the engine may have let it go already.
    let members: Vec<_> = group.members.iter().filter(counts).cloned().collect();
    let is_run = |revision: &&Revision| members.iter().any(|it| it.revision == revision.number);
    FoundedGroup {
        component: group.component.clone(),
        shard: group.shard,
        founder: group.bootstrap_member.clone(),
        founded: group.bootstrapped,
        // A hint for the time when there is none.
        leader: group.leader.clone().or_else(|| known?.leader.clone()),
        epoch: group.epoch,
        lease_milliseconds: group.lease_milliseconds,
        revisions: group.revisions.iter().filter(is_run).cloned().collect(),
        upgrade: group.upgrade.clone(),
        members,
    }
}

/// The image that every member runs, when it is one.
fn image_of_all(groups: &[GroupStatus]) -> Option<String> {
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

fn immutable_settings(wanted: &Wanted) -> BTreeMap<String, BTreeMap<String, String>> {
    let settings = wanted.manifest.config.iter();
    let immutable: Vec<_> = settings
        .filter(|(_, setting)| setting.apply == Apply::Immutable)
        .collect();
    // Also what nobody wrote: a newer image may have another default.
    let of = |config: &BTreeMap<String, String>| -> BTreeMap<_, _> {
        let settings = immutable.iter().filter_map(|(key, setting)| {
            let given = config.get(*key).map(String::as_str);
            Some(((*key).clone(), setting.in_force(given)?))
        });
        settings.collect()
    };
    let components = wanted.components.iter();
    components
        .map(|component| (component.declared.name.clone(), of(&component.config)))
        .collect()
}
