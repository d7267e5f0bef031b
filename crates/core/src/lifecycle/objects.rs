//! Objects that must exist, compared with those that do: the cluster's Secret, Services, budgets, the
//! binding, and each member's claims and pod. What they look like is `build`'s business.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::{ChangeKind, DeletionPolicy, GroupStatus, MemberRecord, Revision};
use backlot_api::{Shared, labels};
use backlot_standard::request::MemberState;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::lifecycle::adoption::has_older_volume;
use crate::lifecycle::volumes;
use crate::model::reason::{Activity, stuck, working};
use crate::model::snapshot::{Snapshot, UsableImage, annotation, belongs_to, entry, label, named};
use crate::model::{names, pods};
use crate::network::exposure;
use crate::planning::build::{self, Kind};
use crate::planning::cluster::Group;
use crate::planning::desired::{Wanted, WantedComponent};
use crate::planning::member_defaults;
use crate::planning::plan::{Event, Plan, Target, Write};
use crate::records::keyring::Keyring;
use crate::records::ledger::Ledger;
use crate::records::link_record::LinkRecord;
use crate::records::{origin, staging};
use crate::security::credentials::{self, Record};

/// The cluster's Secret: made once, completed for new members, put back as it was when somebody
/// deletes it, never made anew over live data.
pub(crate) fn cluster_secret(
    snapshot: &Snapshot,
    wanted: &Wanted,
    next: &[GroupStatus],
    plan: &mut Plan,
) {
    let objects = &snapshot.objects;
    let is_founded = next
        .iter()
        .any(|group| group.bootstrapped || group.bootstrap_member.is_some());
    if objects.secret.is_none() && is_founded {
        let name = names::cluster_secret(&wanted.name);
        let remembered = objects.deleted_secret.as_ref();
        if let Some(secret) = remembered.filter(|known| belongs_to(*known, &wanted.cluster_uid)) {
            plan.writes
                .extend(build::restored_secret(secret).map(Write::Create));
            plan.events.push(Event {
                reason: Reason::SecretRestored,
                message: format!("Secret {name} was deleted and is put back"),
            });
        } else {
            plan.activities.push(stuck(
                Reason::SecretMissing,
                format!(
                    "Secret {name} is gone. Members keep running; keys and passwords of live data \
                     are never made anew. Restore it with kubectl backlot adopt, or from a backup"
                ),
            ));
        }
        return;
    }
    let members = next.iter().flat_map(|group| &group.members);
    let names: Vec<_> = members.clone().map(|member| member.name.clone()).collect();
    let Some(mut order) = build::secret_order(objects.secret.as_deref(), wanted, names) else {
        return;
    };
    order.inherited = inherited_credentials(snapshot);
    let may_have_data = is_founded
        || members
            .clone()
            .any(|m| has_older_volume(snapshot, &wanted.manifest, &m.name));
    // One that an image has which runs is lost; another one was never there: a newer image brings it.
    let (new, lost): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut order.passwords)
        .into_iter()
        .partition(|(name, _)| order.is_new || !may_have_data || is_brought(snapshot, next, name));
    order.passwords = new;
    if !lost.is_empty() {
        let names: Vec<_> = lost.into_keys().collect();
        plan.activities.push(stuck(
            Reason::CredentialMissing,
            format!(
                "Secret {} lacks {}. Credentials of live data are never made anew. Restore the \
                 Secret from a backup",
                order.name,
                names.join(", ")
            ),
        ));
    }
    if !order.members.is_empty() || !order.passwords.is_empty() {
        plan.writes.push(Write::ClusterSecret(order));
    }
}

/// The credentials that a staging Database shares with its target. Accounts and links stay with the target.
fn inherited_credentials(snapshot: &Snapshot) -> BTreeMap<String, Vec<u8>> {
    let all = staging::target_secret(snapshot).map(staging::credentials);
    let mut entries = all.unwrap_or_default();
    entries.retain(|key, _| key != Ledger::ENTRY && key != LinkRecord::ENTRY);
    entries
}

