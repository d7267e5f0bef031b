//! Forced recovery: member 2 is made the leader without members 0 and 1.

use super::*;

/// Member 2, whose engine runs but is not promoted yet.
fn forced() -> Member {
    let mut member = Member::start(2, stored(voters(3)).forced(id(2), 5, LEASE));
    let engine = Engine {
        running: true,
        ..Engine::default()
    };
    member.0.step(Input::Engine(engine), 0);
    member.0.step(wants(voters(3), Durability::Quorum), 0);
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
    let (mut former, mut chosen) = (leader(3), forced());
    let heartbeat = next_heartbeat(&mut former, 2);
    let now = heartbeat.sent;
    for (to, answer) in chosen.hear(0, Message::Heartbeat(heartbeat), now) {
        if to == id(0) {
            former.hear(2, answer, now);
        }
    }
    let heartbeat = next_heartbeat(&mut chosen, 0);
    former.hear(2, Message::Heartbeat(heartbeat), now);
    assert_eq!(former.0.writable_until(), 0);
    assert_eq!(former.0.stored().promised.to, Some(id(2)));
}

#[test]
fn a_renewal_above_the_recovery_does_not_depose_the_forced_leader() {
    let mut chosen = forced();
    let mut heartbeat = next_heartbeat(&mut leader(3), 2);
    heartbeat.register.epoch = chosen.0.stored().promised.epoch + 1;
    chosen.hear(0, Message::Heartbeat(heartbeat), 1);
    assert!(matches!(chosen.0.order().1, Order::Lead { .. }));
}
