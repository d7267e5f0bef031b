//! Reconciles the Kubernetes objects of a Database: the cluster Secret, Services, disruption
//! budgets, the binding Secret, and each member's claims and pod. The `build` module defines their
//! contents.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, DeletionPolicy, GroupStatus, MemberRecord, Revision};
use backlot_api::{Shared, labels};
use backlot_standard::block_reason::BlockReason;
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::ResourceExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::{unreplicated, volumes};
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::{Snapshot, UsableImage, annotation, belongs_to, entry, label, named};
use crate::model::{names, pods};
use crate::network::exposure;
use crate::planning::build::{self, BindingError, Kind};
use crate::planning::cluster::Group;
use crate::planning::desired::{Desired, DesiredComponent};
use crate::planning::member_defaults;
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::records::import_record::ImportRecord;
use crate::records::keyring::Keyring;
use crate::records::ledger::Ledger;
use crate::records::link_record::LinkRecord;
use crate::records::{old_proxies, origin, staging};
use crate::security::credentials::{self, Record};

/// Minimum age of a pod that is replaced for its IP address. The conflict often ends by itself, and
/// the network plugin may assign the same address again.
const ADDRESS_CONFLICT_GRACE_SECONDS: i64 = 60;

/// Reconciles the cluster Secret: creates it once, adds keys for new members, and restores it after
/// a deletion. The Secret is never regenerated while data exists.
pub(crate) fn cluster_secret(
    snapshot: &Snapshot,
    desired: &Desired,
    next: &[GroupStatus],
    plan: &mut Plan,
) {
    let objects = &snapshot.objects;
    let is_bootstrapped = next
        .iter()
        .any(|group| group.bootstrapped || group.bootstrap_member.is_some());
    if objects.secret.is_none() && is_bootstrapped {
        let name = names::cluster_secret(&desired.name);
        let remembered = objects.deleted_secret.as_ref();
        if let Some(secret) = remembered.filter(|known| belongs_to(*known, &desired.cluster_uid)) {
            plan.writes
                .extend(build::restored_secret(secret).map(Write::Create));
            plan.events.push(Event {
                reason: Reason::SecretRestored,
                message: format!("Secret {name} was deleted and has been restored by the operator"),
            });
        } else {
            plan.activities.push(stuck(
                Reason::SecretMissing,
                format!(
                    "Secret {name} is missing. Members keep running, but keys and passwords for \
                     existing data are never regenerated. Restore it with kubectl backlot \
                     adopt {} -n {}, or from a backup",
                    desired.name, desired.namespace
                ),
            ));
        }
        return;
    }
    let members = next.iter().flat_map(|group| &group.members);
    let names: Vec<_> = members.clone().map(|member| member.name.clone()).collect();
    let Some(mut order) = build::secret_request(objects.secret.as_deref(), desired, names) else {
        return;
    };
    order.inherited = inherited_credentials(snapshot);
    let may_have_data = is_bootstrapped
        || members
            .clone()
            .any(|m| has_older_volume(snapshot, &desired.manifest, &m.name));
    // A missing password was lost if the running images declare it. Otherwise a newer image
    // introduces it, and it can be generated.
    let (new, lost): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut order.passwords)
        .into_iter()
        .partition(|(name, _)| {
            order.is_new || !may_have_data || is_new_credential(snapshot, next, name)
        });
    order.passwords = new;
    if !lost.is_empty() {
        let names: Vec<_> = lost.into_keys().collect();
        plan.activities.push(stuck(
            Reason::CredentialMissing,
            format!(
                "Secret {} lacks {}. Credentials for existing data are never regenerated. \
                 Restore the Secret from a backup",
                order.name,
                names.join(", ")
            ),
        ));
    }
    if !order.members.is_empty() || !order.passwords.is_empty() {
        plan.writes.push(Write::ClusterSecret(order));
    }
}

