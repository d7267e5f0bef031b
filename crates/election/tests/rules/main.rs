//! Targeted tests for protocol rules that matter only in rare interleavings.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod durability;
mod forced;

use backlot_election::{
    Acks, Chain, Claim, Durability, Effects, Engine, Heartbeat, HeartbeatAck, Input, MemberId,
    Message, Millis, Order, Participant, Position, Promise, Promised, Register, Replica, Stored,
    View, Voters,
};

const LEASE: Millis = 1500;

fn id(ordinal: u16) -> MemberId {
    MemberId { ordinal, volume: 1 }
}

fn voters(count: u16) -> Voters {
    (0..count).map(id).collect()
}

/// Returns the consensus state of a group of `voters` in which member 0 is the leader in epoch 5.
fn register(voters: Voters) -> Register {
    Register {
        epoch: 5,
        revision: 1,
        leader: id(0),
        term: 5,
        voters,
        generation: 1,
        durability: Durability::Quorum,
        lease: LEASE,
        recovered: false,
    }
}

fn stored(voters: Voters) -> Stored {
    Stored {
        promised: Promised {
            epoch: 5,
            to: Some(id(0)),
        },
        register: Some(register(voters)),
        chain: Chain::default().extended(5, 0),
        rebuilding: false,
        given_up: Position::default(),
    }
}

/// An election participant with a simulated engine. The engine applies role changes immediately, or
/// hangs if the `bool` is true.
struct Member(Participant, bool);

impl Member {
    fn start(ordinal: u16, stored: Stored) -> Self {
        Self(Participant::start(id(ordinal), stored, 0), false)
    }

    fn step(&mut self, input: Input, now: Millis) -> Vec<(MemberId, Message)> {
        let Effects { mut messages, .. } = self.0.step(input, now);
        loop {
            let order = self.0.order().0;
            let engine = Engine {
                order: if self.1 { 0 } else { order },
                running: !self.1,
                offset: (!self.1).then_some(10),
                too_far_behind: None,
                copied_in: None,
                unfit: false,
            };
            messages.extend(self.0.step(Input::Engine(engine), now).messages);
            if self.0.order().0 == order {
                return messages;
            }
        }
    }

    fn receive(&mut self, from: u16, message: Message, now: Millis) -> Vec<(MemberId, Message)> {
        let from = id(from);
        self.step(Input::Message { from, message }, now)
    }

    fn receive_heartbeat(&mut self, now: Millis) {
        let heartbeat = Heartbeat {
            register: self.0.stored().register.clone().unwrap(),
            sent: now,
            chain: Some(Chain::default().extended(5, 0)),
            rebuild: false,
            hands_over: false,
        };
        self.receive(0, Message::Heartbeat(heartbeat), now);
    }

    /// Whether this member grants a pre-vote to a `candidate` whose election configuration has the
    /// given `version`.
    fn grants_pre_vote(&mut self, candidate: u16, version: (u64, u64), now: Millis) -> bool {
        let answer = self.receive(candidate, Message::PreVote { version }, now);
        let granted = |(_, message): &_| matches!(message, Message::PreVoteGranted { .. });
        answer.iter().any(granted)
    }
}

/// Returns the input that delivers the operator's next configuration (generation 2) to a member.
fn view_input(voters: Voters, durability: Durability) -> Input {
    Input::View(View {
        expects_rebuilds: false,
        lease: None,
        newest_term: 0,
        generation: 2,
        voters,
        learners: [].into(),
        durability,
    })
}

/// Returns a vote for epoch 6. With `given_up`, the voter is still copying the leader's data, and
/// reports the replication position of its discarded data instead of a current position.
fn vote(voters: Voters, given_up: Option<Position>) -> Message {
    let position = Chain::default().extended(5, 0).position(10);
    Message::Promise(Promise {
        epoch: 6,
        register: Some(register(voters)),
        position: given_up.is_none().then_some(position),
        given_up,
    })
}

/// Returns member 0 of a group of `count` after it has won an election, but before any voter has
/// accepted it as the leader.
fn elected(count: u16) -> Member {
    elected_with(stored(voters(count)), None)
}

fn elected_with(stored: Stored, given_up: Option<Position>) -> Member {
    let voters = stored.register.clone().unwrap().voters;
    let mut candidate = Member::start(0, stored);
    let timeout_at = candidate.0.wake_at();
    candidate.step(Input::Tick, timeout_at);
    let promised = 5;
    candidate.receive(1, Message::PreVoteGranted { promised }, timeout_at);
    candidate.receive(1, vote(voters, given_up), timeout_at);
    candidate
}

