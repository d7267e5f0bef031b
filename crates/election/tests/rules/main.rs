//! Rules whose breach needs a rare coincidence, each in the moment in which it matters.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod forced;
mod promises;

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

/// Member 0 leads `voters` in epoch 5.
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

/// A member with its engine, which does at once what it is told, or hangs and does nothing any more.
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

    fn hear(&mut self, from: u16, message: Message, now: Millis) -> Vec<(MemberId, Message)> {
        let from = id(from);
        self.step(Input::Message { from, message }, now)
    }

    fn hear_leader(&mut self, now: Millis) {
        let heartbeat = Heartbeat {
            register: self.0.stored().register.clone().unwrap(),
            sent: now,
            chain: Some(Chain::default().extended(5, 0)),
            rebuild: false,
            hands_over: false,
        };
        self.hear(0, Message::Heartbeat(heartbeat), now);
    }

    /// Whether it would help `candidate`, who knows the value of this version.
    fn helps(&mut self, candidate: u16, version: (u64, u64), now: Millis) -> bool {
        let answer = self.hear(candidate, Message::PreVote { version }, now);
        let granted = |(_, message): &_| matches!(message, Message::PreVoteGranted { .. });
        answer.iter().any(granted)
    }
}

/// The operator's next view.
fn wants(voters: Voters, durability: Durability) -> Input {
    Input::View(View {
        lease: None,
        newest_term: 0,
        generation: 2,
        voters,
        learners: [].into(),
        durability,
    })
}

/// What member 1 votes for epoch 6, if its data is whole.
fn vote(voters: Voters, given_up: Option<Position>) -> Message {
    let position = Chain::default().extended(5, 0).position(10);
    Message::Promise(Promise {
        epoch: 6,
        register: Some(register(voters)),
        position: given_up.is_none().then_some(position),
        given_up,
    })
}

/// Member 0 stands again and has the vote of another one, but nobody has accepted it as the leader yet.
fn elected(count: u16) -> Member {
    elected_with(stored(voters(count)), None)
}

fn elected_with(stored: Stored, given_up: Option<Position>) -> Member {
    let voters = stored.register.clone().unwrap().voters;
    let mut candidate = Member::start(0, stored);
    let stands_at = candidate.0.wake_at();
    candidate.step(Input::Tick, stands_at);
    let promised = 5;
    candidate.hear(1, Message::PreVoteGranted { promised }, stands_at);
    candidate.hear(1, vote(voters, given_up), stands_at);
    candidate
}

/// The same, accepted by member 1, which is in sync.
fn leader(count: u16) -> Member {
    let mut leader = elected(count);
    let elected_at = leader.0.writable_until() - register(voters(count)).lease_of_leader();
    leader.answer(1, elected_at, Replica::InSync);
    assert!(matches!(leader.0.order().1, Order::Lead { term: 6, .. }));
    leader
}

impl Member {
    /// The follower `from` answers a heartbeat of `now`.
    fn answer(&mut self, from: u16, now: Millis, replica: Replica) -> Vec<(MemberId, Message)> {
        let ack = HeartbeatAck {
            version: self.0.stored().register.as_ref().unwrap().version(),
            sent: now,
            offset: Some(10),
            replica,
            unfit: false,
        };
        self.hear(from, Message::HeartbeatAck(ack), now)
    }

    /// Whether its next heartbeat lets `member` be rebuilt.
    fn lets_be_rebuilt(&mut self, member: u16) -> bool {
        let at = self.0.wake_at();
        let sent = self.step(Input::Tick, at);
        let lets = |(to, message): &_| match message {
            Message::Heartbeat(heartbeat) => *to == id(member) && heartbeat.rebuild,
            _ => false,
        };
        sent.iter().any(lets)
    }
}

#[test]
fn a_voter_that_starts_waits_until_leases_that_it_may_have_granted_are_over() {
    let mut voter = Member::start(1, stored(voters(3)));
    assert!(!voter.helps(2, (5, 1), LEASE));
    assert!(voter.helps(2, (5, 1), LEASE + LEASE / 100));
}

#[test]
fn a_vote_for_the_own_leader_leaves_its_lease_as_it_is() {
    let mut voter = Member::start(1, stored(voters(3)));
    voter.hear_leader(5_000);
    let claim = Claim::Renewal;
    voter.hear(0, Message::Prepare { epoch: 7, claim }, 5_010);
    assert_eq!(voter.0.stored().promised.epoch, 7);
    assert!(!voter.helps(2, (5, 1), 5_000 + LEASE));
}

