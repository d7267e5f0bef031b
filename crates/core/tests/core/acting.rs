//! One-shot acts: recorded before anybody is asked, done once, given up when they come too late.

use backlot_api::DatabaseOperation;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{Observed, Question, Snapshot};
use backlot_core::operation::{self, Facts, Step};
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use crate::world::{Shape, World, from};

fn operation(spec: &Value) -> DatabaseOperation {
    let made = "2026-01-01T00:00:00Z";
    let mut operation = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseOperation",
        "metadata": {"name": "act", "creationTimestamp": made}, "spec": {"databaseName": "orders"},
    });
    let fields = spec.as_object().unwrap().clone();
    operation["spec"].as_object_mut().unwrap().extend(fields);
    from(operation)
}

/// Decides once, and keeps the status.
fn step(world: &World, operation: &mut DatabaseOperation) -> Step {
    let mut snapshot = world.snapshot();
    let wanted = validate::routed(&snapshot).unwrap();
    let decide = |snapshot: &Snapshot, operation: &DatabaseOperation| {
        let database = Some((snapshot, Some(&wanted)));
        operation::step(
            Facts {
                database,
                others: &[],
                trouble: None,
                now: snapshot.now,
            },
            operation,
        )
    };
    let mut step = decide(&snapshot, operation);
    for question in std::mem::take(&mut step.questions) {
        if let Question::Claim { name } = question {
            snapshot.answers.claims.insert(name, Observed::Absent);
        }
        step = decide(&snapshot, operation);
    }
    operation.status = Some(step.status.clone());
    step
}

fn says(operation: &DatabaseOperation, kind: &str) -> String {
    let mut conditions = operation
        .status
        .iter()
        .flat_map(|status| &status.conditions);
    let condition = conditions
        .find(|condition| condition.type_ == kind)
        .unwrap();
    format!(
        "{} {}: {}",
        condition.status, condition.reason, condition.message
    )
}

#[test]
fn a_switchover_is_recorded_before_anybody_is_asked_and_is_done_once() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    let mut act = operation(&json!({"switchover": {"to": "orders-2"}}));
    assert_eq!(step(&world, &mut act).requests, []);
    assert_eq!(
        act.status.as_ref().unwrap().previous_leader.as_deref(),
        Some("orders-0")
    );
    let asked = step(&world, &mut act).requests;
    assert_eq!(asked.len(), 1);
    assert_eq!(
        (asked[0].member.as_str(), asked[0].verb),
        ("orders-0", Verb::Switchover)
    );
    assert_eq!(asked[0].subject.as_deref(), Some("orders-2"));
    world.hand_over("orders-2");
    world.step();
    assert_eq!(step(&world, &mut act).requests, []);
    assert_eq!(
        says(&act, "Complete"),
        "True Complete: orders-2 leads, after orders-0"
    );
    assert!(act.is_over());
}

#[test]
fn a_switchover_that_cannot_be_says_why() {
    let cases = [
        (Shape::Agent, json!({}), "Unsupported"),
        (Shape::Leaderless, json!({}), "Unsupported"),
        (Shape::Elected, json!({"to": "orders-7"}), "MemberNotFound"),
    ];
    for (shape, to, reason) in cases {
        let world = World::ready(shape, json!({"members": 3}));
        let mut act = operation(&json!({ "switchover": to }));
        step(&world, &mut act);
        let failed = says(&act, "Failed");
        assert!(failed.starts_with(&format!("True {reason}")), "{failed}");
    }
}

#[test]
fn a_switchover_that_waits_for_too_long_is_given_up() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    world.silent.insert("orders-1".into(), 99);
    let mut act = operation(&json!({"switchover": {"to": "orders-1"}}));
    act.metadata.creation_timestamp = Some(from(json!(world.snapshot().now)));
    step(&world, &mut act);
    let waits = "False MembersNotReady: orders-1 must be healthy first";
    assert_eq!(says(&act, "Complete"), waits);
    world.wait(2);
    step(&world, &mut act);
    assert!(says(&act, "Failed").contains("given up after 60 seconds"));
}

