# One member joins at a time.
shape: agent
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
leader: 0
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 1, state: joining, engine: running, data: existing}
  - {ordinal: 2, state: joining, engine: running, data: existing}
