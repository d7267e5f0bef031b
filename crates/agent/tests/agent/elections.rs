//! Election tests. Each member is a real agent with its own address and an engine whose position
//! never changes.

use std::sync::Arc;

use backlot_agent::process::is_alive;
use backlot_agent::runtime::elections::file::StateFile;
use backlot_election::{Durability, Stored};
use backlot_standard::layout::names;
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::operation::OperationAction;
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;
use backlot_standard::view::ClusterView;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::client::{Client, TestCa};
use crate::support::{TestMember, UID, free_port, member, operation, view};

const VERBS: &[&str] = &[
    "render", "prepare", "found", "clone", "health", "role", "promote", "demote", "follow", "fence",
];
/// A script for the `role` verb that always reports the same replication position.
const ROLE: &str = r#"
if [ -e "$DB_ROOT/run/db/writable" ]; then role=leader writable=true; else role=follower writable=false; fi
result '{"output": {"role": "'$role'", "writable": '$writable', "position": {"offset": 5}}}'
exit 0
"#;

/// A group of members, three by default.
pub struct Group {
    pub hang_timeout_seconds: Option<u32>,
    pub members: Vec<TestMember>,
    generation: u64,
    durability: DurabilityLevel,
}

impl Group {
    /// Starts the members. The first bootstraps; the others clone it and become voters.
    pub fn start() -> Self {
        Self::start_with(3)
    }

    pub fn start_with(count: u32) -> Self {
        Self::start_of(VERBS, count)
    }

    fn start_of(verbs: &[&str], count: u32) -> Self {
        let ca = Arc::new(TestCa::new());
        let port = free_port();
        let of = |ordinal: u32| {
            let host = format!("127.0.1.{}", ordinal + 1);
            let name = format!("orders-{ordinal}");
            TestMember::of(ca.clone(), verbs, &name, (&host, port))
        };
        let mut members: Vec<TestMember> = (0..count).map(of).collect();
        for member in &mut members {
            member.edit_manifest("version: 1.0.0", "version: 1.0.0\nelections: agent");
            if verbs.contains(&"backup") {
                let backup = "backup: {methods: [{name: all, consistency: exact}]}";
                member.edit_manifest("standard: \"0.1\"", &format!("standard: \"0.4\"\n{backup}"));
            }
            member.behave("role", ROLE);
            member.start();
        }
        let mut group = Self {
            members,
            generation: 1,
            hang_timeout_seconds: None,
            durability: DurabilityLevel::Quorum,
        };
        let first = &group.members[0];
        first.send_view(&elected(view(1, false)));
        let report = first.operate(&operation("found", OperationAction::Verb(Verb::Found)));
        assert_eq!(report["state"], "done", "{report}\n{}", first.log());
        group.send_view(MemberState::Joining);
        for member in &group.members[1..] {
            member.wait("a clone follows", || follows(member));
        }
        group.send_view(MemberState::Joined);
        for member in &group.members {
            member.wait("all vote", || voters(member) == count as usize);
        }
        group
    }

    /// Sends all members a new view, in which every member except the first is in `state`.
    pub fn send_view(&mut self, state: MemberState) {
        self.generation += 1;
        let mut view = elected(view(self.generation, true));
        view.durability = Some(self.durability);
        view.hang_timeout_seconds = self.hang_timeout_seconds;
        view.members = (0..)
            .zip(&self.members)
            .map(|(ordinal, of)| {
                let state = if ordinal == 0 {
                    MemberState::Joined
                } else {
                    state
                };
                let mut member = member(ordinal, state);
                member.vote = state == MemberState::Joined;
                member.address.clone_from(&of.host);
                member.incarnation = of.status().incarnation.unwrap_or_default();
                member
            })
            .collect();
        for member in &self.members {
            member.send_view(&view);
        }
    }

    /// The highest term that any member has stored.
    pub fn term(&self) -> u64 {
        let registers = self
            .members
            .iter()
            .filter_map(|member| stored(member)?.register);
        registers.map(|register| register.term).max().unwrap_or(0)
    }

    /// Waits until a member other than `former` accepts writes, and returns its index.
    pub fn wait_for_leader(&self, former: Option<usize>) -> usize {
        let leader = || {
            let others = (0..3).filter(|index| Some(*index) != former);
            others
                .into_iter()
                .find(|index| takes_writes(&self.members[*index]))
        };
        let witness = former.map_or(0, |former| (former + 1) % 3);
        // On a busy machine, the leader can lose its lease before a second look.
        let found = std::cell::Cell::new(None);
        self.members[witness].wait("a leader", || {
            found.set(leader());
            found.get().is_some()
        });
        found.get().unwrap()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in &self.members {
                eprintln!("{}:\n{}", member.name, member.log());
            }
        }
    }
}

