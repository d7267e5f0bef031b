//! Forced recovery: member 2 is made the leader without members 0 and 1.

use super::*;

/// Unix time of the recovery.
const FORCED_AT: u64 = 1_800_000_000;

fn forced() -> Member {
    forced_at(2, FORCED_AT)
}

fn forced_at(ordinal: u16, unix_seconds: u64) -> Member {
    let state = stored(voters(3)).forced(id(ordinal), 5, unix_seconds, LEASE);
    sole_voter(ordinal, state)
}

/// A member whose engine runs but is not promoted yet.
fn sole_voter(ordinal: u16, state: Stored) -> Member {
    let mut member = Member::start(ordinal, state);
    let engine = Engine {
        running: true,
        ..Engine::default()
    };
    member.0.step(Input::Engine(engine), 0);
    member.0.step(view_input(voters(3), Durability::Quorum), 0);
    member
}

fn next_heartbeat(leader: &mut Member, to: u16) -> Heartbeat {
    let sent = leader.0.step(Input::Tick, leader.0.wake_at()).messages;
    let heartbeat = sent
        .into_iter()
        .find_map(|(member, message)| match message {
            Message::Heartbeat(heartbeat) if member == id(to) => Some(heartbeat),
            _ => None,
        });
    heartbeat.unwrap()
}

#[test]
fn no_copy_is_replaced_before_the_forced_leader_is_writable() {
    let mut chosen = forced();
    let before = next_heartbeat(&mut chosen, 0);
    assert!(!before.rebuild);
    chosen.step(Input::Tick, before.sent);
    assert!(next_heartbeat(&mut chosen, 0).rebuild);
}

#[test]
fn a_returning_leader_follows_even_if_its_heartbeat_arrives_first() {
    assert_chosen_prevails(leader(3), forced());
}

#[test]
fn a_renewal_above_the_recovery_does_not_depose_the_forced_leader() {
    let mut chosen = forced();
    let mut heartbeat = next_heartbeat(&mut leader(3), 2);
    heartbeat.register.epoch = chosen.0.stored().promised.epoch + 1;
    chosen.receive(0, Message::Heartbeat(heartbeat), 1);
    assert!(matches!(chosen.0.order().1, Order::Lead { .. }));
}

/// Delivers a message from member 0 to member 2, and the answers back. Heartbeats of member 2 are
/// lost.
fn exchange(former: &mut Member, chosen: &mut Member, message: Message, now: Millis) {
    for (to, answer) in chosen.receive(0, message, now) {
        if to == id(0) && !matches!(answer, Message::Heartbeat(_)) {
            former.receive(2, answer, now);
        }
    }
}

/// Asserts that the previous leader `former` ends up following `chosen`, the member picked for a
/// forced recovery, even though `former` sends its heartbeat first.
fn assert_chosen_prevails(mut former: Member, mut chosen: Member) {
    let heartbeat = next_heartbeat(&mut former, 2);
    let now = heartbeat.sent;
    exchange(&mut former, &mut chosen, Message::Heartbeat(heartbeat), now);
    assert!(matches!(chosen.0.order().1, Order::Lead { .. }), "deposed");
    former.receive(2, Message::Heartbeat(next_heartbeat(&mut chosen, 0)), now);
    assert_eq!(former.0.writable_until(), 0);
    assert_eq!(former.0.stored().promised.to, Some(id(2)));
}

/// Restarts member 0, which wins an election with the vote of member 1.
fn reelected(state: Stored) -> Member {
    let mut member = Member::start(0, state.clone());
    let now = member.0.wake_at();
    member.step(Input::Tick, now);
    member.receive(1, Message::PreVoteGranted { promised: 6 }, now);
    let vote = Promise {
        epoch: member.0.stored().promised.epoch,
        position: Some(state.chain.position(10)),
        register: state.register,
        given_up: None,
    };
    member.receive(1, Message::Promise(vote), now);
    member.ack_from(1, now, Replica::InSync);
    member.step(view_input(voters(3), Durability::Quorum), now);
    member
}

