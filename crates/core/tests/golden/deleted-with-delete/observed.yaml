# Pods go first.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
  - {ordinal: 2, claim: left, pod: absent}
