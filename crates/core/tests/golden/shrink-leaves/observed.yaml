# The engine still lists orders-2.
shape: agent
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
leader: 0
memberships: {orders-0: [orders-0, orders-1, orders-2]}
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 1, state: joined, engine: running, data: existing, role: follower}
  - {ordinal: 2, state: leaving, engine: running, data: existing, role: follower}