/// Member 0 as the leader, accepted by member 1, which is in sync.
fn leader(count: u16) -> Member {
    let mut leader = elected(count);
    let elected_at = leader.0.writable_until() - register(voters(count)).lease_of_leader();
    leader.ack_from(1, elected_at, Replica::InSync);
    assert!(matches!(leader.0.order().1, Order::Lead { term: 6, .. }));
    leader
}

impl Member {
    /// Delivers the acknowledgement by follower `from` of a heartbeat sent at `now`.
    fn ack_from(&mut self, from: u16, now: Millis, replica: Replica) -> Vec<(MemberId, Message)> {
        let ack = HeartbeatAck {
            version: self.0.stored().register.as_ref().unwrap().version(),
            sent: now,
            offset: Some(10),
            replica,
            unfit: false,
        };
        self.receive(from, Message::HeartbeatAck(ack), now)
    }

    /// Whether the next heartbeat permits `member` to rebuild.
    fn permits_rebuild(&mut self, member: u16) -> bool {
        let at = self.0.wake_at();
        let sent = self.step(Input::Tick, at);
        let permits = |(to, message): &_| match message {
            Message::Heartbeat(heartbeat) => *to == id(member) && heartbeat.rebuild,
            _ => false,
        };
        sent.iter().any(permits)
    }
}

#[test]
fn a_restarted_voter_waits_for_earlier_leases_to_expire() {
    let mut voter = Member::start(1, stored(voters(3)));
    assert!(!voter.grants_pre_vote(2, (5, 1), LEASE));
    assert!(voter.grants_pre_vote(2, (5, 1), LEASE + LEASE / 100));
}

#[test]
fn a_renewal_vote_does_not_shorten_the_lease() {
    let mut voter = Member::start(1, stored(voters(3)));
    voter.receive_heartbeat(5_000);
    let claim = Claim::Renewal;
    voter.receive(0, Message::Prepare { epoch: 7, claim }, 5_010);
    assert_eq!(voter.0.stored().promised.epoch, 7);
    assert!(!voter.grants_pre_vote(2, (5, 1), 5_000 + LEASE));
}

#[test]
fn a_removed_member_gets_no_pre_votes() {
    let mut changed = stored(voters(2));
    changed.register.as_mut().unwrap().revision = 2;
    let mut voter = Member::start(1, changed);
    assert!(!voter.grants_pre_vote(2, (5, 1), 10 * LEASE));
    assert!(voter.grants_pre_vote(0, (5, 1), 10 * LEASE));
}

#[test]
fn a_leader_that_asks_for_a_higher_epoch_steps_down_for_a_newer_one() {
    let mut leader = leader(3);
    let now = leader.0.wake_at().min(leader.0.writable_until() - 1);
    let (promised, to) = (8, id(2));
    let asked = leader.receive(2, Message::Refused { promised, to }, now);
    let claim = Claim::Renewal;
    assert!(asked.contains(&(id(1), Message::Prepare { epoch: 9, claim })));
    let mut newer = register(voters(3));
    (newer.epoch, newer.leader) = (8, id(2));
    let vote = Promise {
        epoch: 9,
        register: Some(newer),
        position: None,
        given_up: None,
    };
    leader.receive(1, Message::Promise(vote), now);
    assert_eq!(leader.0.order().1, &Order::Fence);
    assert_eq!(leader.0.writable_until(), 0);
}

#[test]
fn a_leader_that_no_majority_has_accepted_asks_for_no_higher_epoch() {
    // Another leader may have committed writes, so a new election must compare positions.
    let mut leader = elected(3);
    let now = leader.0.writable_until() - LEASE / 2;
    let (promised, to) = (8, id(2));
    let sent = leader.receive(2, Message::Refused { promised, to }, now);
    let asks = |(_, message): &_| matches!(message, Message::Prepare { .. });
    assert!(!sent.iter().any(asks));
}

#[test]
fn a_request_for_a_higher_epoch_is_repeated_and_so_is_its_answer() {
    let mut leader = leader(3);
    let now = leader.0.writable_until() - LEASE / 2;
    let (promised, to, claim) = (8, id(2), Claim::Renewal);
    let request = Message::Prepare { epoch: 9, claim };
    for _ in 0..3 {
        let sent = leader.receive(2, Message::Refused { promised, to }, now);
        assert!(sent.contains(&(id(2), request.clone())));
    }
    let mut voter = Member::start(1, stored(voters(3)));
    voter.receive_heartbeat(5_000);
    for _ in 0..3 {
        let answer = voter.receive(0, request.clone(), 5_010);
        assert!(
            matches!(answer[..], [(_, Message::Promise(_))]),
            "{answer:?}"
        );
    }
}

