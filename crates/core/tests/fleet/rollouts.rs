//! Rollouts, case by case. Database 0 is the canary unless a test says otherwise.

use backlot_api::rollout::Phase;
use backlot_core::fleet::rollout::Order;
use serde_json::json;

use crate::world::{World, at, conditions, merge};

#[track_caller]
fn comes_to(world: &mut World, words: &str, changed: usize) {
    let summary = world.run(40);
    assert!(summary.contains(words), "{summary}");
    assert_eq!(world.changed(), changed);
    let status = world.status();
    world.run(2);
    assert_eq!(world.status(), status, "one that waits writes nothing");
}

#[test]
fn it_looks_like_this() {
    let mut world = World::new(4, &json!({"maxConcurrent": {"perSite": 1}}));
    let mut told: Vec<_> = (0..12).map(|_| world.run(1)).collect();
    told.dedup();
    assert_eq!(
        told,
        [
            "Updating: wave 1: east/team-0/db-0",
            "Soaking: those that were changed must stay well until 2026-01-05T00:02:00Z",
            "Updating: wave 2: east/team-2/db-2 and 1 more",
            "Soaking: those that were changed must stay well until 2026-01-05T00:03:30Z",
            "Updating: wave 3: west/team-0/db-3",
            "Soaking: those that were changed must stay well until 2026-01-05T00:05:00Z",
            "RolledOut: 4 done, 0 unchanged, 0 skipped",
        ]
    );
}

#[test]
fn a_canary_that_suffers_at_work_or_afterwards_halts_all_until_a_person_acts() {
    for steps in [1, 2] {
        let mut world = World::new(6, &json!({"timeout": "5m"}));
        world.run(steps);
        world.patch(&at(0), &conditions(&["Available", "Degraded"]));
        comes_to(&mut world, "Halted: east/team-0/db-0", 1);
        world.patch(&at(0), &conditions(&["Available", "Ready"]));
        comes_to(&mut world, "Halted", 1);
        world.order(&Order::Retry);
        comes_to(&mut world, "RolledOut: 6 done", 6);
        world.order(&Order::Rollback);
        comes_to(&mut world, "RolledBack: 6 done", 0);
    }
}

#[test]
fn a_canary_that_flaps_halts_all() {
    let mut world = World::new(3, &json!({}));
    for kinds in [["Available", "Ready"], ["Available", "Degraded"]]
        .iter()
        .cycle()
        .take(20)
    {
        world.patch(&at(0), &conditions(kinds));
        world.run(2);
    }
    comes_to(&mut world, "again and again", 1);
}

#[test]
fn a_site_that_is_away_holds_up_others_only_if_it_has_the_canary() {
    for (site, changed) in [("east", 1), ("west", 3)] {
        let mut world = World::new(6, &json!({}));
        world.run(2);
        world.connect(site, false);
        comes_to(&mut world, "its site is away", changed);
        world.connect(site, true);
        comes_to(&mut world, "RolledOut", 6);
    }
}

#[test]
fn a_site_that_never_answered_is_not_taken_for_empty() {
    let mut world = World::new(6, &json!({}));
    world.connect("west", false);
    comes_to(&mut world, "site west is away", 3);
    world.order(&Order::Skip {
        place: "west".into(),
    });
    comes_to(&mut world, "RolledOut", 3);
}

#[test]
fn who_is_sick_refuses_or_has_a_closed_window_is_left_alone_and_holds_nobody_up() {
    let mut world = World::new(6, &json!({}));
    world.patch(&at(0), &conditions(&["Available", "Degraded"]));
    world.patch(
        &at(1),
        &json!({"spec": {"changes": {"maintenanceWindow": {"schedule": "0 2 * * SUN", "duration": "1h"}}}}),
    );
    world.refusing.push(at(2));
    comes_to(&mut world, "3 are left", 3);
    assert_eq!(
        [0, 1, 2].map(|it| world.phase(it)),
        [Phase::Pending, Phase::Pending, Phase::Refused]
    );
}

#[test]
fn pauses_and_windows_hold() {
    let mut world = World::new(
        6,
        &json!({"paused": true, "maintenanceWindow": {"schedule": "0 2 * * *", "duration": "2h"},
        "canaries": {"count": 2, "labelSelector": {"matchLabels": {"tier": "test"}}, "pauseAfter": true}}),
    );
    comes_to(&mut world, "Paused", 0);
    world.order(&Order::Resume);
    comes_to(&mut world, "the window opens at 2026-01-05T02:00:00Z", 0);
    world.run(160);
    comes_to(&mut world, "spec.canaries.labelSelector", 0);
    world.patch(&at(5), &json!({"metadata": {"labels": {"tier": "test"}}}));
    comes_to(&mut world, "CanariesDone", 1);
    assert_eq!(world.phase(5), Phase::Done);
    world.order(&Order::Resume);
    comes_to(&mut world, "CanariesDone", 1);
    world.order(&Order::Promote);
    comes_to(&mut world, "RolledOut", 6);
}

#[test]
fn it_does_not_fight_a_tool_that_sets_the_spec_back() {
    let mut world = World::new(3, &json!({}));
    world.run(1);
    world.patch(&at(0), &json!({"spec": {"version": "old"}}));
    comes_to(&mut world, "taken the edit back", 0);
}

#[test]
fn a_rollback_leaves_what_others_have_set_and_another_database_of_the_same_name() {
    let mut world = World::new(3, &json!({}));
    comes_to(&mut world, "RolledOut", 3);
    world.patch(&at(0), &json!({"spec": {"config": {"cache": "7"}}}));
    world.patch(&at(1), &json!({"metadata": {"uid": "another"}}));
    world.order(&Order::Rollback);
    world.order(&Order::Skip {
        place: at(2).to_string(),
    });
    comes_to(&mut world, "RolledBack: 1 done, 1 unchanged, 1 skipped", 2);
    assert_eq!(world.databases[&at(0)].spec.config["cache"], "7".into());
    world.rollout.spec.skip.clear();
    comes_to(&mut world, "RolledBack: 2 done", 1);
}

