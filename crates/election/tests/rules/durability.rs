//! The durability that a leader guarantees, and when each guarantee takes effect.

use super::*;

#[test]
fn higher_durability_is_guaranteed_once_a_quorum_has_caught_up() {
    let mut leader = leader(3);
    let mut now = leader.0.writable_until() - LEASE / 2;
    let needed = |leader: &Member| match leader.0.order().1 {
        Order::Lead { acks, .. } => acks.needed,
        order => panic!("{order:?}"),
    };
    let mut advance = |leader: &mut Member, replica| {
        for _ in 0..5 {
            now += 1;
            leader.ack_from(1, now, replica);
        }
        now
    };
    let at = advance(&mut leader, Replica::InSync);
    leader.step(view_input(voters(3), Durability::Async), at);
    let at = advance(&mut leader, Replica::InSync);
    assert_eq!(leader.0.guaranteed_durability(), Some(Durability::Async));
    assert_eq!(needed(&leader), 0);

    let Input::View(mut view) = view_input(voters(3), Durability::Quorum) else {
        unreachable!()
    };
    view.generation = 3;
    leader.step(Input::View(view), at + 1);
    let mut at = advance(&mut leader, Replica::CatchingUp);
    assert_eq!(leader.0.guaranteed_durability(), Some(Durability::Async));
    let mut confirmations = 0;
    while leader.0.guaranteed_durability() == Some(Durability::Async) {
        confirmations = needed(&leader);
        at += 1;
        leader.ack_from(1, at, Replica::InSync);
    }
    assert_eq!(
        confirmations, 1,
        "the rule must apply before it is reported"
    );
    assert_eq!(leader.0.guaranteed_durability(), Some(Durability::Quorum));
}

/// A leader's term is added to the term history only after a majority has accepted the leader, so
/// that a failed candidate's data does not look newer than it is.
#[test]
fn a_term_enters_the_chain_when_a_majority_has_accepted_the_leader() {
    let before = Chain::default().extended(5, 0);
    assert_eq!(elected(3).0.stored().chain, before);
    assert_eq!(leader(3).0.stored().chain, before.extended(6, 10));
}

/// A restarted leader resigns only after its engine rejects writes. Otherwise two members could
/// accept writes at once.
#[test]
fn a_restarted_leader_resigns_once_its_engine_is_fenced() {
    let resigns = |output: Vec<(MemberId, Message)>| {
        let mut output = output.into_iter();
        output.any(|(_, message)| matches!(message, Message::Resign { .. }))
    };
    let participant = Participant::start(id(0), stored(voters(3)), 0);
    let mut member = Member(participant, true);
    assert!(!resigns(member.step(Input::Tick, 1)));
    member.1 = false;
    assert!(resigns(member.step(Input::Tick, 2)));
}

#[test]
fn while_voters_change_the_stricter_rule_for_confirmations_holds() {
    let mut leader = leader(2);
    let now = leader.0.writable_until() - LEASE / 2;
    leader.step(view_input(voters(3), Durability::Quorum), now);
    leader.ack_from(2, now, Replica::InSync);
    let proposed = leader.0.stored().register.as_ref().unwrap();
    assert_eq!(proposed.voters, voters(3));
    let confirmed_by = |leader: &Member| match leader.0.order().1 {
        Order::Lead {
            acks: Acks { from, .. },
            ..
        } => from.iter().map(|id| id.ordinal).collect::<Vec<_>>(),
        order => panic!("{order:?}"),
    };
    assert_eq!(
        confirmed_by(&leader),
        [1],
        "the third voter is not committed"
    );
    leader.ack_from(1, now + 1, Replica::InSync);
    assert_eq!(confirmed_by(&leader), [1, 2]);
}
