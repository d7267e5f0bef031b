# The volume of the leader is missing.
shape: agent
objects: true
clusterUid: uid-earlier
bootstrapMember: 0
bootstrapped: true
leader: 0
members:
  - {ordinal: 1, pod: absent}
  - {ordinal: 2, pod: absent}