/// Copies the desired files into a Secret, and deletes the copies that no pod revision uses. A
/// member therefore keeps its files until its own turn in a rolling update.
pub(crate) fn files(snapshot: &Snapshot, desired: &Desired, next: &[GroupStatus], plan: &mut Plan) {
    let (existing, secret) = (&snapshot.objects.files, build::files_secret(desired));
    let is_used = |name: &str| {
        let mut revisions = next.iter().flat_map(|group| &group.revisions);
        revisions.any(|it| names::files_secret(&desired.name, &it.files) == name)
    };
    // An in-place restore changes the cluster UID, but not the owner.
    let unused = existing.iter().filter(|it| {
        let mut owners = it.owner_references().iter();
        owners.any(|owner| owner.uid == desired.owner_uid) && !is_used(&it.name_any())
    });
    plan.writes.extend(unused.map(|it| Write::Delete {
        target: Target::of(Kind::Secret, it),
        why: "no member uses these files",
    }));
    if !desired.files.entries.is_empty() && named(existing, &secret.name).is_none() {
        let entries = desired.files.entries.clone();
        plan.writes.push(Write::Files { secret, entries });
    }
}

/// Returns the credentials that an in-place restore copies from the target Database to the
/// temporary staging Database. Account, link and import credentials are not copied.
fn inherited_credentials(snapshot: &Snapshot) -> BTreeMap<String, Vec<u8>> {
    let all = staging::target_secret(snapshot).map(staging::credentials);
    let mut entries = all.unwrap_or_default();
    entries.retain(|key, _| {
        ![Ledger::ENTRY, LinkRecord::ENTRY, ImportRecord::ENTRY].contains(&&**key)
    });
    entries
}

/// Reports a cluster Secret entry (TLS keys, accounts, link state or rotation state) that cannot be
/// parsed. Treating the entry as absent would overwrite the only copy of keys and passwords and
/// lock out every account.
pub(crate) fn unreadable(secret: Option<&Secret>) -> Option<Activity> {
    fn is_bad<T: DeserializeOwned>(secret: &Secret, key: &str) -> bool {
        entry(secret, key).is_some_and(|text| serde_json::from_slice::<T>(text).is_err())
    }
    let secret = secret?;
    let key = is_bad::<Keyring>(secret, Keyring::ENTRY).then_some(Keyring::ENTRY);
    let key = key.or(is_bad::<Ledger>(secret, Ledger::ENTRY).then_some(Ledger::ENTRY));
    let key = key.or(is_bad::<LinkRecord>(secret, LinkRecord::ENTRY).then_some(LinkRecord::ENTRY));
    let key =
        key.or(is_bad::<ImportRecord>(secret, ImportRecord::ENTRY).then_some(ImportRecord::ENTRY));
    let key = key.or(is_bad::<Record>(secret, Record::ENTRY).then_some(Record::ENTRY))?;
    let then = if key == LinkRecord::ENTRY {
        "abandon the replication link"
    } else {
        "regenerate it"
    };
    let name = secret.name_any();
    let message = format!(
        "entry {key} of Secret {name} cannot be read, so members receive no updates. Restore the \
         entry, or remove it to {then}"
    );
    Some(stuck(Reason::SecretUnreadable, message))
}

/// Whether any member still runs an image that does not declare the given credential.
fn is_new_credential(snapshot: &Snapshot, next: &[GroupStatus], credential: &str) -> bool {
    let mut pods = snapshot.objects.pods.iter();
    pods.any(|pod| {
        let mut groups = next.iter().filter(|group| {
            let mut members = group.members.iter();
            members.any(|member| member.name == pod.name_any())
        });
        let revision = groups.find_map(|group| {
            let mut revisions = group.revisions.iter();
            revisions.find(|known| known.number == pods::revision(pod))
        });
        let image = revision.and_then(|revision| snapshot.images.get(&revision.image));
        image.is_some_and(|image| {
            let mut secrets = image.manifest.secrets.iter();
            secrets.all(|secret| secret.name != credential)
        })
    })
}

