//! Leader routing. The route epoch never decreases, and a missing report does not change the route.

use backlot_api::labels::{LEADER_SERVICE_IP, ROUTE_EPOCH};
use backlot_core::database::status::status;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_core::network::routes;
use backlot_core::planning::plan::Write;
use backlot_standard::result::Role;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::world::{Shape, World};

/// Returns the planned EndpointSlice writes, each formatted as `service epoch: members`.
fn planned(snapshot: &Snapshot) -> Vec<String> {
    let desired = validate::routed(snapshot).unwrap();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let writes = routes::routes(snapshot, &desired);
    let described = writes.iter().map(|write| {
        let (Write::Create(object) | Write::Apply(object)) = write else {
            panic!("{write:?}")
        };
        let endpoints = object.body["endpoints"].as_array().unwrap();
        let members: Vec<_> = endpoints
            .iter()
            .map(|endpoint| text(&endpoint["targetRef"]["name"]))
            .collect();
        let epoch = text(&object.body["metadata"]["annotations"][ROUTE_EPOCH]);
        format!("{} {epoch}: {}", object.name, members.join(" "))
    });
    described.collect()
}

fn role(snapshot: &mut Snapshot, name: &str, role: Role, writable: bool, term: u64) {
    let Some(Observed::Known(status)) = snapshot.agents.get_mut(name) else {
        panic!("{name}")
    };
    status.role = Some(backlot_standard::result::RoleOutput {
        role,
        writable,
        term: Some(term),
        position: None,
    });
}

fn silence(snapshot: &mut Snapshot, name: &str) {
    snapshot
        .agents
        .insert(name.into(), Observed::Unknown("timeout".into()));
}

fn ready() -> Snapshot {
    World::ready(Shape::Quorum, json!({"members": 3})).snapshot()
}

#[test]
fn only_the_withdrawal_of_a_live_member_waits_for_the_next_leader() {
    let waits = |it: &Snapshot| routes::can_wait_for_leader(it, &validate::routed(it).unwrap());
    let mut snapshot = ready();
    assert!(!waits(&snapshot));
    for member in ["orders-0", "orders-1", "orders-2"] {
        role(&mut snapshot, member, Role::Follower, false, 9);
    }
    assert!(waits(&snapshot));

    let mut without_pod = snapshot.clone();
    without_pod
        .objects
        .pods
        .retain(|it| it.name_any() != "orders-2");
    assert!(!waits(&without_pod));

    role(&mut snapshot, "orders-1", Role::Leader, true, 9);
    assert!(!waits(&snapshot));
}

#[test]
fn selector_added_to_the_leader_service_is_removed_with_its_slices() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    let services = &mut world.objects.services;
    let service = services.iter_mut().find(|it| it.name_any() == "orders");
    let spec = service.unwrap().spec.as_mut().unwrap();
    spec.selector = Some([("app".to_owned(), "orders".to_owned())].into());
    let slices = &mut world.objects.slices;
    let mut made = slices[0].clone();
    made.metadata.uid = Some("made-by-kubernetes".into());
    made.metadata.name = Some("orders-x7k2p".into());
    let labels = made.metadata.labels.as_mut().unwrap();
    let maker = "endpointslice-controller.k8s.io".to_owned();
    labels.insert("kubernetes.io/service-name".into(), "orders".into());
    labels.insert("endpointslice.kubernetes.io/managed-by".into(), maker);
    let before = slices.len();
    slices.push(made);
    world.settle();
    assert_eq!(world.objects.slices.len(), before);
    let services = &world.objects.services;
    let service = services.iter().find(|it| it.name_any() == "orders");
    assert_eq!(service.unwrap().spec.as_ref().unwrap().selector, None);
}

#[test]
fn settled_routes_are_unchanged_and_lost_routes_are_recreated() {
    let mut snapshot = ready();
    assert_eq!(planned(&snapshot), [""; 0]);
    snapshot.objects.slices.clear();
    assert_eq!(
        planned(&snapshot),
        ["orders 0.1: orders-0", "orders-ro 0.1: orders-1 orders-2"]
    );
    assert_eq!(
        planned(&World::ready(Shape::Leaderless, json!({})).snapshot()),
        [""; 0]
    );
}

