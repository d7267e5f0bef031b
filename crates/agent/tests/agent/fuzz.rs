//! Fuzzes the API of a real agent with the certificates of the operator, a peer and a mover. The
//! agent must answer every request, and neither of its processes may crash.

use backlot_standard::layout::names;
use backlot_standard::operation::OperationAction;
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;
use backlot_testkit::fuzz::{Case, seeds};
use serde_json::{Value, json};

use crate::client::Client;
use crate::support::{TestMember, UID, member, operation, view};

/// A member starts again after this many cases, because a valid view can block it for good.
const CASES_PER_MEMBER: usize = 50;

#[test]
fn no_request_crashes_the_agent() {
    for seed in seeds(3, 200) {
        let mut case = Case::new(seed);
        case.words = ["orders-0", "orders-1", "data", UID]
            .map(str::to_owned)
            .into();
        let mut target = TestMember::usual();
        target.bootstrap();
        let runtime = target.runtime();
        for generation in (3..).take(CASES_PER_MEMBER) {
            send_view(&target, &mut case, generation);
            send_other_request(&target, &mut case, generation);
        }
        assert_eq!(target.operator.get("/v1/status").unwrap().status, 200);
        assert!(
            target.runtime() == runtime && !target.log().contains("panicked"),
            "{}",
            target.log()
        );
    }
}

/// Sends a mutated view with a valid signature, as a faulty operator would.
fn send_view(target: &TestMember, case: &mut Case, generation: u64) {
    let mut valid = view(generation, true);
    valid.members.push(member(1, MemberState::Joined));
    (valid.hang_timeout_seconds, valid.auto_grow_percent) = (Some(30), Some(80));
    valid.groups[0].lease_milliseconds = (case.number(0..2) == 0).then_some(1500);
    if let Ok(mutated) = serde_json::from_value(case.mutate(&json!(valid))) {
        // A higher number would make the agent reject all later views.
        let (generation, operator_epoch) = (valid.generation, valid.operator_epoch);
        target.put_view(&backlot_standard::view::ClusterView {
            generation,
            operator_epoch,
            ..mutated
        });
    }
}

fn send_other_request(target: &TestMember, case: &mut Case, generation: u64) {
    let verb = *case.one_of(&[Verb::Join, Verb::Leave, Verb::Found]);
    let mut request = operation(
        &format!("operation-{generation}"),
        OperationAction::Verb(verb),
    );
    (request.view_generation, request.subject) = (generation, Some("orders-1".to_owned()));
    let id = json!({"ordinal": 1, "volume": 1});
    let election = json!({"from": id, "address": "127.0.0.9", "message": {"Refused": {"promised": 3, "to": id}}});
    let transfer = json!({"time": 1, "doneBytes": 1, "totalBytes": 2, "bytesPerSecond": 1, "isComplete": false});
    let (operator, peer, mover) = (
        names::operator(UID),
        names::member("orders-1", UID),
        names::mover(UID),
    );
    let requests: [(_, _, _, Value); 6] = [
        (&operator, "POST", "/v1/operations", json!(request)),
        (
            &peer,
            "PUT",
            "/v1/view",
            json!(target.ca.sign(&view(generation, true))),
        ),
        (&peer, "POST", "/v1/election", election),
        (&mover, "PUT", "/v1/transfer", transfer),
        (&mover, "PUT", "/v1/log", json!(1_700_000_000)),
        (
            &mover,
            "POST",
            "/v1/log",
            json!({"checkedAt": 1, "newestBackup": "a", "logBytes": 1}),
        ),
    ];
    let (name, method, path, valid) = case.one_of(&requests);
    let mut mutated = case.mutate(valid);
    if let Some(epoch) = mutated.get_mut("operatorEpoch") {
        *epoch = json!(request.operator_epoch);
    }
    let mut body = mutated.to_string().into_bytes();
    if case.number(0..5) == 0 {
        body = case.damage(body);
    }
    let client = Client::new(&target.ca, Some(target.ca.issue(name, false)), target.port);
    let response = client.request(method, path, "", &body);
    assert!(
        response.is_ok(),
        "{method} {path}: {response:?}\n{}",
        target.log()
    );
}
