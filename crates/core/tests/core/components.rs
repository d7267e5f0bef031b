//! Components that join another component's cluster: bootstrap, voting, and changing one group at a
//! time.

use serde_json::{Value, json};

use crate::world::{Shape, World};

fn with(keepers: u32, fronts: u32) -> Value {
    json!({"members": 3, "components": [{"name": "keeper", "members": keepers}, {"name": "front", "members": fronts}]})
}

#[test]
fn the_only_member_of_an_optional_component_is_replaced_as_advised() {
    let mut world = World::ready(Shape::Parts, with(3, 1));
    world.remove_pod("orders-front-0");
    world.remove_claim("orders-front-0");
    world.settle_with_obstacles();
    let degraded = world.condition("Degraded");
    let remedy = "set the members of front in spec.components to 0 and then back";
    assert!(degraded.contains(remedy), "{degraded}");
    for fronts in [0, 1] {
        world.edit(with(3, fronts));
        assert_eq!(world.settle().activities, []);
    }
    assert!(world.is_up("orders-front-0"));
}

fn names(world: &World) -> Vec<String> {
    world
        .members()
        .into_iter()
        .map(|member| member.name)
        .collect()
}

#[test]
fn restore_with_separate_voters_is_rejected() {
    let mut image = Shape::Parts.image();
    let backup = json!({"methods": [{"name": "all", "consistency": "exact"}]});
    image.manifest.backup = serde_json::from_value(backup).unwrap();
    let refusals = |keepers| {
        let mut spec = with(keepers, 0);
        spec["restoreFrom"] = json!({"storeName": "vault", "databaseName": "orders"});
        World::of(image.clone(), spec).refusals().concat()
    };
    assert!(refusals(3).contains("separate voters"));
    assert_eq!(refusals(0), "");
}

#[test]
fn joined_component_bootstraps_and_the_others_follow() {
    let world = World::ready(Shape::Parts, with(3, 2));
    assert_eq!(world.engine.bootstraps.len(), 1);
    assert_eq!(world.engine.bootstraps[0].0, "orders-keeper-0");
    let keepers = ["orders-keeper-0", "orders-keeper-1", "orders-keeper-2"];
    let others = [
        "orders-0",
        "orders-1",
        "orders-2",
        "orders-front-0",
        "orders-front-1",
    ];
    assert_eq!(names(&world), [&keepers[..], &others[..]].concat());
    let view = world.plan().view.unwrap();
    let voters = view
        .members
        .iter()
        .filter(|member| member.vote)
        .map(|member| member.id.as_str());
    assert_eq!(voters.collect::<Vec<_>>(), keepers);
    let mut numbers: Vec<_> = view
        .members
        .iter()
        .map(|member| member.numeric_id)
        .collect();
    assert_eq!(numbers, [101, 102, 103, 1, 2, 3, 201, 202]);
    numbers.dedup();
    assert_eq!(numbers.len(), 8);
}

#[test]
fn next_component_bootstraps_if_the_joined_component_is_empty() {
    let world = World::ready(Shape::Parts, json!({"members": 3}));
    assert_eq!(world.engine.bootstraps[0].0, "orders-0");
    assert_eq!(names(&world), ["orders-0", "orders-1", "orders-2"]);
    assert!(
        world
            .plan()
            .view
            .unwrap()
            .members
            .iter()
            .all(|member| member.vote)
    );
}

#[test]
fn presence_of_the_joined_component_is_fixed_at_bootstrap() {
    for (had, wants, answer) in [(0, 3, "Use 0"), (3, 0, "Use at least 1")] {
        let mut world = World::ready(Shape::Parts, with(had, 0));
        world.edit(with(wants, 0));
        let refusals = world.refusals();
        let start = format!("InvalidMemberCount: spec.components[keeper].members: {wants} refused");
        assert!(
            refusals[0].starts_with(&start) && refusals[0].ends_with(answer),
            "{refusals:?}"
        );
        world.edit(with(had, 0));
        assert_eq!(world.refusals(), [""; 0]);
    }
}

