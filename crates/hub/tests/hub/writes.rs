//! Tests of rollouts and usage meters with a fault injected at every write.

use std::sync::Arc;

use backlot_api::{Database, DatabaseImage, DatabaseRollout, labels};
use backlot_hub::settings::Settings;
use backlot_hub::{meters, rollouts};
use backlot_testkit::fault::{Fault, When};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::world::{World, from, operate, sleep_seconds};

fn roll_out(world: &World, change: &Value) {
    let spec = json!({"selector": {"className": "fake"}, "change": change, "soak": "0s"});
    world
        .server
        .create::<DatabaseRollout>(&from(json!({"metadata": {"name": "it"}, "spec": spec})))
        .unwrap();
    rollouts::start(&world.hub);
}

/// Simulates the operator for about a minute, and restarts the hub if it crashes. Returns the
/// DatabaseRollout's summary.
async fn run(world: &mut World) -> String {
    for _ in 0..8 {
        sleep_seconds(8).await;
        operate(&world.server);
        if world.connection.crashed() {
            *world = World::on(&world.server, Settings::default()).await;
            rollouts::start(&world.hub);
        }
    }
    world
        .server
        .get::<DatabaseRollout>("", "it")
        .unwrap()
        .status
        .unwrap()
        .summary
}

fn generations(world: &World) -> Vec<i64> {
    world
        .server
        .list::<Database>("")
        .iter()
        .filter_map(|it| it.metadata.generation)
        .collect()
}

#[test]
fn whichever_write_fails_each_spec_is_edited_once_each_way() {
    for fault in [Fault::StopAfter, Fault::LoseReply, Fault::Conflict] {
        let mut fault_triggered = (1..).map(|write| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .start_paused(true)
                .build();
            runtime.unwrap().block_on(roll_out_and_back(write, fault))
        });
        assert!(fault_triggered.position(|it| !it) >= Some(9));
    }
}

async fn roll_out_and_back(write: u64, fault: Fault) -> bool {
    let mut world = World::new().await;
    let first = world.connection.clone();
    first.inject(When::Write(write), fault);
    roll_out(&world, &json!({"config": {"greeting": "hi"}}));
    assert_eq!(
        run(&mut world).await,
        "RolledOut: 2 done, 0 unchanged, 0 skipped among the selected Databases",
        "{write} {fault:?}"
    );
    assert_eq!(
        (generations(&world), world.orders().spec.config.len()),
        (vec![2, 2], 1)
    );
    world
        .server
        .edit("", "it", |it: &mut DatabaseRollout| it.spec.rollback = true)
        .unwrap();
    assert_eq!(
        run(&mut world).await,
        "RolledBack: 2 done, 0 unchanged, 0 skipped among the selected Databases",
        "{write} {fault:?}"
    );
    assert_eq!(
        (generations(&world), world.orders().spec.config.len()),
        (vec![3, 3], 0)
    );
    first.recorded().iter().any(|it| it.fault.is_some())
}

#[tokio::test(start_paused = true)]
async fn hub_that_cannot_record_its_status_updates_no_database() {
    let world = World::new().await;
    world.connection.inject(
        When::Matching {
            method: None,
            path: "/status".into(),
            times: u64::MAX,
        },
        Fault::Unavailable,
    );
    roll_out(&world, &json!({"config": {"greeting": "hi"}}));
    sleep_seconds(60).await;
    assert!(!world.connection.writes().is_empty());
    assert_eq!(generations(&world), [1, 1]);
}

/// Edits the stored DatabaseImage, as a compromised site can.
fn forge_image(world: &World, edit: impl FnOnce(&mut Value)) {
    let mut image = json!(world.server.list::<DatabaseImage>("")[0]);
    edit(&mut image["spec"]["manifest"]);
    world.server.insert_unchecked::<DatabaseImage>(image);
}

