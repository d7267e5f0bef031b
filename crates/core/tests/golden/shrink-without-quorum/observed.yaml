# orders-1 is not heard of since the shrink began.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
memberships: {orders-0: [orders-0, orders-1, orders-2]}
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 1, state: joined, silent: true}
  - {ordinal: 2, state: leaving, engine: running, data: existing, role: follower}
