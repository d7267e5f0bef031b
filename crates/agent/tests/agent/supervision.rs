//! Tests for how the supervisor and the runtime handle each other's failures.

use std::time::{Duration, Instant};

use backlot_agent::process::is_alive;
use backlot_standard::operation::OperationAction;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{TestMember, operation, view};

#[test]
fn a_killed_runtime_is_restarted_and_the_engine_is_untouched() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let (engine, runtime, before) = (member.engine(), member.runtime(), member.status());
    kill(runtime, Signal::SIGKILL).unwrap();
    member.wait("another runtime", || {
        member.operator.get("/v1/status").is_ok()
    });
    member.wait_phase(EnginePhase::Running);
    let after = member.status();
    assert_eq!(member.engine(), engine);
    assert_ne!(member.runtime(), runtime);
    assert_eq!((after.boot_id, after.engine.starts), (before.boot_id, 1));
    assert!(after.revision > before.revision);
    assert_eq!(after.config.applied_generation, Some(2));
    // The engine's output still reaches the log.
    let log = member.log().len();
    assert_eq!(member.terminate(), Some(0));
    assert!(member.log()[log..].contains("engine stops"));
}

/// Delays before each kill. They are fixed, so that failures are reproducible.
const PAUSES_MS: [u64; 8] = [5, 150, 90, 300, 220, 40, 400, 120];

#[test]
fn runtimes_killed_at_any_moment_lose_no_operation_and_do_nothing_twice() {
    let mut member = TestMember::usual();
    member.start();
    member.send_view(&view(1, false));
    let kill_and_wait = |pause: u64| {
        std::thread::sleep(Duration::from_millis(pause));
        kill(member.runtime(), Signal::SIGKILL).unwrap();
        member.wait("another runtime", || {
            member.operator.get("/v1/status").is_ok()
        });
    };
    let ask = |id: &str, action: OperationAction| {
        // The response may be lost when the runtime is killed. Retrying is always safe.
        member.wait("accepted", || {
            let body = serde_json::to_vec(&operation(id, action)).unwrap();
            let answer = member.operator.request("POST", "/v1/operations", "", &body);
            answer.is_ok_and(|answer| [200, 202].contains(&answer.status))
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| ask("found", OperationAction::Verb(Verb::Found)));
        kill_and_wait(60);
        kill_and_wait(120);
    });
    member.wait("found", || {
        member
            .operator
            .get("/v1/operations/found")
            .is_ok_and(|a| a.body.contains("\"done\""))
    });
    let rows = std::fs::read_to_string(member.path("data/db/rows")).unwrap();
    member.send_view(&view(2, true));
    member.wait_phase(EnginePhase::Running);
    let starts = member.status().engine.starts;
    for (index, pause) in PAUSES_MS.into_iter().enumerate() {
        let action = if index % 2 == 0 {
            OperationAction::Restart
        } else {
            OperationAction::Verb(Verb::Join)
        };
        let id = format!("operation-{index}");
        std::thread::scope(|scope| {
            scope.spawn(|| ask(&id, action));
            kill_and_wait(pause);
        });
        member.wait(&id, || {
            member
                .operator
                .get(&format!("/v1/operations/{id}"))
                .is_ok_and(|answer| answer.body.contains("\"done\""))
        });
    }
    member.wait_phase(EnginePhase::Running);
    let status = member.status();
    // Each of the four restarts may be repeated once, if the runtime was killed during it.
    assert!(
        (starts + 4..=starts + 8).contains(&status.engine.starts),
        "{status:?}"
    );
    assert_eq!(
        std::fs::read_to_string(member.path("data/db/rows")).unwrap(),
        rows
    );
    for index in (1..8).step_by(2) {
        let id = format!("operation-{index}");
        let attempts: Vec<_> = member
            .calls("join")
            .into_iter()
            .filter(|call| call[1] == id)
            .map(|call| call[2].clone())
            .collect();
        let mut once = attempts.clone();
        once.dedup();
        assert_eq!(attempts, once, "an attempt was begun twice");
    }
}

#[test]
fn a_hung_runtime_is_killed_and_restarted() {
    let mut member = TestMember::usual();
    member.ping_timeout_ms = 900;
    member.bootstrap();
    let (engine, runtime) = (member.engine(), member.runtime());
    kill(runtime, Signal::SIGSTOP).unwrap();
    let started = Instant::now();
    member.wait("the runtime is killed", || !is_alive(runtime));
    assert!(
        started.elapsed() >= Duration::from_millis(500),
        "{:?}",
        started.elapsed()
    );
    member.wait("another runtime", || {
        member.operator.get("/v1/status").is_ok()
    });
    member.wait_phase(EnginePhase::Running);
    assert_eq!(member.engine(), engine);
}

