//! Updates, moves and evictions wait while the leader reports unreplicated data, unless the user
//! accepts the loss.

use backlot_api::Reason;
use backlot_core::database::reconcile;
use backlot_core::lifecycle::validate;
use backlot_core::link::site::LinkedDatabase;
use backlot_core::model::snapshot::Observed;
use backlot_standard::changes::Resource;
use backlot_standard::result::Disruption;
use backlot_standard::status::Warning;
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::world::{Shape, World, from};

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
    for pod in &mut world.objects.pods {
        pod.status.as_mut().unwrap().conditions =
            from(json!([{"type": "Ready", "status": "True"}]));
    }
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

#[test]
fn an_unreachable_leader_is_neither_evicted_nor_updated() {
    for unreachable in [&[LEADER][..], &[LEADER, "orders-1", "orders-2"]] {
        let mut world = at_risk(3);
        world.edit(memory("1Gi"));
        assert_blocked(&mut world);
        let pod = leader_pod(&world);
        (world.unresponsive).extend(unreachable.iter().map(|it| ((*it).to_owned(), 20)));
        for _ in 0..25 {
            world.step();
            assert_eq!(json!(world.objects.budgets[0].spec)["minAvailable"], 3);
            assert_eq!(leader_pod(&world), pod);
        }
    }
}

#[test]
fn a_missing_report_from_a_ready_pod_keeps_the_budget() {
    let mut world = at_risk(3);
    assert_eq!(min_available(&mut world), 3);
    let mut snapshot = world.snapshot();
    let desired = validate::check(&snapshot).unwrap();
    let mut restarted = snapshot.agents[LEADER].known().unwrap().clone();
    (restarted.health, restarted.role, restarted.warnings) = (None, None, vec![]);
    for agent in [Observed::Known(restarted), Observed::Absent] {
        snapshot.agents.insert(LEADER.into(), agent);
        let writes = format!("{:?}", reconcile::plan_towards(&snapshot, &desired).writes);
        assert!(!writes.contains("minAvailable"), "{writes}");
    }
}

#[test]
fn the_last_report_of_a_former_leader_blocks_no_eviction() {
    let mut world = at_risk(3);
    world.agents.get_mut("orders-1").unwrap().warnings.clear();
    assert_eq!(min_available(&mut world), 3);
    world.hand_over("orders-1");
    world.unresponsive.insert(LEADER.into(), 20);
    (0..5).for_each(|_| drop(world.step()));
    assert_eq!(json!(world.objects.budgets[0].spec)["minAvailable"], 2);
}

#[test]
fn the_loss_can_be_accepted_after_a_failed_resize() {
    let mut image = Shape::Elected.image();
    image.manifest.resize = vec![Resource::Cpu];
    let cpu = |limit| json!({"members": 3, "resources": {"limits": {"cpu": limit}}});
    let mut world = World::of(image, cpu(1));
    world.settle();
    report_risk(&mut world);
    world.has_room = false;
    let pod = leader_pod(&world);
    world.edit(cpu(2));
    // The resize times out on a follower, and later on the leader.
    for _ in 0..2 {
        world.settle();
        world.wait(2);
    }
    assert_blocked(&mut world);
    assert_eq!(leader_pod(&world), pod);
    let mut restart = world.new_operation(json!({"restart": {"acceptDataLoss": true}}));
    let result = world.run_to_completion(&mut restart);
    assert!(result.contains("3 of 3 members were restarted"), "{result}");
}

#[test]
fn a_link_reports_the_risks_of_the_leader() {
    for (disruption, expected_loss, expected_budget) in [
        (Disruption::LeaderChange, Some("Slot cdc is lost"), 3),
        (Disruption::LinkSwitchover, Some("Slot cdc is lost"), 2),
        (Disruption::Restart, None, 2),
    ] {
        let mut world = at_risk(3);
        world.agents.get_mut(LEADER).unwrap().warnings[0].applies_to = Some(disruption);
        assert_eq!(min_available(&mut world), expected_budget);
        let snapshot = world.snapshot();
        let linked = LinkedDatabase::of(&snapshot, &validate::routed(&snapshot).unwrap());
        assert_eq!(linked.unreplicated_data.as_deref(), expected_loss);
    }
}
