//! Members that elect: real agents and processes on addresses of their own, with an engine whose data
//! never grows.

use std::sync::Arc;

use backlot_agent::pilot::elections::file::StateFile;
use backlot_agent::process::is_alive;
use backlot_election::{Durability, Stored};
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::operation::Act;
use backlot_standard::request::MemberState;
use backlot_standard::verb::Verb;
use backlot_standard::view::ClusterView;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::client::Authority;
use crate::support::{TestMember, free_port, member, operation, view};

const VERBS: &[&str] = &[
    "render", "prepare", "found", "clone", "health", "role", "promote", "demote", "follow", "fence",
];
/// A role whose position stays.
const ROLE: &str = r#"
if [ -e "$DB_ROOT/run/db/writable" ]; then role=leader writable=true; else role=follower writable=false; fi
result '{"output": {"role": "'$role'", "writable": '$writable', "position": {"offset": 5}}}'
exit 0
"#;

/// Three members.
pub struct Group {
    pub hang_timeout_seconds: Option<u32>,
    pub members: Vec<TestMember>,
    generation: u64,
    durability: DurabilityLevel,
}

impl Group {
    /// Starts the members; the first founds, the others are cloned and get their votes.
    pub fn start() -> Self {
        Self::start_with(3)
    }

    pub fn start_with(count: u32) -> Self {
        Self::start_of(VERBS, count)
    }

    fn start_of(verbs: &[&str], count: u32) -> Self {
        let authority = Arc::new(Authority::new());
        let port = free_port();
        let of = |ordinal: u32| {
            let host = format!("127.0.1.{}", ordinal + 1);
            let name = format!("orders-{ordinal}");
            TestMember::of(authority.clone(), verbs, &name, (&host, port))
        };
        let mut members: Vec<TestMember> = (0..count).map(of).collect();
        for member in &mut members {
            member.edit_manifest("version: 1.0.0", "version: 1.0.0\nelections: agent");
            member.behave("role", ROLE);
            member.start();
        }
        let mut group = Self {
            members,
            generation: 1,
            hang_timeout_seconds: None,
            durability: DurabilityLevel::Quorum,
        };
        let founder = &group.members[0];
        founder.show(&elected(view(1, false)));
        let report = founder.operate(&operation("found", Act::Verb(Verb::Found)));
        assert_eq!(report["state"], "done", "{report}\n{}", founder.log());
        group.show(MemberState::Joining);
        for member in &group.members[1..] {
            member.wait("a clone follows", || follows(member));
        }
        group.show(MemberState::Joined);
        for member in &group.members {
            member.wait("all vote", || voters(member) == count as usize);
        }
        group
    }

