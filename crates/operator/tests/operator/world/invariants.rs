//! Invariants that must hold after every step, under any fault. Each write is checked against the
//! state in which it was made.

use std::collections::BTreeSet;

use backlot_api::database::{DeletionPolicy, GroupStatus};
use backlot_api::{Database, labels};
use backlot_core::model::names;
use backlot_core::records::{origin, staging};
use backlot_standard::request::MemberState;
use backlot_standard::status::EnginePhase;
use backlot_testkit::fake_agent::FakeMembers;
use backlot_testkit::fault::Recorded;
use http::Method;
use kube::{Resource, ResourceExt};

use super::listing::Listing;

/// `(plural, name)` of the object that a request is about; the name is empty for a collection.
pub fn target(request: &Recorded) -> (String, String) {
    let segments: Vec<&str> = request
        .path
        .split('/')
        .filter(|segment| !segment.is_empty())
        .collect();
    let start = match segments.as_slice() {
        ["api", _, "namespaces", _, _, ..] => 4,
        ["apis", _, _, "namespaces", _, _, ..] => 5,
        ["api", ..] => 2,
        _ => 3,
    };
    let name = match request.method {
        Method::POST => request
            .body
            .as_ref()
            .and_then(|body| body["metadata"]["name"].as_str()),
        _ => segments.get(start + 1).copied(),
    };
    (
        (*segments.get(start).unwrap_or(&"")).to_owned(),
        name.unwrap_or_default().to_owned(),
    )
}

fn uid_of(database: &Database) -> String {
    let adopted = database
        .status
        .as_ref()
        .and_then(|status| status.cluster_uid.clone());
    adopted.or_else(|| database.uid()).unwrap()
}

/// Returns the UID of the database cluster that an in-place restore replaces, if any.
fn replaced(database: &Database) -> Option<&str> {
    let restore = database.status.as_ref()?.backup.as_ref()?.in_place.as_ref();
    Some(&restore?.replaces)
}

fn is_superseded(database: &Database) -> bool {
    replaced(database) == Some(&uid_of(database))
}

fn is_verified_staging(database: &Database) -> bool {
    staging::target(database).is_some()
        && origin::restored_condition(database).is_some_and(|it| it.status == "True")
}

fn groups(database: &Database) -> &[GroupStatus] {
    database
        .status
        .as_ref()
        .map(|status| status.groups.as_slice())
        .unwrap_or_default()
}

fn state_of(database: &Database, member: &str) -> Option<MemberState> {
    let mut members = groups(database).iter().flat_map(|group| &group.members);
    members
        .find(|known| known.name == member)
        .map(|known| known.state)
}

/// Asserts the safety invariants for the API writes of one reconcile pass. `before` and `after` are
/// the stored objects around that pass, in which only the operator wrote.
pub fn check_writes(before: &Listing, after: &Listing, writes: &[Recorded], members: &FakeMembers) {
    for write in writes
        .iter()
        .filter(|write| write.is_write() && write.changed)
    {
        let (plural, name) = target(write);
        check_owner(before, after, write, &plural, &name);
        if write.method == Method::DELETE {
            let preconditions = &write.body.as_ref().unwrap()["preconditions"];
            assert!(
                preconditions["uid"].is_string(),
                "{name} deleted without its UID"
            );
            assert!(
                preconditions["resourceVersion"].is_string(),
                "{name} deleted without its resourceVersion"
            );
            match plural.as_str() {
                "pods" => check_pod_deletion(before, after, &name, members),
                "persistentvolumeclaims" => check_claim_deletion(before, after, &name, members),
                "secrets" if name.contains("-files-") => {
                    let pods = serde_json::to_string(&after.pods).unwrap();
                    assert!(!pods.contains(&name), "a pod still mounts Secret {name}");
                }
                "secrets" => {
                    let is_last = before.databases.iter().any(|database| {
                        database.meta().deletion_timestamp.is_some()
                            && database.spec.deletion_policy == DeletionPolicy::Delete
                            && !before.claims.iter().any(|claim| {
                                belongs(claim, &uid_of(database))
                                    && claim.labels()[labels::DATABASE] == database.name_any()
                            })
                    });
                    assert!(
                        is_last,
                        "Secret {name} deleted before its cluster's volumes"
                    );
                }
                "databases" if name.starts_with("restore-") => {}
                "services"
                    if name.ends_with("-external") || name == names::link_service(super::NAME) => {}
                other => panic!("{other} {name} is not the operator's to delete"),
            }
        }
        let is_metadata = updates_own_metadata(write.body.as_ref());
        if plural == "pods" && write.method != Method::DELETE && !is_metadata {
            assert_eq!(write.method, Method::POST, "pod {name} is changed");
        }
        if plural == "persistentvolumes" {
            let is_bound = before.claims.iter().any(|claim| {
                claim
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.volume_name.as_deref())
                    == Some(&name)
                    && before
                        .databases
                        .iter()
                        .any(|database| belongs(claim, &uid_of(database)))
            });
            assert!(is_bound, "volume {name} belongs to no Database");
        }
    }
    for database in &after.databases {
        let same = |known: &&Database| known.uid() == database.uid();
        if let Some(old) = before.databases.iter().find(same) {
            if is_superseded(old) && !is_superseded(database) {
                let runs = before.pods.iter().any(|pod| belongs(pod, &uid_of(old)));
                assert!(!runs, "a cluster is superseded while it has pods");
                continue;
            }
            check_records(old, database);
        }
    }
}