#[test]
fn a_newer_leader_takes_the_route_and_an_older_one_does_not() {
    let mut snapshot = ready();
    role(&mut snapshot, "orders-1", Role::Leader, true, 2);
    role(&mut snapshot, "orders-2", Role::Follower, false, 2);
    assert_eq!(
        planned(&snapshot),
        ["orders 0.2: orders-1", "orders-ro 0.2: orders-2"]
    );
    role(&mut snapshot, "orders-0", Role::Follower, false, 2);
    role(&mut snapshot, "orders-1", Role::Leader, true, 0);
    assert_eq!(planned(&snapshot), [""; 0], "a route never goes back");
}

#[test]
fn unreachable_leader_keeps_its_route() {
    let mut snapshot = ready();
    silence(&mut snapshot, "orders-0");
    assert_eq!(planned(&snapshot), [""; 0]);
    snapshot.agents.insert("orders-0".into(), Observed::Absent);
    assert_eq!(planned(&snapshot), [""; 0]);
}

#[test]
fn leader_that_reports_read_only_loses_its_route() {
    let mut snapshot = ready();
    role(&mut snapshot, "orders-0", Role::Unknown, false, 1);
    assert_eq!(planned(&snapshot), ["orders 0.1: "]);
}

#[test]
fn unreachable_follower_is_routed_while_its_pod_is_ready() {
    let mut snapshot = ready();
    silence(&mut snapshot, "orders-2");
    assert_eq!(
        planned(&snapshot),
        ["orders-ro 0.1: orders-1"],
        "neither agent nor kubelet reports it ready"
    );
    let pod = snapshot
        .objects
        .pods
        .iter_mut()
        .find(|pod| pod.metadata.name.as_deref() == Some("orders-2"))
        .unwrap();
    let mut status = serde_json::to_value(pod.status.as_ref().unwrap()).unwrap();
    status["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    pod.status = Some(serde_json::from_value(status).unwrap());
    assert_eq!(planned(&snapshot), [""; 0]);
    pod_of(&mut snapshot, "orders-2")
        .status
        .as_mut()
        .unwrap()
        .pod_ip = Some("10.9.9.9".into());
    assert_eq!(
        planned(&snapshot),
        ["orders-ro 0.1: orders-1"],
        "another pod has its name now"
    );
}

fn pod_of<'a>(snapshot: &'a mut Snapshot, name: &str) -> &'a mut k8s_openapi::api::core::v1::Pod {
    snapshot
        .objects
        .pods
        .iter_mut()
        .find(|pod| pod.metadata.name.as_deref() == Some(name))
        .unwrap()
}

#[test]
fn a_refused_spec_does_not_keep_the_route_from_the_leader() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"config": {"no-such-key": 1}}));
    let mut snapshot = world.snapshot();
    assert!(validate::check(&snapshot).is_err());
    role(&mut snapshot, "orders-1", Role::Leader, true, 2);
    role(&mut snapshot, "orders-0", Role::Follower, false, 2);
    assert_eq!(
        planned(&snapshot),
        ["orders 0.2: orders-1", "orders-ro 0.2: orders-0 orders-2"]
    );
}

#[test]
fn a_database_whose_identity_is_in_doubt_has_no_routes() {
    let mut snapshot = ready();
    let labels = snapshot
        .objects
        .secret
        .as_mut()
        .unwrap()
        .metadata
        .labels
        .as_mut()
        .unwrap();
    labels.insert(backlot_api::labels::CLUSTER_UID.into(), "other".into());
    assert!(validate::routed(&snapshot).is_none());
    let mut snapshot = ready();
    snapshot.database.status = None;
    assert!(validate::routed(&snapshot).is_none());
}

#[test]
fn a_route_is_written_only_to_the_slice_that_was_seen() {
    let mut snapshot = ready();
    role(&mut snapshot, "orders-1", Role::Leader, true, 2);
    role(&mut snapshot, "orders-2", Role::Follower, false, 2);
    let desired = validate::routed(&snapshot).unwrap();
    for write in routes::routes(&snapshot, &desired) {
        let Write::Apply(object) = write else {
            panic!("{write:?}")
        };
        let live = snapshot
            .objects
            .slices
            .iter()
            .find(|slice| slice.metadata.name.as_deref() == Some(&object.name));
        let live = &live.unwrap().metadata;
        assert_eq!(object.body["metadata"]["uid"].as_str(), live.uid.as_deref());
        assert_eq!(
            object.body["metadata"]["resourceVersion"].as_str(),
            live.resource_version.as_deref()
        );
    }
}

