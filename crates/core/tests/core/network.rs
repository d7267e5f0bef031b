//! Network policies for members.

use backlot_core::lifecycle::validate;
use backlot_core::planning::build;
use backlot_standard::manifest::PortPurpose;
use serde_json::{Value, json};

use crate::world::{Shape, World};

#[test]
fn an_image_without_open_ports_opens_none() {
    let mut image = Shape::Quorum.image();
    for port in &mut image.manifest.ports {
        port.purpose = PortPurpose::Peer;
    }
    let snapshot = World::of(image, json!({})).snapshot();
    let desired = validate::check(&snapshot).unwrap();
    let policy = build::network_policy(&desired, &snapshot.operator).body;
    let rules = policy["spec"]["ingress"].as_array().unwrap();
    assert_eq!(rules.len(), 2);
    // A rule without `from` allows all sources.
    assert!(rules.iter().all(|rule| rule["from"].is_array()), "{policy}");
}

#[test]
fn an_admin_port_is_open_to_the_namespace_and_never_exposed() {
    let mut image = Shape::Quorum.with_tls_and_accounts();
    image.manifest.ports.push(crate::world::from(
        json!({"name": "console", "port": 9999, "purpose": "admin"}),
    ));
    let mut world = World::of(image, json!({"members": 3}));
    world.edit(json!({"exposure": {"type": "LoadBalancer", "perMember": true, "sourceRanges": ["10.0.0.0/8"]}}));
    world.settle();
    let has_port = |it: &&Value| it.to_string().contains(r#""port":9999"#);

    let services = json!(world.objects.services);
    assert!(services.to_string().contains("LoadBalancer"));
    let services = services.as_array().unwrap().iter().filter(has_port);
    let names: Vec<_> = services.map(|it| &it["metadata"]["name"]).collect();
    assert_eq!(names, ["orders-members"]);

    let snapshot = world.snapshot();
    let policy = build::network_policy(&validate::check(&snapshot).unwrap(), &snapshot.operator);
    let rules = policy.body["spec"]["ingress"].as_array().unwrap();
    let peers: Vec<_> = (rules.iter().filter(has_port).map(|it| &it["from"])).collect();
    assert_eq!(peers, [&json!([{"podSelector": {}}])]);
}

#[test]
fn a_metrics_port_is_closed_to_other_namespaces() {
    let mut image = Shape::Quorum.image();
    image.manifest.ports.push(crate::world::from(
        json!({"name": "metrics", "port": 9999, "purpose": "metrics"}),
    ));
    let mut snapshot = World::of(image, json!({})).snapshot();
    snapshot.operator.monitor = None;
    let policy = build::network_policy(&validate::check(&snapshot).unwrap(), &snapshot.operator);
    let rules = policy.body["spec"]["ingress"].as_array().unwrap().iter();
    let rules = rules.filter(|it| it["ports"].to_string().contains("9999"));
    let peers: Vec<_> = rules.map(|it| &it["from"]).collect();
    assert_eq!(peers, [&json!([{"podSelector": {}}])]);
}

#[test]
fn with_a_monitor_metrics_are_read_through_the_agent_only() {
    let mut image = Shape::Quorum.image();
    image.manifest.ports.push(crate::world::from(
        json!({"name": "metrics", "port": 9999, "purpose": "metrics"}),
    ));
    let mut snapshot = World::of(image, json!({})).snapshot();
    for (monitor, open, closed) in [
        (None, "9999", "7444"),
        (Some("ab".to_owned()), "7444", "9999"),
    ] {
        snapshot.operator.monitor = monitor;
        let policy = build::network_policy(
            &validate::check(&snapshot).unwrap(),
            &snapshot.operator,
        )
        .body["spec"]
            .to_string();
        assert!(
            policy.contains(open) && !policy.contains(closed),
            "{policy}"
        );
    }
}

/// Reconciles while the NetworkPolicy cannot be created, and returns the number of pods.
fn pods_without_policy(world: &mut World) -> usize {
    for _ in 0..10 {
        world.objects.policies.clear();
        world.step();
    }
    world.objects.pods.len()
}

#[test]
fn a_database_does_not_start_without_its_network_policy() {
    let new = World::new(Shape::Quorum, json!({"members": 3}));
    let mut adopting = World::ready(Shape::Quorum, json!({"members": 3}));
    adopting.recreate(json!({"members": 3}));
    for mut world in [new, adopting] {
        assert_eq!(pods_without_policy(&mut world), 0);
        world.settle();
        assert_eq!(world.objects.pods.len(), 3);
    }
}

#[test]
fn lost_pods_are_replaced_without_the_network_policy() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.objects.pods.clear();
    assert_eq!(pods_without_policy(&mut world), 3);
}