#[test]
fn an_unresponsive_follower_does_not_count_towards_permitting_a_rebuild() {
    let mut leader = leader(3);
    let mut now = leader.0.writable_until() - LEASE / 2;
    leader.ack_from(2, now, Replica::Diverged);
    assert!(leader.permits_rebuild(2), "member 1 has all data");
    for _ in 0..5 {
        now += LEASE / 2;
        leader.ack_from(2, now, Replica::Diverged);
    }
    assert!(
        !leader.permits_rebuild(2),
        "the state of member 1 is unknown"
    );
}

/// Members are rebuilt one at a time, because the next member to rebuild may hold the only copy of
/// the data besides the leader's.
#[test]
fn rebuilds_run_one_at_a_time_and_skip_unresponsive_members() {
    let mut leader = leader(3);
    let mut now = leader.0.writable_until() - LEASE * 3 / 4;
    let mut after = |leases: Millis, first: Option<Replica>| {
        for _ in 0..2 * leases {
            now += LEASE / 2;
            if let Some(first) = first {
                leader.ack_from(1, now, first);
            }
            leader.ack_from(2, now, Replica::Diverged);
        }
        [1, 2].map(|member| leader.permits_rebuild(member))
    };
    assert_eq!(after(30, Some(Replica::Diverged)), [false, false]);
    assert_eq!(after(15, Some(Replica::Diverged)), [true, false]);
    assert_eq!(after(60, Some(Replica::CatchingUp)), [false, false]);
    assert_eq!(after(60, None), [false, true]);
}

#[test]
fn an_expected_rebuild_starts_at_once_but_alone() {
    let mut leader = leader(3);
    let now = leader.0.writable_until() - LEASE / 2;
    let view = View {
        generation: 100,
        voters: voters(3),
        durability: Durability::Quorum,
        expects_rebuilds: true,
        ..View::default()
    };
    leader.step(Input::View(view), now);
    leader.ack_from(1, now, Replica::Diverged);
    leader.ack_from(2, now, Replica::Diverged);
    assert_eq!(
        [1, 2].map(|member| leader.permits_rebuild(member)),
        [true, false]
    );
}

#[test]
fn a_voter_that_is_being_rebuilt_does_not_keep_a_longer_copy_from_leading() {
    let leads = |given_up| {
        let mut stored = stored(voters(3));
        stored.register.as_mut().unwrap().leader = id(2);
        let candidate = elected_with(
            stored,
            Some(Position {
                term: 5,
                offset: given_up,
            }),
        );
        candidate.0.stored().register.as_ref().unwrap().epoch == 6
    };
    assert!(leads(10), "the candidate has all that the voter discarded");
    assert!(!leads(11), "the voter may have acknowledged more writes");
}

/// With `Async` durability, an election waits for a member whose replication position is still
/// unknown, for example during a long log replay.
#[test]
fn under_async_a_copy_of_unknown_length_is_waited_for() {
    let mut stored = stored(voters(3));
    let register = stored.register.as_mut().unwrap();
    (register.leader, register.durability) = (id(2), Durability::Async);
    let mut candidate = Member::start(0, stored);
    let mut waited = 0;
    let mut now = candidate.0.wake_at();
    while candidate.0.writable_until() == 0 {
        candidate.step(Input::Tick, now);
        let epoch = candidate.0.stored().promised.epoch;
        candidate.receive(1, Message::PreVoteGranted { promised: epoch }, now);
        let epoch = candidate.0.stored().promised.epoch;
        let vote = Promise {
            epoch,
            register: candidate.0.stored().register.clone(),
            position: None,
            given_up: None,
        };
        candidate.receive(1, Message::Promise(vote), now);
        waited = now;
        now = candidate.0.wake_at();
        assert!(now < 60 * LEASE, "no leader was elected");
    }
    assert!(waited > 5 * LEASE, "{waited}");
}

#[test]
fn a_hung_engine_does_not_block_a_failover() {
    let mut leader = leader(3);
    leader.1 = true;
    let mut now = leader.0.writable_until() - LEASE / 2;
    let begin = now;
    leader.step(Input::Tick, now);
    while leader.0.writable_until() > 0 {
        now = leader.0.wake_at();
        leader.step(Input::Tick, now);
        leader.ack_from(1, now, Replica::InSync);
        assert!(
            now < begin + 4 * LEASE,
            "the leader keeps renewing its lease"
        );
    }
    // The former leader campaigns again, but then backs off so that other members can win.
    let timeout_at = leader.0.wake_at();
    leader.step(Input::Tick, timeout_at);
    leader.receive(1, Message::PreVoteGranted { promised: 6 }, timeout_at);
    let gives_up_at = leader.0.wake_at();
    assert_eq!(leader.step(Input::Tick, gives_up_at), []);
    assert!(leader.0.wake_at() >= gives_up_at + LEASE);
}

