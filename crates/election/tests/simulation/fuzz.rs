//! Fuzzes the peer protocol. A participant in any state that the simulation reaches must survive
//! any message.
//!
//! The protocol does not tolerate members that lie, so safety is not checked here.

use backlot_election::{Input, Message};
use backlot_testkit::fuzz::{Case, seeds};
use serde_json::json;

use crate::world::{Event, LEASE, World};

#[test]
fn no_message_makes_a_participant_panic() {
    let mut accepted = 0;
    for seed in seeds(40, 4000) {
        let (mut world, mut case) = (World::new(seed, false), Case::new(seed));
        while world.now < world.faults_until {
            if let Event::Deliver { to, from, message } = world.next_event()
                && let Some(participant) = &world.members[*to].participant
                && let Ok((from, mutated)) =
                    serde_json::from_value::<(_, Message)>(case.mutate(&json!([from, message])))
            {
                accepted += 1;
                let (member, mut participant) = (&world.members[*to], participant.clone());
                let now = member.time(world.now);
                participant.step(
                    Input::Message {
                        from,
                        message: mutated,
                    },
                    now,
                );
                participant.step(
                    Input::Message {
                        from,
                        message: message.clone(),
                    },
                    now,
                );
                for leases in [0, 1, 3, 50] {
                    participant.step(
                        Input::Engine(member.database.report()),
                        now + leases * LEASE,
                    );
                    participant.step(Input::Tick, now + leases * LEASE);
                }
            }
            case.log.clear();
            world.advance();
        }
    }
    println!("{accepted} mutated messages were decoded");
}