/// Says so if the cluster's Secret has a keyring or a ledger that cannot be read. It is not taken for none: that would replace
/// the only copy of keys and passwords, and lock every account.
pub(crate) fn unreadable(secret: Option<&Secret>) -> Option<Activity> {
    fn is_bad<T: DeserializeOwned>(secret: &Secret, key: &str) -> bool {
        entry(secret, key).is_some_and(|text| serde_json::from_slice::<T>(text).is_err())
    }
    let secret = secret?;
    let key = is_bad::<Keyring>(secret, Keyring::ENTRY).then_some(Keyring::ENTRY);
    let key = key.or(is_bad::<Ledger>(secret, Ledger::ENTRY).then_some(Ledger::ENTRY));
    let key = key.or(is_bad::<LinkRecord>(secret, LinkRecord::ENTRY).then_some(LinkRecord::ENTRY));
    let key = key.or(is_bad::<Record>(secret, Record::ENTRY).then_some(Record::ENTRY))?;
    let then = if key == LinkRecord::ENTRY {
        "give up the link"
    } else {
        "have it made anew"
    };
    let name = secret.name_any();
    let message = format!(
        "{key} of Secret {name} cannot be read, so members are told nothing. Restore it, or remove it to {then}"
    );
    Some(stuck(Reason::SecretUnreadable, message))
}

