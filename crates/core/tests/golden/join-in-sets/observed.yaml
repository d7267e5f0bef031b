# Members join beside each other.
shape: leaderless
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: peer}
  - {ordinal: 1, state: joining, engine: running, data: existing}
  - {ordinal: 2, state: joining, engine: running, data: existing}