#[test]
fn adding_a_voter_that_just_failed_preserves_the_quorum() {
    let mut leader = leader(3);
    let now = leader.0.writable_until() - LEASE / 2;
    leader.ack_from(3, now, Replica::InSync);
    // Member 2 is lost. Member 3 is its replacement, but has just failed too.
    let desired: Voters = [id(0), id(1), id(3)].into_iter().collect();
    leader.step(view_input(desired.clone(), Durability::Quorum), now);
    for later in 1..=LEASE {
        leader.ack_from(1, now + later, Replica::InSync);
        let voters = &leader.0.stored().register.as_ref().unwrap().voters;
        let is_healthy = |voter| voter == id(0) || voter == id(1);
        assert!(voters.have_majority(is_healthy), "{voters:?}");
    }
    assert_eq!(leader.0.stored().register.as_ref().unwrap().voters, desired);
}

#[test]
fn the_voter_count_is_odd_unless_a_quorum_group_shrinks_to_two() {
    let votes = |before: u16, desired: u16, durability| {
        let mut leader = leader(before);
        let begin = leader.0.writable_until() - LEASE / 2;
        leader.step(view_input(voters(desired), durability), begin);
        for now in begin..begin + 20 {
            for follower in 1..4 {
                leader.ack_from(follower, now, Replica::InSync);
            }
        }
        leader.0.stored().register.clone().unwrap().voters.len()
    };
    assert_eq!(votes(3, 2, Durability::Quorum), 2);
    assert_eq!(votes(3, 2, Durability::Async), 1);
    assert_eq!(votes(3, 4, Durability::Quorum), 3);
    let alone = stored(voters(1));
    let mut alone = Member::start(0, alone);
    alone.step(view_input(voters(2), Durability::Quorum), 1);
    for now in 2..20 {
        alone.ack_from(1, now, Replica::InSync);
    }
    let register = alone.0.stored().register.clone().unwrap();
    assert_eq!(
        register.voters,
        voters(1),
        "a growing group waits for three"
    );
}

#[test]
fn a_copy_that_is_too_far_behind_waits_for_permission_to_rebuild() {
    let mut voter = Member::start(1, stored(voters(3)));
    voter.receive_heartbeat(5_000);
    assert!(matches!(
        voter.0.order().1,
        Order::Follow { rebuild: false, .. }
    ));
    let mut is_behind = true;
    let mut behind = |rebuild, offset: Option<u64>, sent| {
        let heartbeat = Heartbeat {
            register: register(voters(3)),
            sent,
            chain: Some(Chain::default().extended(5, 0)),
            rebuild,
            hands_over: false,
        };
        let (from, message) = (id(0), Message::Heartbeat(heartbeat));
        let mut output = voter
            .0
            .step(Input::Message { from, message }, sent)
            .messages;
        for _ in 0..2 {
            is_behind &= !matches!(voter.0.order().1, Order::Follow { rebuild: true, .. });
            let engine = Engine {
                order: voter.0.order().0,
                running: true,
                offset,
                too_far_behind: is_behind.then_some(5),
                copied_in: None,
                unfit: false,
            };
            output.extend(voter.0.step(Input::Engine(engine), sent).messages);
        }
        let asks = |(_, message): &_| matches!(message, Message::HeartbeatAck(ack) if ack.replica == Replica::Diverged);
        (
            output.iter().any(asks),
            voter.0.order().1.clone(),
            voter.0.stored().given_up.offset == 10,
        )
    };
    // The rebuild waits until the discarded position is known.
    assert_eq!(behind(true, None, 5_050), (false, Order::Fence, false));
    assert_eq!(behind(false, Some(10), 5_100), (true, Order::Fence, false));
    let (_, order, remembers) = behind(true, Some(10), 5_200);
    assert!(
        matches!(order, Order::Follow { .. }) && remembers,
        "{order:?}"
    );
}

#[test]
fn a_seeded_member_leads_alone_and_outranks_elections_that_it_missed() {
    let seeded = stored(voters(3)).with_new_history(id(2), Durability::Quorum, LEASE);
    let (mut leader, mut now) = (Member::start(2, seeded), 0);
    while !matches!(leader.0.order().1, Order::Lead { .. }) {
        now += 100;
        assert!(now < 10 * LEASE, "a sole voter must not need other votes");
        leader.step(Input::Tick, now);
    }
    let mut later = stored(voters(3));
    later.promised.epoch = 50;
    let mut other = Member::start(1, later);
    let heartbeat = Heartbeat {
        register: leader.0.stored().register.clone().unwrap(),
        sent: now,
        chain: Some(leader.0.stored().chain.clone()),
        rebuild: false,
        hands_over: false,
    };
    let output = other.receive(2, Message::Heartbeat(heartbeat), now);
    assert!(
        matches!(output.last(), Some((_, Message::HeartbeatAck(ack))) if ack.replica == Replica::Diverged),
        "{output:?}"
    );
}
