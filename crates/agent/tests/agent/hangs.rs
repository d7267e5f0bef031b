//! Busy engines, stuck engines, stalled volumes and forced recovery.

use std::thread::sleep;
use std::time::Duration;

use backlot_standard::operation::OperationAction;
use backlot_standard::request::MemberState;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;

use crate::elections::{Group, takes_writes};
use crate::support::{TestMember, operation};

const TIMEOUT: u32 = 4;

fn group(members: u32) -> Group {
    let mut group = Group::start_with(members);
    group.hang_timeout_seconds = Some(TIMEOUT);
    group.send_view(MemberState::Joined);
    group
}

fn outlast_timeout() {
    sleep(Duration::from_secs(u64::from(TIMEOUT) + 2));
}

fn report(member: &TestMember, process: &str) {
    let output = format!(r#"{{"output":{{"process":"{process}","ready":false}}}}"#);
    member.behave("health", &format!("result '{output}'; exit 0"));
}

/// Simulates a frozen volume by replacing the agent's volume probe file with a FIFO. Opening the
/// FIFO for writing blocks, because it has no reader.
fn stall_volume(member: &TestMember) {
    nix::unistd::mkfifo(&member.path("fifo"), Mode::S_IRWXU).unwrap();
    std::fs::rename(member.path("fifo"), member.path("data/.backlot/probe")).unwrap();
}

#[test]
fn a_busy_engine_that_does_not_answer_stays_ready() {
    let mut member = TestMember::usual();
    member.behave("engine", "(until [ -e $root/spin ]; do sleep 0.1; done; exec timeout 60 nice -n 19 sh -c 'while :; do :; done') &");
    member.bootstrap();
    std::fs::write(member.path("spin"), "").unwrap();
    sleep(Duration::from_secs(1));
    report(&member, "hung");
    outlast_timeout();
    let status = member.status();
    assert_eq!(status.engine.starts, 1);
    let health = status.health.unwrap();
    assert!(health.ready);
    assert_eq!(health.reasons, ["Overloaded"]);
}

#[test]
fn a_single_engine_that_alternates_between_hung_and_stuck_is_restarted() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let script = r#"if rmdir $odd; then state=stuck; else mkdir $odd; state=hung; fi
        result '{"output":{"process":"'$state'","ready":false}}'; exit 0"#;
    let odd = member.path("odd");
    member.behave("health", &format!("odd={}; {script}", odd.display()));
    member.wait("a restart", || member.status().engine.starts > 1);
}

#[test]
fn a_promotion_that_returns_the_role_does_not_depend_on_the_role_verb() {
    let mut group = Group::start();
    let former = group.wait_for_leader(None);
    let promote = r#"echo 'exit 31' >"$DB_ROOT/behave/role"; touch "$DB_ROOT/run/db/writable"
        result '{"output":{"role":"leader","writable":true}}'; exit 0"#;
    for follower in (0..3).filter(|index| *index != former) {
        group.members[follower].behave("promote", promote);
    }
    group.members[former].kill();
    let leader = &group.members[group.wait_for_leader(Some(former))];
    leader.wait("the role that promote returned", || {
        leader.status().role.is_some_and(|it| it.writable)
    });
}

#[test]
fn slow_polls_leave_most_of_the_time_to_a_starting_engine() {
    let mut member = TestMember::usual();
    member.edit_manifest("poll: {seconds: 1}", "poll: {seconds: 10}");
    member.edit_manifest("maxSeconds: 20", "maxSeconds: 600");
    member.bootstrap();
    let output = r#"{"output":{"process":"starting","ready":false}}"#;
    let polls = member.path("polls").display().to_string();
    let script = format!("date +%s%3N >>{polls}; sleep 1; result '{output}'; exit 0");
    member.behave("health", &script);
    kill(member.engine().unwrap(), Signal::SIGKILL).unwrap();
    let times = || -> Vec<u64> {
        let text = std::fs::read_to_string(&polls).unwrap_or_default();
        text.lines().map(|line| line.parse().unwrap()).collect()
    };
    // The start itself triggers the first polls.
    for count in 1..=4 {
        member.wait("another poll", || times().len() >= count);
    }
    let times = times();
    assert!(times[3] - times[2] >= 4000, "{times:?}");
}

#[test]
fn a_stuck_leader_is_replaced() {
    let group = group(3);
    let first = group.wait_for_leader(None);
    report(&group.members[first], "stuck");
    group.wait_for_leader(Some(first));
    assert!(
        group.members[first]
            .log()
            .contains("the engine cannot serve any client")
    );
}

#[test]
fn an_engine_that_is_stuck_from_its_start_is_restarted() {
    let mut group = group(3);
    let follower = (group.wait_for_leader(None) + 1) % 3;
    let member = &mut group.members[follower];
    member.kill();
    report(member, "stuck");
    member.start();
    member.wait("the stuck engine is restarted", || {
        member.log().contains("the engine cannot serve any client")
            && member.status().engine.starts > 1
    });
}

