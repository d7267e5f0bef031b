//! Rollout scenarios. Database 0 is the canary unless a test selects another.

use backlot_api::rollout::Phase;
use backlot_core::fleet::rollout::RolloutCommand;
use serde_json::json;

use crate::world::{World, at, conditions, merge};

#[track_caller]
fn assert_settles(world: &mut World, fragment: &str, changed: usize) {
    let summary = world.run(40);
    assert!(summary.contains(fragment), "{summary}");
    assert_eq!(world.changed(), changed);
    let status = world.status();
    world.run(2);
    assert_eq!(
        world.status(),
        status,
        "a waiting rollout must not change its status"
    );
}

#[test]
fn summary_reports_each_wave_and_soak() {
    let mut world = World::new(4, &json!({"maxConcurrent": {"perSite": 1}}));
    let mut summaries: Vec<_> = (0..12).map(|_| world.run(1)).collect();
    summaries.dedup();
    assert_eq!(
        summaries,
        [
            "Updating: updating Database east/team-0/db-0 in wave 1",
            "Soaking: updated databases must stay healthy until 2026-01-05T00:02:00Z",
            "Updating: updating Database east/team-2/db-2 and 1 more in wave 2",
            "Soaking: updated databases must stay healthy until 2026-01-05T00:03:30Z",
            "Updating: updating Database west/team-0/db-3 in wave 3",
            "Soaking: updated databases must stay healthy until 2026-01-05T00:05:00Z",
            "RolledOut: 4 done, 0 unchanged, 0 skipped among the selected Databases",
        ]
    );
}

#[test]
fn unhealthy_canary_halts_the_rollout_until_retried() {
    for steps in [1, 2] {
        let mut world = World::new(6, &json!({"timeout": "5m"}));
        world.run(steps);
        world.patch(&at(0), &conditions(&["Available", "Degraded"]));
        assert_settles(&mut world, "Halted: east/team-0/db-0", 1);
        world.patch(&at(0), &conditions(&["Available", "Ready"]));
        assert_settles(&mut world, "Halted", 1);
        world.order(&RolloutCommand::Retry);
        assert_settles(&mut world, "RolledOut: 6 done", 6);
        world.order(&RolloutCommand::Rollback);
        assert_settles(&mut world, "RolledBack: 6 done", 0);
    }
}

#[test]
fn flapping_canary_halts_the_rollout() {
    let mut world = World::new(3, &json!({}));
    for kinds in [["Available", "Ready"], ["Available", "Degraded"]]
        .iter()
        .cycle()
        .take(20)
    {
        world.patch(&at(0), &conditions(kinds));
        world.run(2);
    }
    assert_settles(&mut world, "repeatedly became unhealthy", 1);
}

#[test]
fn unreachable_site_blocks_others_only_if_it_has_the_canary() {
    for (site, changed) in [("east", 1), ("west", 3)] {
        let mut world = World::new(6, &json!({}));
        world.run(2);
        world.connect(site, false);
        assert_settles(&mut world, "the site is unreachable", changed);
        world.connect(site, true);
        assert_settles(&mut world, "RolledOut", 6);
    }
}

#[test]
fn site_that_never_connected_is_not_treated_as_empty() {
    let mut world = World::new(6, &json!({}));
    world.connect("west", false);
    assert_settles(&mut world, "site west is unreachable", 3);
    world.order(&RolloutCommand::Skip {
        place: "west".into(),
    });
    assert_settles(&mut world, "RolledOut", 3);
}

#[test]
fn ineligible_databases_do_not_block_others() {
    let mut world = World::new(6, &json!({}));
    world.patch(&at(0), &conditions(&["Available", "Degraded"]));
    world.patch(
        &at(1),
        &json!({"spec": {"changes": {"maintenanceWindow": {"schedule": "0 2 * * SUN", "duration": "1h"}}}}),
    );
    world.refusing.push(at(2));
    assert_settles(&mut world, "3 databases are left", 3);
    assert_eq!(
        [0, 1, 2].map(|it| world.phase(it)),
        [Phase::Pending, Phase::Pending, Phase::Refused]
    );
}

