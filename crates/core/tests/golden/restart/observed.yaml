# All wait for a restart: the leader is the last.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
memberships: {orders-0: [orders-0, orders-1, orders-2], orders-1: [orders-0, orders-1, orders-2], orders-2: [orders-0, orders-1, orders-2]}
canDisrupt: {orders-1: true}
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader, pendingRestart: [max-connections]}
  - {ordinal: 1, state: joined, engine: running, data: existing, role: follower, pendingRestart: [max-connections]}
  - {ordinal: 2, state: joined, engine: running, data: existing, role: follower, pendingRestart: [max-connections]}
