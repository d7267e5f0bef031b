//! Lifecycle tests: bootstrap, start from the stored view, graceful stop, settings and leadership.

use backlot_standard::operation::OperationAction;
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::DataState;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use backlot_standard::view::ClusterView;

use crate::support::{MEMBER, TestMember, member, operation, view};

pub fn with_config(generation: u64, settings: &[(&str, &str)]) -> ClusterView {
    let mut view = view(generation, true);
    let config = settings
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    view.components.get_mut("data").unwrap().config = config;
    view
}

fn led_by(generation: u64, leader: &str) -> ClusterView {
    let mut view = view(generation, true);
    view.groups[0].leader = Some(leader.to_owned());
    view.groups[0].epoch = generation;
    view.members.push(member(1, MemberState::Joined));
    view
}

#[test]
fn a_group_is_bootstrapped_once_and_only_on_request() {
    let mut member = TestMember::usual();
    member.start();
    member.wait_blocked("WaitingForView");
    member.send_view(&view(1, false));
    member.wait_blocked("WaitingForBootstrap");
    assert!(member.calls("found").is_empty());
    let report = member.operate(&operation("db/found-1", OperationAction::Verb(Verb::Found)));
    assert_eq!(report["state"], "done", "{report}");
    assert_eq!(report["result"]["changed"], true);
    let status = member.status();
    assert_eq!(status.engine.phase, EnginePhase::Running);
    assert_eq!(status.blocked, None);
    member.wait("ready", || {
        member.operator.get("/readyz").unwrap().status == 200
    });
    member.send_view(&view(2, true));
    let again = member.operate(&operation("db/found-1", OperationAction::Verb(Verb::Found)));
    assert_eq!(again, report);
    let another = member.operate(&operation("db/found-2", OperationAction::Verb(Verb::Found)));
    assert_eq!(
        (&another["state"], &another["result"]["changed"]),
        (&"done".into(), &false.into())
    );
    assert_eq!(member.calls("found").len(), 1);
    assert!(member.calls("render").iter().all(|call| call[4] == "true"));
    let config = std::fs::read_to_string(member.path("run/db/engine.conf")).unwrap();
    assert_eq!(config, format!("password={}\n", crate::support::SECRET));
}

#[test]
fn a_verb_found_that_needs_the_engine_runs_after_its_start() {
    let mut member = TestMember::usual();
    member.edit_manifest("verbs:\n", "verbs:\n  found: {engine: running}\n");
    member.start();
    member.send_view(&view(1, false));
    member.behave("found", "test -e \"$DB_ROOT/run/db/up\" || exit 30");
    let report = member.operate(&operation("found", OperationAction::Verb(Verb::Found)));
    assert_eq!(report["state"], "done", "{report}");
    assert_eq!(member.status().engine.starts, 1);
}

#[test]
fn bootstrap_with_agent_elections_includes_the_promotion() {
    let mut member = TestMember::new(&[
        "render", "prepare", "found", "health", "role", "promote", "demote", "follow",
    ]);
    member.edit_manifest("engine: fixture\n", "engine: fixture\nelections: agent\n");
    member.bootstrap();
    assert!(member.path("run/db/writable").exists());
    member.send_view(&led_by(3, MEMBER));
    let engine = member.engine();
    // A restarted engine starts fenced and is promoted again.
    let report = member.operate(&operation("restart", OperationAction::Restart));
    assert_eq!(report["state"], "done", "{report}");
    assert_ne!(member.engine(), engine);
    member.wait("promoted again", || member.path("run/db/writable").exists());
    assert!(member.calls("follow").is_empty());
    // With a new leader, the engine becomes read-only and `follow` is called once.
    member.send_view(&led_by(4, "orders-1"));
    member.wait("follows", || member.calls("follow").len() == 1);
    assert!(!member.path("run/db/writable").exists());
    assert_eq!(member.calls("demote").len(), 1);
    let mut moved = led_by(5, "orders-1");
    moved.members[1].address = "10.0.0.2".to_owned();
    member.send_view(&moved);
    member.wait("follows the new address", || {
        member.calls("follow").len() == 2
    });
    assert_eq!(member.status().engine.starts, 2);
}