/// Whether a member's pod still runs an image that has no such credential.
fn is_brought(snapshot: &Snapshot, next: &[GroupStatus], credential: &str) -> bool {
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

/// Services, budgets, the network policy and the binding.
pub(crate) fn common(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[Group<'_>],
    next: &[GroupStatus],
    plan: &mut Plan,
) {
    let objects = &snapshot.objects;
    let is_open = !origin::is_closed(&snapshot.database, &wanted.manifest);
    exposure::services(snapshot, wanted, next, plan);
    let mut wants = vec![build::network_policy(wanted, &snapshot.operator)];
    for (group, next) in groups.iter().zip(next) {
        wants.push(build::budget(
            wanted,
            group.component,
            least_available(group, next),
        ));
    }
    let addresses = exposure::addresses(snapshot, wanted, next)
        .filter(|_| is_open && credentials::outdated(snapshot).is_none());
    if let (Some(secret), Some((inside, outside))) = (&objects.secret, addresses) {
        wants.extend(build::binding(wanted, &inside, outside.as_ref(), secret));
    }
    for object in wants {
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
            Kind::Secret => build::without_leftovers(object, wanted, &live),
            _ => object,
        };
        if !build::covers(&live, &object.body) {
            plan.writes.push(Write::Apply(object.at(&live)));
        }
    }
}

fn live<K: kube::Resource + Serialize>(objects: &[Shared<K>], name: &str) -> Option<Value> {
    serde_json::to_value(named(objects, name)?).ok()
}

/// How many members an eviction must leave: all but one. Members that no node takes, such as those of
/// a drained node with its local volumes, hold up the drain of others only as long as a majority needs
/// these.
fn least_available(group: &Group<'_>, next: &GroupStatus) -> usize {
    let members = next
        .members
        .iter()
        .filter(|member| member.state != MemberState::Left);
    let all = members.clone().count();
    let homeless = members
        .filter(|member| {
            let pod = group.snapshot.objects.pod(&member.name);
            pod.is_some_and(|pod| pods::unschedulable(pod).is_some())
        })
        .count();
    let majority = all / 2 + 1;
    all.saturating_sub(1 + homeless)
        .max(majority.min(all.saturating_sub(1)))
}

/// Claims and pods of a group's members. A member that is stuck holds up nobody else.
pub(crate) fn members(group: &Group<'_>, next: &GroupStatus, plan: &mut Plan) {
    for member in next
        .members
        .iter()
        .filter(|member| member.state != MemberState::Left)
    {
        // An empty volume never takes the place of a lost one.
        if group.lost_claim(member).is_none() && claims(group, next, member, plan) {
            pod(group, next, member, plan);
        }
    }
}

/// Claims of a member; `false` when its pod must not be made with what is there.
fn claims(group: &Group<'_>, next: &GroupStatus, member: &MemberRecord, plan: &mut Plan) -> bool {
    if group.component.declared.stateless {
        return true;
    }
    let mut may_run = true;
    for (volume, name) in names::claims(&group.wanted.manifest, &member.name) {
        let Some(claim) = group.snapshot.objects.claim(&name) else {
            let shard = group.record.shard;
            let component = WantedComponent {
                storage_bytes: volumes::size(group, &volume)
                    .max(volumes::replaced_size(group, &volume)),
                ..group.component.clone()
            };
            let mut claim = build::claim(group.wanted, &component, member, shard, &volume, &name);
            let database = &group.snapshot.database;
            let is_to_found = !next.bootstrapped
                && next.bootstrap_member.is_none()
                && next.members.first() == Some(member);
            if is_to_found && origin::volume_snapshot(database).is_some() {
                let told = database.status.as_ref().and_then(|it| it.backup.as_ref());
                // Not before it was found fit: a claim cannot be changed.
                let Some(source) = told.and_then(|it| it.volume.as_ref()) else {
                    plan.activities
                        .extend(origin::awaited(database, &member.name));
                    return false;
                };
                claim.body["spec"]["dataSource"] = json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": source.name});
            }
            plan.writes.push(Write::Create(claim));
            // Seen first, then mounted: a claim of this name may exist that is not ours.
            may_run = false;
            continue;
        };
        if !belongs_to(claim, &group.wanted.cluster_uid) {
            may_run = false;
            plan.activities.push(stuck(
                Reason::NameConflict,
                format!(
                    "claim {name} exists and is not of this cluster. Delete it, or rename the \
                     Database"
                ),
            ));
        } else if claim.metadata.deletion_timestamp.is_some() {
            may_run &= group.snapshot.objects.pod(&member.name).is_some();
            plan.activities.push(stuck(
                Reason::VolumeTerminating,
                format!(
                    "claim {name} of {} was deleted by somebody and goes as soon as its pod does. \
                     Save its data while the member runs",
                    member.name
                ),
            ));
        } else {
            volumes::grow(group, member, &volume, claim, plan);
        }
    }
    may_run
}

fn pod(group: &Group<'_>, next: &GroupStatus, member: &MemberRecord, plan: &mut Plan) {
    let (name, component) = (&member.name, group.record.component.as_str());
    let Some(pod) = group.snapshot.objects.pod(name) else {
        create_pod(group, next, member, plan);
        return;
    };
    // A deleted claim goes with its pod.
    let may_go = !group.is_volume_deleted(name);
    if pod.metadata.deletion_timestamp.is_some() {
        let overdue = pods::overdue(pod, group.snapshot.now);
        plan.activities.push(overdue.unwrap_or_else(|| {
            working(Reason::PodTerminating, format!("pod {name} is terminating"))
        }));
    } else if !belongs_to(pod, &group.wanted.cluster_uid) {
        plan.activities.push(stuck(
            Reason::NameConflict,
            format!(
                "pod {name} exists and is not of this cluster. Delete it, or rename the Database"
            ),
        ));
    } else if pods::has_ended(pod) && may_go {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the pod has ended; its volume stays",
        });
    } else if pods::revision(pod) != member.revision && !group.may_be_needed(member) && may_go {
        // Those that others count on have their turn (`change::restarting`).
        replace_pod(pod, plan);
    } else if member_defaults::needs_new_pod(group, member, pod) && may_go {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the pod never started and the installation has changed",
        });
    } else if group.has_lost_node(name) == Some(true) {
        // `change::replacing` tells of it.
    } else if let Some(why) = pods::lasting_trouble(pod, group.snapshot.now) {
        let claim = volumes::why_unbound(group, name, &why).unwrap_or_default();
        let message = format!("pod {name}: {why}{claim}");
        plan.activities.push(stuck(Reason::PodNotStarting, message));
    } else if label(pod, labels::COMPONENT) != Some(component) {
        let key = labels::COMPONENT;
        plan.activities.push(stuck(
            Reason::PodRelabelled,
            format!(
                "pod {name} has lost its label, so no Service and no budget knows it. Put it back: \
                 kubectl label pod {name} --overwrite {key}={component}"
            ),
        ));
    }
}

/// Deletes the pod of a member that takes up another revision.
pub(crate) fn replace_pod(pod: &Pod, plan: &mut Plan) {
    plan.writes.push(Write::Delete {
        target: Target::of(Kind::Pod, pod),
        why: "the member takes up another revision; its volume stays",
    });
}

