//! Proxy components (ADR 65).

use backlot_core::lifecycle::validate;
use backlot_standard::manifest::DurabilityLevel;
use serde_json::json;

use crate::world::{Fault, Shape, World, from};

#[test]
fn proxies_share_neither_votes_nor_settings_with_the_data_members() {
    let mut image = Shape::Elected.image();
    image.manifest.components.push(from(json!({
        "name": "pooler", "stateless": true, "members": {"min": 0}, "proxy": {"bindingKeys": []},
    })));
    let setting = from(json!({"type": "integer", "apply": "live"}));
    image.manifest.config.insert("pooler.size".into(), setting);
    let spec = json!({
        "members": 3, "components": [{"name": "pooler", "members": 2}],
        "config": {"pooler.size": 1, "live-limit": 1},
    });
    let desired = validate::check(&World::of(image, spec).snapshot()).unwrap();
    assert_eq!(desired.durability, Some(DurabilityLevel::Quorum));
    let keys = [0, 1].map(|index| json!(desired.components[index].config));
    assert_eq!(
        keys,
        [json!({"live-limit": "1"}), json!({"pooler.size": "1"})]
    );
}

#[test]
fn the_binding_omits_a_proxy_that_has_no_service_of_its_own() {
    let mut image = Shape::Elected.image();
    image.manifest.components.push(from(json!({
        "name": "pooler", "stateless": true, "members": {"min": 0, "default": 0},
        "proxy": {"bindingKeys": ["host"]},
    })));
    let mut world = World::of(image, json!({"members": 3}));
    world.settle();
    world.edit(json!({"components": [{"name": "pooler", "members": 1}]}));
    (0..5).for_each(|_| drop(world.pass(Fault::default())));
    assert!(world.bound("pooler-host").is_some());
    (world.objects.services).retain(|it| it.metadata.name.as_deref() != Some("orders-pooler"));
    world.objects.binding = None;
    world.pass(Fault::default());
    assert!(world.bound("host").is_some());
    assert_eq!(world.bound("pooler-host"), None);
}

#[test]
fn the_size_limit_of_a_binding_covers_all_its_entries() {
    let mut image = Shape::Elected.image();
    let entries = (0..64).map(|index| (format!("key-{index}"), "{host}".repeat(100)));
    image.manifest.binding.extra = entries.collect();
    let mut world = World::of(image, json!({"members": 3}));
    world.settle_with_obstacles();
    assert!(world.objects.binding.is_none());
    let ready = world.condition("Ready");
    assert!(ready.starts_with("False BindingTooLarge"), "{ready}");
}
