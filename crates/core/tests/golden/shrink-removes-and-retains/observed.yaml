# orders-2 left.
shape: agent
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
leader: 0
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 1, state: joined, engine: running, data: existing, role: follower}
  - {ordinal: 2, state: left, data: existing}
