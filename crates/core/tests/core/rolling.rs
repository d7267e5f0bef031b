//! Rolling restarts: one member at a time, the leader last, and only while all others are well.

use backlot_api::Reason;
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_standard::result::CanDisruptOutput;
use serde_json::json;

use crate::world::{Fault, Shape, World};

fn restarts(world: &World) -> Vec<String> {
    let restarts = world
        .delivered
        .iter()
        .filter_map(|operation| operation.split_once(" restart/"));
    restarts.map(|(member, _)| member.to_owned()).collect()
}

#[test]
fn members_restart_one_after_the_other_and_the_leader_last() {
    for (shape, order) in [
        (Shape::Quorum, ["orders-1", "orders-2", "orders-0"]),
        (Shape::Agent, ["orders-1", "orders-2", "orders-0"]),
        (Shape::Leaderless, ["orders-0", "orders-1", "orders-2"]),
    ] {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.edit(json!({"config": {"max-connections": 200}}));
        world.settle();
        assert_eq!(restarts(&world), order, "{shape:?}");
        assert!(world.condition("Ready").starts_with("True"), "{shape:?}");
    }
}

#[test]
fn live_settings_restart_nobody() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.edit(json!({"config": {"live-limit": 7}}));
        world.settle();
        assert_eq!(restarts(&world), [""; 0], "{shape:?}");
    }
}

#[test]
fn a_setting_that_is_taken_back_midway_ends_the_rolling() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"config": {"max-connections": 200}}));
    world.until("one restarted", |world| restarts(world).len() == 1);
    world.edit(json!({"config": {"max-connections": null}}));
    world.settle();
    assert_eq!(restarts(&world), ["orders-1", "orders-1"]);
}

#[test]
fn the_next_restart_waits_until_the_last_one_is_well_again() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"config": {"max-connections": 200}}));
    world.until("one restarted", |world| restarts(world).len() == 1);
    world.silent.insert("orders-1".into(), 10);
    (0..8).for_each(|_| drop(world.step()));
    assert_eq!(restarts(&world), ["orders-1"]);
    let progressing = world.condition("Progressing");
    assert!(
        progressing.starts_with("True Restarting: orders-1 restarts; 2 of 3 members left"),
        "{progressing}"
    );
    world.settle();
    assert_eq!(restarts(&world).len(), 3);
}

#[test]
fn an_engine_that_does_not_allow_a_restart_is_not_restarted() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"config": {"max-connections": 200}}));
    // A member that the engine knows and nobody else: it counts as down.
    world.engine.members.insert("orders-9".into());
    world.pass(Fault::default());
    (0..5).for_each(|_| drop(world.step()));
    assert_eq!(restarts(&world), [""; 0]);
    assert!(
        world.condition("Progressing").contains("RestartPending"),
        "{}",
        world.condition("Progressing")
    );
    world.engine.members.remove("orders-9");
    world.settle();
    assert_eq!(restarts(&world).len(), 3);
}

#[test]
fn an_engine_that_calls_itself_degraded_gets_the_restart_that_may_cure_it() {
    let memory = |world: &World| {
        let pods = world.objects.pods.iter();
        let is_new = pods.filter(|pod| {
            let body = serde_json::to_value(&pod.spec).unwrap();
            let limits = &body["containers"][0]["resources"]["limits"];
            limits["memory"] == "1073741824"
        });
        is_new.count()
    };
    for (shape, updated) in [
        (Shape::Quorum, 3),
        (Shape::Agent, 3),
        // This engine cannot tell who may go.
        (Shape::Leaderless, 0),
    ] {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.engine.alarm = true;
        world.edit(json!({"resources": {"limits": {"memory": "1Gi"}}}));
        (0..20).for_each(|_| drop(world.step()));
        assert!(memory(&world) <= 1, "it has a minute to catch up");
        (0..200).for_each(|_| drop(world.step()));
        assert_eq!(memory(&world), updated, "{shape:?}");
        assert_eq!(
            world.condition("Degraded"),
            "True EngineDegraded: orders-0 says: the cluster is degraded"
        );
    }
}

#[test]
fn what_one_engine_refuses_no_other_restarts_for() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"config": {"max-connections": 200}}));
    world.until("one restarted", |world| restarts(world).len() == 1);
    world.until("it is back", |world| world.is_up("orders-1"));
    let mut snapshot = world.snapshot();
    let restarted = |snapshot: &Snapshot| {
        let plan = reconcile::plan(snapshot, &validate::validate(snapshot));
        let changes = &plan.groups[0].changes;
        let reasons = plan.activities.iter().map(|activity| activity.reason);
        let names = changes.iter().map(|change| change.member.clone());
        (
            reasons.map(Reason::as_str).collect::<Vec<_>>().join(" "),
            names.collect::<Vec<_>>(),
        )
    };
    let allowed = CanDisruptOutput {
        allowed: vec!["orders-2".into()],
    };
    let answers = &mut snapshot.answers.disruptions;
    answers.insert("orders-2".into(), Observed::Known(allowed));
    assert_eq!(restarted(&snapshot).1, ["orders-2"]);
    let Some(Observed::Known(status)) = snapshot.agents.get_mut("orders-1") else {
        panic!("orders-1 is not heard");
    };
    status.config.error = Some("200 is too much".into());
    assert_eq!(
        restarted(&snapshot),
        ("SettingsNotApplied".to_owned(), vec![])
    );
}