#[test]
fn a_leader_with_a_stalled_volume_is_replaced() {
    let group = group(3);
    let first = group.wait_for_leader(None);
    stall_volume(&group.members[first]);
    group.members[first].wait_blocked("VolumeStalled");
    group.wait_for_leader(Some(first));
    assert_eq!(group.members[first].engine(), None);
}

#[test]
fn followers_report_that_their_rebuild_is_delayed() {
    let group = Group::start();
    let leader = group.wait_for_leader(None);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for follower in followers {
        group.members[follower].behave("follow", "exit 22");
    }
    for follower in followers {
        kill(group.members[follower].engine().unwrap(), Signal::SIGKILL).unwrap();
    }
    for follower in followers {
        group.members[follower].wait_blocked("WaitingForRebuild");
    }
}

#[test]
fn no_engine_is_killed_when_all_volumes_stall() {
    let group = group(3);
    let leader = &group.members[group.wait_for_leader(None)];
    group.members.iter().for_each(stall_volume);
    leader.wait_blocked("VolumeStalled");
    outlast_timeout();
    assert!(takes_writes(leader));
    assert!(!leader.status().health.unwrap().ready);
}

#[test]
fn the_only_member_is_restarted_if_it_stays_stuck() {
    let mut group = group(1);
    group.hang_timeout_seconds = Some(1);
    group.send_view(MemberState::Joined);
    let member = &group.members[0];
    report(member, "stuck");
    member.wait("a kill", || {
        member.log().contains("the engine cannot serve any client")
    });
}

#[test]
fn a_follower_that_reports_corruption_at_every_start_gets_a_new_copy() {
    let mut group = Group::start();
    let follower = (group.wait_for_leader(None) + 1) % 3;
    let member = &mut group.members[follower];
    member.kill();
    member.edit_manifest(
        "maxSeconds: 20",
        "maxSeconds: 20, corruptionMessages: [bad checksum]",
    );
    member.behave(
        "engine",
        "[ -e $root/copied ] || { echo bad checksum; seq 1000; exit 1; }",
    );
    std::fs::remove_file(member.path("run/db/up")).unwrap();
    member.behave("clone", ": >$DB_ROOT/copied");
    member.start();
    member.wait("a new copy", || member.path("copied").exists());
    member.wait_phase(EnginePhase::Running);
}

#[test]
fn the_only_member_is_not_killed() {
    let group = group(1);
    let member = &group.members[0];
    let engine = member.engine();
    report(member, "stuck");
    outlast_timeout();
    stall_volume(member);
    outlast_timeout();
    assert_eq!(member.engine(), engine);
}

#[test]
fn a_forced_member_leads_without_a_majority_a_position_or_its_votes() {
    for has_lost_votes in [false, true] {
        let mut group = Group::start();
        let mut force = operation("force", OperationAction::Verb(Verb::Recover));
        force
            .params
            .insert("forceAfterTerm".to_owned(), group.term().into());
        group.members.iter_mut().for_each(TestMember::kill);
        let chosen = &mut group.members[2];
        if has_lost_votes {
            std::fs::remove_file(chosen.path("data/.backlot/election")).unwrap();
        }
        chosen.behave("role", "exit 30");
        chosen.start();
        let body = serde_json::to_vec(&force).unwrap();
        chosen.wait("the member accepts writes", || {
            // The runtime restarts after it has replaced a lost state.
            let _ = chosen.operator.request("POST", "/v1/operations", "", &body);
            takes_writes(chosen)
        });
        let former = &mut group.members[0];
        former.start();
        former.wait("the former leader copies its data", || {
            !former.calls("clone").is_empty()
        });
        assert!(takes_writes(&group.members[2]));
    }
}

#[test]
fn a_forced_recovery_reports_that_it_cannot_replace_a_truncated_state() {
    let mut group = Group::start_with(1);
    let mut force = operation("force", OperationAction::Verb(Verb::Recover));
    force
        .params
        .insert("forceAfterTerm".to_owned(), group.term().into());
    let body = serde_json::to_vec(&force).unwrap();
    let member = &mut group.members[0];
    member.kill();
    std::fs::write(member.path("data/.backlot/election"), "").unwrap();
    let obstacle = member.path("data/.backlot/.election.tmp");
    std::fs::create_dir(&obstacle).unwrap();
    member.start();
    member.wait_blocked("ElectionStateLost");
    let request = || drop(member.operator.request("POST", "/v1/operations", "", &body));
    member.wait("the write error is reported", || {
        request();
        let blocked = member.status().blocked;
        blocked.is_some_and(|it| it.message.contains("the forced recovery failed"))
    });
    std::fs::remove_dir(obstacle).unwrap();
    member.wait("the member accepts writes", || {
        request();
        takes_writes(member)
    });
}
