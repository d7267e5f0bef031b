//! Plan previews match what is executed, and changes respect approvals and maintenance windows.

use std::collections::BTreeSet;

use backlot_core::lifecycle::preview::Action;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::Observed;
use backlot_standard::changes::Resource;
use backlot_standard::verb::Verb;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::world::{Shape, World, from};

fn edit() -> impl Strategy<Value = Value> {
    prop_oneof![
        prop_oneof![Just(1), Just(3), Just(3)].prop_map(|members| json!({"members": members})),
        (1..4u8).prop_map(|gib| json!({"resources": {"limits": {"memory": format!("{gib}Gi")}}})),
        (1..4u8).prop_map(|cpu| json!({"resources": {"limits": {"cpu": cpu}}})),
        (1..4u8).prop_map(|gib| json!({"storage": {"size": format!("{gib}Gi")}})),
        (0..2u8)
            .prop_map(|class| json!({"storage": {"storageClassName": format!("class-{class}")}})),
        (1..100u8).prop_map(|limit| json!({"config": {"live-limit": limit}})),
        (10..13u8).prop_map(|limit| json!({"config": {"max-connections": limit}})),
        (7..10u8).prop_map(|limit| json!({"config": {"max-workers": limit}})),
        (0..2u8)
            .prop_map(|pool| json!({"placement": {"nodeSelector": {"pool": pool.to_string()}}})),
        Just(json!({"version": "2"})),
        (0..2u8).prop_map(|team| json!({"podMetadata": {"labels": {"team": team.to_string()}}})),
    ]
}

fn world(shape: Shape, members: u32) -> World {
    let mut image = shape.image();
    image.manifest.resize = vec![Resource::Cpu];
    image.verbs.insert(Verb::Reconfigure);
    let mut world = World::of(image, shape.spec(members));
    world.edit(json!({"resources": {"limits": {"cpu": 2, "memory": "2Gi"}}, "storage": {"size": "2Gi", "storageClassName": "class-0"}}));
    world.settle();
    world
}

proptest! {
    #![proptest_config(crate::invariants::config())]

    #[test]
    fn preview_matches_the_executed_changes(
        shape in prop::sample::select(vec![Shape::Quorum, Shape::Elected, Shape::Leaderless, Shape::Parts]),
        members in prop_oneof![Just(1), Just(3)],
        is_manual in any::<bool>(),
        edits in proptest::collection::vec(edit(), 1..5),
    ) {
        let mut world = world(shape, members);
        let before: BTreeSet<_> = world.names().into_iter().collect();
        world.edit(json!({"changes": {"approval": is_manual.then_some("Manual")}}));
        for edit in edits {
            if edit["version"] == "2" {
                let mut image = world.image.clone();
                (image.class_version, image.pinned, image.manifest.version) = ("2".into(), "acme@sha256:2".into(), "2.0.0".into());
                image.manifest.upgrade = from(json!({"ranges": [{"from": "1.2", "pointOfNoReturn": "lastMember"}], "order": ["data"]}));
                world.publish(image);
            }
            world.edit(edit);
        }
        let mut snapshot = world.snapshot();
        // The CLI cannot check volume reachability, so it would show "move or restart".
        snapshot.answers.reaches = snapshot.objects.volumes.keys().map(|it| (it.clone(), Observed::Known(()))).collect();
        let Ok(preview) = validate::preview(&snapshot) else {
            let acts = (world.written.len(), world.delivered.len());
            world.settle();
            prop_assert_eq!((world.written.len(), world.delivered.len()), acts, "it was not refused");
            return Ok(());
        };
        if let Some(hash) = &preview.approval {
            let acts = (world.written.len(), world.delivered.len());
            world.settle();
            prop_assert_eq!((world.written.len(), world.delivered.len()), acts, "it did not wait");
            world.approve(hash);
        }
        let written = world.written.len();
        world.settle();
        prop_assert!(world.condition("Ready").starts_with("True"), "{}", world.condition("Ready"));
        let planned = |actions: &[Action]| -> Vec<String> {
            let steps = preview.steps.iter().filter(|step| actions.contains(&step.action));
            steps.map(|step| step.member.clone()).collect()
        };
        let set = |names: Vec<String>| names.into_iter().collect::<BTreeSet<_>>();
        let after = set(world.names());
        prop_assert_eq!(&before - &after, set(planned(&[Action::Remove, Action::Move])));
        let left = world.written[written..].iter().filter_map(|it| it.strip_prefix("delete Pod ")?.strip_suffix(": the member left the database cluster"));
        let moved: Vec<_> = left.filter(|it| planned(&[Action::Move]).iter().any(|name| name == it)).collect();
        prop_assert_eq!(moved, planned(&[Action::Move]));
        prop_assert_eq!((&after - &before).len(), planned(&[Action::Add, Action::Move]).len());
        prop_assert!(set(planned(&[Action::Add])).is_subset(&after));
        prop_assert_eq!(&world.stopped, &planned(&[Action::Restart]));
        let resized = world.written[written..].iter().filter_map(|it| it.strip_prefix("patch Pod "));
        prop_assert_eq!(set(resized.map(str::to_owned).collect()), set(planned(&[Action::Resize])));
        prop_assert_eq!(world.preview().steps, []);
    }
}