#[test]
fn pauses_and_maintenance_windows_block_updates() {
    let mut world = World::new(
        6,
        &json!({"paused": true, "maintenanceWindow": {"schedule": "0 2 * * *", "duration": "2h"},
        "canaries": {"count": 2, "labelSelector": {"matchLabels": {"tier": "test"}}, "pauseAfter": true}}),
    );
    assert_settles(&mut world, "Paused", 0);
    world.order(&RolloutCommand::Resume);
    assert_settles(
        &mut world,
        "the maintenance window opens at 2026-01-05T02:00:00Z",
        0,
    );
    world.run(160);
    assert_settles(&mut world, "spec.canaries.labelSelector", 0);
    world.patch(&at(5), &json!({"metadata": {"labels": {"tier": "test"}}}));
    assert_settles(&mut world, "CanariesDone", 1);
    assert_eq!(world.phase(5), Phase::Done);
    world.order(&RolloutCommand::Resume);
    assert_settles(&mut world, "CanariesDone", 1);
    world.order(&RolloutCommand::Promote);
    assert_settles(&mut world, "RolledOut", 6);
}

#[test]
fn reverted_change_is_not_reapplied() {
    let mut world = World::new(3, &json!({}));
    world.run(1);
    world.patch(&at(0), &json!({"spec": {"version": "old"}}));
    assert_settles(&mut world, "reverted the change", 0);
}

#[test]
fn rollback_preserves_external_changes_and_recreated_databases() {
    let mut world = World::new(3, &json!({}));
    assert_settles(&mut world, "RolledOut", 3);
    world.patch(&at(0), &json!({"spec": {"config": {"cache": "7"}}}));
    world.patch(&at(1), &json!({"metadata": {"uid": "another"}}));
    world.order(&RolloutCommand::Rollback);
    world.order(&RolloutCommand::Skip {
        place: at(2).to_string(),
    });
    assert_settles(
        &mut world,
        "RolledBack: 1 done, 1 unchanged, 1 skipped among the selected Databases",
        2,
    );
    assert_eq!(world.databases[&at(0)].spec.config["cache"], "7".into());
    world.rollout.spec.skip.clear();
    assert_settles(&mut world, "RolledBack: 2 done", 1);
}

#[test]
fn invalid_spec_names_the_field_and_updates_nothing() {
    for (spec, fragment) in [
        (json!({"soak": "soon"}), "spec.soak"),
        (json!({"timeout": "-1h"}), "spec.timeout"),
        (
            json!({"maintenanceWindow": {"schedule": "daily", "duration": "1h"}}),
            "spec.maintenanceWindow.schedule",
        ),
        (
            json!({"selector": {"className": "acne"}}),
            "spec.selector matches no",
        ),
        (
            json!({"selector": {"versionBelow": "1.9"}}),
            "spec.selector matches no",
        ),
        (
            json!({"selector": {"sites": ["north"]}}),
            "north is not listed",
        ),
    ] {
        assert_settles(&mut World::new(2, &spec), fragment, 0);
    }
}

/// Returns a fixture in which two Databases were updated in sequence, and the second (at the site
/// `west`) has just become unhealthy.
fn with_second_unhealthy() -> World {
    let mut world = World::new(6, &json!({"maxConcurrent": {"total": 1}}));
    world.run(5);
    world.patch(&at(1), &conditions(&["Degraded"]));
    world.run(1);
    world
}

#[test]
fn failure_survives_a_retry_an_unreachable_site_and_a_lost_status() {
    let mut world = with_second_unhealthy();
    assert_settles(&mut world, "Halted", 2);
    world.rollout.spec.max_concurrent.total = 10;
    world.order(&RolloutCommand::Retry);
    assert_settles(&mut world, "Updating", 2);
    world.connect("west", false);
    assert_settles(&mut world, "Blocked", 2);
    world.connect("west", true);
    world.rollout.status = None;
    for order in [
        RolloutCommand::Resume,
        RolloutCommand::Retry,
        RolloutCommand::Rollback,
    ] {
        world.order(&order);
        assert_settles(
            &mut world,
            "an earlier DatabaseRollout with the same name",
            2,
        );
    }

    let mut world = with_second_unhealthy();
    world.connect("west", false);
    assert_settles(&mut world, "unhealthy when its site became unreachable", 2);
}

#[test]
fn database_with_unknown_health_does_not_soak() {
    let mut world = World::new(2, &json!({}));
    world.run(2);
    world.patch(
        &at(0),
        &json!({"status": {"specRefused": true, "summary": "Refused: another edit"}}),
    );
    assert_settles(&mut world, "the effect of the update is unknown", 1);
    world.patch(
        &at(0),
        &json!({"status": {"specRefused": false, "summary": "Ready"}}),
    );
    world.run(4);
    assert_eq!(world.phase(1), Phase::Done);
    world.connect("west", false);
    assert_settles(&mut world, "Blocked: west", 2);
}

