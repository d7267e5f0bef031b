//! Scale-down: member selection, proof of removal, and volume retention.

use backlot_core::model::snapshot::Observed;
use backlot_core::planning::plan::Plan;
use backlot_standard::operation::OperationState;
use backlot_standard::request::MemberState;
use backlot_standard::result::{EngineMember, MembershipOutput};
use backlot_standard::verb::Verb;
use serde_json::json;

use crate::world::{Shape, World};

const SHAPES: [Shape; 4] = [
    Shape::Quorum,
    Shape::Agent,
    Shape::Elected,
    Shape::Leaderless,
];

fn reasons(plan: &Plan) -> Vec<String> {
    plan.activities
        .iter()
        .map(|activity| format!("{}: {}", activity.reason, activity.message))
        .collect()
}

#[test]
fn the_leader_is_the_last_to_leave() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 5}));
        world.edit(json!({"members": 1}));
        world.settle();
        assert_eq!(world.records(), "0:joined", "{shape:?}");
    }
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    // The engine elects another leader while the old leader's pod is missing.
    world.remove_pod("orders-0");
    world.settle();
    let leader = world
        .database
        .status
        .as_ref()
        .unwrap()
        .leader
        .clone()
        .unwrap();
    world.edit(json!({"members": 1}));
    world.settle();
    assert_eq!(
        world.records(),
        format!("{}:joined", leader.trim_start_matches("orders-"))
    );
}

#[test]
fn scale_down_waits_while_remaining_members_are_unhealthy() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        world.unschedulable.insert("orders-1".into());
        world.remove_pod("orders-1");
        world.edit(json!({"members": 1}));
        (0..10).for_each(|_| drop(world.step()));
        assert!(
            !world.records().contains("leav"),
            "{shape:?}: {}",
            world.records()
        );
        let why = match shape {
            Shape::Quorum | Shape::Agent | Shape::Elected | Shape::Together => {
                "True ScaleDownBlocked: cannot remove orders-2: orders-1 must be healthy first"
            }
            Shape::Leaderless | Shape::Parts => {
                "True ScaleDownBlocked: cannot remove orders-1: the member must be running to hand over its data and roles"
            }
        };
        assert_eq!(world.condition("Degraded"), why, "{shape:?}");
        world.edit(json!({"members": 3}));
        world.unschedulable.clear();
        world.settle();
        assert_eq!(world.records(), "0:joined 1:joined 2:joined", "{shape:?}");
    }
}

#[test]
fn scale_down_can_be_reverted_at_any_step() {
    for shape in SHAPES {
        for steps in 0..12 {
            let mut world = World::ready(shape, json!({"members": 3}));
            world.edit(json!({"members": 1}));
            (0..steps).for_each(|_| drop(world.step()));
            world.edit(json!({"members": 3}));
            world.settle();
            assert_eq!(world.engine.members.len(), 3, "{shape:?} after {steps}");
            assert!(
                world.condition("Ready").starts_with("True"),
                "{shape:?} after {steps}"
            );
        }
    }
}

#[test]
fn ordinals_of_retained_volumes_are_not_used_again() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        for (members, records) in [
            (1, "0:joined"),
            (3, "0:joined 3:joined 4:joined"),
            (1, "0:joined"),
            (3, "0:joined 5:joined 6:joined"),
        ] {
            world.edit(json!({"members": members}));
            world.settle();
            assert_eq!(world.records(), records, "{shape:?}");
        }
    }
}

#[test]
fn delete_policy_removes_volumes_and_reuses_ordinals() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3, "deletionPolicy": "Delete"}));
        world.edit(json!({"members": 1}));
        world.settle();
        assert!(world.objects.claim("orders-2").is_none(), "{shape:?}");
        world.edit(json!({"members": 3}));
        world.settle();
        assert_eq!(world.records(), "0:joined 1:joined 2:joined", "{shape:?}");
    }
}

#[test]
fn deletion_policy_change_applies_during_scale_down() {
    for steps in 0..14 {
        let mut world = World::ready(
            Shape::Leaderless,
            json!({"members": 3, "deletionPolicy": "Delete"}),
        );
        world.edit(json!({"members": 1}));
        (0..steps).for_each(|_| drop(world.step()));
        world.edit(json!({"deletionPolicy": "Retain"}));
        let kept: Vec<_> = world
            .objects
            .claims
            .iter()
            .filter(|claim| claim.metadata.deletion_timestamp.is_none())
            .cloned()
            .collect();
        world.settle();
        for claim in kept {
            let volume = claim.spec.clone().unwrap().volume_name.unwrap();
            let policy = world.objects.volumes[&volume]
                .spec
                .clone()
                .unwrap()
                .persistent_volume_reclaim_policy;
            assert_eq!(policy.as_deref(), Some("Retain"), "after {steps}");
        }
    }
}

