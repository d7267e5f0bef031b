standard: "0.11"
engine: cassandra
version: 5.0.9
components:
  - {name: data, leader: none, minimumMemoryBytes: 738197504,
     members: {min: 1, default: 3, max: 30}}
elections: none
# The voters are a row's replicas: three, or fewer in a smaller ring. Clients use LOCAL_QUORUM.
durability: [{level: Quorum, confirms: received}]
membership: {change: one, start: serial, quorum: false}
roll: {order: any}
ports:
  - {name: client, port: 9042, purpose: client}
  - {name: peer, port: 7000, purpose: peer}
  - {name: metrics, port: 9404, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Reads, metric: cassandra_reads_total, rate: true}
    - {title: Writes, metric: cassandra_writes_total, rate: true}
    - {title: Connections, metric: cassandra_connections}
    - {title: Data on disk, metric: cassandra_stored_bytes, unit: bytes}
    - {title: Pending compactions, metric: cassandra_pending_compactions}
volumes: [{name: data, path: /data}]
secrets: [{name: app, rotation: overlap}, {name: admin, rotation: overlap}, {name: peer}]
discovery: {by: address}
binding:
  type: cassandra
  port: client
  username: app
  passwordSecret: app
  database: app
  uri: "cassandra://{username}:{password}@{hosts}/{database}"
  extra: {contact-points: "{hostnames}", local-datacenter: dc1, consistency: LOCAL_QUORUM}
tls:
  port: client
  uri: "cassandra://{username}:{password}@{hosts}/{database}?ssl=true"
  extra: {ssl: "true"}
accounts:
  overlap: native
  reserved: [admin, anonymous, app, cassandra, system]
  grants:
    - {kind: database, access: [Read, Write, Own], workload: app,
       description: "All tables of a keyspace. Own creates it, and allows table DDL"}
    - {kind: tables, access: [Read, Write], patterns: true,
       description: "A table, or a prefix such as shop.cart_*. The default keyspace is app"}
refusals:
  authentication: [password are incorrect, Password must not be null]
  authorization: [permission on]
  certificate: [certificate verify failed]
objects:
  keyspace: {description: "An additional keyspace for the user app, replicated like keyspace app"}
# Allows for commit log replay after a crash.
startup: {maxSeconds: 3600}
stop: {sequence: [{signal: SIGTERM, seconds: 120}], okExitCodes: [143]}
security: {uid: 10001}
poll: {seconds: 15}
# A backup is not a point-in-time snapshot: each row is as of the time it was read.
backup:
  methods:
    - {name: slices, scope: member, consistency: sample, containsSecrets: false}
    - {name: rows, consistency: sample, containsSecrets: false}
  restorePhase: running
resize: [cpu]
maintenance:
  - {name: repair,
     description: Runs a full repair of each member's primary ranges. Reads all data}
  - {name: cleanup, description: Removes data that a member no longer owns. Rewrites SSTables}
  - {name: upgradesstables, description: Rewrites SSTables that use an older format}
verbs: {found: {engine: running, long: true}, restore: {engine: running}}
links:
  stretch: {mechanism: data center, port: 7002, otherPorts: [7003], lagUnit: bytes, sameLine: true,
    guestBinding: {local-datacenter: "dc-{link}"}}
  instead:
    Mirror: Cassandra does not support mirrors. Use a Stretch link, which adds a data center
    Peer: Two rings that contain data cannot be merged. Use a Stretch link to an empty Database
config:
  heap: {type: bytes, minimum: 134217728, default: "half of (memory minus 432Mi), at most 16Gi",
    description: JVM heap size. Capped at the member's memory minus 432Mi.}
  logLevel: {type: string, enum: [ERROR, WARN, INFO, DEBUG], default: INFO,
    description: Server log level.}
  audit_logging: {type: boolean, default: false,
    description: "Logs logins, schema changes and permission changes. Requires logLevel INFO."}
  num_tokens: {type: integer, apply: immutable, minimum: 1, maximum: 256, default: 16,
    description: Number of token ranges (vnodes) per member.}
  commitlog_sync: {type: string, enum: [periodic, group, batch], default: periodic,
    description: "Commit log sync: every 10 s without blocking writes, within 15 ms, or at once."}
  concurrent_reads: {type: integer, minimum: 2, maximum: 512, default: 32, example: "12",
    description: Maximum number of concurrent reads.}
  concurrent_writes: {type: integer, minimum: 2, maximum: 512, default: 32,
    description: Maximum number of concurrent writes.}
  native_transport_max_concurrent_connections: {type: integer, minimum: 100, default: no limit,
    description: Maximum number of client connections per member.}
  default_keyspace_rf: {type: integer, minimum: 1, maximum: 10, default: 3,
    description: Replication factor of new keyspaces that do not specify one.}
  materialized_views_enabled: {type: boolean, default: false,
    description: "Enables materialized views, an experimental Cassandra feature."}
  batch_size_fail_threshold: {type: bytes, minimum: 5120, maximum: 8388608, default: 50Ki,
    description: Batches larger than this are rejected.}
  hinted_handoff_throttle: {type: bytes, minimum: 65536, maximum: 1073741824, default: 1Mi,
    description: Maximum hint delivery rate in bytes per second.}
  max_hint_window: {type: duration, apply: live, maximum: 2073600000, default: 3h,
    description: How long hints are collected for a member that is down.}
  compaction_throughput: {type: integer, apply: live, minimum: 0, maximum: 10000, default: 64,
    example: "48", description: Compaction rate limit in MiB/s. 0 means unlimited.}
  stream_throughput_outbound: {type: integer, apply: live, minimum: 0, maximum: 10000, default: 24,
    description: Outbound streaming limit for joins and repairs in MiB/s. 0 means unlimited.}
  concurrent_compactors: {type: integer, apply: live, minimum: 1, maximum: 64, default: 2,
    description: Maximum number of concurrent compactions.}
  read_request_timeout: {type: duration, apply: live, minimum: 100, maximum: 600000, default: 5s,
    description: Timeout for reads.}
  range_request_timeout: {type: duration, apply: live, minimum: 100, maximum: 600000, default: 10s,
    description: Timeout for range scans.}
  write_request_timeout: {type: duration, apply: live, minimum: 100, maximum: 600000, default: 2s,
    description: Timeout for writes.}
  tombstone_warn_threshold: {type: integer, apply: live, minimum: 100, maximum: 100000000,
    default: 1000, description: Number of scanned tombstones above which a read logs a warning.}
  tombstone_failure_threshold: {type: integer, apply: live, minimum: 1000, maximum: 100000000,
    default: 100000, description: Number of scanned tombstones above which a read fails.}
