//! Tests for the mover endpoints and their authorization.

use std::io::Write as _;

use backlot_standard::backup::LogState;
use backlot_standard::layout::names;
use backlot_standard::operation::OperationAction;
use backlot_standard::verb::Verb;
use base64::Engine as _;
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use crate::client::{Client, Response};
use crate::support::{TestMember, UID, operation, view};

fn member() -> (TestMember, Client) {
    member_with("spool: /data/spool")
}

fn member_with(more: &str) -> (TestMember, Client) {
    let verbs = "render prepare found health role backup restore rotate-log upgrade-data";
    let member = TestMember::new(&verbs.split(' ').collect::<Vec<_>>());
    let backup = format!("backup: {{methods: [{{name: all, consistency: exact}}], {more}}}");
    member.edit_manifest("standard: \"0.1\"", &format!("standard: \"0.4\"\n{backup}"));
    let identity = member.ca.issue(&names::mover(UID), false);
    let mover = Client::new(&member.ca, Some(identity), member.port);
    (member, mover)
}

/// Starts a ready member whose image has backup sets. `rules` are added to the manifest's `verbs`.
pub fn member_with_sets(rules: &str) -> (TestMember, Client) {
    let (member, mover) = member_with("restorePhase: running");
    member.edit_manifest("consistency: exact", "consistency: exact, scope: files");
    (start_with_rules(member, rules), mover)
}

fn start_with_rules(mut member: TestMember, rules: &str) -> TestMember {
    member.edit_manifest("verbs:", &format!("verbs:{rules}"));
    member.bootstrap();
    member.wait("ready", || {
        member.operator.get("/readyz").unwrap().status == 200
    });
    member
}

fn call(mover: &Client, verb: &str, params: &Value, body: &[u8]) -> Response {
    let headers = format!("te: trailers\r\nbacklot-params: {params}\r\n");
    mover
        .request("POST", &format!("/v1/data/{verb}"), &headers, body)
        .unwrap()
}

fn trailer(answer: &Response) -> Value {
    let (_, report) = answer.body.split_once("backlot-report: ").unwrap();
    let report = base64::engine::general_purpose::STANDARD.decode(report.trim());
    serde_json::from_slice(&report.unwrap()).unwrap()
}

#[test]
fn a_backup_ends_with_an_outcome_trailer_and_its_data_is_not_logged() {
    let (mut member, mover) = member();
    member.bootstrap();
    member.wait("ready", || {
        member.operator.get("/readyz").unwrap().status == 200
    });
    member.behave("backup", "echo rows of $DB_PARAM_METHOD; echo a note >&2");
    let whole = call(&mover, "backup", &json!({"method": "all"}), b"");
    assert!(whole.body.contains("rows of all\n") && !whole.body.contains("a note"));
    assert_eq!(trailer(&whole)["exit"], "done");
    member.behave("backup", "echo half of the rows; kill -9 $$");
    assert_eq!(
        trailer(&call(&mover, "backup", &json!({}), b""))["exit"],
        "unknown"
    );
    let large = r#"result '{"output": {"position": "'$(seq -s x 1000)'"}}'"#;
    member.behave("backup", &format!("{large}; exit 0"));
    let refused = trailer(&call(&mover, "backup", &json!({}), b""));
    assert_eq!(refused["exit"], "failed", "an output must not be dropped");
    assert!(member.log().contains("a note") && !member.log().contains("rows"));
}

#[test]
fn movers_are_limited_to_data_endpoints_and_members_cannot_use_them() {
    let (mut member, mover) = member();
    member.bootstrap();
    assert_eq!(mover.get("/v1/status").unwrap().status, 403);
    assert_eq!(call(&mover, "found", &json!({}), b"").status, 403);
    assert_eq!(
        call(&mover, "restore", &json!({"part": "backup"}), b"").status,
        409
    );
    assert_eq!(mover.get("/v1/log/../db/rows").unwrap().status, 404);
    let peer = member.ca.issue(&names::member("orders-1", UID), false);
    let peer = Client::new(&member.ca, Some(peer), member.port);
    assert_eq!(call(&peer, "backup", &json!({}), b"").status, 403);
    assert!(member.calls("restore").is_empty() && member.calls("backup").is_empty());
}