#[test]
fn a_deposed_leader_without_demote_is_restarted_fenced() {
    let mut member = TestMember::new(&["render", "prepare", "found", "health", "role", "promote"]);
    member.edit_manifest("engine: fixture\n", "engine: fixture\nelections: agent\n");
    member.bootstrap();
    assert!(member.path("run/db/writable").exists());
    member.send_view(&led_by(3, "orders-1"));
    member.wait("restarted", || member.status().engine.starts == 2);
    member.wait_phase(EnginePhase::Running);
    assert!(!member.path("run/db/writable").exists());
}

#[test]
fn a_restarted_container_starts_its_engine_from_the_last_view() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let before = member.status();
    assert_eq!(member.terminate(), Some(0));
    assert!(member.log().contains("engine stops"));
    member.start();
    member.wait_phase(EnginePhase::Running);
    let after = member.status();
    assert_eq!(after.view_generation, Some(2));
    assert_eq!(after.incarnation, before.incarnation);
    assert_ne!(after.boot_id, before.boot_id);
    assert_eq!(after.data, Some(DataState::Existing));
    assert_eq!(member.calls("found").len(), 1);
    assert_eq!(member.calls("render").last().unwrap()[4], "false");
}

#[test]
fn the_stop_runs_pre_stop_and_the_signals_in_order() {
    let mut member = TestMember::new(&["render", "prepare", "found", "health", "pre-stop"]);
    // Ignores SIGTERM, ends at SIGINT. It starts its only child first: dash loses a signal that
    // comes during a vfork.
    member.behave(
        "engine",
        "sleep 60 & trap 'echo term' TERM; trap 'echo int; exit 0' INT; touch $root/run/db/up; \
         while :; do wait; done",
    );
    member.bootstrap();
    assert_eq!(member.terminate(), Some(0));
    assert_eq!(member.calls("pre-stop").len(), 1);
    let log = member.log();
    let at = |word: &str| {
        log.find(&format!("\"message\":\"{word}\""))
            .unwrap_or_else(|| panic!("no {word}\n{log}"))
    };
    assert!(at("term") < at("int"));
    assert!(!log.contains("killing it"), "{log}");
}

#[test]
fn an_engine_that_ignores_every_signal_is_killed_and_the_exit_code_is_0() {
    let mut member = TestMember::usual();
    member.edit_manifest("seconds: 3", "seconds: 1");
    member.edit_manifest("seconds: 2}", "seconds: 1}");
    member.behave(
        "engine",
        "touch $root/run/db/up; trap '' TERM INT; while :; do sleep 0.1; done",
    );
    member.bootstrap();
    let engine = member.engine().unwrap();
    assert_eq!(member.terminate(), Some(0));
    assert!(!backlot_agent::process::is_alive(engine));
}

#[test]
fn stop_holds_across_containers_until_a_restart() {
    let mut member = TestMember::usual();
    member.bootstrap();
    assert_eq!(
        member.operate(&operation("stop", OperationAction::Stop))["state"],
        "done"
    );
    member.wait_phase(EnginePhase::Stopped);
    assert_eq!(member.terminate(), Some(0));
    member.start();
    member.wait_phase(EnginePhase::Stopped);
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert_eq!(member.status().engine.phase, EnginePhase::Stopped);
    assert_eq!(
        member.operate(&operation("go", OperationAction::Restart))["state"],
        "done"
    );
    member.wait_phase(EnginePhase::Running);
}