    /// Shows everybody a newer view, in which the second and third member are in this state.
    pub fn show(&mut self, state: MemberState) {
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
            member.show(&view);
        }
    }

    /// The newest term that anybody knows.
    pub fn term(&self) -> u64 {
        let registers = self
            .members
            .iter()
            .filter_map(|member| stored(member)?.register);
        registers.map(|register| register.term).max().unwrap_or(0)
    }

    /// The member that takes writes, once there is one besides `former`.
    pub fn wait_for_leader(&self, former: Option<usize>) -> usize {
        let leader = || {
            let others = (0..3).filter(|index| Some(*index) != former);
            others
                .into_iter()
                .find(|index| takes_writes(&self.members[*index]))
        };
        let witness = former.map_or(0, |former| (former + 1) % 3);
        self.members[witness].wait("somebody leads", || leader().is_some());
        leader().unwrap()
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
    StateFile::look(&member.path("data/.backlot"))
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

/// Nobody else can lead, so there is nothing to wait for.
#[test]
fn the_only_voter_goes_on_leading_when_its_pilot_dies() {
    let group = Group::start_with(1);
    let member = &group.members[0];
    let engine = member.engine();
    kill(member.pilot(), Signal::SIGKILL).unwrap();
    member.wait("the next pilot knows its role", || {
        member.log().matches("the pilot is at work").count() == 2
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
    back.wait("it follows the new leader", || {
        let register = stored(back).and_then(|stored| stored.register);
        register.is_some_and(|register| register.term >= elected)
            && follows(back)
            && !takes_writes(back)
    });
}

/// The keeper ends the engine when the lease does, so that nobody confirms writes beside the next leader.
#[test]
fn a_leader_whose_agent_hangs_is_ended_before_anybody_leads_again() {
    let group = Group::start();
    let first = group.wait_for_leader(None);
    let engine: Pid = group.members[first].engine().unwrap();
    let before = group.term();
    kill(group.members[first].pilot(), Signal::SIGSTOP).unwrap();
    let witness = &group.members[(first + 1) % 3];
    witness.wait("the next election is won", || group.term() > before);
    assert!(!is_alive(engine), "{}", group.members[first].log());
}

#[test]
fn rare_polls_do_not_delay_the_end_of_an_engine_that_was_found_hung() {
    let mut member = TestMember::new(VERBS);
    member.edit_manifest(
        "poll: {seconds: 1}",
        "poll: {seconds: 600}\nelections: agent",
    );
    member.start_founded();
    member.behave(
        "health",
        "result '{\"output\":{\"process\":\"hung\",\"ready\":false}}'; exit 0",
    );
    // An operation that may change something is followed by a poll.
    member.operate(&operation("again", Act::Verb(Verb::Found)));
    member.wait("stopped as hung", || {
        member.log().contains("hung three times")
    });
}

/// Whoever ends a container, a node that is drained for example, waits for no lease.
#[test]
fn a_leader_that_ends_in_order_resigns() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    assert_eq!(group.members[first].terminate(), Some(0));
    let log = group.members[first].log();
    assert_eq!(log.matches("ending the container").count(), 1, "{log}");
    let second = group.wait_for_leader(Some(first));
    let election = group.members[second].status().election.unwrap();
    assert_eq!(election.leader, group.members[second].name, "{log}");
    assert_eq!(election.voters.len(), 3);
}

/// On a busy machine the verb takes longer than it may.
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

/// The verb is cancelled, its engine must stop, and that takes a verb as well.
#[test]
fn a_member_ends_in_order_amid_an_election() {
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

/// Settled only when it is in force, whatever was asked for.
#[test]
fn another_durability_is_agreed_on_and_reported_by_the_leader() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    for (level, agreed) in [
        (DurabilityLevel::Async, Durability::Async),
        (DurabilityLevel::Quorum, Durability::Quorum),
    ] {
        group.durability = level;
        group.show(MemberState::Joined);
        let leader = &group.members[first];
        leader.wait("the leader promises it", || {
            leader.status().config.durability == Some(level)
        });
        for member in &group.members {
            member.wait("everybody knows", || {
                let register = stored(member).and_then(|stored| stored.register);
                register.is_some_and(|register| register.durability == agreed)
            });
        }
    }
}

/// What it has may be confirmed, so its data is replaced with the leader's leave.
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
    member.wait("it follows with new data", || {
        let calls = member.calls("follow").len();
        member.path("copied").exists() && calls > follows_before + 1 && follows(member)
    });
    assert!(voters(member) == 3, "{}", member.log());
}

/// Its engine takes the copy while it runs, and goes on with it.
#[test]
fn a_member_whose_image_has_no_clone_replaces_its_data_with_leave_as_well() {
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
        r#"[ "$DB_PARAM_MAY_DISCARD" != true ] || : >"$DB_ROOT/copied"; [ -e "$DB_ROOT/copied" ] || exit 22"#,
    );
    member.kill();
    member.start();
    member.wait("it follows with new data", || {
        member.path("copied").exists()
            && follows(member)
            && member.status().role.is_some_and(|role| !role.writable)
    });
    let calls = member.calls("follow").len();
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(member.calls("follow").len(), calls, "{}", member.log());
}

/// Whatever made the image call it so, the copy comes from the leader and with its leave.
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
    member.wait("it follows with new data", || {
        member.path("copied").exists()
            && member.calls("follow").len() > follows_before
            && follows(member)
    });
}

/// It could vote against what it had promised.
#[test]
fn a_leader_that_forgot_its_votes_says_so_and_another_one_leads() {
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

/// Its leader may have dropped what it kept for this member, which nobody else notices.
#[test]
fn a_follower_that_loses_its_stream_is_told_anew_whom_to_follow() {
    let group = Group::start();
    let first = group.wait_for_leader(None);
    let member = &group.members[(first + 1) % 3];
    let before = member.calls("follow").len();
    member.behave(
        "health",
        r#"[ ! -e "$DB_ROOT/cut" ] || { result '{"output": {"process": "up", "ready": false}}'; exit 0; }"#,
    );
    member.behave("follow", r#"rm -f "$DB_ROOT/cut""#);
    std::fs::write(member.path("cut"), "").unwrap();
    member.wait("it is told", || !member.path("cut").exists());
    assert_eq!(member.calls("follow").len(), before + 1);
}

#[test]
fn a_leader_hands_over_to_whom_somebody_wants_and_everybody_else_refuses() {
    let group = Group::start();
    let first = group.wait_for_leader(None);
    let (next, other) = ((first + 1) % 3, (first + 2) % 3);
    let ask = |asked: usize, to: &str| {
        let mut request = operation("move", Act::Verb(Verb::Switchover));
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

/// Nothing but a person's word makes one of three lead.
#[test]
fn a_member_leads_alone_only_after_a_person_gave_up_the_others() {
    let mut group = Group::start();
    let first = group.wait_for_leader(None);
    let left = (first + 1) % 3;
    let recover = |group: &Group| {
        let mut request = operation("recover", Act::Verb(Verb::Recover));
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
    group.members[left].wait("it leads alone", || takes_writes(&group.members[left]));
}

#[test]
fn a_delayed_leader_without_a_cpu_limit_raises_its_lease() {
    let group = Group::start();
    let leader = &group.members[group.wait_for_leader(None)];
    let pilot = leader.pilot();
    leader.wait("a longer lease", || {
        for (signal, millis) in [(Signal::SIGSTOP, 650), (Signal::SIGCONT, 700)] {
            kill(pilot, signal).unwrap();
            std::thread::sleep(std::time::Duration::from_millis(millis));
        }
        leader
            .status()
            .election
            .and_then(|it| it.lease_milliseconds)
            == Some(10_000)
    });
}
