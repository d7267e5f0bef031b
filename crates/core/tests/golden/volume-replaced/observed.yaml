# orders-2 reports another volume than the recorded one.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 1, state: joined, engine: running, data: existing, role: follower}
  - {ordinal: 2, state: joined, engine: running, data: existing, role: follower, replaced: true, pendingRestart: [max-connections]}
