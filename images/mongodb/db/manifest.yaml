standard: "0.9"
engine: mongodb
version: 8.0.23
components:
  - {name: data, leader: one, members: {min: 1, default: 3, max: 7, odd: true},
     minimumMemoryBytes: 805306368}
durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: serial, quorum: true, ids: {min: 1, max: 255}}
ports:
  - {name: mongodb, port: 27017, purpose: client}
  - {name: metrics, port: 9216, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Queries, metric: mongodb_ss_opcounters_query, rate: true}
    - {title: Inserts, metric: mongodb_ss_opcounters_insert, rate: true}
    - {title: Updates, metric: mongodb_ss_opcounters_update, rate: true}
    - {title: Connections, metric: mongodb_ss_connections_current}
    - {title: Cache, metric: mongodb_ss_wiredTiger_cache_bytes_currently_in_the_cache, unit: bytes}
volumes: [{name: data, path: /data}]
secrets:
  - {name: app, rotation: cutover}
  - {name: system, rotation: cutover}
  - {name: peer, generate: {length: 128}}
discovery: {by: advertised, port: mongodb, needsTls: true}
binding:
  type: mongodb
  port: mongodb
  username: app
  passwordSecret: app
  database: admin
  uri: "mongodb://{username}:{password}@{hosts}/?authSource=admin&authMechanism=SCRAM-SHA-256\
    &w=majority"
tls: # A driver takes the path of the binding's ca.crt as tlsCAFile.
  port: mongodb
  uri: "mongodb://{username}:{password}@{hosts}/?authSource=admin&authMechanism=SCRAM-SHA-256\
    &w=majority&tls=true"
  # A running server cannot begin with TLS, and goes back to no earlier mode.
  restarts: [Allowed, Preferred, Required]
accounts:
  overlap: twinUser
  reserved: [app, backlot]
  grants:
    - {kind: database, access: [Read, Write, Own], workload: workload,
       description: "All its collections. Write changes documents; Own also indexes, and drops"}
refusals:
  authorization: [not authorized]
  certificate: [certificate verify failed]
startup:
  maxSeconds: 3600
  corruptionMessages: [".wt: fatal read error", WT_TRY_SALVAGE]
poll: {seconds: 15} # with TLS, more often would take over 1 % of a slow core
security: {uid: 10001, scratch: [/tmp]}
backup:
  methods: [{name: files, consistency: exact, containsSecrets: true}]
  volumeSnapshots: true
  restoreNeedsClientRestart: true # Drivers ignore a primary with a lower electionId.
verbs: {found: {engine: running}}
links:
  instead:
    Mirror: No replica set can follow another, and mongosync is proprietary. Restore its backups at
      the other site
    Stretch: Members and clients must reach the primary by its name. Spread one Database over the
      zones of a region, and restore its backups in another
    Peer: A replica set has one primary. Let the other site's clients write to it, by spec.exposure
      with TLS
config:
  cacheSizeGB: {type: number, minimum: 0.25, maximum: 10000, default: 40 % of the memory,
    example: "0.26",
    description: "Cache of WiredTiger. At most 70 % of the memory less 128Mi."}
  wiredTigerCollectionBlockCompressor: {type: string, enum: [none, snappy, zlib, zstd],
    default: snappy, description: Compression of collections that are made from now on.}
  oplogSizeMB: {type: integer, apply: live, minimum: 990, maximum: 10000000,
    default: 5 % of the volume,
    description: "Size of the oplog, which decides how long a member may be away. At most half of
      the volume."}
  oplogMinRetentionHours: {type: number, apply: live, minimum: 0, maximum: 10000, default: 0,
    description: Hours that the oplog is kept whatever its size. The volume must have room for it.}
  ttlMonitorEnabled: {type: boolean, apply: live, default: true,
    description: Whether expired documents are removed.}
  maxIncomingConnections: {type: integer, minimum: 100, maximum: 1000000, default: 10000,
    description: Most connections to a member.}
  networkMessageCompressors: {type: string, enum: [disabled, snappy, zstd, "snappy,zstd,zlib"],
    default: "snappy,zstd,zlib", description: Compression of messages that is offered to clients.}
  notablescan: {type: boolean, apply: live, default: false,
    description: Whether queries without an index are refused.}
  cursorTimeoutMillis: {type: integer, apply: live, minimum: 1000, maximum: 86400000,
    default: 600000, description: Idle cursors are closed after this time.}
  internalQueryMaxBlockingSortMemoryUsageBytes: {type: bytes, apply: live, minimum: 1048576,
    maximum: 1073741824, default: 100Mi,
    description: Memory that a sort takes before it uses the disk or fails.}
  transactionLifetimeLimitSeconds: {type: integer, apply: live, minimum: 1, maximum: 86400,
    default: 60, example: "90", description: Longest transaction.}
  maxTransactionLockRequestTimeoutMillis: {type: integer, apply: live, minimum: 0, maximum: 60000,
    default: 5, description: How long a transaction waits for a lock.}
  logLevel: {type: integer, apply: live, minimum: 0, maximum: 5, default: 0,
    description: Verbosity of the log.}
  quiet: {type: boolean, apply: live, default: true,
    description: Whether connections that come and go are not logged.}
  slowOpThresholdMs: {type: integer, minimum: 0, maximum: 3600000, default: 100,
    description: Operations that take longer are logged.}