/// Reconciles the Services, disruption budgets, network policy and binding Secret.
pub(crate) fn common(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[Group<'_>],
    next: &[GroupStatus],
    plan: &mut Plan,
) {
    let objects = &snapshot.objects;
    let is_open = !origin::is_closed(snapshot, &desired.manifest);
    exposure::services(snapshot, desired, next, plan);
    let mut policy = build::network_policy(desired, &snapshot.operator);
    let selector = &mut policy.body["spec"]["podSelector"];
    if let Some(previous) = old_proxies::draining_cluster(snapshot) {
        let both = json!({"key": labels::CLUSTER_UID, "operator": "In", "values": [previous, desired.cluster_uid]});
        *selector = json!({"matchLabels": null, "matchExpressions": [both]});
    } else if origin::in_place(&snapshot.database).is_some() {
        selector["matchExpressions"] = Value::Null;
    }
    let mut desired_objects = vec![policy];
    for (group, next) in groups.iter().zip(next) {
        desired_objects.push(budget(group, next, plan));
    }
    let addresses = exposure::addresses(snapshot, desired, next)
        .filter(|_| is_open && credentials::outdated(snapshot).is_none());
    if let (Some(secret), Some((inside, outside))) = (&objects.secret, addresses) {
        match build::binding(desired, &inside, outside.as_ref(), secret) {
            Ok(binding) => desired_objects.push(binding),
            Err(BindingError::Incomplete) => {}
            Err(BindingError::TooLarge) => plan.activities.push(binding_too_large(desired)),
        }
    }
    for object in desired_objects {
        let live: Option<Value> = match object.kind {
            Kind::Budget => live(&objects.budgets, &object.name),
            Kind::Policy => live(&objects.policies, &object.name),
            Kind::Secret => objects
                .binding
                .as_ref()
                .and_then(|secret| serde_json::to_value(secret).ok()),
            _ => None,
        };
        let Some(live) = live else {
            plan.writes.push(Write::Create(object));
            continue;
        };
        let object = match object.kind {
            Kind::Secret => build::without_leftovers(object, desired, &live),
            _ => object,
        };
        if !build::covers(&live, &object.body) {
            plan.writes.push(Write::Apply(object.into_patch(&live)));
        }
    }
}

fn binding_too_large(desired: &Desired) -> Activity {
    let name = names::binding_secret(&desired.name);
    let message = format!(
        "Secret {name} would be too large, so it is not written. Revert any edit of a password in \
         the cluster Secret, or use an image with shorter binding templates"
    );
    stuck(Reason::BindingTooLarge, message)
}

fn live<K: kube::Resource + Serialize>(objects: &[Shared<K>], name: &str) -> Option<Value> {
    serde_json::to_value(named(objects, name)?).ok()
}

/// Builds a group's disruption budget. While evicting the leader would lose data, the budget allows
/// no eviction, and an event gives the reason.
fn budget(group: &Group<'_>, next: &GroupStatus, plan: &mut Plan) -> build::Object {
    let Some((leader, loss)) = unreplicated::member_at_risk(group) else {
        return build::budget(group.desired, group.component, min_available(group, next));
    };
    let budget = build::budget(group.desired, group.component, next.members.len());
    let live = live(&group.snapshot.objects.budgets, &budget.name);
    if live.is_none_or(|live| !build::covers(&live["spec"], &budget.body["spec"])) {
        plan.events.push(Event {
            reason: Reason::UnreplicatedData,
            message: format!(
                "node drains wait, because {loss}. Pods can still be deleted, but deleting \
                 {leader} loses this data"
            ),
        });
    }
    budget
}

/// Returns `minAvailable` for the disruption budget: all members but one. Unschedulable members,
/// such as those with local volumes on a drained node, block further evictions only if the majority
/// is at risk.
fn min_available(group: &Group<'_>, next: &GroupStatus) -> usize {
    let members = next
        .members
        .iter()
        .filter(|member| member.state != MemberState::Left);
    let all = members.clone().count();
    let unschedulable = members
        .filter(|member| {
            let pod = group.snapshot.objects.pod(&member.name);
            pod.is_some_and(|pod| pods::unschedulable(pod).is_some())
        })
        .count();
    let majority = all / 2 + 1;
    all.saturating_sub(1 + unschedulable)
        .max(majority.min(all.saturating_sub(1)))
}

/// Reconciles the claims and pods of a group's members. A blocked member does not block the others.
pub(crate) fn members(group: &Group<'_>, next: &GroupStatus, plan: &mut Plan) {
    for member in next
        .members
        .iter()
        .filter(|member| member.state != MemberState::Left)
    {
        // Never replace a lost volume with an empty one.
        if group.lost_claim(member).is_none() && claims(group, next, member, plan) {
            pod(group, next, member, plan);
        }
    }
}

/// Reconciles a member's volume claims. Returns `false` if its pod must not be created yet.
fn claims(group: &Group<'_>, next: &GroupStatus, member: &MemberRecord, plan: &mut Plan) -> bool {
    if group.component.declared.stateless {
        return true;
    }
    let mut may_run = true;
    for (volume, name) in names::claims(&group.desired.manifest, &member.name) {
        let Some(claim) = group.snapshot.objects.claim(&name) else {
            let shard = group.record.shard;
            let request = volumes::new_request(group, &volume);
            let component = DesiredComponent {
                storage_bytes: request.bytes,
                ..group.component.clone()
            };
            let mut claim = build::claim(group.desired, &component, member, shard, &volume, &name);
            claim.body["metadata"]["annotations"][labels::CLAIM_REQUEST] =
                json!(request.to_string());
            let database = &group.snapshot.database;
            let will_bootstrap = !next.bootstrapped
                && next.bootstrap_member.is_none()
                && next.members.first() == Some(member);
            if will_bootstrap && origin::volume_snapshot(database).is_some() {
                let backup_status = database.status.as_ref().and_then(|it| it.backup.as_ref());
                // Wait until the snapshot has been validated, because a claim's data source is
                // immutable.
                let Some(source) = backup_status.and_then(|it| it.volume.as_ref()) else {
                    plan.activities
                        .extend(origin::restore_activity(database, &member.name));
                    return false;
                };
                claim.body["spec"]["dataSource"] = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": source.name});
            }
            plan.writes.push(Write::Create(claim));
            // Mount the claim only after observing it: an unrelated claim with this name may exist.
            may_run = false;
            continue;
        };
        if !belongs_to(claim, &group.desired.cluster_uid) {
            may_run = false;
            plan.activities.push(stuck(
                Reason::NameConflict,
                format!(
                    "claim {name} exists and does not belong to this Database. Delete it, or \
                     create the Database under another name"
                ),
            ));
        } else if member.incarnation.is_none()
            && volumes::has_outdated_request(group, &volume, claim)
        {
            may_run = false;
            delete_outdated_claim(group, member, claim, plan);
        } else if claim.metadata.deletion_timestamp.is_some() {
            may_run &= group.snapshot.objects.pod(&member.name).is_some();
            plan.activities.push(stuck(
                Reason::VolumeTerminating,
                format!(
                    "volume claim {name} of {} was deleted and will be removed when the pod is deleted. Save its data while the member is running",
                    member.name
                ),
            ));
        } else {
            volumes::grow(group, member, &volume, claim, plan);
        }
    }
    may_run
}

/// Deletes an unbound claim, so that it is created again from the current spec (ADR 83). The pod
/// goes first, because a pod that is scheduled in between would block the claim's deletion.
fn delete_outdated_claim(
    group: &Group<'_>,
    member: &MemberRecord,
    claim: &PersistentVolumeClaim,
    plan: &mut Plan,
) {
    let target = match group.snapshot.objects.pod(&member.name) {
        None => {
            (claim.metadata.deletion_timestamp.is_none()).then(|| Target::of(Kind::Claim, claim))
        }
        Some(pod) => {
            let is_pending = !pods::has_node(pod) && pod.metadata.deletion_timestamp.is_none();
            (is_pending && belongs_to(pod, &group.desired.cluster_uid))
                .then(|| Target::of(Kind::Pod, pod))
        }
    };
    let why = "the member's claim has no volume yet and no longer matches spec.storage";
    // Several claims of a member share one pod.
    let delete = target.map(|target| Write::Delete { target, why });
    let delete = delete.filter(|it| !plan.writes.contains(it));
    plan.writes.extend(delete);
    plan.activities.push(working(
        Reason::ReplacingClaim,
        format!(
            "replacing claim {}, which has no volume yet and no longer matches spec.storage",
            claim.name_any()
        ),
    ));
}

fn pod(group: &Group<'_>, next: &GroupStatus, member: &MemberRecord, plan: &mut Plan) {
    let (name, component) = (&member.name, group.record.component.as_str());
    let Some(pod) = group.snapshot.objects.pod(name) else {
        create_pod(group, next, member, plan);
        return;
    };
    // Deleting the pod would complete the deletion of a terminating claim.
    let may_delete_pod = !group.is_volume_deleted(name);
    if pod.metadata.deletion_timestamp.is_some() {
        let overdue = pods::stuck_terminating(pod, group.snapshot.now);
        plan.activities.push(overdue.unwrap_or_else(|| {
            working(Reason::PodTerminating, format!("pod {name} is terminating"))
        }));
    } else if !belongs_to(pod, &group.desired.cluster_uid) {
        plan.activities.push(stuck(
            Reason::NameConflict,
            format!(
                "pod {name} exists and does not belong to this Database. Delete it, or create \
                 the Database under another name"
            ),
        ));
    } else if pods::awaits_restored_files(pod) {
        plan.activities.push(awaiting_files(group, pod));
    } else if pods::has_ended(pod) && may_delete_pod {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the pod has terminated and is being replaced; its volume is kept",
        });
    } else if pods::revision(pod) != member.revision
        && !group.may_be_needed(member)
        && may_delete_pod
    {
        // Members that others may depend on are updated in order by `change::restarting`.
        replace_pod(pod, plan);
    } else if member_defaults::needs_new_pod(group, member, pod) && may_delete_pod {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the pod never started and the operator's configuration has changed",
        });
    } else if needs_new_address(group, pod) && may_delete_pod {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the engine cannot start with this IP address; the member's volume is kept",
        });
    } else if group.has_lost_node(name) == Some(true) {
        // `change::replacing` reports the lost node.
    } else if let Some(why) = pods::persistent_startup_problem(pod, group.snapshot.now) {
        let claim = volumes::why_unbound(group, name, &why).unwrap_or_default();
        let message = format!("pod {name} is not starting: {why}{claim}");
        plan.activities.push(stuck(Reason::PodNotStarting, message));
    } else if label(pod, labels::COMPONENT) != Some(component) {
        let key = labels::COMPONENT;
        plan.activities.push(stuck(
            Reason::PodRelabelled,
            format!(
                "pod {name} has lost its label, so no Service or PodDisruptionBudget selects \
                 it. Restore the label: kubectl label pod {name} -n {} --overwrite \
                 {key}={component}",
                group.desired.namespace
            ),
        ));
    }
}

