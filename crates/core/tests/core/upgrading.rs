//! Upgrades to another release line: validation, approvals and rollback.

use backlot_api::DatabaseClass;
use backlot_core::model::snapshot::UsableImage;
use backlot_core::records::backup_settings;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use crate::world::{Fault, Shape, World, from};

/// Publishes `version` with the given upgrade rules and selects it in the spec.
fn request_version(world: &mut World, version: &str, upgrade: &Value) {
    let mut image: UsableImage = world.image.clone();
    (image.class_version, image.pinned) = (
        version.into(),
        format!("registry.example/acme@sha256:{version}"),
    );
    image.manifest.version = version.into();
    image.manifest.upgrade = from(upgrade.clone());
    image.verbs.insert(Verb::UpgradeStep);
    world.publish(image);
    world.edit(json!({"version": version}));
}

fn upgrade(world: &mut World, point: &str) {
    let ranges = json!([{"from": "1.2", "pointOfNoReturn": point, "why": "files are converted"}]);
    request_version(
        world,
        "1.3.0",
        &json!({"ranges": ranges, "forbids": ["membership"], "order": ["front", "data"]}),
    );
}

fn revert(world: &mut World, shape: Shape) {
    world.publish(shape.image());
    world.edit(json!({"version": "1"}));
}

fn on_new(world: &World) -> usize {
    let pods = world.objects.pods.iter();
    pods.filter(|pod| json!(pod)["metadata"]["labels"]["app.kubernetes.io/version"] == "1.3.0")
        .count()
}

fn steps(world: &World) -> usize {
    world
        .delivered
        .iter()
        .filter(|it| it.contains("upgrade-step"))
        .count()
}

fn ready() -> World {
    World::ready(Shape::Quorum, json!({"members": 3}))
}

#[test]
fn the_running_image_blocks_an_upgrade_before_a_member_stops() {
    for members in [1, 3] {
        let mut image = Shape::Quorum.image();
        image.verbs.insert(Verb::CanUpgrade);
        let mut world = World::of(image, json!({"members": members}));
        world.settle();
        world.engine.upgrade_check = from(json!({"blockers": ["a collation"]}));
        upgrade(&mut world, "none");
        world.settle();
        assert!(world.condition("Degraded").ends_with("1.3.0: a collation"));
        assert_eq!(world.stopped.len(), 0);
        // A crash does not make the data compatible.
        for _ in 0..5 {
            world.agents.get_mut("orders-0").unwrap().phase = EnginePhase::Crashed;
            world.pass(Fault::default());
        }
        assert_eq!((world.stopped.len(), on_new(&world)), (0, 0));
        world.agents.get_mut("orders-0").unwrap().phase = EnginePhase::Running;
        world.engine.upgrade_check.blockers.clear();
        world.settle();
        assert_eq!(on_new(&world), members);
    }
}

#[test]
fn members_whose_pods_are_rejected_during_an_upgrade_return_after_the_advised_revert() {
    let class = |name: &str| json!({"placement": {"priorityClassName": name}});
    for (lost, steps_between_edits) in [(2, 0), (2, 3), (3, 0), (3, 3)] {
        let mut image = Shape::Quorum.image();
        image.verbs.insert(Verb::CanUpgrade);
        let mut world = World::of(image.clone(), json!({"members": 3}));
        world.edit(class("old"));
        world.settle();
        world.engine.upgrade_check = from(json!({"blockers": ["a collation"]}));
        world.deleted_priority_classes.insert("old".to_owned());
        (0..lost).for_each(|it| world.remove_pod(&format!("orders-{it}")));
        upgrade(&mut world, "none");
        (0..steps_between_edits).for_each(|_| drop(world.step()));
        world.edit(class("new"));
        (0..10).for_each(|_| drop(world.step()));
        let degraded = world.condition("Degraded");
        let case = format!("{lost} {steps_between_edits}: {degraded}");
        assert_eq!(on_new(&world), 0, "{case}");
        assert!(degraded.contains("spec.version back"), "{case}");
        world.publish(image);
        world.edit(json!({"version": "1"}));
        world.settle();
        assert!(world.condition("Ready").starts_with("True"), "{case}");
    }
}

