# A volume holds data, and no record says that the group was bootstrapped.
shape: quorum
objects: true
status: true
members:
  - {ordinal: 0, state: new, data: fresh}
  - {ordinal: 1, state: new, data: existing}
