standard: "0.11"
engine: zookeeper
version: 3.8.6
# Every voter that follows the elected leader serves reads and writes.
components:
  - {name: data, leader: none, members: {min: 1, default: 3, max: 9, odd: true},
     minimumMemoryBytes: 201326592}
elections: engine
durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: serial, quorum: true, ids: {min: 1, max: 254}}
roll: {order: leaderLast}
ports:
  - {name: client, port: 2181, purpose: client}
  - {name: tls, port: 2281, purpose: client}
  - {name: quorum, port: 2888, purpose: peer}
  - {name: election, port: 3888, purpose: peer}
  - {name: metrics, port: 7000, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Connections, metric: zookeeper_NumAliveConnections}
    - {title: Requests that wait, metric: zookeeper_OutstandingRequests}
    - {title: Mean latency, metric: zookeeper_AvgRequestLatency, unit: milliseconds}
    - {title: Nodes, metric: zookeeper_NodeCount}
volumes: [{name: data, path: /data}]
secrets: [{name: app}, {name: super}, {name: peer}]
binding:
  type: zookeeper
  port: client
  username: app
  passwordSecret: app
  uri: "zookeeper://{username}:{password}@{hosts}"
  shell: [/db/lib/shell]
  extra:
    connectString: "{hosts}"
    jaas.conf: >-
      Client { org.apache.zookeeper.server.auth.DigestLoginModule
      required username="{username}" password="{password}"; };
tls:
  port: tls
  uri: "zookeeper+ssl://{username}:{password}@{hosts}"
  extra:
    zookeeper.client.secure: "true"
    zookeeper.clientCnxnSocket: org.apache.zookeeper.ClientCnxnSocketNetty
    zookeeper.ssl.trustStore.type: PEM
  # What its ports take, and what it speaks to members, a server reads at its start.
  restarts: [Allowed, Preferred, Required]
refusals:
  certificate: [certificate verify failed]
# A member that waits for a majority is not up: only a wedged start is worth a restart.
startup:
  maxSeconds: 3600
  corruptionMessages: [CRC check failed, has invalid magic number, Not able to find valid snap]
stop: {sequence: [{signal: SIGTERM, seconds: 20}], okExitCodes: [143]}
security: {uid: 10001}
# Secrets: ACLs hold the hashes of applications' `digest` identities.
backup:
  methods: [{name: files, consistency: exact, containsSecrets: true}]
  restoreNeedsClientRestart: true # A server rejects a client that has seen a later zxid.
# For a build of 3.9, which speaks the protocol of 3.8 and writes the same files.
upgrade: {ranges: [{from: "3.8", pointOfNoReturn: none}]}
resize: [cpu]
links:
  stretch: {mechanism: observers, port: 2889, lagUnit: transactions}
  instead:
    Mirror: No ensemble can follow another. Use a Stretch
    Peer: All writes go through one leader. Use a Stretch
config:
  heap: {type: bytes, minimum: 50331648, default: three quarters of the memory less 64Mi,
    description: "Java's heap, which holds all data. At most the memory less 96Mi, with TLS 112Mi."}
  logLevel: {type: string, enum: [error, warn, info, debug], default: info,
    description: Level of the server's log.}
  # Time.
  tickTime: {type: integer, minimum: 500, maximum: 60000, default: 2000,
    description: "Milliseconds of a tick, the unit of other times."}
  initLimit: {type: integer, minimum: 2, maximum: 3600, default: 15,
    description: Ticks that a member may take to load the data from the leader.}
  syncLimit: {type: integer, minimum: 2, maximum: 600, default: 5,
    description: Ticks that a member may lag behind before the leader drops it.}
  minSessionTimeout: {type: integer, minimum: 1000, maximum: 3600000, default: 2 ticks,
    description: Shortest session timeout in milliseconds.}
  maxSessionTimeout: {type: integer, minimum: 1000, maximum: 86400000, default: 20 ticks,
    description: Longest session timeout in milliseconds.}
  # What applications may do.
  maxClientCnxns: {type: integer, minimum: 0, maximum: 100000, default: 60, example: "77",
    description: Connections per client address and member; 0 is no limit.}
  maxCnxns: {type: integer, minimum: 0, maximum: 1000000, default: 0,
    description: Connections per member; 0 is no limit.}
  globalOutstandingLimit: {type: integer, minimum: 100, maximum: 1000000, default: 1000,
    description: Requests that wait before clients are throttled.}
  jute.maxbuffer: {type: bytes, minimum: 65536, maximum: 67108864, default: 1048575,
    description: Largest node and request. Clients need the same. Never less than nodes hold.}
  extendedTypesEnabled: {type: boolean, apply: immutable, default: false,
    description: TTL nodes. A server without them cannot read data that has some.}
  # Files.
  snapCount: {type: integer, minimum: 1000, maximum: 10000000, default: 100000,
    description: Transactions between two snapshots.}
  snapshot.compression.method: {type: string, enum: [gz], default: no compression,
    description: Whether snapshots are compressed.}
  preAllocSize: {type: integer, minimum: 64, maximum: 1048576, default: 65536,
    description: KiB by which the transaction log grows.}
  autopurge.snapRetainCount: {type: integer, minimum: 3, maximum: 1000, default: 3,
    description: Snapshots that are kept.}
  autopurge.purgeInterval: {type: integer, minimum: 1, maximum: 720, default: 1,
    description: Hours between two purges of old snapshots and logs.}
  fsync.warningthresholdms: {type: integer, minimum: 10, maximum: 60000, default: 1000,
    description: Milliseconds from which a slow flush is logged.}