#[test]
fn a_check_that_times_out_does_not_keep_a_crashed_member_on_its_version() {
    let mut image = Shape::Quorum.image();
    image.verbs.insert(Verb::CanUpgrade);
    let mut world = World::of(image, json!({"members": 1}));
    world.settle();
    world.engine.upgrade_check = from(json!({"blockers": ["timeout"]}));
    upgrade(&mut world, "none");
    world.settle();
    assert_eq!(on_new(&world), 0);
    world.agents.get_mut("orders-0").unwrap().phase = EnginePhase::Crashed;
    world.pass(Fault::default());
    world.settle();
    assert_eq!(on_new(&world), 1);
}

#[test]
fn upgrade_without_a_point_of_no_return_needs_no_approval_and_can_roll_back() {
    let mut world = World::ready(Shape::Parts, Shape::Parts.spec(2));
    upgrade(&mut world, "none");
    assert_eq!(world.settle().activities, []);
    let order = ["front-0", "0", "1", "keeper-0", "keeper-1", "keeper-2"];
    assert_eq!(world.stopped, order.map(|it| format!("orders-{it}")));
    revert(&mut world, Shape::Parts);
    assert_eq!(world.settle().activities, []);
    assert_eq!(on_new(&world), 0);
}

#[test]
fn a_point_of_no_return_waits_for_its_own_approval_and_for_a_fresh_backup() {
    let mut world = ready();
    world.edit(json!({"changes": {"backupMaxAge": "1h"}}));
    upgrade(&mut world, "firstMember");
    world.approve("of another plan");
    world.remove_pod("orders-1");
    world.settle();
    let reported = world.condition("Ready");
    assert!(
        reported.starts_with("False WaitingForApproval")
            && reported.contains("files are converted"),
        "{reported}"
    );
    assert!(world.is_up("orders-1"), "repair must not wait for approval");
    world.approve_pending();
    let backup = |world: &mut World| {
        world.database.status.as_mut().unwrap().backup =
            Some(from(json!({"lastBackupTime": world.snapshot().now})));
    };
    backup(&mut world);
    world.wait(61);
    world.settle();
    assert!(
        world
            .condition("Ready")
            .starts_with("False WaitingForBackup")
    );
    assert_eq!(on_new(&world), 0);
    backup(&mut world);
    assert_eq!(world.settle().activities, []);
    assert_eq!(on_new(&world), 3);
}

#[test]
fn rollback_is_possible_exactly_until_the_point_of_no_return() {
    for (point, open_with) in [("firstMember", 0), ("lastMember", 2)] {
        for up in 0..=3 {
            let mut world = ready();
            upgrade(&mut world, point);
            world.step();
            world.approve_pending();
            // The new pod of the next member is unschedulable.
            world.unschedulable.extend(
                ["orders-1", "orders-2", "orders-0"]
                    .get(up)
                    .map(|it| (*it).to_owned()),
            );
            world.settle();
            assert_eq!(
                on_new(&world),
                3.min(up + 1),
                "it stops at the first bad member"
            );
            revert(&mut world, Shape::Quorum);
            world.unschedulable.clear();
            assert_eq!(world.refusals().is_empty(), up <= open_with, "{point} {up}");
            world.settle();
            assert_eq!(on_new(&world), if up <= open_with { 0 } else { 3 });
        }
    }
}

#[test]
fn final_step_runs_once_after_approval_despite_operator_crashes() {
    for acts in 1..4 {
        let mut world = ready();
        upgrade(&mut world, "upgradeStep");
        world.settle_with_crashes(acts);
        assert_eq!((on_new(&world), steps(&world)), (3, 0));
        assert!(world.condition("Ready").starts_with("True"));
        let mut back = world.clone();
        revert(&mut back, Shape::Quorum);
        assert_eq!(back.settle().activities, []);
        assert_eq!((on_new(&back), steps(&back)), (0, 0));

        world.approve_pending();
        world.until("the step is asked for", |world| steps(world) == 1);
        let mut back = world.clone();
        revert(&mut back, Shape::Quorum);
        assert!(back.refusals()[0].contains("passed its point of no return"));
        world.settle_with_crashes(acts);
        assert_eq!((world.settle().activities, steps(&world)), (vec![], 1));
    }
}