#[test]
fn joined_component_cannot_scale_to_zero_before_bootstrap() {
    let mut world = World::new(Shape::Parts, with(3, 0));
    world.unschedulable = ["orders-keeper-0", "orders-keeper-1", "orders-keeper-2"]
        .map(str::to_owned)
        .into();
    world.settle_with_obstacles();
    world.edit(with(0, 0));
    assert!(
        world.refusals()[0].ends_with("Use at least 1"),
        "{:?}",
        world.refusals()
    );
    world.settle_with_obstacles();
    assert_eq!(world.engine.bootstraps.len(), 0);
    world.edit(with(1, 0));
    world.unschedulable.clear();
    world.settle();
    assert_eq!(world.engine.bootstraps[0].0, "orders-keeper-0");
}

#[test]
fn a_lost_member_is_replaced_although_another_component_waits_for_a_restart() {
    let mut world = World::ready(Shape::Parts, with(3, 0));
    world.remove_pod("orders-2");
    world.remove_claim("orders-2");
    world.settle_with_obstacles();
    world.edit(json!({"config": {"max-connections": 50}}));
    world.settle_with_obstacles();
    world.edit(json!({"members": 2}));
    let plan = world.settle();
    assert_eq!(plan.activities, []);
    assert_eq!(world.engine.members.len(), 5);
}

#[test]
fn no_bootstrap_while_a_joining_component_has_data() {
    let mut world = World::ready(Shape::Parts, with(3, 0));
    world.delete_database();
    for keeper in ["orders-keeper-0", "orders-keeper-1", "orders-keeper-2"] {
        world.remove_claim(keeper);
    }
    let secret = world.objects.secret.as_mut().unwrap();
    secret.metadata.annotations = None;
    world.recreate(with(3, 0));
    world.settle_with_obstacles();
    assert_eq!(world.engine.bootstraps.len(), 1);
    assert!(
        world
            .condition("Degraded")
            .starts_with("True UnexpectedData"),
        "{}",
        world.condition("Degraded")
    );
}

#[test]
fn joining_component_is_adopted_without_its_volumes() {
    let mut world = World::ready(Shape::Parts, with(3, 1));
    world.delete_database();
    world.remove_claim("orders-front-0");
    world.recreate(with(3, 1));
    let plan = world.settle();
    assert_eq!(
        (plan.activities, world.engine.bootstraps.len()),
        (vec![], 1)
    );
}

#[test]
fn leaf_component_scales_to_and_from_zero() {
    let mut world = World::ready(Shape::Parts, with(3, 0));
    for fronts in [2, 0, 1] {
        world.edit(with(3, fronts));
        let plan = world.settle();
        assert_eq!(plan.activities, []);
        assert_eq!(world.engine.members.len(), 6 + fronts as usize);
        assert!(
            world.condition("Ready").starts_with("True Ready"),
            "{}",
            world.condition("Ready")
        );
    }
}

#[test]
fn member_uri_template_includes_credentials_for_each_member() {
    let mut image = Shape::Leaderless.image();
    let binding = json!({
        "type": "acme", "port": "client", "username": "app", "passwordSecret": "app",
        "uri": "{members}/x", "member": "acme://{username}:{password}@{host}:{port}",
    });
    image.manifest.binding = serde_json::from_value(binding).unwrap();
    let mut world = World::of(image, json!({"members": 2}));
    world.settle();
    let data = world.objects.binding.as_ref().unwrap().data.clone();
    let data = data.unwrap();
    let entry = |key: &str| String::from_utf8(data[key].0.clone()).unwrap();
    let (password, hosts) = (entry("password"), entry("hosts"));
    let members = hosts
        .split(',')
        .map(|host| format!("acme://app:{password}@{host}"));
    let members: Vec<_> = members.collect();
    assert_eq!(members.len(), 2);
    assert_eq!(entry("uri"), format!("{}/x", members.join(",")));
    assert!(!data.contains_key("members"));
}

