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
tls: # Pass the path of the binding's ca.crt to the driver as tlsCAFile.
  port: mongodb
  uri: "mongodb://{username}:{password}@{hosts}/?authSource=admin&authMechanism=SCRAM-SHA-256\
    &w=majority&tls=true"
  # A running server cannot enable TLS or return to an earlier mode.
  restarts: [Allowed, Preferred, Required]
accounts:
  overlap: twinUser
  reserved: [app, backlot]
  grants:
    - {kind: database, access: [Read, Write, Own], workload: workload,
       description: "All collections in the database. Write can modify documents. Own can also
         manage indexes and drop collections or the database"}
refusals:
  authorization: [not authorized]
  certificate: [certificate verify failed]
startup:
  maxSeconds: 3600
  corruptionMessages: [".wt: fatal read error", WT_TRY_SALVAGE]
poll: {seconds: 15} # With TLS, a shorter interval would use over 1% of a slow core.
security: {uid: 10001, scratch: [/tmp]}
backup:
  methods: [{name: files, consistency: exact, containsSecrets: true}]
  volumeSnapshots: true
  restoreNeedsClientRestart: true # Drivers ignore a primary with a lower electionId.
verbs: {found: {engine: running}}
links:
  instead:
    Mirror: A replica set cannot replicate from another, and mongosync is proprietary. Restore a
      backup at the other site instead
    Stretch: Members and clients must reach the primary by its host name. Spread one Database across
      the zones of a region, and restore its backups in another region
    Peer: A replica set has only one primary. Use spec.exposure with TLS so that clients at the
      other site can write to it
config:
  cacheSizeGB: {type: number, minimum: 0.25, maximum: 10000, default: 40 % of the memory,
    example: "0.26",
    description: "Size of the WiredTiger cache. Capped at 70% of (memory limit - 128Mi)."}
  wiredTigerCollectionBlockCompressor: {type: string, enum: [none, snappy, zlib, zstd],
    default: snappy, description: "Compression algorithm for new collections."}
  oplogSizeMB: {type: integer, apply: live, minimum: 990, maximum: 10000000,
    default: 5 % of the volume,
    description: "Size of the oplog, which determines how long a member can be offline and still
      catch up. Capped at half of the volume."}
  oplogMinRetentionHours: {type: number, apply: live, minimum: 0, maximum: 10000, default: 0,
    description: "Minimum number of hours to retain oplog entries, even if the oplog exceeds its
      size. The volume must have enough free space."}
  ttlMonitorEnabled: {type: boolean, apply: live, default: true,
    description: "Whether TTL indexes delete expired documents."}
  maxIncomingConnections: {type: integer, minimum: 100, maximum: 1000000, default: 10000,
    description: "Maximum number of connections per member."}
  networkMessageCompressors: {type: string, enum: [disabled, snappy, zstd, "snappy,zstd,zlib"],
    default: "snappy,zstd,zlib", description: "Network compression algorithms offered to clients."}
  notablescan: {type: boolean, apply: live, default: false,
    description: "Whether to reject queries that require a collection scan."}
  cursorTimeoutMillis: {type: integer, apply: live, minimum: 1000, maximum: 86400000,
    default: 600000, description: Idle cursors are closed after this time.}
  internalQueryMaxBlockingSortMemoryUsageBytes: {type: bytes, apply: live, minimum: 1048576,
    maximum: 1073741824, default: 100Mi,
    description: "Memory that a sort can use before it spills to disk or fails."}
  transactionLifetimeLimitSeconds: {type: integer, apply: live, minimum: 1, maximum: 86400,
    default: 60, example: "90", description: "Maximum duration of a transaction."}
  maxTransactionLockRequestTimeoutMillis: {type: integer, apply: live, minimum: 0, maximum: 60000,
    default: 5, description: How long a transaction waits for a lock.}
  logLevel: {type: integer, apply: live, minimum: 0, maximum: 5, default: 0,
    description: "Log verbosity."}
  quiet: {type: boolean, apply: live, default: true,
    description: "Whether to suppress log messages about opened and closed connections."}
  slowOpThresholdMs: {type: integer, minimum: 0, maximum: 3600000, default: 100,
    description: "Operations that take longer than this are logged as slow."}
