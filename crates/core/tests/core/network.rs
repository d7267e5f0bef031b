//! Network policies for members.

use backlot_core::lifecycle::validate;
use backlot_core::planning::build;
use backlot_standard::manifest::PortPurpose;
use serde_json::json;

use crate::world::{Shape, World};

#[test]
fn an_image_without_open_ports_opens_none() {
    let mut image = Shape::Quorum.image();
    for port in &mut image.manifest.ports {
        port.purpose = PortPurpose::Admin;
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
