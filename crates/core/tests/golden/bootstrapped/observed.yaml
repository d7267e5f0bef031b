# The bootstrap member reports that it is done.
shape: agent
objects: true
status: true
bootstrapMember: 0
leader: 0
members:
  - ordinal: 0
    state: new
    engine: running
    data: existing
    role: leader
    operations: [{id: found/data-0/uid-database, state: done, attempts: 1, exit: done, result: {output: {engineId: e-0}}}]
  - {ordinal: 1, state: new, data: fresh}
  - {ordinal: 2, state: new, data: fresh}