#[test]
fn applications_get_the_members_of_the_bound_component() {
    let world = World::ready(Shape::Parts, with(3, 1));
    let binding = world
        .objects
        .binding
        .as_ref()
        .unwrap()
        .data
        .clone()
        .unwrap();
    let hosts = String::from_utf8(binding["hosts"].0.clone()).unwrap();
    let hosts: Vec<_> = hosts
        .split(',')
        .map(|host| host.split('.').next().unwrap())
        .collect();
    assert_eq!(hosts, ["orders-0", "orders-1", "orders-2"]);
    let service = world
        .objects
        .services
        .iter()
        .find(|service| service.metadata.name.as_deref() == Some("orders"));
    let selector = service.unwrap().spec.clone().unwrap().selector.unwrap();
    assert_eq!(selector["app.kubernetes.io/component"], "data");
}

#[test]
fn members_of_different_components_do_not_restart_concurrently() {
    // The simulation asserts that at most one member is disrupted at a time.
    let mut world = World::ready(Shape::Parts, with(3, 2));
    world.edit(json!({"config": {"max-connections": 50}}));
    let plan = world.settle();
    assert_eq!(plan.activities, []);
    let restarts = world
        .delivered
        .iter()
        .filter(|operation| operation.contains("restart/"))
        .count();
    assert_eq!(restarts, 8);
}

/// Three `keeper` members with `overrides`, and three `data` members in the pool `general`.
fn with_pools(overrides: Value) -> Value {
    let mut keeper = overrides;
    (keeper["name"], keeper["members"]) = (json!("keeper"), json!(3));
    json!({
        "members": 3,
        "storage": {"storageClassName": "large"},
        "placement": {
            "nodeSelector": {"pool": "general"},
            "tolerations": [{"key": "general", "operator": "Exists"}],
            "spread": "Zones",
        },
        "components": [keeper],
    })
}

#[test]
fn a_component_overrides_only_the_placement_fields_that_it_sets() {
    let placement = json!({"nodeSelector": {"disk": "fast"}, "tolerations": []});
    let overrides = json!({"storage": {"storageClassName": "fast"}, "placement": placement});
    let world = World::ready(Shape::Parts, with_pools(overrides));
    for (member, class, selector, tolerates) in [
        ("orders-keeper-0", "fast", json!({"disk": "fast"}), false),
        ("orders-0", "large", json!({"pool": "general"}), true),
    ] {
        let pod = &json!(world.objects.pod(member))["spec"];
        assert_eq!(pod["nodeSelector"], selector);
        assert_eq!(
            pod["tolerations"].to_string().contains("general"),
            tolerates
        );
        let spread = &pod["topologySpreadConstraints"][0];
        assert_eq!(spread["whenUnsatisfiable"], "DoNotSchedule");
        let claim = json!(world.objects.claim(member));
        assert_eq!(claim["spec"]["storageClassName"], class);
    }
}

#[test]
fn a_component_has_its_own_spread_priority_and_scheduler() {
    let mut world = World::ready(Shape::Parts, with_pools(json!({})));
    let placement = json!({"spread": "Nodes", "priorityClassName": "high", "schedulerName": "own"});
    world.edit(json!({"components": with_pools(json!({"placement": placement}))["components"]}));
    let changes = world.preview().changes;
    assert!(
        changes.concat().contains("changed spread of keeper"),
        "{changes:?}"
    );
    assert_eq!(world.settle().activities, []);
    let fields = |member| {
        let pod = &json!(world.objects.pod(member))["spec"];
        let zones = &pod["topologySpreadConstraints"][0]["whenUnsatisfiable"];
        let is_strict = zones == "DoNotSchedule";
        json!([pod["priorityClassName"], pod["schedulerName"], is_strict])
    };
    assert_eq!(fields("orders-keeper-0"), json!(["high", "own", false]));
    assert_eq!(fields("orders-0"), json!([null, null, true]));
}