#[test]
fn live_settings_are_applied_and_others_wait_for_a_restart() {
    let mut member = TestMember::new(&["render", "prepare", "found", "health", "reconfigure"]);
    member.bootstrap();
    member.wait("settled", || {
        member.status().config.applied_generation == Some(2)
    });
    // Bootstrap changed the group's membership, which already caused a `reconfigure`.
    let calls = member.calls("reconfigure").len();
    member.send_view(&with_config(3, &[("greeting", "hello"), ("workers", "4")]));
    member.wait("applied", || {
        member.status().config.applied_generation == Some(3)
    });
    assert_eq!(member.calls("reconfigure").len(), calls + 1);
    assert_eq!(member.calls("reconfigure").last().unwrap()[3], "config");
    assert_eq!(member.status().config.pending_restart, ["workers"]);
    // A rejected value is reported, and the corrected value is applied immediately.
    member.behave(
        "reconfigure",
        "grep -q wrong \"$DB_CONFIG\" && { echo no such greeting >&2; exit 20; }; true",
    );
    member.send_view(&with_config(4, &[("greeting", "wrong"), ("workers", "4")]));
    member.wait("the error is shown", || {
        member.status().config.error.is_some()
    });
    member.send_view(&with_config(5, &[("greeting", "hello"), ("workers", "4")]));
    member.wait("the error is gone", || {
        member.status().config.error.is_none()
    });
    member.wait("applied", || {
        member.status().config.applied_generation == Some(5)
    });
    let mut restart = operation("restart", OperationAction::Restart);
    restart.reason = CallReason::Config;
    member.operate(&restart);
    assert!(member.status().config.pending_restart.is_empty());
    assert!(member.log().contains("engine starts with greeting hello"));
    assert_eq!(member.calls("render").last().unwrap()[3], "config");
}

#[test]
fn a_new_member_clones_until_it_is_done_and_starts() {
    let mut member = TestMember::new(&["render", "prepare", "clone", "health"]);
    member.behave(
        "clone",
        "n=$(cat $DB_ROOT/n 2>/dev/null || echo 0); echo $((n+1)) >$DB_ROOT/n
         if [ $n -lt 2 ]; then result '{\"retry\":{\"afterSeconds\":1}}'; exit 10; fi",
    );
    let mut view = view(1, true);
    view.groups[0].bootstrap_member = Some("orders-1".to_owned());
    view.members[0].state = MemberState::New;
    member.start();
    member.send_view(&view);
    member.wait_blocked("WaitingForAdmission");
    view.generation = 2;
    view.members[0].state = MemberState::Joining;
    member.send_view(&view);
    member.wait_phase(EnginePhase::Running);
    assert_eq!(member.calls("clone").len(), 3);
    let report = member.operate_once(&operation("join", OperationAction::Verb(Verb::Join)));
    assert_eq!(
        (&report["state"], &report["exit"]),
        (&"failed".into(), &"unsupported".into())
    );
}

#[test]
fn prepare_can_request_a_new_address() {
    let mut member = TestMember::usual();
    let result = r#"{"retry": {"afterSeconds": 1, "need": "newAddress"}}"#;
    member.behave("prepare", &format!("echo '{result}' >$DB_RESULT; exit 11"));
    member.start();
    member.send_view(&view(1, false));
    member.wait_blocked("AddressConflict");
}

#[test]
fn post_start_is_repeated_until_done_and_shown_meanwhile() {
    let mut member = TestMember::new(&["render", "prepare", "found", "health", "post-start"]);
    member.behave(
        "post-start",
        "test -e $DB_ROOT/go || { echo not yet; exit 30; }",
    );
    member.start();
    member.send_view(&view(1, false));
    member.post(&operation("found", OperationAction::Verb(Verb::Found)));
    member.wait_blocked("VerbFailed");
    assert!(member.status().blocked.unwrap().message.contains("not yet"));
    assert_eq!(member.status().engine.phase, EnginePhase::Starting);
    std::fs::write(member.path("go"), "").unwrap();
    member.wait_phase(EnginePhase::Running);
    member.wait("found is done", || {
        member.report("found")["state"] == "done"
    });
}

#[test]
fn an_image_with_render_alone_works() {
    let mut member = TestMember::new(&["render"]);
    member.start();
    member.send_view(&view(1, false));
    let report = member.operate(&operation("found", OperationAction::Verb(Verb::Found)));
    assert_eq!(report["state"], "done", "{report}");
    member.send_view(&view(2, true));
    assert_eq!(member.terminate(), Some(0));
    // Without `prepare`, the agent's marker file shows that the volume has data.
    member.start();
    member.wait_phase(EnginePhase::Running);
}