#[test]
fn an_approval_is_for_one_plan_and_a_stop_needs_none() {
    let mut world = world(Shape::Quorum, 3);
    world.edit(json!({"changes": {"approval": "Manual"}, "members": 5}));
    world.approve(&world.preview().approval.unwrap());
    world.edit(json!({"members": 1}));
    world.settle();
    assert_eq!(world.members().len(), 3);
    world.edit(json!({"stopped": true}));
    world.settle();
    assert!(world.objects.pods.is_empty());
}

#[test]
fn a_new_image_of_the_class_waits_too_and_leaves_the_database_ready() {
    let mut world = world(Shape::Quorum, 3);
    world.edit(json!({"changes": {"approval": "Manual"}}));
    let mut newer = world.image.clone();
    newer.pinned.push('1');
    world.publish(newer);
    world.settle();
    assert!(world.condition("Ready").starts_with("True") && world.stopped.is_empty());
    world.approve_pending();
    world.settle();
    assert_eq!(world.stopped.len(), 3);
}

#[test]
fn maintenance_window_delays_updates_but_not_scale_up_repair_or_operations() {
    for edit in [
        json!({"resources": {"limits": {"memory": "3Gi"}}}),
        json!({"config": {"max-connections": 11}}),
        json!({"storage": {"storageClassName": "class-1"}}),
    ] {
        let mut world = world(Shape::Quorum, 3);
        world.edit(json!({"changes": {"maintenanceWindow": {"schedule": "0 2 * * *", "duration": "1h"}}, "members": 5}));
        world.edit(edit);
        assert_eq!(
            world.preview().window_opens.unwrap().to_string(),
            "2026-01-01T02:00:00Z"
        );
        world.settle();
        assert!(
            world
                .condition("Progressing")
                .contains("opens at 2026-01-01T02:00:00Z")
        );
        assert_eq!((world.members().len(), world.stopped.len()), (5, 0));
        world.remove_pod("orders-4");
        world.settle();
        assert!(world.is_up("orders-4"));
        let mut ordered = world.clone();
        let mut restart = ordered.new_operation(json!({"restart": {}}));
        assert!(
            ordered
                .run_to_completion(&mut restart)
                .starts_with("True Complete")
        );
        world.wait(120);
        assert_eq!(world.settle().activities, []);
    }
}

#[test]
fn privileged_pod_settings_are_rejected() {
    for (edit, is_good) in [
        (
            json!({"podMetadata": {"labels": {"team": "a", "app.kubernetes.io/part-of": "shop"}, "annotations": {"example.com/a": "b c"}}}),
            true,
        ),
        (
            json!({"placement": {"priorityClassName": "databases", "schedulerName": "storage", "spread": "Zones", "zoneLabel": "rack"}}),
            true,
        ),
        (
            json!({"podMetadata": {"labels": {"backlot.dev/revision": "1"}}}),
            false,
        ),
        (json!({"podMetadata": {"labels": {"team": "a b"}}}), false),
        (
            json!({"podMetadata": {"annotations": {"k8s.v1.cni.cncf.io/networks": "admin"}}}),
            false,
        ),
        (
            json!({"podMetadata": {"annotations": {"iam.amazonaws.com/role": "admin"}}}),
            false,
        ),
        (
            json!({"podMetadata": {"annotations": {"io.kubernetes.cri-o.Devices": "/dev/sda"}}}),
            false,
        ),
        (
            json!({"placement": {"priorityClassName": "system-node-critical"}}),
            false,
        ),
    ] {
        let mut world = World::new(Shape::Quorum, edit.clone());
        assert_eq!(world.refusals().is_empty(), is_good, "{edit}");
        world.settle();
        let pod = json!(world.objects.pods.first());
        if edit["placement"]["schedulerName"].is_string() {
            let (spec, spread) = (&pod["spec"], &pod["spec"]["topologySpreadConstraints"][0]);
            let seen = json!([
                spec["priorityClassName"],
                spec["schedulerName"],
                spread["topologyKey"],
                spread["whenUnsatisfiable"]
            ]);
            assert_eq!(
                seen,
                json!(["databases", "storage", "rack", "DoNotSchedule"])
            );
        }
    }
}

#[test]
fn removing_the_approval_policy_does_not_bypass_approval() {
    let mut world = world(Shape::Quorum, 3);
    world.edit(json!({"changes": {"approval": "Manual"}}));
    world.settle();
    world.edit(json!({"changes": null, "members": 1, "stopped": true}));
    assert_eq!(world.preview().stops, Some(true));
    world.edit(json!({"stopped": false}));
    world.settle();
    assert_eq!(world.members().len(), 3);
}

#[test]
fn setting_determines_restart_order_even_if_pods_are_replaced() {
    let mut world = world(Shape::Quorum, 3);
    world.edit(json!({"config": {"max-workers": 7}, "resources": {"limits": {"memory": "3Gi"}}}));
    world.settle();
    assert_eq!(world.stopped[0], "orders-0");
}

#[test]
fn a_closed_window_does_not_hide_that_a_later_edit_waits_for_an_approval() {
    let mut world = world(Shape::Quorum, 3);
    let window = json!({"schedule": "0 2 * * *", "duration": "1h"});
    world.edit(json!({"changes": {"maintenanceWindow": window}, "resources": {"limits": {"memory": "3Gi"}}}));
    world.settle();
    world.edit(
        json!({"changes": {"approval": "Manual"}, "resources": {"limits": {"memory": "4Gi"}}}),
    );
    world.settle();
    assert!(
        world
            .condition("Ready")
            .starts_with("False WaitingForApproval")
    );
    assert!(
        world
            .condition("Progressing")
            .starts_with("True WaitingForMaintenanceWindow")
    );
}