#[test]
fn a_wrong_spec_names_its_field_and_edits_nothing() {
    for (spec, words) in [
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
            "north is not among",
        ),
    ] {
        comes_to(&mut World::new(2, &spec), words, 0);
    }
}

/// Two are done, one at a time, and the second, of west, has just fallen ill.
fn second_is_ill() -> World {
    let mut world = World::new(6, &json!({"maxConcurrent": {"total": 1}}));
    world.run(5);
    world.patch(&at(1), &conditions(&["Degraded"]));
    world.run(1);
    world
}

#[test]
fn harm_is_not_forgotten_by_a_retry_a_site_that_goes_away_or_a_lost_status() {
    let mut world = second_is_ill();
    comes_to(&mut world, "Halted", 2);
    world.rollout.spec.max_concurrent.total = 10;
    world.order(&Order::Retry);
    comes_to(&mut world, "Updating", 2);
    world.connect("west", false);
    comes_to(&mut world, "Blocked", 2);
    world.connect("west", true);
    world.rollout.status = None;
    for order in [Order::Resume, Order::Retry, Order::Rollback] {
        world.order(&order);
        comes_to(&mut world, "an earlier DatabaseRollout of this name", 2);
    }

    let mut world = second_is_ill();
    world.connect("west", false);
    comes_to(&mut world, "not well when its site went away", 2);
}

#[test]
fn what_nobody_can_see_has_not_soaked() {
    let mut world = World::new(2, &json!({}));
    world.run(2);
    world.patch(
        &at(0),
        &json!({"status": {"specRefused": true, "summary": "Refused: another edit"}}),
    );
    comes_to(&mut world, "nobody can tell", 1);
    world.patch(&at(0), &json!({"status": {"summary": "Ready"}}));
    world.run(4);
    assert_eq!(world.phase(1), Phase::Done);
    world.connect("west", false);
    comes_to(&mut world, "Blocked: west", 2);
}

#[test]
fn a_setting_that_the_operator_keeps_is_neither_rolled_back_nor_out() {
    let mut world = World::new(2, &json!({}));
    comes_to(&mut world, "RolledOut", 2);
    let kept = json!({"status": {"unappliedSettings": ["other", "cache"]}});
    world.patch(&at(0), &kept);
    world.order(&Order::Rollback);
    comes_to(
        &mut world,
        "Refused: 1 is left; east/team-0/db-0: cache keeps its value",
        0,
    );
    world.rollout = World::new(0, &json!({})).rollout;
    comes_to(
        &mut world,
        "Halted: east/team-0/db-0: cache keeps its value",
        1,
    );
}

#[test]
fn an_obstacle_halts_when_it_has_stood_for_a_while() {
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
fn below_is_judged_when_the_version_is_known() {
    let mut world = World::new(
        2,
        &json!({"selector": {"versionBelow": "2"}, "paused": true}),
    );
    world.patch(&at(0), &json!({"status": {"version": null}}));
    world.run(1);
    world.patch(&at(0), &json!({"status": {"version": "1.9"}}));
    world.patch(&at(1), &json!({"status": {"version": "3"}}));
    world.order(&Order::Resume);
    comes_to(&mut world, "1 done, 1 unchanged", 1);
}

#[test]
fn too_many_databases_can_be_skipped() {
    let mut world = World::new(1501, &json!({}));
    assert!(world.run(1).contains("more than 1500"));
    world.order(&Order::Skip {
        place: "west/team-1".into(),
    });
    assert!(world.run(1).starts_with("Updating"));
}

#[test]
fn canaries_that_refuse_halt_it_and_a_mistyped_skip_is_not_taken() {
    let mut world = World::new(
        3,
        &json!({"canaries": {"labelSelector": {"matchLabels": {"tier": "test"}}}}),
    );
    world.patch(&at(1), &json!({"metadata": {"labels": {"tier": "test"}}}));
    world.refusing.push(at(1));
    comes_to(
        &mut world,
        "Refused: 3 are left; west/team-1/db-1: no way",
        0,
    );
    for place in ["wset", "west/team", "team-1/db-1"] {
        assert!(
            Order::Skip {
                place: place.into()
            }
            .objection(&world.rollout)
            .is_some()
        );
    }
}

#[test]
fn an_outline_is_not_taken_for_a_spec_without_settings() {
    let mut world = World::new(2, &json!({}));
    world.run(2);
    let entry = world.fleet.databases.get_mut(&at(0)).unwrap();
    *entry = backlot_core::fleet::summary::outline((**entry).clone()).into();
    world.decide();
    assert!(world.status().summary.starts_with("Blocked"));
    comes_to(&mut world, "RolledOut: 2 done", 2);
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
    comes_to(&mut world, "CanariesDone", 1);
    assert_eq!(world.phase(3), Phase::Done);
    world.order(&Order::Promote);
    comes_to(&mut world, "RolledOut", 3);
}

#[test]
fn only_a_new_request_id_retries() {
    let mut world = World::new(1, &json!({"retryRequestId": "first"}));
    world.refusing.push(at(0));
    comes_to(&mut world, "Refused", 0);
    world.refusing.clear();
    for request_id in [None, Some("first".to_owned())] {
        world.rollout.spec.retry_request_id = request_id;
        comes_to(&mut world, "Refused", 0);
    }
    world.order(&Order::Retry);
    comes_to(&mut world, "RolledOut", 1);
}