/// Checks that a modified object belongs to a Database.
fn check_owner(before: &Listing, after: &Listing, write: &Recorded, plural: &str, name: &str) {
    fn find<K: Resource>(objects: &[K], name: &str) -> Option<String> {
        let object = objects
            .iter()
            .find(|object| object.meta().name.as_deref() == Some(name))?;
        Some(
            object
                .meta()
                .labels
                .as_ref()?
                .get(labels::CLUSTER_UID)?
                .clone(),
        )
    }
    if write.method == Method::POST {
        return;
    }
    let of = match plural {
        "pods" => find(&before.pods, name),
        "persistentvolumeclaims" => find(&before.claims, name),
        "secrets" => find(&before.secrets, name),
        "services" => find(&before.services, name),
        "endpointslices" => find(&before.slices, name),
        "poddisruptionbudgets" => find(&before.budgets, name),
        "networkpolicies" => find(&before.policies, name),
        "databases" | "databaseoperations" | "events" | "persistentvolumes" => return,
        other => panic!("{other} {name} is not the operator's to change"),
    };
    // A Database that adopts retained volumes gets its cluster UID in this pass.
    let mut databases = before.databases.iter().chain(&after.databases);
    let is_own = of.is_some_and(|of| {
        databases.any(|it| {
            uid_of(it) == of || (replaced(it) == Some(&of) && plural != "persistentvolumeclaims")
        })
    });
    // A slice can be created and modified in the same pass.
    let is_new = plural == "endpointslices" && find(&before.slices, name).is_none();
    assert!(
        is_own || is_new,
        "{plural} {name} of no Database is changed"
    );
}

fn belongs<K: Resource>(object: &K, uid: &str) -> bool {
    object
        .meta()
        .labels
        .as_ref()
        .and_then(|labels| labels.get(labels::CLUSTER_UID))
        .is_some_and(|of| of == uid)
}

fn owner<'a, K: Resource>(before: &'a Listing, object: &K) -> &'a Database {
    let owner = before
        .databases
        .iter()
        .find(|database| belongs(object, &uid_of(database)));
    owner.unwrap_or_else(|| {
        panic!(
            "{} belongs to no Database",
            object.meta().name.as_ref().unwrap()
        )
    })
}

fn is_deleting_with_volumes(database: &Database) -> bool {
    database.meta().deletion_timestamp.is_some()
        && database.spec.deletion_policy == DeletionPolicy::Delete
}

/// Whether the Database's status shows that `member` has left, or no longer lists it. The operator
/// must record this before it deletes the member's objects.
fn has_left(before: &Listing, after: &Listing, database: &Database, member: &str) -> bool {
    let uid = uid_of(database);
    let databases = before.databases.iter().chain(&after.databases);
    let own = databases.filter(|database| uid_of(database) == uid);
    // The member's record is removed once all its objects are gone.
    let states: Vec<_> = own.map(|database| state_of(database, member)).collect();
    states.contains(&Some(MemberState::Left)) || states.last() == Some(&None)
}

/// Whether `member` has never had a volume. Its pod and claim may then be recreated under either
/// deletion policy (ADR 83).
fn awaits_first_volume(
    before: &Listing,
    database: &Database,
    member: &str,
    members: &FakeMembers,
) -> bool {
    let mut records = groups(database).iter().flat_map(|group| &group.members);
    let claim = before.claims.iter().find(|it| it.name_any() == member);
    records.any(|it| it.name == member && it.incarnation.is_none())
        && !members.joined(&uid_of(database)).contains(member)
        && claim.is_some_and(|it| it.spec.as_ref().unwrap().volume_name.is_none())
}

fn check_pod_deletion(before: &Listing, after: &Listing, name: &str, members: &FakeMembers) {
    let pod = before
        .pods
        .iter()
        .find(|pod| pod.name_any() == name)
        .unwrap();
    let database = owner(before, pod);
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    let is_scheduled = pod.spec.as_ref().unwrap().node_name.is_some();
    if is_deleting_with_volumes(database)
        || is_superseded(database) && before.databases.iter().any(is_verified_staging)
        || is_verified_staging(database)
        || matches!(phase, Some("Failed" | "Succeeded"))
        || !is_scheduled && awaits_first_volume(before, database, name, members)
    {
        return;
    }
    assert!(
        has_left(before, after, database, name),
        "pod {name} deleted before its member left"
    );
    let joined = members.joined(&uid_of(database));
    assert!(
        !joined.contains(name),
        "pod {name} deleted although the engine counts it"
    );
}

