//! Switchover and quorum recovery operations. Each is recorded before it is sent to a member, runs
//! once, and can time out.

use backlot_api::DatabaseOperation;
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{Observed, Question, Snapshot};
use backlot_core::operation::{self, Facts, Step};
use backlot_standard::result::{ClusterHealth, Disruption};
use backlot_standard::status::Warning;
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use crate::conditions::report;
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

/// Reconciles the operation once and stores its status.
fn step(world: &World, operation: &mut DatabaseOperation) -> Step {
    step_with(world.snapshot(), operation)
}

fn step_with(mut snapshot: Snapshot, operation: &mut DatabaseOperation) -> Step {
    let desired = validate::routed(&snapshot).unwrap();
    let decide = |snapshot: &Snapshot, operation: &DatabaseOperation| {
        let database = Some((snapshot, Some(&desired)));
        operation::step(
            Facts {
                database,
                others: &[],
                last_error: None,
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

fn condition_text(operation: &DatabaseOperation, kind: &str) -> String {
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
fn a_requested_leader_change_waits_while_it_would_lose_data() {
    for (kind, started) in [("switchover", "SwitchingOver"), ("restart", "Restarting")] {
        let mut world = World::ready(Shape::Elected, json!({"members": 3}));
        let progress = |world: &World, accepts: bool| {
            let mut resource = operation(&json!({kind: {"acceptDataLoss": accepts}}));
            json!(step(world, &mut resource).status.conditions).to_string()
        };
        assert!(progress(&world, false).contains(started));
        world.agents.get_mut("orders-0").unwrap().warnings = vec![Warning {
            member: "orders-0".into(),
            verb: "health".into(),
            message: "Slot cdc is lost".into(),
            applies_to: Some(Disruption::LeaderChange),
        }];
        let waiting = progress(&world, false);
        assert!(waiting.contains("Slot cdc is lost"), "{waiting}");
        assert!(!waiting.contains(started), "{waiting}");
        assert!(progress(&world, true).contains(started));
    }
}

#[test]
fn switchover_is_recorded_before_it_is_requested_and_runs_once() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    let mut resource = operation(&json!({"switchover": {"to": "orders-2"}}));
    assert_eq!(step(&world, &mut resource).requests, []);
    assert_eq!(
        resource.status.as_ref().unwrap().previous_leader.as_deref(),
        Some("orders-0")
    );
    let requests = step(&world, &mut resource).requests;
    assert_eq!(requests.len(), 1);
    assert_eq!(
        (requests[0].member.as_str(), requests[0].verb),
        ("orders-0", Verb::Switchover)
    );
    assert_eq!(requests[0].subject.as_deref(), Some("orders-2"));
    world.hand_over("orders-2");
    world.step();
    let mut without_followers = world.snapshot();
    let health = &mut report(&mut without_followers, "orders-2").health;
    health.as_mut().unwrap().cluster = ClusterHealth::NoQuorum;
    assert_eq!(step_with(without_followers, &mut resource).requests, []);
    assert!(!resource.is_over(), "the new leader accepts no writes yet");
    assert_eq!(step(&world, &mut resource).requests, []);
    assert_eq!(
        condition_text(&resource, "Complete"),
        "True Complete: orders-2 is the leader, replacing orders-0"
    );
    assert!(resource.is_over());
}

#[test]
fn impossible_switchover_reports_the_reason() {
    let cases = [
        (Shape::Agent, json!({}), "Unsupported"),
        (Shape::Leaderless, json!({}), "Unsupported"),
        (Shape::Elected, json!({"to": "orders-7"}), "MemberNotFound"),
    ];
    for (shape, to, reason) in cases {
        let world = World::ready(shape, json!({"members": 3}));
        let mut resource = operation(&json!({ "switchover": to }));
        step(&world, &mut resource);
        let failed = condition_text(&resource, "Failed");
        assert!(failed.starts_with(&format!("True {reason}")), "{failed}");
    }
}

#[test]
fn switchover_never_targets_the_follower_without_a_vote() {
    let start = |world: &World, to| {
        let mut resource = operation(&json!({ "switchover": to }));
        step(world, &mut resource);
        resource
    };
    // Unlike real agents, the simulation gives every member a vote.
    let mut two = World::ready(Shape::Elected, json!({"members": 2}));
    two.engine.voters.remove("orders-1");
    assert!(condition_text(&start(&two, json!({})), "Failed").contains("does not vote"));

    let mut four = World::ready(Shape::Elected, json!({"members": 4}));
    four.engine.voters.remove("orders-3");
    let to_non_voter = start(&four, json!({"to": "orders-3"}));
    assert!(condition_text(&to_non_voter, "Failed").contains("does not vote"));
    for voter in ["orders-1", "orders-2"] {
        four.unresponsive.insert(voter.into(), 99);
    }
    assert_eq!(start(&four, json!({})).status.unwrap().target_leader, None);
}

#[test]
fn an_engine_that_elects_its_leader_switches_over_only_with_the_verb() {
    for has_verb in [false, true] {
        let mut image = Shape::Quorum.image();
        image.verbs.extend(has_verb.then_some(Verb::Switchover));
        let mut world = World::of(image, json!({"members": 3}));
        world.settle();
        let mut resource = operation(&json!({"switchover": {"to": "orders-2"}}));
        step(&world, &mut resource);
        if has_verb {
            let request = step(&world, &mut resource).requests.remove(0);
            assert_eq!(request.verb, Verb::Switchover);
            assert_eq!(request.subject.as_deref(), Some("orders-2"));
        } else {
            assert!(condition_text(&resource, "Failed").starts_with("True Unsupported"));
        }
    }
}

#[test]
fn blocked_switchover_times_out() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    world.unresponsive.insert("orders-1".into(), 99);
    let mut resource = operation(&json!({"switchover": {"to": "orders-1"}}));
    resource.metadata.creation_timestamp = Some(from(json!(world.snapshot().now)));
    step(&world, &mut resource);
    let waits =
        "False MembersNotReady: waiting for orders-1 to become healthy before the switchover";
    assert_eq!(condition_text(&resource, "Complete"), waits);
    world.wait(2);
    step(&world, &mut resource);
    assert!(condition_text(&resource, "Failed").contains("timed out after 60 seconds"));
}

#[test]
fn quorum_recovery_requires_proof_that_members_are_lost() {
    let accepted = json!({"recoverQuorum": {"acceptDataLoss": true}});
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    let mut resource = operation(&accepted);
    step(&world, &mut resource);
    assert!(condition_text(&resource, "Failed").starts_with("True RecoveryNotNeeded"));
    for lost in ["orders-0", "orders-1"] {
        world.unschedulable.insert(lost.into());
        world.remove_pod(lost);
    }
    world.step();
    let mut resource = operation(&accepted);
    step(&world, &mut resource);
    assert!(
        condition_text(&resource, "Complete")
            .starts_with("False LossNotProven: orders-0 is unreachable")
    );
    world.remove_claim("orders-0");
    world.remove_claim("orders-1");
    assert_eq!(step(&world, &mut resource).requests, []);
    let requests = step(&world, &mut resource).requests;
    assert_eq!(requests.len(), 1);
    assert_eq!(
        (requests[0].member.as_str(), requests[0].verb),
        ("orders-2", Verb::Recover)
    );
    assert_eq!(requests[0].params["voters"], json!(["orders-2"]));
    // The survivor won its last election just before the other members were lost.
    world.hand_over("orders-2");
    world.step();
    step(&world, &mut resource);
    assert!(condition_text(&resource, "Complete").starts_with("False Recovering"));
    world.engine.voters = ["orders-2".to_owned()].into();
    world.step();
    world.database.status = step(&world, &mut resource).database_status;
    world.unschedulable.clear();
    world.settle();
    step(&world, &mut resource);
    assert!(
        condition_text(&resource, "Complete")
            .starts_with("True Complete: orders-2 is the leader; lost members")
    );
    assert_eq!(world.members().len(), 3, "lost members were replaced");
    assert!(world.condition("Ready").starts_with("True"));
}

/// Builds a `recoverQuorum` operation that makes `member` the leader, with the current cluster UID
/// and election term.
fn force(world: &World, member: &str) -> DatabaseOperation {
    let status = world.database.status.as_ref().unwrap();
    operation(&json!({"recoverQuorum": {
        "acceptDataLoss": true, "member": member,
        "clusterUid": status.cluster_uid, "epoch": status.groups[0].epoch,
    }}))
}

/// Returns a simulation in which the leader is unreachable and the other two members have not
/// elected a new leader yet.
fn electing() -> World {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    world.unresponsive.insert("orders-0".into(), 99);
    world
}

#[test]
fn a_forced_recovery_is_refused_outside_the_outage_that_it_names() {
    let mut world = electing();
    let [mut foreign, mut stale, early] = ["orders-2"; 3].map(|member| force(&world, member));
    foreign.spec.recover_quorum.as_mut().unwrap().cluster_uid = Some("other".into());
    stale.spec.recover_quorum.as_mut().unwrap().epoch = Some(0);
    for (mut resource, reason) in [
        (foreign, "ClusterUidMismatch"),
        (stale, "StaleEpoch"),
        (early, "Stopped"),
    ] {
        world.edit(json!({"stopped": reason == "Stopped"}));
        assert_eq!(step(&world, &mut resource).requests, []);
        let failed = condition_text(&resource, "Failed");
        assert!(failed.starts_with(&format!("True {reason}")), "{failed}");
    }
}

#[test]
fn a_forced_recovery_lets_a_running_majority_elect_first() {
    let world = electing();
    let mut resource = force(&world, "orders-2");
    for _ in 0..2 {
        assert_eq!(step(&world, &mut resource).requests, []);
        assert!(condition_text(&resource, "Complete").starts_with("False Electing"));
    }
    let status = resource.status.as_mut().unwrap();
    status.election_start_time.as_mut().unwrap().0 -= std::time::Duration::from_secs(70);
    step(&world, &mut resource);
    assert_eq!(step(&world, &mut resource).requests[0].member, "orders-2");
}

#[test]
fn a_member_is_forced_to_lead_only_while_there_is_no_leader() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    for (member, refusal) in [
        ("orders-2", "True RecoveryNotNeeded"),
        ("orders-9", "True MemberNotFound"),
    ] {
        let mut resource = force(&world, member);
        assert_eq!(step(&world, &mut resource).requests, []);
        assert!(condition_text(&resource, "Failed").starts_with(refusal));
    }
    for lost in ["orders-0", "orders-1"] {
        world.unschedulable.insert(lost.into());
        world.remove_pod(lost);
    }
    world.step();
    let mut resource = force(&world, "orders-2");
    assert_eq!(step(&world, &mut resource).requests, []);
    let requests = step(&world, &mut resource).requests;
    assert_eq!(
        (requests.len(), requests[0].member.as_str()),
        (1, "orders-2")
    );
    let term = requests[0].params["forceAfterTerm"].as_u64().unwrap();

    world.engine.voters = ["orders-2".to_owned()].into();
    world.step();
    let recorded = &world.database.status.as_ref().unwrap().groups[0];
    assert_eq!(recorded.epoch, term, "one member's report is not enough");
    world.database.status = step(&world, &mut resource).database_status;
    step(&world, &mut resource);
    assert!(condition_text(&resource, "Complete").starts_with("True"));
}

/// Returns a group in which only `survivor` is left, and a request to force it to lead.
fn forcing(survivor: &str) -> (World, DatabaseOperation) {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    for lost in world.names().into_iter().filter(|it| it != survivor) {
        world.remove_pod(&lost);
        world.unschedulable.insert(lost);
    }
    world.step();
    let resource = force(&world, survivor);
    (world, resource)
}

#[test]
fn forcing_the_recorded_leader_records_its_new_term() {
    let (mut world, mut resource) = forcing("orders-0");
    step(&world, &mut resource);
    let requests = step(&world, &mut resource).requests;
    let term = requests[0].params["forceAfterTerm"].as_u64().unwrap();
    world.engine.voters = ["orders-0".to_owned()].into();
    world.step();
    world.database.status = step(&world, &mut resource).database_status;
    assert!(!resource.is_over());
    assert!(world.database.status.as_ref().unwrap().groups[0].epoch > term);
    step(&world, &mut resource);
    assert!(condition_text(&resource, "Complete").starts_with("True"));
}

#[test]
fn no_member_is_forced_while_an_unrecorded_leader_accepts_writes() {
    let (mut world, mut resource) = forcing("orders-2");
    world.engine.voters = ["orders-2".to_owned()].into();
    world.step();
    resource.spec.recover_quorum.as_mut().unwrap().member = Some("orders-1".into());
    step(&world, &mut resource);
    assert!(condition_text(&resource, "Failed").starts_with("True RecoveryNotNeeded"));
}