fn elected(mut view: ClusterView) -> ClusterView {
    view.groups[0].lease_milliseconds = Some(2000);
    view.durability = Some(DurabilityLevel::Quorum);
    view
}

fn stored(member: &TestMember) -> Option<Stored> {
    StateFile::peek(&member.path("data/.backlot"))
}

fn voters(member: &TestMember) -> usize {
    let register = stored(member).and_then(|stored| stored.register);
    register.map_or(0, |register| register.voters.len())
}

fn follows(member: &TestMember) -> bool {
    stored(member).is_some_and(|stored| stored.register.is_some() && !stored.rebuilding)
        && !member.calls("follow").is_empty()
}

pub fn takes_writes(member: &TestMember) -> bool {
    member.engine().is_some() && member.path("run/db/writable").exists()
}

/// A sole voter stays the leader when its agent's runtime process crashes, because no other member
/// can be elected.
#[test]
fn the_only_voter_keeps_leading_when_its_runtime_crashes() {
    let group = Group::start_with(1);
    let member = &group.members[0];
    let engine = member.engine();
    kill(member.runtime(), Signal::SIGKILL).unwrap();
    member.wait("the next runtime knows its role", || {
        member.log().matches("runtime process is ready").count() == 2
            && member.status().role.is_some_and(|role| role.writable)
    });
    assert_eq!(member.engine(), engine);
    assert_eq!(member.calls("promote").len(), 1);
}

#[test]
fn a_dead_leader_is_replaced_and_follows_when_it_is_back() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    group.members[first].kill();
    let second = group.wait_for_leader(Some(first));
    let elected = group.term();
    assert_ne!(second, first);
    group.members[first].start();
    let back = &group.members[first];
    back.wait("the former leader follows the new leader", || {
        let register = stored(back).and_then(|stored| stored.register);
        register.is_some_and(|register| register.term >= elected)
            && follows(back)
            && !takes_writes(back)
    });
}

/// The supervisor kills the engine at lease expiry, so two leaders never acknowledge writes.
#[test]
fn a_leader_with_a_hung_agent_is_fenced_before_the_next_leader_is_elected() {
    let group = Group::start();
    let first = group.wait_for_leader(None);
    let engine: Pid = group.members[first].engine().unwrap();
    let before = group.term();
    kill(group.members[first].runtime(), Signal::SIGSTOP).unwrap();
    let witness = &group.members[(first + 1) % 3];
    witness.wait("the next election is won", || group.term() > before);
    assert!(!is_alive(engine), "{}", group.members[first].log());
}

#[test]
fn a_long_poll_interval_does_not_delay_stopping_a_hung_engine() {
    let mut member = TestMember::new(VERBS);
    member.edit_manifest(
        "poll: {seconds: 1}",
        "poll: {seconds: 600}\nelections: agent",
    );
    member.bootstrap();
    member.behave(
        "health",
        "result '{\"output\":{\"process\":\"hung\",\"ready\":false}}'; exit 0",
    );
    // An operation that may change something is followed by a poll.
    member.operate(&operation("again", OperationAction::Verb(Verb::Found)));
    member.wait("stopped as hung", || {
        member.log().contains("hung three times")
    });
}

/// After a graceful termination, as in a node drain, failover does not wait for the lease.
#[test]
fn a_leader_resigns_on_graceful_shutdown() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    assert_eq!(group.members[first].terminate(), Some(0));
    let log = group.members[first].log();
    assert_eq!(log.matches("the container is exiting").count(), 1, "{log}");
    let second = group.wait_for_leader(Some(first));
    let election = group.members[second].status().election.unwrap();
    assert_eq!(election.leader, group.members[second].name, "{log}");
    assert_eq!(election.voters.len(), 3);
}

/// A follower's engine is not restarted when its `fence` verb times out, as it can on a busy
/// machine.
#[test]
fn a_follower_that_is_slow_to_leave_its_leader_keeps_its_engine() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    let others = [(first + 1) % 3, (first + 2) % 3];
    let engines = |group: &Group| others.map(|other| group.members[other].engine());
    let before = engines(&group);
    for other in others {
        let once = "[ -e $DB_ROOT/slow ] || { : >$DB_ROOT/slow; sleep 60; }";
        group.members[other].behave("fence", once);
    }
    group.members[first].kill();
    group.wait_for_leader(Some(first));
    assert!(
        others
            .iter()
            .all(|other| group.members[*other].path("slow").exists())
    );
    assert_eq!(engines(&group), before);
}

