//! Tests that only one engine uses a volume, even if Kubernetes mounts the volume twice.

use std::fs::File;
use std::time::Duration;

use backlot_agent::process::is_alive;
use backlot_standard::operation::OperationAction;
use backlot_standard::status::EnginePhase;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{TestMember, operation};

/// An engine script that closes all inherited descriptors, as many daemons do.
const CLOSES_ALL: &str = "exec 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-\n";

fn is_free(member: &TestMember) -> bool {
    let lock = File::open(member.path("data/.backlot/lock")).unwrap();
    lock.try_lock().is_ok()
}

/// Asserts that a second container waits, and starts after `end` terminates the first container.
fn waits_for(mut first: TestMember, end: impl FnOnce(&mut TestMember)) {
    let mut twin = first.twin();
    twin.start();
    twin.wait_blocked("VolumeInUse");
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(twin.engine(), None);
    assert!(twin.calls("prepare").is_empty(), "a verb touched the data");
    assert_eq!(first.status().engine.phase, EnginePhase::Running);
    end(&mut first);
    twin.wait("the second engine starts", || twin.engine().is_some());
    twin.wait_phase(EnginePhase::Running);
}

#[test]
fn a_second_container_waits_until_the_first_one_has_left_the_volume() {
    let mut first = TestMember::usual();
    first.bootstrap();
    waits_for(first, |first| assert_eq!(first.terminate(), Some(0)));
}

#[test]
fn an_engine_that_closes_all_its_descriptors_keeps_its_volume_until_it_has_ended() {
    let mut first = TestMember::usual();
    first.behave("engine", CLOSES_ALL);
    first.bootstrap();
    let engine = first.engine().unwrap();
    let open = std::fs::read_dir(format!("/proc/{engine}/fd")).unwrap();
    let open = open.filter_map(|entry| std::fs::read_link(entry.unwrap().path()).ok());
    assert!(!open.into_iter().any(|file| file.ends_with("lock")));
    // Killing the runtime or the supervisor does not release the lock while the engine is alive.
    kill(first.runtime(), Signal::SIGKILL).unwrap();
    assert!(!is_free(&first));
    first.wait("another runtime", || {
        first.operator.get("/v1/status").is_ok()
    });
    first.wait_phase(EnginePhase::Running);
    waits_for(first, |first| {
        kill(first.supervisor(), Signal::SIGKILL).unwrap();
        while is_alive(engine) {
            if is_free(first) {
                // A killed process runs no more code, but may stay visible for a moment.
                std::thread::sleep(Duration::from_secs(1));
                assert!(!is_alive(engine), "the lock was released too early");
            }
        }
    });
}

#[test]
fn the_lock_is_released_after_all_engine_processes_exit() {
    let mut member = TestMember::usual();
    let daemon = format!("(setsid sh -c '{CLOSES_ALL} echo $$ >'$root'/daemon; sleep 600' &)\n");
    member.behave("engine", &(daemon + CLOSES_ALL));
    member.bootstrap();
    let read = || std::fs::read_to_string(member.path("daemon")).unwrap_or_default();
    member.wait("the daemon", || read().ends_with('\n'));
    let daemon = Pid::from_raw(read().trim().parse().unwrap());
    assert!(is_alive(daemon) && !is_free(&member));
    // An engine restart within the container is not blocked by the container's own lock.
    let report = member.operate(&operation("restart", OperationAction::Restart));
    assert_eq!(report["state"], "done", "{report}");
    assert!(!is_alive(daemon) && !member.log().contains("VolumeInUse"));
    kill(member.engine().unwrap(), Signal::SIGKILL).unwrap();
    member.wait("a third start", || member.status().engine.starts == 3);
    member.wait_phase(EnginePhase::Running);
    assert!(!member.log().contains("VolumeInUse"));
    let report = member.operate(&operation("stop", OperationAction::Stop));
    assert_eq!(report["state"], "done", "{report}");
    assert!(is_free(&member));
}

#[test]
fn a_verb_that_works_on_the_stopped_engines_data_holds_the_volume() {
    let mut member = TestMember::usual();
    member.behave(
        "found",
        "echo >$DB_ROOT/bootstrapping; until [ -e $DB_ROOT/go ]; do sleep 0.05; done",
    );
    member.start();
    member.send_view(&crate::support::view(1, false));
    let found = operation(
        "found",
        OperationAction::Verb(backlot_standard::verb::Verb::Found),
    );
    member.post(&found);
    member.wait("bootstrap begins", || member.path("bootstrapping").exists());
    assert!(!is_free(&member));
    std::fs::write(member.path("go"), "").unwrap();
    assert_eq!(member.operate(&found)["state"], "done");
}