/// Reports a pod that is kept because Velero has not restored its files yet.
fn awaiting_files(group: &Group<'_>, pod: &Pod) -> Activity {
    let name = pod.name_any();
    let waiting = format!("pod {name} is waiting for Velero to restore its files");
    let problem = pods::persistent_startup_problem(pod, group.snapshot.now)
        .or_else(|| pods::has_ended(pod).then(|| "the pod has terminated".to_owned()));
    let Some(problem) = problem else {
        let message = format!("{waiting}. If this persists, check its PodVolumeRestores");
        return working(Reason::Restoring, message);
    };
    let message = format!(
        "{waiting}, but cannot run: {problem}. It is not replaced, because a new pod would start \
         with incomplete data. Correct the cause, or repeat the restore"
    );
    stuck(Reason::PodNotStarting, message)
}

/// Whether a member's engine is stopped because of this pod's IP address (SPEC.md §5.1, `prepare`).
fn needs_new_address(group: &Group<'_>, pod: &Pod) -> bool {
    let status = group.status(&pod.name_any());
    let status = status.filter(|it| pods::address(pod) == Some(&it.address));
    let blocked = status.and_then(|it| it.blocked.as_ref());
    blocked.is_some_and(|it| it.reason == BlockReason::AddressConflict)
        && pod.creation_timestamp().is_some_and(|created| {
            group.snapshot.now.as_second() - created.0.as_second() >= ADDRESS_CONFLICT_GRACE_SECONDS
        })
}

