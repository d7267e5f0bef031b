# Pods are gone; volumes go, also that of a member that left.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, pod: absent}
  - {ordinal: 2, claim: left, pod: absent}