/// Plans the removal of `orders-2` when the engine reports the member list `list`.
fn leaving(shape: Shape, list: &Observed<MembershipOutput>) -> Plan {
    let mut world = World::ready(shape, json!({"members": 3}));
    world.edit(json!({"members": 1}));
    world.until("orders-2 leaves", |world| {
        world.records().contains("2:leaving")
    });
    let mut snapshot = world.snapshot();
    for witness in ["orders-0", "orders-1"] {
        let answers = &mut snapshot.answers.memberships;
        answers.insert(witness.into(), list.clone());
    }
    let desired = backlot_core::lifecycle::validate::check(&snapshot).unwrap();
    backlot_core::database::reconcile::plan_towards(&snapshot, &desired)
}

fn listed(ids: &[(Option<&str>, &str)]) -> Observed<MembershipOutput> {
    let member = |(id, engine_id): &(Option<&str>, &str)| EngineMember {
        id: id.map(Into::into),
        engine_id: (*engine_id).into(),
        vote: true,
        up: None,
    };
    Observed::Known(MembershipOutput {
        version: String::new(),
        members: ids.iter().map(member).collect(),
    })
}

#[test]
fn only_a_list_that_can_be_trusted_proves_that_a_member_left() {
    let others = [
        (Some("orders-0"), "e-orders-0"),
        (Some("orders-1"), "e-orders-1"),
    ];
    for shape in [Shape::Quorum, Shape::Agent] {
        let is_left = |plan: &Plan| format!("{:?}", plan.groups[0].members[2].state) == "Left";
        let plan = leaving(shape, &listed(&others));
        assert!(is_left(&plan), "{:?}", reasons(&plan));
        for (list, why) in [
            (
                listed(&[]),
                "ScaleDownBlocked: cannot remove orders-2: the engine's member list cannot be read (orders-0 \
                 does not list itself as a member of the cluster)",
            ),
            (
                listed(&others[1..]),
                "ScaleDownBlocked: cannot remove orders-2: the engine's member list cannot be read (orders-0 \
                 does not list itself as a member of the cluster)",
            ),
            (
                Observed::Unknown("timeout".into()),
                "ScaleDownBlocked: cannot remove orders-2: the engine's member list cannot be read (timeout)",
            ),
            (
                Observed::Absent,
                "ScaleDownBlocked: cannot remove orders-2: the engine's member list cannot be read (orders-0 did not respond)",
            ),
            (
                listed(&[others[0], others[1], (None, "e-orders-2")]),
                "Leaving: orders-2 is leaving the database cluster",
            ),
        ] {
            let plan = leaving(shape, &list);
            assert!(!is_left(&plan));
            assert!(
                reasons(&plan).iter().any(|reason| reason == why),
                "{shape:?} {why}: {:?}",
                reasons(&plan)
            );
        }
    }
}

#[test]
fn unidentified_engine_member_blocks_removal_of_a_member_without_engine_id() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"members": 1}));
    world.until("orders-2 leaves", |world| {
        world.records().contains("2:leaving")
    });
    let mut snapshot = world.snapshot();
    snapshot.database.status.as_mut().unwrap().groups[0].members[2].engine_id = None;
    let list = listed(&[
        (Some("orders-0"), "e-orders-0"),
        (Some("orders-1"), "e-orders-1"),
        (None, "7"),
    ]);
    for witness in ["orders-0", "orders-1"] {
        let answers = &mut snapshot.answers.memberships;
        answers.insert(witness.into(), list.clone());
    }
    let desired = backlot_core::lifecycle::validate::check(&snapshot).unwrap();
    let plan = backlot_core::database::reconcile::plan_towards(&snapshot, &desired);
    assert_eq!(
        reasons(&plan),
        [
            "ScaleDownBlocked: cannot remove orders-2: the engine's member list contains 7, which cannot be matched to a member of this Database"
        ]
    );
}

#[test]
fn membership_is_queried_on_the_leader_if_the_manifest_requires_it() {
    let mut world = World::ready(Shape::Agent, json!({"members": 3}));
    world.edit(json!({"members": 2}));
    world.until("orders-2 leaves", |world| {
        world.records().contains("2:leaving")
    });
    // A follower lists only itself, which would look as if all other members had left.
    world.unresponsive.insert("orders-0".into(), 10);
    let plan = world.plan();
    assert_eq!(
        reasons(&plan),
        [
            "ScaleDownBlocked: cannot remove orders-2: the engine's member list cannot be read (no other member is responding)"
        ]
    );
    world.unresponsive.clear();
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined");
}

