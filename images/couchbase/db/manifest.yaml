standard: "0.11"
engine: couchbase
version: 7.6.2
# Every member has all services, and takes part in every majority.
components:
  - {name: data, leader: none, members: {min: 1, default: 3, max: 30},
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
  # The network `external` is that of a link, and leads clients nowhere.
  uri: "couchbase://{hosts}?network=default"
startup: {maxSeconds: 1800}
# It writes out what is in memory.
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
    Mirror: Link the two as peers (never run on a real server), and write at one of them only.
    Stretch: Its nodes need one fast network. Link the two as peers (never run on a real server).
config:
  # Memory of each member in MiB. Data and indexes together get at most 70 %.
  memoryQuota: {type: integer, apply: live, minimum: 256, maximum: 1000000,
    default: 40 % of the memory, description: MiB for data on each member.}
  indexMemoryQuota: {type: integer, apply: live, minimum: 256, maximum: 1000000,
    default: 10 % of the memory, description: MiB for indexes on each member.}
  bucketRamQuota: {type: integer, apply: live, minimum: 100, maximum: 1000000,
    default: half of memoryQuota, description: MiB of the bucket app on each member.}
  replicas: {type: integer, apply: immutable, minimum: 1, maximum: 2, default: 2,
    description: Further copies of each document; fewer while there are too few members.}
  storageBackend: {type: string, apply: immutable, enum: [couchstore, magma], default: couchstore,
    description: "Magma is for much more data than memory, and needs a bucketRamQuota of 1024."}
  evictionPolicy: {type: string, apply: immutable, enum: [valueOnly, fullEviction],
    default: valueOnly, description: Whether keys may leave the memory with their values.}
  maxTTL: {type: integer, apply: live, minimum: 0, maximum: 2147483647, default: 0,
    description: Seconds after which new documents expire; 0 is never.}
  compressionMode: {type: string, apply: live, enum: ["off", passive, active], default: passive,
    description: Whether documents are compressed when clients do so (passive) or always (active).}
  autoFailoverTimeout: {type: integer, apply: live, minimum: 5, maximum: 3600, default: 30,
    example: "35", description: Seconds after which the others take over from a silent member.}
  rebalanceMovesPerNode: {type: integer, apply: live, minimum: 1, maximum: 64, default: 4,
    description: Parts of a bucket that each member moves at a time.}
  queryCompletedThreshold: {type: integer, apply: live, minimum: -1, maximum: 86400000,
    default: 1000, description: Milliseconds from which a finished query is listed as slow.}
  queryCompletedLimit: {type: integer, apply: live, minimum: 0, maximum: 1000000, default: 4000,
    description: "Slow queries that are listed, in system:completed_requests."}
  queryMaxParallelism: {type: integer, apply: live, minimum: 1, maximum: 64, default: 1,
    description: Processors that one query may use.}
  queryMemoryQuota: {type: integer, apply: live, minimum: 0, maximum: 1000000, default: 0,
    description: MiB that one query may use; 0 is no limit.}
  numReplica: {type: integer, apply: live, minimum: 0, maximum: 16, default: 0,
    description: Further copies of a new index. It is refused with fewer members than copies.}
  indexerThreads: {type: integer, apply: live, minimum: 0, maximum: 1024, default: 0,
    description: Processors that the index service may use; 0 is all.}
  redistributeIndexes: {type: boolean, apply: live, default: false,
    description: Whether a rebalance spreads indexes as well.}