#[test]
fn a_late_vote_request_does_not_let_the_old_majority_overtake_the_recovery() {
    let (mut former, mut chosen) = (leader(3), forced());
    let (now, claim) = (former.0.wake_at(), Claim::LeaseOver);
    exchange(
        &mut former,
        &mut chosen,
        Message::Prepare { epoch: 6, claim },
        now,
    );
    assert_chosen_prevails(reelected(former.0.stored().clone()), chosen);
}

#[test]
fn a_forced_recovery_outranks_an_unreported_quorum_recovery() {
    let mut former = Member::start(0, stored(voters(3)));
    former.step(Input::Recover { voters: voters(2) }, 0);
    assert_chosen_prevails(reelected(former.0.stored().clone()), forced());
}

#[test]
fn the_later_of_two_forced_recoveries_prevails() {
    assert_chosen_prevails(forced_at(0, FORCED_AT - 1), forced());
}

#[test]
fn a_forced_recovery_outranks_known_terms_even_if_the_clock_is_wrong() {
    assert_chosen_prevails(leader(3), forced_at(2, 0));
}

#[test]
fn the_previous_leader_cannot_undo_a_seed() {
    let seeded = stored(voters(3)).with_new_history(id(2), Durability::Quorum, LEASE);
    assert_chosen_prevails(leader(3), sole_voter(2, seeded));
}

#[test]
fn a_rebuild_is_suspended_while_its_source_is_lost() {
    let (mut member, mut chosen) = (Member::start(1, stored(voters(3))), forced());
    chosen.step(Input::Tick, 0);
    member.step(Input::Tick, 0);
    let is_rebuilding = |it: &Member| matches!(it.0.order().1, Order::Follow { rebuild: true, .. });
    let mut heartbeat = || Input::Message {
        from: id(2),
        message: Message::Heartbeat(next_heartbeat(&mut chosen, 1)),
    };
    member.0.step(heartbeat(), 0);
    member.0.step(Input::Tick, 5 * LEASE);
    assert!(
        is_rebuilding(&member),
        "a short outage must not cancel the rebuild"
    );
    let due = member.0.wake_at();
    assert!(
        due < 60_000,
        "the engine stays stopped, so it cannot be forced"
    );
    member.0.step(Input::Tick, due);
    assert_eq!(member.0.order().1, &Order::Fence);
    member.step(Input::Tick, due);
    member.0.step(heartbeat(), due);
    assert!(is_rebuilding(&member));
}

fn view_with_term(newest_term: u64) -> Input {
    Input::View(View {
        generation: 3,
        voters: voters(3),
        newest_term,
        ..View::default()
    })
}

#[test]
fn the_view_deposes_the_old_leader_while_the_forced_one_is_unreachable() {
    let mut former = leader(3);
    let now = former.0.wake_at();
    former.step(view_with_term(100), now);
    assert!(
        former.0.writable_until() > now,
        "an ordinary election must not count as a recovery"
    );
    former.step(view_with_term(forced().0.stored().promised.epoch), now);
    assert_eq!(former.0.writable_until(), 0);
    assert_eq!(former.0.order().1, &Order::Fence);
}

#[test]
fn a_replaced_member_neither_campaigns_nor_votes_until_it_joins_a_recovery() {
    let (mut member, mut chosen) = (Member::start(1, stored(voters(3))), forced());
    let term = chosen.0.stored().promised.epoch;
    member.step(view_with_term(term), 0);
    let (now, claim) = (100 * LEASE, Claim::LeaseOver);
    assert_eq!(member.0.step(Input::Tick, now).messages, []);
    assert_eq!(
        member.receive(0, Message::Prepare { epoch: 6, claim }, now),
        []
    );
    assert!(member.0.wake_at() > now);

    let mut forced_next = sole_voter(1, member.0.stored().forced(id(1), term, 0, LEASE));
    forced_next.step(view_with_term(term), 0);
    assert!(forced_next.0.writable_until() > 0);

    member.receive(2, Message::Heartbeat(next_heartbeat(&mut chosen, 1)), now);
    assert!(!member.0.is_history_replaced());
}