#[test]
fn voters_that_are_not_known_to_be_up_are_not_counted() {
    let votes = [
        (Some("orders-0"), "e-orders-0"),
        (Some("orders-1"), "e-orders-1"),
        (None, "e-x"),
        (Some("orders-2"), "e-orders-2"),
        (None, "e-y"),
    ];
    let plan = leaving(Shape::Quorum, &listed(&votes));
    assert!(
        reasons(&plan).iter().any(|reason| reason
            == "ScaleDownBlocked: cannot remove orders-2: only 2 of the 4 remaining voters are up, but a quorum \
                requires 3. Recover the other members first"),
        "{:?}",
        reasons(&plan)
    );
    assert!(plan.operations.is_empty());
}

#[test]
fn quorum_loss_pauses_scale_down() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"members": 1}));
    world.until("orders-2 leaves", |world| {
        world.records().contains("2:leaving")
    });
    world.unschedulable.insert("orders-1".into());
    world.remove_pod("orders-1");
    (0..6).for_each(|_| drop(world.step()));
    let reported = reasons(&world.plan()).join("; ");
    assert!(
        reported
            .contains("ScaleDownBlocked: cannot remove orders-2: only 1 of the 2 remaining voters"),
        "{reported}"
    );
    assert!(world.objects.pod("orders-2").is_some());
    world.unschedulable.clear();
    world.settle();
    assert_eq!(world.records(), "0:joined");
}

#[test]
fn a_member_whose_volume_is_lost_is_forgotten_by_a_survivor() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.remove_pod("orders-2");
    world.remove_claim("orders-2");
    world.edit(json!({"members": 1}));
    world.until("forgotten", |world| {
        !world.engine.members.contains("orders-2")
    });
    assert!(
        world
            .delivered
            .iter()
            .any(|operation| operation.starts_with("orders-0 forget/orders-2/"))
    );
    world.settle();
    assert_eq!(world.records(), "0:joined");
}

#[test]
fn lost_member_is_removed_from_an_engine_without_a_member_list() {
    let mut image = Shape::Leaderless.image();
    image.verbs.remove(&Verb::Rebalance);
    let mut world = World::of(image, json!({"members": 3}));
    world.settle();
    world.remove_pod("orders-2");
    world.remove_claim("orders-2");
    world.settle();
    assert_eq!(world.records(), "0:joined 1:joined 3:joined");
    assert!(
        world.condition("Ready").starts_with("True"),
        "{}",
        world.condition("Ready")
    );
}

#[test]
fn unreachable_members_are_not_removed() {
    for shape in SHAPES {
        let mut world = World::ready(shape, json!({"members": 3}));
        for name in ["orders-0", "orders-1", "orders-2"] {
            world.unresponsive.insert(name.into(), 30);
        }
        let before = (world.written.len(), world.delivered.len());
        world.edit(
            json!({"members": 1, "config": {"max-connections": 50}, "deletionPolicy": "Delete"}),
        );
        (0..25).for_each(|_| drop(world.step()));
        let after = world.written[before.0..]
            .iter()
            .filter(|write| write.starts_with("delete"))
            .count();
        assert_eq!((after, world.delivered.len()), (0, before.1), "{shape:?}");
        world.settle();
        assert_eq!(world.engine.members.len(), 1, "{shape:?}");
    }
}

#[test]
fn removal_needs_confirmation_from_two_remaining_members() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.edit(json!({"members": 1}));
    world.until("orders-2 leaves", |world| {
        world.records().contains("2:leaving")
    });
    let others = [
        (Some("orders-0"), "e-orders-0"),
        (Some("orders-1"), "e-orders-1"),
    ];
    let all = [others[0], others[1], (Some("orders-2"), "e-orders-2")];
    for (second, has_left) in [(listed(&others), true), (listed(&all), false)] {
        let mut snapshot = world.snapshot();
        let answers = [("orders-0", listed(&others)), ("orders-1", second)];
        let answers = answers.map(|(name, list)| (name.to_owned(), list));
        snapshot.answers.memberships.extend(answers);
        let desired = backlot_core::lifecycle::validate::check(&snapshot).unwrap();
        let plan = backlot_core::database::reconcile::plan_towards(&snapshot, &desired);
        let state = plan.groups[0].members[2].state;
        assert_eq!(state == MemberState::Left, has_left, "{:?}", reasons(&plan));
    }
}

#[test]
fn operation_report_from_another_member_is_not_proof() {
    let mut image = Shape::Quorum.image();
    image.verbs.remove(&Verb::Membership);
    let mut world = World::of(image, json!({"members": 3}));
    world.settle();
    world.edit(json!({"members": 1}));
    world.until("its leave", |world| {
        world
            .delivered
            .iter()
            .any(|known| known.contains(" leave/"))
    });
    let asked = world.volume("orders-2").journal.pop().unwrap();
    let (request, mut report) = asked;
    report.state = OperationState::Done;
    world.volume("orders-1").journal.push((request, report));
    let plan = world.plan();
    assert_eq!(plan.groups[0].members[2].state, MemberState::Leaving);
}
