# The policy was Delete once: only the finalizer goes.
shape: quorum
objects: true
status: true
bootstrapMember: 0
bootstrapped: true
members:
  - {ordinal: 0, state: joined, engine: running, data: existing, role: leader}
