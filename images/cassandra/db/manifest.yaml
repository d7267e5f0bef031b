standard: "0.11"
engine: cassandra
version: 5.0.9
components:
  - {name: data, leader: none, minimumMemoryBytes: 738197504,
     members: {min: 1, default: 3, max: 30}}
elections: none
# Voters are the copies of a record: three, or as many as there are members. Clients ask for a
# majority of them (LOCAL_QUORUM).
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
    - {title: Compactions that wait, metric: cassandra_pending_compactions}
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
       description: "All tables of a keyspace. Own makes it, and may make, alter and drop tables"}
    - {kind: tables, access: [Read, Write], patterns: true,
       description: "A table, or all that begin alike: shop.cart_*. Without a keyspace, of app"}
refusals:
  authentication: [password are incorrect, Password must not be null]
  authorization: [permission on]
  certificate: [certificate verify failed]
objects:
  keyspace: {description: "One more keyspace of the user app, with as many copies as app has"}
# The log is read again after a crash.
startup: {maxSeconds: 3600}
stop: {sequence: [{signal: SIGTERM, seconds: 120}], okExitCodes: [143]}
security: {uid: 10001}
poll: {seconds: 15}
# Each row is of the moment at which it was read.
backup:
  methods:
    - {name: slices, scope: member, consistency: sample, containsSecrets: false}
    - {name: rows, consistency: sample, containsSecrets: false}
  restorePhase: running
resize: [cpu]
maintenance:
  - {name: repair,
     description: "Compares all copies of each member's primary ranges and mends them; reads all"}
  - {name: cleanup, description: "Drops data that other members have taken over; rewrites files"}
  - {name: upgradesstables, description: "Rewrites files that are of an older format"}
verbs: {found: {engine: running, long: true}, restore: {engine: running}}
links:
  stretch: {mechanism: data centre, port: 7002, otherPorts: [7003], lagUnit: bytes, sameLine: true,
    guestBinding: {local-datacenter: "dc-{link}"}}
  instead:
    Mirror: Cassandra has none. Use a Stretch, which is a second data centre
    Peer: Two rings with data cannot be joined. Use a Stretch to an empty Database
config:
  heap: {type: bytes, minimum: 134217728, default: "half of the memory less 432Mi, at most 16Gi",
    description: "Java's heap, at most the memory less 432Mi."}
  logLevel: {type: string, enum: [ERROR, WARN, INFO, DEBUG], default: INFO,
    description: Level of the server's log.}
  audit_logging: {type: boolean, default: false,
    description: Logs who connects and who changes tables and rights. Needs logLevel INFO.}
  num_tokens: {type: integer, apply: immutable, minimum: 1, maximum: 256, default: 16,
    description: Pieces of the ring that a member owns.}
  commitlog_sync: {type: string, enum: [periodic, group, batch], default: periodic,
    description: "Whether a write waits for the disk: no (10 s), up to 15 ms, or at once."}
  concurrent_reads: {type: integer, minimum: 2, maximum: 512, default: 32, example: "12",
    description: Reads at the same time.}
  concurrent_writes: {type: integer, minimum: 2, maximum: 512, default: 32,
    description: Writes at the same time.}
  native_transport_max_concurrent_connections: {type: integer, minimum: 100, default: no limit,
    description: Connections of clients per member.}
  default_keyspace_rf: {type: integer, minimum: 1, maximum: 10, default: 3,
    description: Copies in a new keyspace whose creator gives no number.}
  materialized_views_enabled: {type: boolean, default: false,
    description: "Allows materialized views, which Apache calls experimental."}
  batch_size_fail_threshold: {type: bytes, minimum: 5120, maximum: 8388608, default: 50Ki,
    description: Size from which a batch is refused.}
  hinted_handoff_throttle: {type: bytes, minimum: 65536, maximum: 1073741824, default: 1Mi,
    description: Bytes per second that bring a member what it missed while it was away.}
  max_hint_window: {type: duration, apply: live, maximum: 2073600000, default: 3h,
    description: How long writes are kept for a member that is away.}
  compaction_throughput: {type: integer, apply: live, minimum: 0, maximum: 10000, default: 64,
    example: "48", description: MiB per second that compaction writes; 0 is no limit.}
  stream_throughput_outbound: {type: integer, apply: live, minimum: 0, maximum: 10000, default: 24,
    description: MiB per second to members that join or repair; 0 is no limit.}
  concurrent_compactors: {type: integer, apply: live, minimum: 1, maximum: 64, default: 2,
    description: Compactions at the same time.}
  read_request_timeout: {type: duration, apply: live, minimum: 100, maximum: 600000, default: 5s,
    description: How long a read may take.}
  range_request_timeout: {type: duration, apply: live, minimum: 100, maximum: 600000, default: 10s,
    description: How long a read of many partitions may take.}
  write_request_timeout: {type: duration, apply: live, minimum: 100, maximum: 600000, default: 2s,
    description: How long a write may take.}
  tombstone_warn_threshold: {type: integer, apply: live, minimum: 100, maximum: 100000000,
    default: 1000, description: Deleted cells at which a read is logged.}
  tombstone_failure_threshold: {type: integer, apply: live, minimum: 1000, maximum: 100000000,
    default: 100000, description: Deleted cells at which a read is given up.}