#[test]
fn who_was_removed_gets_no_votes() {
    let mut changed = stored(voters(2));
    changed.register.as_mut().unwrap().revision = 2;
    let mut voter = Member::start(1, changed);
    assert!(!voter.helps(2, (5, 1), 10 * LEASE));
    assert!(voter.helps(0, (5, 1), 10 * LEASE));
}

#[test]
fn a_leader_that_asks_for_a_higher_epoch_steps_down_for_a_newer_one() {
    let mut leader = leader(3);
    let now = leader.0.wake_at().min(leader.0.writable_until() - 1);
    let (promised, to) = (8, id(2));
    let asked = leader.hear(2, Message::Refused { promised, to }, now);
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
    leader.hear(1, Message::Promise(vote), now);
    assert_eq!(leader.0.order().1, &Order::Fence);
    assert_eq!(leader.0.writable_until(), 0);
}

#[test]
fn a_leader_that_no_majority_has_accepted_asks_for_no_higher_epoch() {
    // Somebody else may have been elected and confirmed writes: a new vote must look at the data.
    let mut leader = elected(3);
    let now = leader.0.writable_until() - LEASE / 2;
    let (promised, to) = (8, id(2));
    let sent = leader.hear(2, Message::Refused { promised, to }, now);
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
        let sent = leader.hear(2, Message::Refused { promised, to }, now);
        assert!(sent.contains(&(id(2), request.clone())));
    }
    let mut voter = Member::start(1, stored(voters(3)));
    voter.hear_leader(5_000);
    for _ in 0..3 {
        let answer = voter.hear(0, request.clone(), 5_010);
        assert!(
            matches!(answer[..], [(_, Message::Promise(_))]),
            "{answer:?}"
        );
    }
}

#[test]
fn a_copy_that_was_not_heard_of_for_long_lets_no_other_be_rebuilt() {
    let mut leader = leader(3);
    let mut now = leader.0.writable_until() - LEASE / 2;
    leader.answer(2, now, Replica::Diverged);
    assert!(leader.lets_be_rebuilt(2), "member 1 has everything");
    for _ in 0..5 {
        now += LEASE / 2;
        leader.answer(2, now, Replica::Diverged);
    }
    assert!(
        !leader.lets_be_rebuilt(2),
        "who knows what became of member 1"
    );
}

/// The old copy of the next in turn may be the only one beside the leader's until then.
#[test]
fn copies_are_rebuilt_one_after_the_other_and_nobody_waits_for_the_dead() {
    let mut leader = leader(3);
    let mut now = leader.0.writable_until() - LEASE * 3 / 4;
    let mut after = |leases: Millis, first: Option<Replica>| {
        for _ in 0..2 * leases {
            now += LEASE / 2;
            if let Some(first) = first {
                leader.answer(1, now, first);
            }
            leader.answer(2, now, Replica::Diverged);
        }
        [1, 2].map(|member| leader.lets_be_rebuilt(member))
    };
    assert_eq!(after(30, Some(Replica::Diverged)), [false, false]);
    assert_eq!(after(15, Some(Replica::Diverged)), [true, false]);
    assert_eq!(after(60, Some(Replica::CatchingUp)), [false, false]);
    assert_eq!(after(60, None), [false, true]);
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
    assert!(leads(10), "whatever it had confirmed is here");
    assert!(!leads(11), "it may have confirmed more");
}

/// Whoever replays for long tells late how much it has.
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
        candidate.hear(1, Message::PreVoteGranted { promised: epoch }, now);
        let epoch = candidate.0.stored().promised.epoch;
        let vote = Promise {
            epoch,
            register: candidate.0.stored().register.clone(),
            position: None,
            given_up: None,
        };
        candidate.hear(1, Message::Promise(vote), now);
        waited = now;
        now = candidate.0.wake_at();
        assert!(now < 60 * LEASE, "some copy must do in the end");
    }
    assert!(waited > 5 * LEASE, "{waited}");
}

#[test]
fn an_engine_that_cannot_be_ended_keeps_nobody_from_leading() {
    let mut leader = leader(3);
    leader.1 = true;
    let mut now = leader.0.writable_until() - LEASE / 2;
    let begin = now;
    leader.step(Input::Tick, now);
    while leader.0.writable_until() > 0 {
        now = leader.0.wake_at();
        leader.step(Input::Tick, now);
        leader.answer(1, now, Replica::InSync);
        assert!(now < begin + 4 * LEASE, "it holds the others' leases");
    }
    // It stands again at times, and leaves others the time to do so.
    let stands_at = leader.0.wake_at();
    leader.step(Input::Tick, stands_at);
    leader.hear(1, Message::PreVoteGranted { promised: 6 }, stands_at);
    let gives_up_at = leader.0.wake_at();
    assert_eq!(leader.step(Input::Tick, gives_up_at), []);
    assert!(leader.0.wake_at() >= gives_up_at + LEASE);
}

