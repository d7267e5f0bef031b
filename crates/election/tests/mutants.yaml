# Each mutant breaks one safety or liveness rule. `cargo xtask mutants` checks that a test fails
# for every mutant. `find` must occur exactly once in `file`.

- name: a voter reports its position before its engine is fenced
  file: voting.rs
  find: "let final_data = self.is_fenced() || self.follows(candidate);"
  replace: "let final_data = true;"

- name: a member votes while its engine is writable
  file: participant.rs
  find: "self.order.1 == Order::Fence && self.order_done()"
  replace: "self.order.1 == Order::Fence"

- name: followers that lack data confirm writes
  file: leadership.rs
  find: "peer.is_some_and(|peer| peer.ack.replica == Replica::InSync)"
  replace: "peer.is_some()"

- name: a follower attaches without its leader's chain
  file: voting.rs
  find: "self.stored.chain = chain.clone();"
  replace: "let _ = chain;"

- name: terms that start after the end of a copy count
  file: chain.rs
  find: ".filter(move |(_, start)| *start <= offset)"
  replace: ".filter(move |(_, start)| *start <= offset || true)"

- name: copies are compared by length alone
  file: chain.rs
  find: "let term = self.reached(offset).last().map_or(0, |(term, _)| *term);"
  replace: "let term = 0;"

- name: the rule for confirmations is relaxed before the voters changed
  file: register.rs
  find: "_ if self.voters.len() % 2 == 1 => next,"
  replace: "_ if !self.voters.is_empty() => next,"

- name: higher durability is guaranteed before it takes effect
  file: register.rs
  find: "(Durability::Async, Durability::Quorum) => next,"
  replace: "(Durability::Async, Durability::Quorum) => self,"

- name: a group that shrinks to two keeps only one voter
  file: membership.rs
  find: "let two_are_left = desired.len() == 2"
  replace: "let two_are_left = desired.len() == 99"

- name: a copy that confirmed writes counts as known while it is replaced
  file: candidacy.rs
  find: "given_up.is_some() && given_up <= longest"
  replace: "given_up.is_some()"

- name: a restarted leader resigns before its engine is fenced
  file: voting.rs
  find: "if !self.owes_resignation || !self.is_fenced() {"
  replace: "if !self.owes_resignation {"

- name: a copy that is too far behind is rebuilt without permission
  file: voting.rs
  find: "if diverges && !latest.rebuild {"
  replace: "if diverges && !latest.rebuild && !self.is_too_far_behind(latest) {"

- name: a rebuild starts before the previous rebuild completes
  file: leadership.rs
  find: "&& !voters().any(|(_, peer)| is_copying(peer));"
  replace: ";"

- name: voters change before the new quorum has all committed writes
  file: membership.rs
  find: "!is_stricter || leadership.next_quorum_caught_up(id, written)"
  replace: "true || is_stricter && leadership.next_quorum_caught_up(id, written)"

- name: only one slot is read
  file: storage.rs
  find: "slots.into_iter().filter_map(decode_slot)"
  replace: "slots.into_iter().take(1).filter_map(decode_slot)"

- name: a voter forgets the lease that it granted before it started
  file: participant.rs
  find: "Some(register) if register.voters.len() > 1 && !own => register.lease_of_voter(),"
  replace: "Some(register) if register.voters.len() > 99 && !own => register.lease_of_voter(),"

- name: a lease counts from the arrival of the acknowledgement
  file: leading.rs
  find: "let age = |ack: &HeartbeatAck|"
  replace: "let ack = HeartbeatAck { sent: now, ..ack };\n        let age = |ack: &HeartbeatAck|"

- name: a candidate wins without knowing enough copies
  file: candidacy.rs
  find: "Durability::Quorum => complete,"
  replace: "Durability::Quorum => true,"

- name: a candidate leads though another has more data
  file: candidacy.rs
  find: "(**position, **member == candidate, Reverse(**member))"
  replace: "(**member == candidate, **position, Reverse(**member))"

- name: a term enters the chain before a majority accepted the leader
  file: leading.rs
  find: "offset.filter(|_| leadership.committed.is_some())"
  replace: "offset"

- name: a vote for the leader shortens its lease
  file: voting.rs
  find: "until: granted.max(now + timeout),"
  replace: "until: now + timeout + granted * 0,"

- name: a leader renews its epoch despite a newer leader
  file: leading.rs
  find: "vote.register.as_ref().is_some_and(deposed)"
  replace: "false && vote.register.as_ref().is_some_and(deposed)"

- name: a removed member gets pre-votes
  file: voting.rs
  find: "if !removed && self.may_vote("
  replace: "let _ = removed;\n        if self.may_vote("

- name: diverged copies are rebuilt all at once
  file: leadership.rs
  find: "register.voters.have_majority(has_all) || is_next"
  replace: "true || has_all(member) || is_next"

- name: a report for an older order counts
  file: participant.rs
  find: "self.engine.order == self.order.0"
  replace: "self.engine.order > 0"

- name: a leader that no majority has accepted asks for a higher epoch
  file: leading.rs
  find: "promised <= register.epoch || leadership.committed.is_none()"
  replace: "promised <= register.epoch"

- name: a reduced group elects before all data is known
  file: candidacy.rs
  find: "register.recovered => copies.len() == voters.len()"
  replace: "register.recovered => complete"
