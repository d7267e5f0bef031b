# Status and Secret name the bootstrap member.
shape: agent
objects: true
status: true
bootstrapMember: 1
leader: 1
members:
  - {ordinal: 0, state: new, data: fresh}
  - {ordinal: 1, state: new, data: fresh}
  - {ordinal: 2, state: new, data: fresh}