#[test]
fn upgrade_survives_status_loss() {
    let mut world = ready();
    upgrade(&mut world, "upgradeStep");
    world.settle();
    world.database.status = None;
    world.settle();
    assert!(
        world
            .condition("Progressing")
            .starts_with("False WaitingForApproval")
    );
}

#[test]
fn neither_stopping_nor_adoption_bypasses_the_approval() {
    let mut world = ready();
    world.edit(json!({"stopped": true}));
    upgrade(&mut world, "firstMember");
    world.settle();
    world.edit(json!({"stopped": false}));
    world.settle();
    assert_eq!(on_new(&world), 0);
    world.recreate(json!({"members": 3, "version": "1.3.0"}));
    assert!(world.refusals()[0].contains("adopted with the version that wrote them"));
}

#[test]
fn forbidden_changes_are_rejected_before_and_during_an_upgrade() {
    for is_in_progress in [false, true] {
        let mut world = ready();
        upgrade(&mut world, "upgradeStep");
        if is_in_progress {
            world.until("one is new", |world| on_new(world) == 1);
        }
        world.edit(json!({"members": 5}));
        world.settle();
        assert!(
            world
                .condition("Ready")
                .starts_with("False BlockedByUpgrade")
        );
        assert_eq!(
            (world.members().len(), on_new(&world)),
            (3, if is_in_progress { 3 } else { 0 })
        );
    }
}

fn class(versions: &Value) -> backlot_api::Shared<DatabaseClass> {
    let inspected =
        |it: &Value| json!({"version": it["version"], "image": "", "engineVersion": it["version"]});
    let inspected: Vec<_> = versions.as_array().unwrap().iter().map(inspected).collect();
    from(json!({"metadata": {}, "spec": {"versions": versions}, "status": {"versions": inspected}}))
}

#[test]
fn a_skipped_version_is_refused_with_the_steps_between() {
    let mut world = ready();
    let versions =
        ["1", "1.3.0", "1.3.4", "1.10.1", "2.0.0"].map(|it| json!({"version": it, "image": ""}));
    world.class = Some(class(&json!(versions)));
    request_version(
        &mut world,
        "2.0.0",
        &json!({"ranges": [{"from": "1.10", "pointOfNoReturn": "none"}]}),
    );
    assert_eq!(
        world.refusals(),
        [
            "UpgradeUnsupported: spec.version: 1.2.3 → 2.0.0 refused: the new version supports upgrades from 1.10 only, so upgrade to 1.3.4, then 1.10.1 \
          first. Set spec.version back to 1"
        ]
    );
}

#[test]
fn outdated_database_reports_the_upgrade_command() {
    let mut world = ready();
    let version = |name: &str, mark: &str| json!({"version": name, "image": "", mark: true});
    for (versions, default, reported) in [
        (json!([version("1", "-")]), None, "True UpToDate"),
        (
            json!([version("1", "-"), version("2", "-")]),
            Some("1"),
            "True UpToDate",
        ),
        (
            json!([
                version("1", "-"),
                version("2", "-"),
                version("3", "deprecated")
            ]),
            None,
            r#"False NewerVersion: the DatabaseClass has a newer default version. To upgrade, run: kubectl patch db orders -n default --type merge -p '{"spec":{"version":"2"}}'"#,
        ),
        (
            json!([version("1", "deprecated"), version("2", "-")]),
            None,
            "False Deprecated",
        ),
        (
            json!([version("0", "-")]),
            None,
            "False VersionNotFound: the DatabaseClass no longer lists version 1.",
        ),
    ] {
        let mut class = class(&versions);
        class.spec.default_version = default.map(str::to_owned);
        world.class = Some(class);
        world.step();
        assert!(
            world.condition("UpToDate").starts_with(reported),
            "{}",
            world.condition("UpToDate")
        );
    }
}

