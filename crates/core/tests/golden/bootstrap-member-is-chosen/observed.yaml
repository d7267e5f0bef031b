# Members have come up on empty volumes.
shape: agent
objects: true
status: true
members:
  - {ordinal: 0, state: new, silent: true}
  - {ordinal: 1, state: new, data: fresh}
  - {ordinal: 2, state: new, data: fresh}
