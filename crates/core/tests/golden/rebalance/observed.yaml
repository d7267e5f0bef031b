# All have joined, data is not spread yet.
shape: leaderless
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: peer}
  - {ordinal: 1, state: joined, engine: running, data: existing, role: peer}
  - {ordinal: 2, state: joined, engine: running, data: existing, role: peer}
