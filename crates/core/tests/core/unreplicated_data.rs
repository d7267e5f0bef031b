//! Updates, moves and evictions wait while the leader reports unreplicated data, unless the user
//! accepts the loss.

use backlot_api::Reason;
use backlot_standard::result::Disruption;
use backlot_standard::status::Warning;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::world::{Shape, World};

const LEADER: &str = "orders-0";

/// Makes all members report a risk. Only the leader's report must have an effect.
fn report_risk(world: &mut World) {
    for (name, agent) in &mut world.agents {
        agent.warnings = vec![Warning {
            member: name.clone(),
            verb: "health".into(),
            message: "Slot cdc is lost".into(),
            applies_to: Some(Disruption::LeaderChange),
        }];
    }
}

fn at_risk(members: u32) -> World {
    let mut world = World::ready(Shape::Elected, json!({"members": members}));
    report_risk(&mut world);
    world
}

fn clear_risk(world: &mut World) {
    world.agents.get_mut(LEADER).unwrap().warnings.clear();
}

fn leader_pod(world: &World) -> Option<String> {
    world.objects.pod(LEADER)?.uid()
}

fn memory(limit: &str) -> Value {
    json!({"resources": {"limits": {"memory": limit}}})
}

fn storage_migration() -> Value {
    json!({"storage": {"storageClassName": "fast"}})
}

fn min_available(world: &mut World) -> Value {
    world.settle();
    json!(world.objects.budgets[0].spec)["minAvailable"].clone()
}

#[track_caller]
fn assert_blocked(world: &mut World) {
    world.settle();
    let ready = world.condition("Ready");
    assert!(ready.starts_with("False UnreplicatedData"), "{ready}");
    assert!(ready.contains("Slot cdc is lost"), "{ready}");
}

#[test]
fn updates_and_moves_keep_the_leader_until_its_data_is_replicated() {
    for (members, edit) in [
        (3, memory("1Gi")),
        (3, storage_migration()),
        (1, storage_migration()),
    ] {
        let mut world = at_risk(members);
        let pod = leader_pod(&world);
        world.edit(edit);
        assert_blocked(&mut world);
        assert_eq!(leader_pod(&world), pod);
        clear_risk(&mut world);
        assert_eq!(world.settle().activities, []);
        assert_ne!(leader_pod(&world), pod);
    }
}

#[test]
fn a_restart_accepts_the_loss_only_once() {
    let mut world = at_risk(3);
    world.edit(memory("1Gi"));
    assert_blocked(&mut world);
    let mut restart = world.new_operation(json!({"restart": {"acceptDataLoss": true}}));
    let result = world.run_to_completion(&mut restart);
    assert!(result.contains("3 of 3 members were restarted"), "{result}");
    report_risk(&mut world);
    world.edit(memory("2Gi"));
    assert_blocked(&mut world);
}

#[test]
fn a_risk_that_appears_during_a_restart_blocks_it() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    let mut restart = world.new_operation(json!({"restart": {}}));
    world.reconcile_operation(&mut restart, &[]);
    report_risk(&mut world);
    assert_blocked(&mut world);
}

#[test]
fn a_switchover_that_accepts_the_loss_unblocks_the_rebuild_of_the_leader() {
    let mut world = at_risk(3);
    let mut rebuild = world.new_operation(json!({"rebuild": {"member": LEADER}}));
    for _ in 0..3 {
        world.reconcile_operation(&mut rebuild, &[]);
    }
    assert_blocked(&mut world);
    let mut switchover = world.new_operation(json!({"switchover": {"acceptDataLoss": true}}));
    let (step, _) = world.reconcile_operation(&mut switchover, &[]);
    world.hand_over(&step.status.target_leader.unwrap());
    assert_eq!(world.settle().activities, []);
    assert_eq!(leader_pod(&world), None);
}

#[test]
fn evictions_wait_and_an_event_gives_the_reason() {
    let mut world = at_risk(3);
    let has_event = |world: &World| {
        (world.plan().events.iter()).any(|it| it.reason == Reason::UnreplicatedData)
    };
    assert!(has_event(&world));
    assert_eq!(min_available(&mut world), 3);
    assert!(!has_event(&world));
    assert!(world.condition("Ready").starts_with("True"));
    clear_risk(&mut world);
    assert_eq!(min_available(&mut world), 2);
}

#[test]
fn the_only_voter_is_updated_and_evicted_without_waiting() {
    for members in [1, 2] {
        let mut world = at_risk(members);
        assert_eq!(min_available(&mut world), members - 1);
        world.edit(memory("1Gi"));
        assert_eq!(world.settle().activities, []);
    }
}