/// Whether the volume of a member was made from a snapshot, by the word of its claim.
pub(crate) fn is_from_snapshot(group: &Group<'_>, member: &str) -> bool {
    let claims = names::claims(&group.wanted.manifest, member);
    let mut claims = claims
        .values()
        .filter_map(|name| group.snapshot.objects.claim(name));
    claims.any(|claim| origin::is_from_snapshot(&group.snapshot.database, claim))
}

/// The pod of a member with this revision.
pub(crate) fn member_pod(
    group: &Group<'_>,
    member: &MemberRecord,
    revision: &Revision,
    image: &UsableImage,
    use_default_nodes: bool,
) -> build::Object {
    build::pod(&build::MemberPod {
        wanted: group.wanted,
        component: group.component,
        member,
        shard: group.record.shard,
        revision,
        image,
        operator: &group.snapshot.operator,
        use_default_nodes,
        is_from_snapshot: is_from_snapshot(group, &member.name),
        succeeds: (group.changes(ChangeKind::Move))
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
                "{}: image {} is looked at again first",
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
    // Volumes that are taken back have no pods at first, and an update removes the pod itself.
    let is_update = next
        .changes
        .iter()
        .any(|change| change.member == member.name);
    let status = group.snapshot.database.status.as_ref();
    let has_status = status.is_some_and(|status| !status.groups.is_empty());
    if member.state == MemberState::Joined && has_status && !is_update {
        plan.events.push(Event {
            reason: Reason::PodReplaced,
            message: format!("pod {} was gone and is made again", member.name),
        });
    }
}

/// Removes what is left of a member whose leave is proven; `true` when nothing is left to remove.
pub(crate) fn remove_member(group: &Group<'_>, member: &MemberRecord, plan: &mut Plan) -> bool {
    let objects = &group.snapshot.objects;
    let cluster_uid = &group.wanted.cluster_uid;
    let pod = objects
        .pod(&member.name)
        .filter(|pod| belongs_to(*pod, cluster_uid));
    let claims: Vec<_> = names::claims(&group.wanted.manifest, &member.name)
        .values()
        .filter_map(|claim| objects.claim(claim))
        .filter(|claim| belongs_to(*claim, cluster_uid))
        .filter(|claim| annotation(*claim, labels::LEFT).is_none())
        .collect();
    // Nobody has seen that the others have all that a sick member had.
    let policy = match group.change(ChangeKind::Rebuild, &member.name) {
        Some(_) => DeletionPolicy::Retain,
        None => group.wanted.deletion_policy,
    };
    for claim in claims
        .iter()
        .filter(|claim| claim.metadata.deletion_timestamp.is_none())
    {
        let target = Target::of(Kind::Claim, *claim);
        match policy {
            // Marked before anything goes: a Database that takes the volumes back must not take this
            // one for a member's.
            DeletionPolicy::Retain => plan.writes.push(Write::Patch {
                target,
                patch: json!({"metadata": {"annotations": {labels::LEFT: "true"}}}),
            }),
            DeletionPolicy::Delete if pod.is_none() => plan.writes.push(Write::Delete {
                target,
                why: "the member left and deletionPolicy is Delete",
            }),
            DeletionPolicy::Delete => {}
        }
    }
    if let Some(pod) = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        plan.writes.push(Write::Delete {
            target: Target::of(Kind::Pod, pod),
            why: "the member left",
        });
    }
    let overdue = pod.and_then(|pod| pods::overdue(pod, group.snapshot.now));
    plan.activities.extend(overdue);
    pod.is_none() && claims.is_empty()
}

/// Pods of this cluster that no record explains, such as those that a deposed leader made.
pub(crate) fn strays(snapshot: &Snapshot, wanted: &Wanted, next: &[GroupStatus], plan: &mut Plan) {
    let is_known = |name: &str| {
        let mut members = next.iter().flat_map(|group| &group.members);
        members.any(|member| member.name == name)
    };
    let pods = snapshot.objects.pods.iter();
    let ours = pods.filter(|pod| {
        belongs_to(*pod, &wanted.cluster_uid) || staging::is_set_aside(snapshot, *pod)
    });
    for pod in ours.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        if !is_known(&pod.name_any()) {
            plan.writes.push(Write::Delete {
                target: Target::of(Kind::Pod, pod),
                why: "no member of this name is recorded",
            });
        }
    }
}