#[test]
fn a_leader_whose_pod_is_gone_or_has_ended_loses_its_route() {
    let mut snapshot = ready();
    // An evicted pod still lists an address that may have been reassigned.
    let pod = pod_of(&mut snapshot, "orders-0");
    pod.status.as_mut().unwrap().phase = Some("Failed".into());
    snapshot.agents.insert("orders-0".into(), Observed::Absent);
    let lost = ["orders 0.1: "];
    assert_eq!(planned(&snapshot), lost);
    let pods = &mut snapshot.objects.pods;
    pods.retain(|pod| pod.metadata.name.as_deref() != Some("orders-0"));
    assert_eq!(planned(&snapshot), lost);
    snapshot.database.metadata.deletion_timestamp =
        snapshot.database.metadata.creation_timestamp.clone();
    assert_eq!(planned(&snapshot), lost, "also while it is deleted");
    snapshot.objects.slices.clear();
    assert_eq!(
        planned(&snapshot),
        [""; 0],
        "no slice is recreated during deletion"
    );
}

#[test]
fn unconfirmed_term_does_not_take_the_route() {
    let mut snapshot = ready();
    role(&mut snapshot, "orders-2", Role::Leader, true, u64::MAX);
    assert_eq!(planned(&snapshot), ["orders-ro 0.1: orders-1"]);
    silence(&mut snapshot, "orders-0");
    assert_eq!(planned(&snapshot), ["orders-ro 0.1: orders-1"]);
    // Within one term, the routed leader keeps the route.
    let mut snapshot = ready();
    role(&mut snapshot, "orders-2", Role::Leader, true, 1);
    assert_eq!(planned(&snapshot), ["orders-ro 0.1: orders-1"]);
}

#[test]
fn only_the_assigned_leader_is_routed_with_agent_elections() {
    let mut snapshot = World::ready(Shape::Agent, json!({"members": 3})).snapshot();
    role(&mut snapshot, "orders-1", Role::Leader, true, 9);
    role(&mut snapshot, "orders-2", Role::Follower, false, 9);
    assert_eq!(planned(&snapshot), ["orders-ro 0.1: orders-2"]);
    snapshot.database.status.as_mut().unwrap().groups[0].leader = None;
    silence(&mut snapshot, "orders-0");
    let routes = planned(&snapshot);
    assert_eq!(routes, ["orders-ro 0.1: orders-2"], "no leader is assigned");
}

#[test]
fn reads_continue_without_a_leader() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.unschedulable.insert("orders-0".into());
    world.remove_pod("orders-0");
    (0..3).for_each(|_| drop(world.step()));
    let slices = &world.objects.slices;
    let members = |service: &str| {
        let mut slices = slices.iter();
        let slice = slices.find(|slice| slice.metadata.name.as_deref() == Some(service));
        slice.unwrap().endpoints.len()
    };
    assert_eq!((members("orders"), members("orders-ro")), (0, 2));
}

/// Returns the snapshot of a ready Database whose leader's pod has the given IP addresses, the
/// primary one first.
fn with_leader_at(addresses: &[&str]) -> Snapshot {
    let mut snapshot = World::ready(Shape::Agent, json!({"members": 1})).snapshot();
    let status = pod_of(&mut snapshot, "orders-0").status.as_mut().unwrap();
    status.pod_ip = Some(addresses[0].to_owned());
    status.pod_ips =
        serde_json::from_value(addresses.iter().map(|ip| json!({"ip": ip})).collect()).unwrap();
    let Some(Observed::Known(agent)) = snapshot.agents.get_mut("orders-0") else {
        panic!("no report")
    };
    addresses[0].clone_into(&mut agent.address);
    snapshot
}

fn writes(snapshot: &Snapshot) -> Vec<Write> {
    routes::routes(snapshot, &validate::routed(snapshot).unwrap())
}