fn check_claim_deletion(before: &Listing, after: &Listing, name: &str, members: &FakeMembers) {
    let claim = before
        .claims
        .iter()
        .find(|claim| claim.name_any() == name)
        .unwrap();
    let database = owner(before, claim);
    assert!(
        !before.pods.iter().any(|pod| pod.name_any() == name),
        "claim {name} deleted before its pod was gone"
    );
    if awaits_first_volume(before, database, name, members) {
        return;
    }
    assert_eq!(
        database.spec.deletion_policy,
        DeletionPolicy::Delete,
        "claim {name} deleted against the policy"
    );
    if is_deleting_with_volumes(database) {
        return;
    }
    assert!(
        has_left(before, after, database, name),
        "claim {name} deleted before its member left"
    );
    assert!(
        !members.joined(&uid_of(database)).contains(name),
        "claim {name} deleted although the engine counts it"
    );
}

/// Checks that a status update from `old` to `new` loses no durable state, such as the cluster UID,
/// a member group or its completed bootstrap.
fn check_records(old: &Database, new: &Database) {
    let identity = |database: &Database| {
        database
            .status
            .as_ref()
            .and_then(|status| status.cluster_uid.clone())
    };
    if let Some(uid) = identity(old) {
        assert_eq!(identity(new), Some(uid), "the cluster's identity changed");
    }
    for old_group in groups(old) {
        let new_group = groups(new).iter().find(|group| {
            (&group.component, group.shard) == (&old_group.component, old_group.shard)
        });
        let Some(new_group) = new_group else {
            panic!("a group's record was lost")
        };
        assert!(
            !old_group.bootstrapped || new_group.bootstrapped,
            "the bootstrap record was lost"
        );
        assert!(
            old_group.bootstrap_member.is_none()
                || old_group.bootstrap_member == new_group.bootstrap_member,
            "the bootstrap member changed"
        );
        assert!(old_group.epoch <= new_group.epoch, "the epoch decreased");
        for member in &old_group.members {
            let now = new_group
                .members
                .iter()
                .find(|known| known.name == member.name)
                .map(|known| known.state);
            let may_follow: &[Option<MemberState>] = match member.state {
                MemberState::New | MemberState::Joining => continue,
                MemberState::Joined => &[Some(MemberState::Joined), Some(MemberState::Leaving)],
                MemberState::Leaving => &[Some(MemberState::Leaving), Some(MemberState::Left)],
                MemberState::Left | MemberState::Dead => &[Some(MemberState::Left), None],
            };
            assert!(
                may_follow.contains(&now),
                "{}: {:?} became {now:?}",
                member.name,
                member.state
            );
        }
    }
}

/// Checks the members' past actions and current state.
pub fn check_members(now: &Listing, members: &FakeMembers, max_down: usize) {
    // `check_claim_deletion` covers the deletion of volumes.
    let harmful = |text: &String| !text.starts_with("the volume of ");
    assert_eq!(
        members
            .violations()
            .into_iter()
            .filter(harmful)
            .collect::<Vec<_>>(),
        Vec::<String>::new()
    );
    for database in &now.databases {
        let uid = uid_of(database);
        let recorded: BTreeSet<String> = groups(database)
            .iter()
            .filter_map(|group| Some(group.bootstrap_member.as_ref()?.member.clone()))
            .collect();
        for deed in members
            .actions()
            .iter()
            .filter(|deed| deed.act == "found" && deed.operation.ends_with(&uid))
        {
            assert!(
                recorded.contains(&deed.member),
                "{} bootstrapped, but the recorded bootstrap members are {recorded:?}",
                deed.member
            );
        }
        if database.meta().deletion_timestamp.is_some() || is_superseded(database) {
            continue;
        }
        let joined = groups(database).iter().flat_map(|group| &group.members);
        let joined = joined.filter(|member| member.state == MemberState::Joined);
        let is_down = |name: &str| {
            let status = members.status(&database.namespace().unwrap(), name);
            status.is_ok_and(|status| status.engine.phase != EnginePhase::Running)
        };
        let down: Vec<_> = joined
            .filter(|member| is_down(&member.name))
            .map(|member| member.name.clone())
            .collect();
        assert!(down.len() <= max_down, "down at the same time: {down:?}");
    }
}

/// Whether the request `body` only updates an object's inherited labels and annotations.
fn updates_own_metadata(body: Option<&serde_json::Value>) -> bool {
    body.is_some_and(|body| {
        body.as_object().is_some_and(|fields| fields.len() == 1)
            && [labels::INHERITED, labels::ROTATION]
                .iter()
                .any(|key| body["metadata"]["annotations"].get(key).is_some())
    })
}