/// Deletes a member's pod so that it is recreated with a new revision.
pub(crate) fn replace_pod(pod: &Pod, plan: &mut Plan) {
    plan.writes.push(Write::Delete {
        target: Target::of(Kind::Pod, pod),
        why: "the member is being updated to another pod configuration; its volume is kept",
    });
}

/// Whether a member's volume was created from a snapshot, according to its claim.
pub(crate) fn is_from_snapshot(group: &Group<'_>, member: &str) -> bool {
    let claims = names::claims(&group.desired.manifest, member);
    let mut claims = claims
        .values()
        .filter_map(|name| group.snapshot.objects.claim(name));
    claims.any(|claim| origin::is_from_snapshot(&group.snapshot.database, claim))
}

/// Builds a member's pod for the given revision.
pub(crate) fn member_pod(
    group: &Group<'_>,
    member: &MemberRecord,
    revision: &Revision,
    image: &UsableImage,
    use_default_nodes: bool,
) -> build::Object {
    build::pod(&build::MemberPod {
        desired: group.desired,
        component: group.component,
        member,
        shard: group.record.shard,
        revision,
        image,
        operator: &group.snapshot.operator,
        use_default_nodes,
        is_from_snapshot: is_from_snapshot(group, &member.name),
        replaces: (group.changes(ChangeKind::Move))
            .find_map(|change| Some(group.member(&change.member)?.ordinal))
            .filter(|_| member.state != MemberState::Joined),
    })
}