#[test]
fn an_emptied_ipv6_slice_retains_its_address_type() {
    let mut snapshot = with_leader_at(&["fd00::1"]);
    snapshot.objects.pods.clear();
    for slice in &mut snapshot.objects.slices {
        slice.address_type = "IPv6".into();
    }
    let writes = writes(&snapshot);
    let [Write::Apply(slice)] = &writes[..] else {
        panic!("{writes:?}")
    };
    assert_eq!(slice.body["addressType"], "IPv6");
    assert_eq!(slice.body["endpoints"], json!([]));
}

#[test]
fn a_dual_stack_pod_is_routed_in_the_family_of_an_ipv6_service() {
    let mut snapshot = with_leader_at(&["10.9.9.9", "fd00::1"]);
    for service in &mut snapshot.objects.services {
        service.spec.as_mut().unwrap().cluster_ip = Some("fd96::1".into());
    }
    let writes = writes(&snapshot);
    let [Write::Delete { .. }, Write::Create(slice)] = &writes[..] else {
        panic!("{writes:?}")
    };
    assert_eq!(slice.body["addressType"], "IPv6");
    assert_eq!(slice.body["endpoints"][0]["addresses"], json!(["fd00::1"]));
    let annotations = &slice.body["metadata"]["annotations"];
    assert_eq!(annotations[LEADER_SERVICE_IP], "fd96::1");
}

#[test]
fn an_ipv4_slice_uses_the_secondary_address_of_an_ipv6_pod() {
    let writes = writes(&with_leader_at(&["fd00::1", "10.9.9.9"]));
    let [Write::Apply(slice)] = &writes[..] else {
        panic!("{writes:?}")
    };
    assert_eq!(slice.body["endpoints"][0]["addresses"], json!(["10.9.9.9"]));
}

#[test]
fn no_slice_is_created_for_a_service_of_another_owner() {
    let mut snapshot = World::ready(Shape::Elected, json!({"members": 3})).snapshot();
    snapshot.objects.slices.clear();
    assert_eq!(planned(&snapshot).len(), 2);
    // The snapshot contains only the Database's own Services.
    snapshot
        .objects
        .services
        .retain(|it| it.name_any() != "orders");
    let planned = planned(&snapshot);
    assert!(
        planned.len() == 1 && planned[0].starts_with("orders-ro "),
        "{planned:?}"
    );
}

#[test]
fn database_is_not_ready_while_its_service_does_not_route_to_the_leader() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    for slice in &mut world.objects.slices {
        slice.endpoints.clear();
    }
    let conditions = |world: &World| {
        let snapshot = world.snapshot();
        let status = status(&snapshot, &validate::validate(&snapshot), &world.plan());
        ["Ready", "Available"].map(|kind| {
            let found = status.conditions.iter().find(|it| it.type_ == kind);
            found
                .map(|it| (it.status.clone(), it.message.clone()))
                .unwrap()
        })
    };
    for (status, message) in conditions(&world) {
        assert_eq!(status, "False");
        assert!(message.ends_with("Service orders does not route to leader orders-0"));
    }
    world.route();
    assert!(conditions(&world).iter().all(|it| it.0 == "True"));
}

#[test]
fn a_lasting_lack_of_a_route_degrades_the_database() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.objects.slices.clear();
    for (seconds, expected) in [(0, "False LeaderNotRouted"), (60, "True LeaderNotRouted")] {
        let mut snapshot = world.snapshot();
        snapshot.now += jiff::SignedDuration::from_secs(seconds);
        let next = status(&snapshot, &validate::validate(&snapshot), &world.plan());
        world.database.status = Some(next);
        let degraded = world.condition("Degraded");
        assert!(degraded.starts_with(expected), "{degraded}");
    }
}

#[test]
fn a_paused_database_still_reports_a_foreign_endpoint_slice() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"paused": true}));
    let mut copy = world.objects.slices[0].clone();
    copy.metadata.name = Some("copy".into());
    world.objects.slices.push(copy);
    let snapshot = world.snapshot();
    let next = status(&snapshot, &validate::validate(&snapshot), &world.plan());
    world.database.status = Some(next);
    let ready = world.condition("Ready");
    assert!(ready.starts_with("False ForeignEndpoints"), "{ready}");
}