#[test]
fn a_new_storage_class_moves_only_the_components_that_use_it() {
    let class = |name: &str| json!({"storage": {"storageClassName": name}});
    let mut world = World::ready(Shape::Parts, with_pools(class("large")));
    world.edit(class("fast"));
    assert_eq!(
        world.preview().changes,
        ["StorageClass of data large → fast"]
    );
    assert_eq!(world.settle().activities, []);
    let keepers = ["orders-keeper-0", "orders-keeper-1", "orders-keeper-2"];
    let data = ["orders-3", "orders-4", "orders-5"];
    assert_eq!(names(&world), [keepers, data].concat());
    assert_eq!(world.stopped, [""; 0]);

    world.edit(json!({"components": with_pools(class("fast"))["components"]}));
    let refusal = world.refusals().concat();
    let expected = "spec.components[keeper].storage: StorageClass fast refused";
    assert!(refusal.contains(expected), "{refusal}");
}

#[test]
fn an_overridden_field_of_the_spec_does_not_affect_the_component() {
    let overrides = json!({"placement": {"nodeSelector": {"pool": "voters"}}});
    let mut world = World::ready(Shape::Parts, with_pools(overrides));
    let before = names(&world);
    world
        .unreachable
        .extend(world.volume_name("orders-keeper-0"));
    world.edit(json!({"placement": {"nodeSelector": {"pool": "other"}}}));
    assert_eq!(world.settle().activities, []);
    assert_eq!(names(&world), before);
    world.stopped.sort();
    assert_eq!(world.stopped, ["orders-0", "orders-1", "orders-2"]);
}

#[test]
fn an_image_can_add_a_component_but_cannot_remove_one_that_has_members() {
    let with_tier = Shape::Parts.image();
    let mut without_tier = Shape::Parts.image();
    without_tier.manifest.components.pop();
    without_tier.pinned = "registry.example/acme@sha256:01".into();
    let mut world = World::of(without_tier.clone(), json!({"members": 3}));
    world.settle();
    world.publish(with_tier);
    assert_eq!(world.refusals(), [""; 0]);
    world.settle();
    world.edit(json!({"components": [{"name": "front", "members": 1}]}));
    assert_eq!(world.settle().activities, []);
    world.publish(without_tier);
    let activities = format!("{:?}", world.settle().activities);
    assert!(activities.contains("different volumes"), "{activities}");
}

fn with_senders(members: u32, senders: u32) -> Value {
    json!({"members": members, "config": {"senders": senders}})
}

/// Returns a new Database whose setting `senders`, 5 by default, must exceed its member count by 2.
fn limited_by_senders(spec: Value) -> World {
    let mut image = Shape::Agent.image();
    let setting = json!({"type": "integer", "default": 5, "minimumAboveMembers": 2});
    let setting = serde_json::from_value(setting).unwrap();
    image.manifest.config.insert("senders".to_owned(), setting);
    World::of(image, spec)
}

#[test]
fn a_setting_limits_the_member_count() {
    let expected = "InvalidMemberCount: spec.members: 4 refused: senders must be at least 6. Raise \
                    it in spec.config, or use fewer members";
    assert_eq!(
        limited_by_senders(json!({"members": 4})).refusals(),
        [expected]
    );
    let mut world = limited_by_senders(with_senders(4, 6));
    world.settle();
    assert_eq!(names(&world).len(), 4);
    world.edit(with_senders(4, 5));
    assert_eq!(world.refusals(), [expected]);
}

#[test]
fn members_are_added_only_after_the_engines_use_the_raised_setting() {
    let mut world = limited_by_senders(json!({"members": 3}));
    world.settle();
    world.edit(with_senders(5, 7));
    assert!(world.refusals()[0].ends_with("add them after the rolling update"));
    world.edit(with_senders(3, 7));
    world.step();
    world.edit(with_senders(5, 7));
    assert!(world.refusals()[0].ends_with("add them after the rolling update"));
    world.settle();
    assert_eq!((world.refusals().len(), names(&world).len()), (0, 5));
}