/// Terminating during an election cancels the `fence` verb. The engine must still be stopped
/// gracefully, with the `pre-stop` verb.
#[test]
fn a_member_shuts_down_gracefully_during_an_election() {
    let mut group = Group::start_of(&[VERBS, &["pre-stop"]].concat(), 3);
    let first = group.wait_for_leader(None);
    let second = (first + 1) % 3;
    group.members[second].behave("fence", ": >$DB_ROOT/fencing; sleep 60");
    group.members[first].kill();
    let member = &mut group.members[second];
    member.wait("an election", || member.path("fencing").exists());
    let start = std::time::Instant::now();
    member.terminate();
    assert!(start.elapsed().as_secs() < 20, "{}", member.log());
}

/// The leader reports the durability in effect, not the requested durability.
#[test]
fn another_durability_is_agreed_on_and_reported_by_the_leader() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    for (level, agreed) in [
        (DurabilityLevel::Async, Durability::Async),
        (DurabilityLevel::Quorum, Durability::Quorum),
    ] {
        group.durability = level;
        group.send_view(MemberState::Joined);
        let leader = &group.members[first];
        leader.wait("the leader reports the durability", || {
            leader.status().config.durability == Some(level)
        });
        for member in &group.members {
            member.wait("the member has stored the durability", || {
                let register = stored(member).and_then(|stored| stored.register);
                register.is_some_and(|register| register.durability == agreed)
            });
        }
    }
}

/// A lagging member's data is replaced only with the leader's permission, because it may hold
/// acknowledged writes.
#[test]
fn a_member_too_far_behind_gets_a_new_copy() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    let member = &mut group.members[(first + 1) % 3];
    member.behave(
        "clone",
        "[ \"$DB_PARAM_REPLACE\" != true ] || : >$DB_ROOT/copied",
    );
    member.behave("follow", "[ -e $DB_ROOT/copied ] || exit 22");
    let follows_before = member.calls("follow").len();
    member.kill();
    member.start();
    member.wait("the member follows with new data", || {
        let calls = member.calls("follow").len();
        member.path("copied").exists() && calls > follows_before + 1 && follows(member)
    });
    assert!(voters(member) == 3, "{}", member.log());
}

/// The engine resynchronizes while running and needs no restart.
#[test]
fn a_member_without_the_clone_verb_replaces_its_data_with_permission() {
    let verbs: Vec<_> = VERBS
        .iter()
        .copied()
        .filter(|verb| *verb != "clone")
        .collect();
    let mut group = Group::start_of(&verbs, 3);
    let first = group.wait_for_leader(None);
    let member = &mut group.members[(first + 1) % 3];
    member.behave(
        "prepare",
        r#"result '{"output": {"state": "existing"}}'; exit 0"#,
    );
    member.behave(
        "follow",
        r#"if [ "$DB_PARAM_MAY_DISCARD" = true ]; then : >"$DB_ROOT/copied"
        elif [ -e "$DB_ROOT/copied" ]; then : >"$DB_ROOT/permission-withdrawn"
        else exit 22; fi"#,
    );
    member.kill();
    member.start();
    // The agent calls `follow` once more when the leader withdraws its permission.
    member.wait("the member follows with new data", || {
        member.path("permission-withdrawn").exists()
            && follows(member)
            && member.status().role.is_some_and(|role| !role.writable)
    });
    let calls = member.calls("follow").len();
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(member.calls("follow").len(), calls, "{}", member.log());
}

/// Data that the image reports as stale is cloned from the leader, with the leader's permission.
#[test]
fn a_member_with_stale_data_gets_a_new_copy() {
    copies_instead_of("stale");
}

#[test]
fn a_member_with_unreadable_data_gets_a_new_copy() {
    copies_instead_of("unreadable");
}

fn copies_instead_of(data: &str) {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    let member = &mut group.members[(first + 1) % 3];
    member.kill();
    member.behave(
        "prepare",
        &format!(
            r#"[ -e "$DB_ROOT/copied" ] || {{ result '{{"output": {{"state": "{data}"}}}}'; exit 0; }}"#
        ),
    );
    member.behave(
        "clone",
        r#"[ -n "$DB_LEADER_ID" ] || exit 11; : >"$DB_ROOT/copied""#,
    );
    let follows_before = member.calls("follow").len();
    member.start();
    member.wait("the member follows with new data", || {
        member.path("copied").exists()
            && member.calls("follow").len() > follows_before
            && follows(member)
    });
}