fn create_pod(group: &Group<'_>, next: &GroupStatus, member: &MemberRecord, plan: &mut Plan) {
    let Some(revision) = next
        .revisions
        .iter()
        .find(|known| known.number == member.revision)
    else {
        return;
    };
    let Some(image) = group.snapshot.images.get(&revision.image) else {
        plan.activities.push(working(
            Reason::ImageNotInspected,
            format!(
                "cannot create the pod of {} until the operator has inspected image {} again",
                member.name, revision.image
            ),
        ));
        return;
    };
    let Some(use_default_nodes) = member_defaults::use_default_nodes(group, member, revision, plan)
    else {
        return;
    };
    let pod = member_pod(group, member, revision, image, use_default_nodes);
    plan.writes.push(Write::Create(pod));
    // A missing pod is expected after an adoption and during an update, so emit no event then.
    let is_update = next
        .changes
        .iter()
        .any(|change| change.member == member.name);
    let status = group.snapshot.database.status.as_ref();
    let has_status = status.is_some_and(|status| !status.groups.is_empty());
    if member.state == MemberState::Joined && has_status && !is_update {
        plan.events.push(Event {
            reason: Reason::PodReplaced,
            message: format!("pod {} was missing and is being recreated", member.name),
        });
    }
}

/// Deletes the pod and deletes or retains the claims of a member that has left. Returns `true` once
/// the cleanup is complete.
pub(crate) fn remove_member(group: &Group<'_>, member: &MemberRecord, plan: &mut Plan) -> bool {
    let objects = &group.snapshot.objects;
    let cluster_uid = &group.desired.cluster_uid;
    let pod = objects
        .pod(&member.name)
        .filter(|pod| belongs_to(*pod, cluster_uid));
    let claims: Vec<_> = names::claims(&group.desired.manifest, &member.name)
        .values()
        .filter_map(|claim| objects.claim(claim))
        .filter(|claim| belongs_to(*claim, cluster_uid))
        .filter(|claim| annotation(*claim, labels::LEFT).is_none())
        .collect();
    // Retain the claims after a rebuild: it is unverified that the other members have all their
    // data.
    let policy = match group.change(ChangeKind::Rebuild, &member.name) {
        Some(_) => DeletionPolicy::Retain,
        None => group.desired.deletion_policy,
    };
    for claim in claims
        .iter()
        .filter(|claim| claim.metadata.deletion_timestamp.is_none())
    {
        let target = Target::of(Kind::Claim, *claim);
        match policy {
            // Annotate the claim before deleting anything, so that a Database that adopts the
            // volumes does not mistake it for a current member's claim.
            DeletionPolicy::Retain => plan.writes.push(Write::Patch {
                target,
                patch: json!({"metadata": {"annotations": {labels::LEFT: "true"}}}),
            }),
            DeletionPolicy::Delete if pod.is_none() => plan.writes.push(Write::Delete {
                target,
                why: "the member left the cluster and deletionPolicy is Delete",
            }),
            DeletionPolicy::Delete => {}
        }
    }
    if let Some(pod) = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the member left the database cluster",
        });
    }
    let overdue = pod.and_then(|pod| pods::stuck_terminating(pod, group.snapshot.now));
    plan.activities.extend(overdue);
    pod.is_none() && claims.is_empty()
}

/// Deletes pods of this cluster that are not listed as members in the status, such as pods that an
/// operator replica created after losing its leadership.
pub(crate) fn delete_stray_pods(
    snapshot: &Snapshot,
    desired: &Desired,
    next: &[GroupStatus],
    plan: &mut Plan,
) {
    let is_known = |name: &str| {
        let mut members = next.iter().flat_map(|group| &group.members);
        members.any(|member| member.name == name)
    };
    let pods = snapshot.objects.pods.iter();
    let ours = pods.filter(|pod| {
        belongs_to(*pod, &desired.cluster_uid) || staging::is_superseded(snapshot, *pod)
    });
    for pod in ours.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        if let Some(end) = old_proxies::drains_until(snapshot, pod) {
            plan.requeue_at(end);
        } else if !is_known(&pod.name_any()) {
            plan.writes.push(Write::Delete {
                target: Target::of(Kind::Pod, pod),
                why: "no member of this name is recorded in the Database's status",
            });
        }
    }
}
