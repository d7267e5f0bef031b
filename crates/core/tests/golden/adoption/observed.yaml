# An earlier Database left its Secret and volumes; orders-1 had left the cluster before.
shape: agent
objects: true
clusterUid: uid-earlier
bootstrapMember: 0
bootstrapped: true
leader: 0
members:
  - {ordinal: 0, state: joined, pod: absent}
  - {ordinal: 1, pod: absent, claim: left}
  - {ordinal: 2, state: joined, pod: absent}
