//! Progress and timeouts of verbs that move data.

use backlot_standard::operation::OperationAction;
use backlot_standard::verb::Verb;

use crate::elections::Group;
use crate::support::{TestMember, operation, view};

/// Writes 2 MiB five times a second, for six seconds.
const FILL: &str =
    "for i in $(seq 30); do head -c 2097152 /dev/urandom >$DB_ROOT/data/part$i; sleep 0.2; done";

#[test]
fn a_verb_that_fills_the_volume_times_out_only_without_growth() {
    for (script, exit) in [(FILL, "done"), ("sleep 60", "unknown")] {
        let mut member = TestMember::usual();
        member.edit_manifest("verbs:", "verbs:\n  found: {timeoutSeconds: 2}");
        member.behave("found", script);
        member.start();
        member.send_view(&view(1, false));
        member.post(&operation("found", OperationAction::Verb(Verb::Found)));
        member.wait("a call has ended", || {
            member.report("found")["exit"].is_string()
        });
        assert_eq!(member.report("found")["exit"], exit);
    }
}

#[test]
fn a_clone_reports_its_size_and_that_of_its_source() {
    let mut group = Group::start();
    let leader = group.wait_for_leader(None);
    for member in &group.members {
        std::fs::write(member.path("data/large"), vec![1; 8 << 20]).unwrap();
    }
    let member = &mut group.members[(leader + 1) % 3];
    member.kill();
    member.edit_manifest("verbs:", "verbs:\n  clone: {timeoutSeconds: 2}");
    let stale = r#"{ result '{"output": {"state": "stale"}}'; exit 0; }"#;
    member.behave(
        "prepare",
        &format!("[ -e $DB_ROOT/data/part30 ] || {stale}"),
    );
    member.behave("clone", FILL);
    member.start();
    member.wait("the clone reports progress", || {
        let loading = member.status().loading;
        loading.is_some_and(|it| it.done_bytes >= 2 << 20 && it.total_bytes >= Some(8 << 20))
    });
    member.wait("the clone has ended", || member.status().loading.is_none());
    assert!(member.path("data/part30").exists());
}

#[test]
fn an_operation_reports_the_remaining_bytes_as_its_total() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let pending = r#"result '{"progress": {"fraction": 0, "remainingBytes": 700}}'; exit 10"#;
    member.behave("join", pending);
    member.post(&operation("join", OperationAction::Verb(Verb::Join)));
    member.wait("the total is reported", || {
        member.report("join")["throughput"]["totalBytes"] == 700
    });
}