#[test]
fn a_majority_is_given_up_only_when_its_loss_is_proven() {
    let accepted = json!({"recoverQuorum": {"acceptDataLoss": true}});
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    let mut act = operation(&accepted);
    step(&world, &mut act);
    assert!(says(&act, "Failed").starts_with("True RecoveryNotNeeded"));
    for lost in ["orders-0", "orders-1"] {
        world.unschedulable.insert(lost.into());
        world.remove_pod(lost);
    }
    world.step();
    let mut act = operation(&accepted);
    step(&world, &mut act);
    assert!(says(&act, "Complete").starts_with("False LossNotProven: orders-0 is silent"));
    world.remove_claim("orders-0");
    world.remove_claim("orders-1");
    assert_eq!(step(&world, &mut act).requests, []);
    let asked = step(&world, &mut act).requests;
    assert_eq!(asked.len(), 1);
    assert_eq!(
        (asked[0].member.as_str(), asked[0].verb),
        ("orders-2", Verb::Recover)
    );
    assert_eq!(asked[0].params["voters"], json!(["orders-2"]));
    // It won its last election just before the others were lost.
    world.hand_over("orders-2");
    world.step();
    step(&world, &mut act);
    assert!(says(&act, "Complete").starts_with("False Recovering"));
    world.engine.voters = ["orders-2".to_owned()].into();
    world.unschedulable.clear();
    world.settle();
    step(&world, &mut act);
    assert!(says(&act, "Complete").starts_with("True Complete: orders-2 leads"));
    assert_eq!(world.members().len(), 3, "lost members were replaced");
    assert!(world.condition("Ready").starts_with("True"));
}

/// A forced recovery that names the current cluster and epoch.
fn force(world: &World, member: &str) -> DatabaseOperation {
    let status = world.database.status.as_ref().unwrap();
    operation(&json!({"recoverQuorum": {
        "acceptDataLoss": true, "member": member,
        "clusterUid": status.cluster_uid, "epoch": status.groups[0].epoch,
    }}))
}

/// The leader is silent, and the other two members have not elected one yet.
fn electing() -> World {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    world.silent.insert("orders-0".into(), 99);
    world
}

#[test]
fn a_forced_recovery_is_refused_outside_the_outage_that_it_names() {
    let mut world = electing();
    let [mut foreign, mut stale, early] = ["orders-2"; 3].map(|member| force(&world, member));
    foreign.spec.recover_quorum.as_mut().unwrap().cluster_uid = Some("other".into());
    stale.spec.recover_quorum.as_mut().unwrap().epoch = Some(0);
    for (mut act, reason) in [
        (foreign, "ClusterUidMismatch"),
        (stale, "StaleEpoch"),
        (early, "Stopped"),
    ] {
        world.edit(json!({"stopped": reason == "Stopped"}));
        assert_eq!(step(&world, &mut act).requests, []);
        let failed = says(&act, "Failed");
        assert!(failed.starts_with(&format!("True {reason}")), "{failed}");
    }
}

#[test]
fn a_forced_recovery_lets_a_running_majority_elect_first() {
    let world = electing();
    let mut act = force(&world, "orders-2");
    for _ in 0..2 {
        assert_eq!(step(&world, &mut act).requests, []);
        assert!(says(&act, "Complete").starts_with("False Electing"));
    }
    let status = act.status.as_mut().unwrap();
    status.election_start_time.as_mut().unwrap().0 -= std::time::Duration::from_secs(70);
    step(&world, &mut act);
    assert_eq!(step(&world, &mut act).requests[0].member, "orders-2");
}

#[test]
fn a_member_is_forced_to_lead_only_while_there_is_no_leader() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    for (member, refusal) in [
        ("orders-2", "True RecoveryNotNeeded"),
        ("orders-9", "True MemberNotFound"),
    ] {
        let mut act = force(&world, member);
        assert_eq!(step(&world, &mut act).requests, []);
        assert!(says(&act, "Failed").starts_with(refusal));
    }
    for lost in ["orders-0", "orders-1"] {
        world.unschedulable.insert(lost.into());
        world.remove_pod(lost);
    }
    world.step();
    let mut act = force(&world, "orders-2");
    assert_eq!(step(&world, &mut act).requests, []);
    let asked = step(&world, &mut act).requests;
    assert_eq!((asked.len(), asked[0].member.as_str()), (1, "orders-2"));
    assert!(asked[0].params["forceAfterTerm"].is_u64());
}