/// A leader that has lost its election state must stop voting, because it could contradict its
/// earlier votes.
#[test]
fn a_leader_that_lost_its_election_state_is_blocked_and_replaced() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    let member = &mut group.members[first];
    member.kill();
    std::fs::remove_file(member.path("data/.backlot/election")).unwrap();
    member.start();
    member.wait_blocked("ElectionStateLost");
    group.wait_for_leader(Some(first));
    assert!(!takes_writes(&group.members[first]));
}

/// The `follow` verb is called again when a follower loses its replication stream, which the leader
/// cannot detect. The repeated call does not cancel a running backup.
#[test]
fn follow_is_repeated_when_a_follower_loses_its_stream() {
    let group = Group::start_of(&[VERBS, &["backup", "restore"]].concat(), 3);
    let first = group.wait_for_leader(None);
    let member = &group.members[(first + 1) % 3];
    let before = member.calls("follow").len();
    member.behave(
        "health",
        r#"[ ! -e "$DB_ROOT/cut" ] || { result '{"output": {"process": "up", "ready": false}}'; exit 0; }"#,
    );
    member.behave("follow", r#"rm -f "$DB_ROOT/cut""#);
    member.behave(
        "backup",
        r#": >"$DB_ROOT/cut"; while [ -e "$DB_ROOT/cut" ]; do sleep 0.1; done; sleep 1; echo last row"#,
    );
    let identity = member.ca.issue(&names::mover(UID), false);
    let mover =
        Client::new(&member.ca, Some(identity), member.port).towards(&member.name, &member.host);
    let backup = mover.request("POST", "/v1/data/backup", "te: trailers\r\n", b"");
    assert!(
        backup.unwrap().body.contains("last row"),
        "{}",
        member.log()
    );
    assert_eq!(member.calls("follow").len(), before + 1);
}

#[test]
fn only_the_leader_accepts_a_switchover_and_only_to_a_known_member() {
    let group = Group::start();
    let first = group.wait_for_leader(None);
    let (next, other) = ((first + 1) % 3, (first + 2) % 3);
    let ask = |asked: usize, to: &str| {
        let mut request = operation("move", OperationAction::Verb(Verb::Switchover));
        request.subject = Some(to.to_owned());
        group.members[asked].operate_once(&request)
    };
    let to = &group.members[next].name;
    assert_eq!(ask(other, to)["result"]["error"]["code"], "NotTheLeader");
    assert_eq!(
        ask(first, "orders-9")["result"]["error"]["code"],
        "NoSuchMember"
    );
    let report = ask(first, to);
    assert_eq!(report["state"], "done", "{report}");
    assert_eq!(group.wait_for_leader(Some(first)), next);
}

/// One member of three can lead only after an explicit recovery request.
#[test]
fn a_member_leads_alone_only_after_quorum_recovery() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    let left = (first + 1) % 3;
    let recover = |group: &Group| {
        let mut request = operation("recover", OperationAction::Verb(Verb::Recover));
        let voters = serde_json::json!([group.members[left].name]);
        request.params.insert("voters".to_owned(), voters);
        group.members[left].operate_once(&request)
    };
    assert_eq!(recover(&group)["result"]["error"]["code"], "NotNow");
    for lost in [first, (first + 2) % 3] {
        group.members[lost].kill();
    }
    std::thread::sleep(std::time::Duration::from_secs(5));
    assert!(!takes_writes(&group.members[left]));
    let report = recover(&group);
    assert_eq!(report["state"], "done", "{report}");
    group.members[left].wait("a sole leader", || takes_writes(&group.members[left]));
}

#[test]
fn a_delayed_leader_without_a_cpu_limit_raises_its_lease() {
    let group = Group::start();
    let leader = &group.members[group.wait_for_leader(None)];
    let runtime = leader.runtime();
    leader.wait("a longer lease", || {
        for (signal, millis) in [(Signal::SIGSTOP, 650), (Signal::SIGCONT, 700)] {
            kill(runtime, signal).unwrap();
            std::thread::sleep(std::time::Duration::from_millis(millis));
        }
        leader
            .status()
            .election
            .and_then(|it| it.lease_milliseconds)
            == Some(10_000)
    });
}