#[test]
fn the_engine_is_killed_when_the_supervisor_hangs() {
    let mut member = TestMember::usual();
    member.ping_timeout_ms = 900;
    member.behave(
        "engine",
        "setsid sh -c 'echo $$ >'$root'/daemon; sleep 600' &",
    );
    member.bootstrap();
    let engine = member.engine().unwrap();
    let daemon = Pid::from_raw(
        std::fs::read_to_string(member.path("daemon"))
            .unwrap()
            .trim()
            .parse()
            .unwrap(),
    );
    let supervisor = member.supervisor();
    kill(supervisor, Signal::SIGSTOP).unwrap();
    member.wait("the engine is gone", || {
        !is_alive(engine) && !is_alive(daemon)
    });
    kill(supervisor, Signal::SIGCONT).unwrap();
    member.wait("a second start", || member.status().engine.starts == 2);
    member.wait_phase(EnginePhase::Running);
}

#[test]
fn a_dead_supervisor_leaves_nothing_behind() {
    let mut member = TestMember::usual();
    member.behave(
        "engine",
        "setsid sh -c 'echo $$ >'$root'/daemon; sleep 600' &",
    );
    member.bootstrap();
    let daemon = Pid::from_raw(
        std::fs::read_to_string(member.path("daemon"))
            .unwrap()
            .trim()
            .parse()
            .unwrap(),
    );
    let (supervisor, runtime, engine) = (
        member.supervisor(),
        member.runtime(),
        member.engine().unwrap(),
    );
    kill(supervisor, Signal::SIGKILL).unwrap();
    let until = Instant::now() + Duration::from_secs(5);
    while [runtime, engine, daemon].into_iter().any(is_alive) {
        assert!(Instant::now() < until, "something outlives the supervisor");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A shell script that replaces the agent's runtime process. It sets a leader lease deadline and
/// never renews it.
const STUB_RUNTIME: &str = r#"#!/bin/sh
[ "$1" = version ] && exit 1
root=$(dirname "$0")/../..
read -r hello <&0
printf '%s\n' "$hello" >>$root/hello
printf '%s\n' '{"is":"ready"}' >&0
case $hello in
*'"engine":null'*'"fenced":false'*)
    printf '%s\n' '{"is":"start","argv":["sh","-c","setsid sh -c \"echo \\$\\$ >'$root'/daemon; sleep 600\" & echo $$ >'$root'/main; wait"],"env":{"PATH":"/usr/bin:/bin"}}' >&0
    while [ ! -s $root/daemon ]; do sleep 0.02; done
    awk '{printf "{\"is\":\"deadline\",\"at\":%d}\n", $1 * 1000 + 600}' /proc/uptime >&0
    echo $(date +%s%3N) >$root/set
    ;;
esac
while :; do printf '%s\n' '{"is":"ping","number":1}' >&0; sleep 0.2; done
"#;

pub fn use_stub_runtime(member: &mut TestMember) {
    let runtime = member.path("backlot/agent/runtime");
    std::fs::write(&runtime, STUB_RUNTIME).unwrap();
    std::fs::set_permissions(
        &runtime,
        std::os::unix::fs::PermissionsExt::from_mode(0o755),
    )
    .unwrap();
    member.runtime_binary = Some(runtime);
}

#[test]
fn the_supervisors_deadline_kills_every_process_of_the_member() {
    let mut member = TestMember::usual();
    use_stub_runtime(&mut member);
    member.start_supervisor();
    member.wait("the deadline is set", || member.path("set").exists());
    let read = |file: &str| {
        Pid::from_raw(
            std::fs::read_to_string(member.path(file))
                .unwrap()
                .trim()
                .parse()
                .unwrap(),
        )
    };
    let (main, daemon) = (read("main"), read("daemon"));
    assert!(is_alive(main) && is_alive(daemon));
    let started = Instant::now();
    while is_alive(main) || is_alive(daemon) {
        assert!(
            started.elapsed() < Duration::from_secs(3),
            "processes survived the deadline"
        );
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(started.elapsed() > Duration::from_millis(300));
    member.wait("the next runtime receives the fenced flag", || {
        std::fs::read_to_string(member.path("hello")).is_ok_and(|text| {
            text.lines()
                .last()
                .is_some_and(|line| line.contains("\"fenced\":true"))
        })
    });
}