#[tokio::test(start_paused = true)]
async fn a_manifest_that_exceeds_the_limits_of_the_standard_is_not_planned() {
    let mut world = World::new().await;
    forge_image(&world, |manifest| {
        let count = 4_000_000_001_u32;
        manifest["components"][0]["members"] = json!({"min": 1, "default": count, "max": count});
        manifest["components"][0]["ids"] = json!({"min": 1, "max": count});
    });
    roll_out(&world, &json!({"config": {"greeting": "hi"}}));
    let summary = run(&mut world).await;
    assert!(summary.contains("the manifest of image"), "{summary}");
    assert_eq!(generations(&world), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_setting_with_a_long_name_is_rolled_out_and_back() {
    let (mut world, key) = (World::new().await, "long".repeat(25));
    forge_image(&world, |manifest| {
        manifest["config"][&key] = manifest["config"]["greeting"].clone();
    });
    roll_out(&world, &json!({"config": {key: "hi"}}));
    let summary = run(&mut world).await;
    assert!(summary.starts_with("RolledOut: 2 done"), "{summary}");
    let roll_back = |it: &mut DatabaseRollout| it.spec.rollback = true;
    world.server.edit("", "it", roll_back).unwrap();
    run(&mut world).await;
    assert_eq!(world.orders().spec.config.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_database_that_is_labeled_as_a_temporary_copy_is_reported_as_unchanged() {
    let mut world = World::new().await;
    let label = |it: &mut Database| {
        it.labels_mut().insert(labels::VERIFIES.into(), "x".into());
    };
    world.server.edit("shop", "orders", label).unwrap();
    sleep_seconds(5).await;
    roll_out(&world, &json!({"config": {"greeting": "hi"}}));
    let summary = run(&mut world).await;
    assert!(summary.contains("1 done, 1 unchanged"), "{summary}");
}

#[tokio::test(start_paused = true)]
async fn refused_change_is_neither_written_nor_retried() {
    for (change, fragment) in [
        (
            json!({"config": {"greting": "hi"}}),
            "Did you mean greeting?",
        ),
        (json!({"version": "7"}), "spec.version"),
        (json!({"image": "sha256:ff"}), "no version with this image"),
    ] {
        let mut world = World::new().await;
        roll_out(&world, &change);
        let summary = run(&mut world).await;
        assert!(
            summary.starts_with("Refused: 2 databases are left") && summary.contains(fragment),
            "{summary}"
        );
        world.connection.clear_record();
        sleep_seconds(60).await;
        assert!(
            world
                .connection
                .recorded()
                .iter()
                .all(|it| it.method == "GET")
        );
        assert_eq!(generations(&world), [1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn meters_are_written_only_when_a_footprint_changes() {
    for fault in [Fault::LoseReply, Fault::Unavailable] {
        let world = World::new().await;
        let stored = || {
            world
                .server
                .get::<ConfigMap>("default", "usage-east")
                .unwrap()
                .data
                .unwrap()
        };
        world.connection.inject(When::Write(1), fault);
        tokio::spawn(meters::run(Arc::clone(&world.hub)));
        sleep_seconds(70).await;
        assert_eq!(world.hub.view.usages.all().len(), 2);
        world.connection.clear_record();
        sleep_seconds(120).await;
        world.cut_off().await;
        world
            .server
            .delete::<Database>("shop", "orders", None)
            .unwrap();
        sleep_seconds(120).await;
        assert!(world.connection.writes().is_empty());
        world.connection.heal();
        sleep_seconds(120).await;
        assert!(
            stored()["shop"].contains(r#""members":0"#)
                && stored()["billing"].contains(r#""members":3"#)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_dry_runs_block_no_other_database_and_list_no_namespace() {
    let mut world = World::new().await;
    for (namespace, name) in [("shop", "a"), ("shop", "b"), ("billing", "last")] {
        let metadata = json!({"namespace": namespace, "name": name});
        world
            .server
            .create::<Database>(&from(
                json!({"metadata": metadata, "spec": {"className": "fake"}}),
            ))
            .unwrap();
    }
    world.limit("billing", 6);
    world
        .server
        .delete::<Database>("billing", "ledger", None)
        .unwrap();
    operate(&world.server);
    sleep_seconds(1).await;
    world.connection.inject(
        When::Matching {
            method: None,
            path: "/shop/".into(),
            times: u64::MAX,
        },
        Fault::Hang,
    );
    roll_out(&world, &json!({"config": {"greeting": "hi"}}));
    run(&mut world).await;
    assert_eq!(generations(&world), [2, 1, 1, 1]);
    assert!(
        world
            .connection
            .recorded()
            .iter()
            .all(|it| !it.path.ends_with("/billing/databases"))
    );
}