#[test]
fn a_newcomer_that_died_a_moment_ago_costs_nobody_the_majority() {
    let mut leader = leader(3);
    let now = leader.0.writable_until() - LEASE / 2;
    leader.answer(3, now, Replica::InSync);
    // Member 2 is lost, and member 3 shall replace it but has died meanwhile.
    let wanted: Voters = [id(0), id(1), id(3)].into_iter().collect();
    leader.step(wants(wanted.clone(), Durability::Quorum), now);
    for later in 1..=LEASE {
        leader.answer(1, now + later, Replica::InSync);
        let voters = &leader.0.stored().register.as_ref().unwrap().voters;
        let well = |voter| voter == id(0) || voter == id(1);
        assert!(voters.have_majority(well), "{voters:?}");
    }
    assert_eq!(leader.0.stored().register.as_ref().unwrap().voters, wanted);
}

#[test]
fn an_odd_number_votes_but_two_that_are_left_under_quorum_both_do() {
    let votes = |before: u16, wanted: u16, durability| {
        let mut leader = leader(before);
        let begin = leader.0.writable_until() - LEASE / 2;
        leader.step(wants(voters(wanted), durability), begin);
        for now in begin..begin + 20 {
            for follower in 1..4 {
                leader.answer(follower, now, Replica::InSync);
            }
        }
        leader.0.stored().register.clone().unwrap().voters.len()
    };
    assert_eq!(votes(3, 2, Durability::Quorum), 2);
    assert_eq!(votes(3, 2, Durability::Async), 1);
    assert_eq!(votes(3, 4, Durability::Quorum), 3);
    let alone = stored(voters(1));
    let mut alone = Member::start(0, alone);
    alone.step(wants(voters(2), Durability::Quorum), 1);
    for now in 2..20 {
        alone.answer(1, now, Replica::InSync);
    }
    let register = alone.0.stored().register.clone().unwrap();
    assert_eq!(register.voters, voters(1), "a third member comes soon");
}

#[test]
fn a_copy_that_is_too_far_behind_waits_for_leave_to_be_rebuilt() {
    let mut voter = Member::start(1, stored(voters(3)));
    voter.hear_leader(5_000);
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
        let mut said = voter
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
            said.extend(voter.0.step(Input::Engine(engine), sent).messages);
        }
        let asks = |(_, message): &_| matches!(message, Message::HeartbeatAck(ack) if ack.replica == Replica::Diverged);
        (
            said.iter().any(asks),
            voter.0.order().1.clone(),
            voter.0.stored().given_up.offset == 10,
        )
    };
    // Not before it is known what is given up.
    assert_eq!(behind(true, None, 5_050), (false, Order::Fence, false));
    assert_eq!(behind(false, Some(10), 5_100), (true, Order::Fence, false));
    let (_, order, remembers) = behind(true, Some(10), 5_200);
    assert!(
        matches!(order, Order::Follow { .. }) && remembers,
        "{order:?}"
    );
}

#[test]
fn who_refounds_leads_alone_and_others_give_up_their_data_also_after_elections_that_it_missed() {
    let anew = stored(voters(3)).refounded(id(2), Durability::Quorum, LEASE);
    let (mut seeder, mut now) = (Member::start(2, anew), 0);
    while !matches!(seeder.0.order().1, Order::Lead { .. }) {
        now += 100;
        assert!(now < 10 * LEASE, "it needs nobody's vote");
        seeder.step(Input::Tick, now);
    }
    let mut later = stored(voters(3));
    later.promised.epoch = 50;
    let mut other = Member::start(1, later);
    let heartbeat = Heartbeat {
        register: seeder.0.stored().register.clone().unwrap(),
        sent: now,
        chain: Some(seeder.0.stored().chain.clone()),
        rebuild: false,
        hands_over: false,
    };
    let said = other.hear(2, Message::Heartbeat(heartbeat), now);
    assert!(
        matches!(said.last(), Some((_, Message::HeartbeatAck(ack))) if ack.replica == Replica::Diverged),
        "{said:?}"
    );
}
