//! Tests for health polls.

use std::time::Duration;

use backlot_standard::operation::OperationAction;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;

use crate::support::{TestMember, operation, view};

#[test]
fn garbage_from_health_is_unknown_not_down() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.behave(
        "health",
        "printf '{\"output\":{\"process\":\"dancing\"}}' >$DB_RESULT; exit 0",
    );
    member.wait("unknown", || member.status().health.is_none());
    assert_eq!(member.operator.get("/readyz").unwrap().status, 503);
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(member.status().engine.starts, 1);
    assert_eq!(member.status().engine.phase, EnginePhase::Running);
}

#[test]
fn a_single_failed_poll_is_retried_and_keeps_the_status() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.wait("well", || member.status().health.is_some());
    member.behave(
        "health",
        "[ -e $DB_ROOT/missed ] || { : >$DB_ROOT/missed; exit 31; }",
    );
    let log = |text: &str| member.log().contains(text);
    member.wait("the poll is retried", || {
        assert!(member.status().health.is_some(), "health was discarded");
        log("role checks are succeeding again")
    });
    assert!(log("role check of the engine failed"));
}

#[test]
fn an_unready_engine_is_polled_more_often() {
    let mut member = TestMember::usual();
    member.edit_manifest("poll: {seconds: 1}", "poll: {seconds: 10}");
    member.bootstrap();
    member.behave(
        "health",
        r#"echo >>$DB_ROOT/polls
        if [ "$(wc -l <$DB_ROOT/polls)" -le 7 ]; then
            result '{"output": {"process": "up", "ready": false}}'; exit 0
        fi"#,
    );
    let is_ready = || member.status().health.is_some_and(|it| it.ready);
    member.wait("unready", || !is_ready());
    // Seven regular intervals exceed the timeout.
    member.wait("ready", is_ready);
}

#[test]
fn an_engine_reported_as_hung_three_times_is_restarted() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.behave(
        "health",
        "result '{\"output\":{\"process\":\"hung\",\"ready\":false}}'; exit 0",
    );
    member.wait("stopped as hung", || {
        member.log().contains("hung three times")
    });
    member.behave("health", "true");
    member.wait("a second start", || member.status().engine.starts >= 2);
    member.wait_phase(EnginePhase::Running);
}

#[test]
fn an_engine_that_is_not_up_in_time_is_restarted() {
    let mut member = TestMember::usual();
    member.edit_manifest("maxSeconds: 20", "maxSeconds: 1");
    member.behave("engine", "sleep 600");
    member.start();
    member.send_view(&view(1, false));
    member.post(&operation("found", OperationAction::Verb(Verb::Found)));
    member.wait("a second start", || member.status().engine.starts >= 2);
    assert!(member.log().contains("within the startup timeout"));
}

#[test]
fn warnings_are_reported_until_the_verb_succeeds_without_them() {
    let mut member = TestMember::usual();
    member.bootstrap();
    member.behave(
        "health",
        r#"result '{"output": {"process": "up", "ready": true}, "warnings": ["slot a is invalid"],
            "risks": [{"on": "leaderChange", "message": "slot b is lost"}]}'; exit 0"#,
    );
    member.wait("warnings", || member.status().warnings.len() == 2);
    member.behave("health", "exit 31");
    member.wait("unknown health", || member.status().health.is_none());
    let warnings = member.status().warnings;
    assert!(warnings[0].applies_to.is_some());
    assert_eq!(warnings[1].message, "slot a is invalid");
    member.behave("health", "true");
    member.wait("no warnings", || member.status().warnings.is_empty());
}

#[test]
fn secrets_in_a_health_message_are_redacted() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let secret = crate::support::SECRET;
    let health = serde_json::json!({"output": {
        "process": "up", "ready": true, "cluster": "ok", "message": format!("login {secret}"),
    }});
    member.behave("health", &format!("echo '{health}' >$DB_RESULT; exit 0"));
    let message = || {
        member
            .status()
            .health
            .map(|it| it.message)
            .unwrap_or_default()
    };
    member.wait("the message is reported", || message().contains("login"));
    assert!(!message().contains(secret));
}
