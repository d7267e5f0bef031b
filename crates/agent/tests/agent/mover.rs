//! What a mover gets of a member, and what it may do to it.

use std::io::Write as _;

use backlot_standard::backup::LogState;
use backlot_standard::layout::names;
use backlot_standard::operation::Act;
use backlot_standard::verb::Verb;
use base64::Engine as _;
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use crate::client::{Answer, Client};
use crate::support::{TestMember, UID, operation, view};

fn member() -> (TestMember, Client) {
    member_with("spool: /data/spool")
}

fn member_with(more: &str) -> (TestMember, Client) {
    let verbs = "render prepare found health role backup restore rotate-log";
    let member = TestMember::new(&verbs.split(' ').collect::<Vec<_>>());
    let backup = format!("backup: {{methods: [{{name: all, consistency: exact}}], {more}}}");
    member.edit_manifest("standard: \"0.1\"", &format!("standard: \"0.4\"\n{backup}"));
    let identity = member.authority.issue(&names::mover(UID), false);
    let mover = Client::new(&member.authority, Some(identity), member.port);
    (member, mover)
}

fn call(mover: &Client, verb: &str, params: &Value, body: &[u8]) -> Answer {
    let headers = format!("te: trailers\r\nbacklot-params: {params}\r\n");
    mover
        .request("POST", &format!("/v1/data/{verb}"), &headers, body)
        .unwrap()
}

fn trailer(answer: &Answer) -> Value {
    let (_, report) = answer.body.split_once("backlot-report: ").unwrap();
    let report = base64::engine::general_purpose::STANDARD.decode(report.trim());
    serde_json::from_slice(&report.unwrap()).unwrap()
}

#[test]
fn a_backup_ends_with_the_verbs_word_and_is_in_no_log() {
    let (mut member, mover) = member();
    member.start_founded();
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
    assert!(member.log().contains("a note") && !member.log().contains("rows"));
}

#[test]
fn a_mover_may_do_nothing_else_and_nobody_else_gets_the_data() {
    let (mut member, mover) = member();
    member.start_founded();
    assert_eq!(mover.get("/v1/status").unwrap().status, 403);
    assert_eq!(call(&mover, "found", &json!({}), b"").status, 403);
    assert_eq!(
        call(&mover, "restore", &json!({"part": "backup"}), b"").status,
        409
    );
    assert_eq!(mover.get("/v1/log/../db/rows").unwrap().status, 404);
    let peer = member
        .authority
        .issue(&names::member("orders-1", UID), false);
    let peer = Client::new(&member.authority, Some(peer), member.port);
    assert_eq!(call(&peer, "backup", &json!({}), b"").status, 403);
    assert!(member.calls("restore").is_empty() && member.calls("backup").is_empty());
}

#[test]
fn a_restore_counts_only_after_its_end_and_a_broken_stream_has_none() {
    let (mut member, mover) = member();
    member.start();
    member.show(&view(1, false));
    // `prepare` holds the volume until then, and a restore would be answered with Busy.
    member.wait_blocked("WaitingForFounding");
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
    member.wait("half is there", || read("got") == "half");
    drop(broken);
    member.wait("the verb is ended", || {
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
        "what is whole is not begun anew"
    );

    member.kill();
    member.start();
    assert!(member.status().restored);
    member.behave("found", "[ $DB_VOLUME_RESTORED = true ]");
    assert_eq!(
        member.operate(&operation("found", Act::Verb(Verb::Found)))["state"],
        "done"
    );
}

#[test]
fn a_member_that_runs_takes_a_backup_only_while_its_view_says_so_and_only_one() {
    let (mut member, mover) = member_with("restorePhase: running");
    member.start_founded();
    member.wait("ready", || {
        member.operator.get("/readyz").unwrap().status == 200
    });
    let give = |params| call(&mover, "restore", &params, b"").status;
    assert_eq!(give(json!({"part": "backup"})), 409);
    let mut restoring = view(3, true);
    restoring.restoring = true;
    member.show(&restoring);
    assert_eq!(give(json!({"part": "backup", "directory": "/"})), 409);
    assert_eq!(
        ["backup", "end", "backup"].map(|part| give(json!({"part": part}))),
        [200, 200, 409]
    );
}

#[test]
fn a_spool_comes_with_a_start_and_goes_when_nobody_wants_it() {
    let (mut member, mover) = member();
    member.start_founded();
    let mut wanted = view(3, true);
    wanted.log_archive = true;
    member.show(&wanted);
    assert_eq!(
        member.status().config.pending_restart,
        ["backup.logArchive"]
    );
    assert!(!member.path("data/spool").exists());
    member.operate(&operation("restart", Act::Restart));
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

    member.show(&view(4, true));
    member.wait("no spool", || state().is_none());
    assert!(!member.path("data/spool").exists());
}

/// Starts a member whose log was archived `age` seconds ago.
fn archived_member(is_leader: bool, age: u64) -> (TestMember, Client) {
    let (mut member, mover) = member();
    let role = json!({"output": {"role": if is_leader { "leader" } else { "follower" }, "writable": is_leader}});
    member.behave("role", &format!("result '{role}'; exit 0"));
    member.start_founded();
    let mut wanted = view(3, true);
    wanted.log_archive = true;
    member.show(&wanted);
    member.operate(&operation("restart", Act::Restart));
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
    kill(member.keeper(), Signal::SIGTERM).unwrap();
    let tail = mover.get("/v1/log-tail").unwrap().json();
    assert!(tail["completeUntil"].is_i64(), "{tail} {}", member.log());
    assert_eq!(mover.get("/v1/log/0001").unwrap().body, "last");
    drop(mover.request("DELETE", "/v1/log-tail", "", b""));
    assert_eq!(member.exit_code(), Some(0));
    assert!(!member.log().contains("did not confirm"));
}

#[test]
fn a_follower_does_not_wait_for_the_archiver() {
    let (mut member, _) = archived_member(false, 0);
    assert_eq!(member.terminate(), Some(0));
    assert!(!member.log().contains("did not confirm"));
}

#[test]
fn an_incomplete_spool_is_offered_to_a_late_archiver_but_not_reported_as_complete() {
    let (member, mover) = archived_member(true, 3600);
    std::fs::write(member.path("run/db/spool-incomplete"), "").unwrap();
    kill(member.keeper(), Signal::SIGTERM).unwrap();
    let tail = mover.get("/v1/log-tail").unwrap().json();
    assert!(
        tail.is_object() && tail["completeUntil"].is_null(),
        "{tail}"
    );
}
