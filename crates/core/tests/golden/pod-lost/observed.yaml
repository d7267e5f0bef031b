# The pod is gone, its claim is there.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 1, state: joined, engine: running, data: existing, role: follower}
  - {ordinal: 2, state: joined, pod: absent}
