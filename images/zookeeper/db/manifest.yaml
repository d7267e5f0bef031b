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
  - {name: history, port: 2890, purpose: peer}
  - {name: metrics, port: 7000, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Connections, metric: zookeeper_NumAliveConnections}
    - {title: Outstanding requests, metric: zookeeper_OutstandingRequests}
    - {title: Mean latency, metric: zookeeper_AvgRequestLatency, unit: milliseconds}
    - {title: Znodes, metric: zookeeper_NodeCount}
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
  # The server reads its client and quorum TLS settings only at startup.
  restarts: [Allowed, Preferred, Required]
refusals:
  certificate: [certificate verify failed]
# A member that waits for a quorum counts as starting, so the timeout is long.
startup:
  maxSeconds: 3600
  corruptionMessages: [CRC check failed, has invalid magic number, Not able to find valid snap]
stop: {sequence: [{signal: SIGTERM, seconds: 20}], okExitCodes: [143]}
security: {uid: 10001}
# Backups contain secrets, because ACLs hold the hashes of applications' `digest` identities.
backup:
  methods: [{name: files, consistency: exact, containsSecrets: true}]
  restoreNeedsClientRestart: true # A server rejects a client that has seen a later zxid.
# For a build of 3.9, which uses the same protocol and file formats as 3.8.
upgrade: {ranges: [{from: "3.8", pointOfNoReturn: none}]}
resize: [cpu]
links:
  stretch: {mechanism: observers, port: 2889, lagUnit: transactions}
  instead:
    Mirror: A ZooKeeper ensemble cannot replicate from another ensemble. Use a Stretch
    Peer: ZooKeeper sends all writes through one leader. Use a Stretch
config:
  heap: {type: bytes, minimum: 50331648, default: 75% of the memory limit minus 64Mi,
    description: "Java heap size, which must fit all data. Capped at the memory limit minus 96Mi,
      or minus 112Mi with TLS."}
  logLevel: {type: string, enum: [error, warn, info, debug], default: info,
    description: Server log level.}
  # Timeouts.
  tickTime: {type: integer, minimum: 500, maximum: 60000, default: 2000,
    description: "Length of a tick in milliseconds. Other timeouts are measured in ticks."}
  initLimit: {type: integer, minimum: 2, maximum: 3600, default: 15,
    description: Time in ticks for a follower to connect and synchronize with the leader.}
  syncLimit: {type: integer, minimum: 2, maximum: 600, default: 5,
    description: Time in ticks that a follower may lag before the leader disconnects it.}
  minSessionTimeout: {type: integer, minimum: 1000, maximum: 3600000, default: 2 ticks,
    description: Minimum session timeout in milliseconds.}
  maxSessionTimeout: {type: integer, minimum: 1000, maximum: 86400000, default: 20 ticks,
    description: Maximum session timeout in milliseconds.}
  # Client limits.
  maxClientCnxns: {type: integer, minimum: 0, maximum: 100000, default: 60, example: "77",
    description: Maximum connections from one client address to one member. 0 means unlimited.}
  maxCnxns: {type: integer, minimum: 0, maximum: 1000000, default: 0,
    description: Maximum connections per member. 0 means unlimited.}
  globalOutstandingLimit: {type: integer, minimum: 100, maximum: 1000000, default: 1000,
    description: Maximum number of outstanding requests before clients are throttled.}
  jute.maxbuffer: {type: bytes, minimum: 65536, maximum: 67108864, default: 1048575,
    description: Maximum size of a znode or request. Clients need the same value. Never set it
      below the size of an existing znode.}
  extendedTypesEnabled: {type: boolean, apply: immutable, default: false,
    description: Enables TTL nodes. Required to load data that contains them.}
  # Files.
  snapCount: {type: integer, minimum: 1000, maximum: 10000000, default: 100000,
    description: Number of transactions between snapshots.}
  snapshot.compression.method: {type: string, enum: [gz], default: no compression,
    description: Compression method for snapshots.}
  preAllocSize: {type: integer, minimum: 64, maximum: 1048576, default: 65536,
    description: Preallocation size of the transaction log in KiB.}
  autopurge.snapRetainCount: {type: integer, minimum: 3, maximum: 1000, default: 3,
    description: Number of snapshots to retain.}
  autopurge.purgeInterval: {type: integer, minimum: 1, maximum: 720, default: 1,
    description: Interval in hours between purges of old snapshots and logs.}
  fsync.warningthresholdms: {type: integer, minimum: 10, maximum: 60000, default: 1000,
    description: Logs a warning when an fsync takes longer than this many milliseconds.}
