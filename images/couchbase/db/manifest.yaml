standard: "0.13"
engine: couchbase
version: 7.6.13
# Every member runs all services and votes.
components:
  - {name: data, leader: none, members: {min: 1, default: 3},
     minimumMemoryBytes: 2684354560}
elections: engine
# Voters are the copies of a document: three, or as many as there are members.
durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: parallel, quorum: true}
roll: {order: any}
ports: [
  {name: kv, port: 11210, purpose: client}, {name: query, port: 8093, purpose: client},
  {name: admin, port: 8091, purpose: admin}, {name: metrics, port: 9404, purpose: metrics},
  {name: admin-tls, port: 18091, purpose: peer}, {name: kv-tls, port: 11207, purpose: peer},
  {name: epmd, port: 4369, purpose: peer}, {name: projector, port: 9999, purpose: peer},
  {name: nodes, port: 21100, purpose: peer}, {name: nodes-tls, port: 21150, purpose: peer},
  {name: index-admin, port: 9100, purpose: peer}, {name: index-scan, port: 9101, purpose: peer},
  {name: index-http, port: 9102, purpose: peer}, {name: index-init, port: 9103, purpose: peer},
  {name: index-catchup, port: 9104, purpose: peer}, {name: index-maint, port: 9105, purpose: peer}]
metrics: {port: metrics}
volumes: [{name: data, path: /opt/couchbase/var}]
secrets: [{name: app}, {name: system}]
discovery: {by: name}
binding:
  type: couchbase
  port: kv
  username: app
  passwordSecret: app
  database: app
  # The network `external` is reserved for links, and is unreachable for clients.
  uri: "couchbase://{hosts}?network=default"
startup: {maxSeconds: 1800}
# Couchbase flushes its data at shutdown.
stop: {sequence: [{signal: SIGTERM, seconds: 300}]}
security: {uid: 1000, scratch: [/tmp]}
poll: {seconds: 20} # more often would take over 1 % of a slow core
backup:
  methods: [{name: cbbackupmgr, consistency: perShard, containsSecrets: false}]
  restoreSpaceFactor: 2
verbs:
  found: {engine: running, timeoutSeconds: 86400, long: true} # It may load a backup.
  join: {timeoutSeconds: 90}
  forget: {timeoutSeconds: 90}
links:
  peer: {mechanism: XDCR (never run on a real server), port: 8091, otherPorts: [11210],
    lagUnit: changes}
  instead:
    Mirror: Use a Peer link (never run on a real server), and write to only one side.
config:
  # Memory of each member in MiB. Data and indexes together must not exceed 70 %.
  memoryQuota: {type: integer, apply: live, minimum: 256, maximum: 1000000,
    default: 40 % of the memory, description: Data service memory quota per member in MiB.}
  indexMemoryQuota: {type: integer, apply: live, minimum: 256, maximum: 1000000, example: "512",
    default: 10 % of the memory, description: Index service memory quota per member in MiB.}
  bucketRamQuota: {type: integer, apply: live, minimum: 100, maximum: 1000000,
    default: half of memoryQuota, description: Memory quota of the bucket app per member in MiB.}
  replicas: {type: integer, apply: immutable, minimum: 1, maximum: 2, default: 2,
    description: Number of replicas of each document; reduced while there are too few members.}
  storageBackend: {type: string, apply: immutable, enum: [couchstore, magma], default: couchstore,
    description: "Storage engine. Magma suits data much larger than memory, and needs a
      bucketRamQuota of at least 1024."}
  evictionPolicy: {type: string, apply: immutable, enum: [valueOnly, fullEviction],
    default: valueOnly, description: Whether only values or also keys are evicted from memory.}
  maxTTL: {type: integer, apply: live, minimum: 0, maximum: 2147483647, default: 0,
    description: Seconds after which new documents expire; 0 disables the limit.}
  compressionMode: {type: string, apply: live, enum: ["off", passive, active], default: passive,
    description: Whether documents are compressed when clients do so (passive) or always (active).}
  autoFailoverTimeout: {type: integer, apply: live, minimum: 5, maximum: 3600, default: 30,
    example: "35", description: Seconds before an unresponsive member is failed over.}
  rebalanceMovesPerNode: {type: integer, apply: live, minimum: 1, maximum: 64, default: 4,
    description: Number of concurrent vBucket moves per member during a rebalance.}
  queryCompletedThreshold: {type: integer, apply: live, minimum: -1, maximum: 86400000,
    default: 1000, description: Minimum duration in milliseconds for a query to be logged as slow.}
  queryCompletedLimit: {type: integer, apply: live, minimum: 0, maximum: 1000000, default: 4000,
    description: "Number of slow queries to retain in system:completed_requests."}
  queryMaxParallelism: {type: integer, apply: live, minimum: 1, maximum: 64, default: 1,
    description: Maximum parallelism of a query.}
  queryMemoryQuota: {type: integer, apply: live, minimum: 0, maximum: 1000000, default: 0,
    description: Memory quota per query in MiB; 0 means unlimited.}
  numReplica: {type: integer, apply: live, minimum: 0, maximum: 16, default: 0,
    description: Number of replicas of a new index. Index creation fails with too few members.}
  indexerThreads: {type: integer, apply: live, minimum: 0, maximum: 1024, default: 0,
    description: Number of indexer threads; 0 uses all CPUs.}
  redistributeIndexes: {type: boolean, apply: live, default: false,
    description: Whether a rebalance also redistributes indexes.}