#[test]
fn an_order_that_is_repeated_restarts_once() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"config": {"max-connections": 200}}));
    for _ in 0..40 {
        world.pass(Fault {
            lossy: true,
            ..Fault::default()
        });
        world.pass(Fault {
            stale: true,
            ..Fault::default()
        });
        world.pass(Fault::default());
        world.tick();
    }
    world.settle();
    assert_eq!(restarts(&world), ["orders-1", "orders-2", "orders-0"]);
}

#[test]
fn a_single_member_restarts_too() {
    for shape in [
        Shape::Quorum,
        Shape::Agent,
        Shape::Elected,
        Shape::Leaderless,
    ] {
        let mut world = World::ready(shape, json!({"members": 1}));
        world.edit(json!({"config": {"max-connections": 200}}));
        world.settle();
        assert_eq!(restarts(&world), ["orders-0"], "{shape:?}");
    }
}

#[test]
fn a_setting_that_followers_need_first_is_lowered_on_the_leader_first() {
    for (value, order) in [
        (16, ["orders-1", "orders-2", "orders-0"]),
        (4, ["orders-0", "orders-1", "orders-2"]),
    ] {
        let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
        world.edit(json!({"config": {"max-workers": value}}));
        world.settle();
        assert_eq!(restarts(&world), order, "8 to {value}");
    }
}

#[test]
fn where_agents_elect_such_a_setting_stays_as_it_was_and_says_so() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"config": {"max-workers": 4}}));
    let mut unasked = world.snapshot();
    unasked.agents.clear();
    assert_eq!(
        validate::preview(&unasked).unwrap().kept.len(),
        1,
        "it is foreseen without asking members"
    );
    world.settle();
    assert_eq!(
        world.condition("Progressing"),
        "False SettingNotLowered: max-workers stays the default 8, not `4`: followers of this engine \
         refuse less than their leader had, and this operator cannot lower it yet"
    );
    assert!(world.condition("Ready").starts_with("True"));
    world.edit(json!({"config": {"max-workers": null}}));
    world.settle();
    assert_eq!(
        world.condition("Progressing"),
        "False Settled: nothing is to be changed"
    );
    assert_eq!(restarts(&world), [""; 0]);
}

#[test]
fn what_stays_as_it_was_hides_no_outage() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"config": {"max-workers": 4}}));
    world.settle();
    let summary = |world: &World| {
        let status = world.database.status.as_ref().unwrap();
        status.summary.clone().unwrap()
    };
    assert!(summary(&world).contains("SettingNotLowered"));
    world.remove_pod("orders-0");
    (0..2).for_each(|_| drop(world.step()));
    assert!(!summary(&world).contains("SettingNotLowered"));
    assert!(!world.condition("Ready").contains("SettingNotLowered"));
}

#[test]
fn settings_that_need_the_new_pod_do_not_hold_it_up() {
    let mut world = World::ready(Shape::Leaderless, json!({"members": 3}));
    world.edit(
        json!({"resources": {"limits": {"memory": "1Gi"}}, "config": {"max-connections": 200}}),
    );
    let mut snapshot = world.snapshot();
    for agent in snapshot.agents.values_mut() {
        let Observed::Known(status) = agent else {
            panic!("a member is not heard");
        };
        status.config.error = Some("200 connections need more memory".into());
        status.config.applied_generation = Some(0);
        let allowed = CanDisruptOutput {
            allowed: vec![status.member.clone()],
        };
        let answers = &mut snapshot.answers;
        let member = status.member.clone();
        answers.pods.insert(member.clone(), Observed::Known(()));
        answers.disruptions.insert(member, Observed::Known(allowed));
    }
    let plan = reconcile::plan(&snapshot, &validate::validate(&snapshot));
    assert_eq!(plan.activities[0].reason, Reason::Updating, "{plan:?}");
}

#[test]
fn what_only_followers_had_raised_is_taken_back() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"config": {"max-workers": 16}}));
    world.until("one restarted", |world| restarts(world).len() == 1);
    world.until("it is back", |world| world.is_up("orders-1"));
    world.edit(json!({"config": {"max-workers": null}}));
    world.settle();
    assert_eq!(
        world.condition("Progressing"),
        "False Settled: nothing is to be changed"
    );
    assert_eq!(restarts(&world), ["orders-1", "orders-1"]);
}

#[test]
fn who_may_not_read_the_secret_foresees_that_a_setting_is_immutable() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 1}));
    for (value, is_accepted) in [("small", true), ("large", false)] {
        world.edit(json!({"config": {"page-size": value}}));
        let mut snapshot = world.snapshot();
        snapshot.objects.secret = None;
        assert_eq!(validate::preview(&snapshot).is_ok(), is_accepted);
    }
}