#[test]
fn suggested_upgrade_skips_no_release_line() {
    let mut world = ready();
    let versions = ["1", "1.3.0", "1.3.4", "2.0.0"].map(|it| json!({"version": it, "image": ""}));
    world.class = Some(class(&json!(versions)));
    world.step();
    assert!(world.condition("UpToDate").contains(r#""1.3.4""#));
}

#[test]
fn point_of_no_return_is_recorded_while_paused() {
    let mut world = ready();
    upgrade(&mut world, "firstMember");
    world.step();
    world.approve_pending();
    world.until("one has its new pod", |world| on_new(world) == 1);
    world.edit(json!({"paused": true}));
    world.settle();
    world.edit(json!({"paused": false, "stopped": true}));
    world.settle();
    revert(&mut world, Shape::Quorum);
    assert!(world.refusals()[0].contains("passed its point of no return"));
}

#[test]
fn an_approval_counts_once() {
    let mut world = ready();
    upgrade(&mut world, "lastMember");
    world.step();
    world.approve_pending();
    world.until("one has its new pod", |world| on_new(world) == 1);
    revert(&mut world, Shape::Quorum);
    world.settle();
    world.edit(json!({"version": null}));
    world.settle();
    upgrade(&mut world, "lastMember");
    world.settle();
    assert_eq!(on_new(&world), 0);
}

#[test]
fn rollback_that_awaits_approval_halts_the_upgrade() {
    let mut world = ready();
    world.edit(json!({"changes": {"approval": "Manual"}}));
    upgrade(&mut world, "lastMember");
    world.step();
    world.approve_pending();
    world.until("one has its new pod", |world| on_new(world) == 1);
    revert(&mut world, Shape::Quorum);
    world.settle();
    assert_eq!(on_new(&world), 1);
    world.approve_pending();
    world.settle();
    assert_eq!(on_new(&world), 0);
}

#[test]
fn an_approved_plan_that_waits_for_a_backup_applies_its_backup_settings() {
    let mut world = ready();
    world.edit(json!({"changes": {"approval": "Manual", "backupMaxAge": "1h"}}));
    upgrade(&mut world, "firstMember");
    world.edit(json!({"backup": {"storeName": "vault", "logArchive": true}}));
    world.settle();
    assert_eq!(backup_settings::effective(&world.database), None);
    world.approve_pending();
    world.settle();
    assert!(backup_settings::effective(&world.database).is_some());
    let status = world.database.status.as_ref().unwrap();
    assert!(status.last_approved_plan.is_some());
    assert!(world.condition("Ready").contains("WaitingForApproval"));

    world.database.status.as_mut().unwrap().backup =
        Some(from(json!({"lastBackupTime": world.snapshot().now})));
    world.approve_pending();
    world.settle();
    assert_eq!(on_new(&world), 3);
}

#[test]
fn backup_that_is_too_old_when_the_window_opens_does_not_count() {
    let mut world = ready();
    let window = json!({"schedule": "0 2 * * *", "duration": "1h"});
    world.edit(json!({"changes": {"backupMaxAge": "1h", "maintenanceWindow": window}}));
    world.database.status.as_mut().unwrap().backup =
        Some(from(json!({"lastBackupTime": world.snapshot().now})));
    upgrade(&mut world, "firstMember");
    world.step();
    world.approve_pending();
    world.settle();
    world.wait(120);
    world.settle();
    assert!(
        world
            .condition("Progressing")
            .starts_with("False WaitingForBackup")
    );
    world.agents.get_mut("orders-1").unwrap().phase = EnginePhase::Crashed;
    world.settle();
    assert_eq!(on_new(&world), 0);
}

#[test]
fn no_healthy_member_is_rebuilt_while_the_upgrade_forbids_it() {
    let mut world = ready();
    upgrade(&mut world, "upgradeStep");
    world.settle();
    let mut rebuild = world.new_operation(json!({"rebuild": {"member": "orders-1"}}));
    assert!(
        world
            .run_to_completion(&mut rebuild)
            .contains("until its upgrade has completed")
    );
}