#[test]
fn a_restore_completes_only_after_an_uninterrupted_last_part() {
    let (mut member, mover) = member();
    member.start();
    member.send_view(&view(1, false));
    // `prepare` holds the volume until then, and a restore would be answered with Busy.
    member.wait_blocked("WaitingForBootstrap");
    member.behave(
        "restore",
        "echo $$ >$DB_ROOT/pid; cat >$DB_ROOT/got; : >$DB_ROOT/saw-an-end",
    );
    let mut broken = mover.open().unwrap();
    let head = "POST /v1/data/restore HTTP/1.1\r\nhost: m\r\ncontent-length: 9\r\n";
    write!(
        broken,
        "{head}backlot-params: {{\"part\": \"end\"}}\r\n\r\nhalf"
    )
    .unwrap();
    broken.flush().unwrap();
    let read = |name| std::fs::read_to_string(member.path(name)).unwrap_or_default();
    member.wait("half of the data arrived", || read("got") == "half");
    drop(broken);
    member.wait("the verb has exited", || {
        !std::path::Path::new("/proc")
            .join(read("pid").trim())
            .exists()
    });
    assert!(!member.status().restored);

    let escape = json!({"part": "segment", "segment": "../db"});
    assert_eq!(call(&mover, "restore", &escape, b"").status, 400);
    let part = |part: &str| call(&mover, "restore", &json!({"part": part}), b"all rows");
    assert_eq!(part("backup").json()["exit"], "done");
    assert_eq!(
        (&*read("got"), member.status().restored),
        ("all rows", false)
    );
    assert_eq!(part("end").json()["exit"], "done");
    assert_eq!(
        part("backup").status,
        409,
        "a completed restore must not start again"
    );

    member.kill();
    member.start();
    assert!(member.status().restored);
    member.behave("found", "[ $DB_VOLUME_RESTORED = true ]");
    assert_eq!(
        member.operate(&operation("found", OperationAction::Verb(Verb::Found)))["state"],
        "done"
    );
}

#[test]
fn a_running_member_restores_only_once_and_only_if_the_view_allows_it() {
    let (member, mover) = member_with_sets("");
    let give = |params| call(&mover, "restore", &params, b"").status;
    assert_eq!(give(json!({"part": "backup"})), 409);
    let mut restoring = view(3, true);
    restoring.restoring = true;
    member.send_view(&restoring);
    assert_eq!(give(json!({"part": "backup", "directory": "/"})), 409);
    assert_eq!(
        ["backup", "end", "backup"].map(|part| give(json!({"part": part}))),
        [200, 200, 409]
    );
}

#[test]
fn the_spool_is_created_at_start_and_removed_when_archiving_is_disabled() {
    let (mut member, mover) = member();
    member.bootstrap();
    let mut desired = view(3, true);
    desired.log_archive = true;
    member.send_view(&desired);
    assert_eq!(
        member.status().config.pending_restart,
        ["backup.logArchive"]
    );
    assert!(!member.path("data/spool").exists());
    member.operate(&operation("restart", OperationAction::Restart));
    let state = || member.status().log.map(|log| log.state);
    assert_eq!(state(), Some(LogState::New));
    assert!(member.status().config.pending_restart.is_empty());

    for name in ["0002", ".new", "0001"] {
        std::fs::write(member.path("data/spool").join(name), name).unwrap();
    }
    assert_eq!(
        mover.get("/v1/log").unwrap().json(),
        json!(["0001", "0002"])
    );
    assert_eq!(mover.get("/v1/log/0002").unwrap().body, "0002");
    assert_eq!(
        mover
            .request("DELETE", "/v1/log/0001", "", b"")
            .unwrap()
            .status,
        200
    );
    assert_eq!(mover.get("/v1/log").unwrap().json(), json!(["0002"]));
    mover.request("PUT", "/v1/log", "", b"1000").unwrap();
    assert_eq!(state(), Some(LogState::Behind(1000)));

    member.send_view(&view(4, true));
    member.wait("no spool", || state().is_none());
    assert!(!member.path("data/spool").exists());
}

/// Starts a member whose log was archived `age` seconds ago.
fn archived_member(is_leader: bool, age: u64) -> (TestMember, Client) {
    let (mut member, mover) = member();
    let role = json!({"output": {"role": if is_leader { "leader" } else { "follower" }, "writable": is_leader}});
    member.behave("role", &format!("result '{role}'; exit 0"));
    member.bootstrap();
    let mut desired = view(3, true);
    desired.log_archive = true;
    member.send_view(&desired);
    member.operate(&operation("restart", OperationAction::Restart));
    member.wait("a role", || member.status().role.is_some());
    let until = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - age;
    mover
        .request("PUT", "/v1/log", "", until.to_string().as_bytes())
        .unwrap();
    (member, mover)
}

#[test]
fn a_terminated_leader_serves_its_spool_until_the_archiver_has_the_tail() {
    let (mut member, mover) = archived_member(true, 0);
    std::fs::write(member.path("data/spool/0001"), "last").unwrap();
    kill(member.supervisor(), Signal::SIGTERM).unwrap();
    let tail = mover.get("/v1/log-tail").unwrap().json();
    assert!(tail["completeUntil"].is_i64(), "{tail} {}", member.log());
    assert_eq!(mover.get("/v1/log/0001").unwrap().body, "last");
    drop(mover.request("DELETE", "/v1/log-tail", "", b""));
    assert_eq!(member.exit_code(), Some(0));
    assert!(!member.log().contains("waiting for the archiver"));
}