#[test]
fn stuck_update_halts_after_the_grace_period() {
    let mut world = World::new(2, &json!({}));
    world.run(1);
    world.patch(&at(0), &conditions(&["Progressing", "Available"]));
    world.run(10);
    let mut stuck = conditions(&["Degraded", "Available"]);
    merge(
        &mut stuck["status"]["conditions"][0],
        &json!({"reason": "UpdateStopped", "lastTransitionTime": world.fleet.now}),
    );
    world.patch(&at(0), &stuck);
    assert!(world.run(3).starts_with("Updating"));
    assert!(world.run(3).starts_with("Halted"));
}

#[test]
fn version_below_is_evaluated_once_the_version_is_known() {
    let mut world = World::new(
        2,
        &json!({"selector": {"versionBelow": "2"}, "paused": true}),
    );
    world.patch(&at(0), &json!({"status": {"version": null}}));
    world.run(1);
    world.patch(&at(0), &json!({"status": {"version": "1.9"}}));
    world.patch(&at(1), &json!({"status": {"version": "3"}}));
    world.order(&RolloutCommand::Resume);
    assert_settles(&mut world, "1 done, 1 unchanged", 1);
}

#[test]
fn too_many_databases_can_be_skipped() {
    let mut world = World::new(1501, &json!({}));
    assert!(world.run(1).contains("more than 1500"));
    world.order(&RolloutCommand::Skip {
        place: "west/team-1".into(),
    });
    assert!(world.run(1).starts_with("Updating"));
}

#[test]
fn refused_canaries_halt_the_rollout_and_a_mistyped_skip_is_rejected() {
    let mut world = World::new(
        3,
        &json!({"canaries": {"labelSelector": {"matchLabels": {"tier": "test"}}}}),
    );
    world.patch(&at(1), &json!({"metadata": {"labels": {"tier": "test"}}}));
    world.refusing.push(at(1));
    assert_settles(
        &mut world,
        "Refused: 3 databases are left to update; west/team-1/db-1: no way",
        0,
    );
    for place in ["wset", "west/team", "team-1/db-1"] {
        assert!(
            RolloutCommand::Skip {
                place: place.into()
            }
            .validation_error(&world.rollout)
            .is_some()
        );
    }
}

#[test]
fn truncated_entry_is_not_treated_as_a_spec_without_settings() {
    let mut world = World::new(2, &json!({}));
    world.run(2);
    let entry = world.fleet.databases.get_mut(&at(0)).unwrap();
    *entry = backlot_core::fleet::summary::truncated((**entry).clone()).into();
    world.decide();
    assert!(world.status().summary.starts_with("Blocked"));
    assert_settles(&mut world, "RolledOut: 2 done", 2);
}

#[test]
fn match_expressions_select_databases_and_canaries() {
    let not_gold = json!({"key": "tier", "operator": "NotIn", "values": ["gold"]});
    let has_tier = json!({"key": "tier", "operator": "Exists"});
    let spec = json!({
        "selector": {"labelSelector": {"matchExpressions": [not_gold]}},
        "canaries": {"labelSelector": {"matchExpressions": [has_tier]}, "pauseAfter": true},
    });
    let mut world = World::new(4, &spec);
    world.patch(&at(0), &json!({"metadata": {"labels": {"tier": "gold"}}}));
    world.patch(&at(3), &json!({"metadata": {"labels": {"tier": "test"}}}));
    assert_settles(&mut world, "CanariesDone", 1);
    assert_eq!(world.phase(3), Phase::Done);
    world.order(&RolloutCommand::Promote);
    assert_settles(&mut world, "RolledOut", 3);
}

#[test]
fn only_a_new_request_id_retries() {
    let mut world = World::new(1, &json!({"retryRequestId": "first"}));
    world.refusing.push(at(0));
    assert_settles(&mut world, "Refused", 0);
    world.refusing.clear();
    for request_id in [None, Some("first".to_owned())] {
        world.rollout.spec.retry_request_id = request_id;
        assert_settles(&mut world, "Refused", 0);
    }
    world.order(&RolloutCommand::Retry);
    assert_settles(&mut world, "RolledOut", 1);
}