#[test]
fn a_conversion_waits_until_the_archiver_has_the_tail() {
    let (member, mover) = archived_member(true, 0);
    member.behave("upgrade-data", "exit 0");
    member.operate(&operation("stop", OperationAction::Stop));
    let convert = operation("convert", OperationAction::Verb(Verb::UpgradeData));
    member.post(&convert);
    let tail = mover.get("/v1/log-tail").unwrap().json();
    assert!(tail["completeUntil"].is_i64(), "{tail} {}", member.log());
    assert_eq!(member.report("convert")["state"], "running");
    drop(mover.request("DELETE", "/v1/log-tail", "", b""));
    member.wait("the conversion", || {
        member.report("convert")["state"] == "done"
    });
    assert!(!member.log().contains("waiting for the archiver"));
}

#[test]
fn a_follower_does_not_wait_for_the_archiver() {
    let (mut member, _) = archived_member(false, 0);
    assert_eq!(member.terminate(), Some(0));
    assert!(!member.log().contains("waiting for the archiver"));
}

#[test]
fn an_incomplete_spool_is_offered_to_a_late_archiver_but_not_reported_as_complete() {
    let (member, mover) = archived_member(true, 3600);
    std::fs::write(member.path("run/db/spool-incomplete"), "").unwrap();
    kill(member.supervisor(), Signal::SIGTERM).unwrap();
    let tail = mover.get("/v1/log-tail").unwrap().json();
    assert!(
        tail.is_object() && tail["completeUntil"].is_null(),
        "{tail}"
    );
}

const SHORT_TIMEOUTS: &str = "\n  backup: {timeoutSeconds: 2}\n  restore: {timeoutSeconds: 2}";

#[test]
fn a_backup_times_out_only_if_it_sends_no_data() {
    let (member, mover) = member();
    let member = start_with_rules(member, SHORT_TIMEOUTS);
    member.behave("backup", "for i in $(seq 25); do echo row; sleep 0.2; done");
    let slow = trailer(&call(&mover, "backup", &json!({}), b""));
    assert_eq!(slow["exit"], "done", "{slow}");
    member.behave("backup", "echo row; while sleep 0.2; do echo log >&2; done");
    let stalled = trailer(&call(&mover, "backup", &json!({}), b""));
    let message = stalled["message"].as_str().unwrap();
    assert!(message.contains("2 s without transferring"), "{message}");
}

#[test]
fn a_restore_into_a_running_cluster_times_out_only_without_progress() {
    let (member, mover) = member_with_sets(SHORT_TIMEOUTS);
    let mut restoring = view(3, true);
    restoring.restoring = true;
    member.send_view(&restoring);
    let exits = |exit: &str| {
        let response = call(&mover, "restore", &json!({"part": "load"}), b"");
        response.body.contains(&format!(r#"{{"exit":"{exit}""#))
    };
    member.behave("restore", "for i in $(seq 25); do echo; sleep 0.2; done");
    assert!(exits("done"));
    member.behave("restore", "sleep 60");
    assert!(exits("unknown"));
}

#[test]
fn a_restore_times_out_only_if_it_reads_no_data() {
    let (mut member, mover) = member();
    member.edit_manifest("verbs:", &format!("verbs:{SHORT_TIMEOUTS}"));
    member.start();
    member.send_view(&view(1, false));
    member.wait_blocked("WaitingForBootstrap");
    let (part, data) = (json!({"part": "backup"}), vec![0; 25 << 20]);
    let read = "for i in $(seq 25); do head -c 1048576 >/dev/null; sleep 0.2; done";
    member.behave("restore", read);
    let slow = call(&mover, "restore", &part, &data).json();
    assert_eq!(slow["exit"], "done", "{slow}");
    member.behave("restore", "sleep 60");
    let stalled = call(&mover, "restore", &part, b"rows").json();
    assert_eq!(stalled["exit"], "unknown", "{stalled}");
}

#[test]
fn a_movers_progress_appears_in_the_status() {
    let (mut member, mover) = member();
    member.bootstrap();
    let report = json!({"time": 7, "doneBytes": 5, "bytesPerSecond": 1, "isComplete": false});
    let body = report.to_string();
    let put = |client: &Client| client.request("PUT", "/v1/transfer", "", body.as_bytes());
    assert_ne!(put(&member.operator).unwrap().status, 200);
    assert_eq!(put(&mover).unwrap().status, 200);
    assert_eq!(json!(member.status().transfer), report);
}
