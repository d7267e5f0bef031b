standard: "0.13"
engine: cassandra
version: 5.0.9
components:
  - {name: data, leader: none, minimumMemoryBytes: 738197504,
     members: {min: 1, default: 3, max: 999}}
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
# A role has one password. `backlot` is the superuser of the verbs.
secrets:
  - {name: app, rotation: cutover}
  - {name: admin, rotation: cutover}
  - {name: backlot, rotation: cutover}
  - {name: peer}
  - {name: jmx}
discovery: {by: address}
binding:
  type: cassandra
  port: client
  username: app
  passwordSecret: app
  database: app
  uri: "cassandra://{username}:{password}@{hosts}/{database}"
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    SSL_CERTFILE=ca.crt cqlsh "$(cat host)" "$(cat port)" $(test -e ca.crt && echo --ssl) \
      -u "$(cat username)" -p "$(cat password)" -e 'select release_version from system.local'
  extra: {contact-points: "{hostnames}", local-datacenter: dc1, consistency: LOCAL_QUORUM}
tls:
  port: client
  uri: "cassandra://{username}:{password}@{hosts}/{database}?ssl=true"
  extra: {ssl: "true"}
  restarts: [Allowed, Required] # Cassandra reads the port's TLS policy only at startup.
accounts:
  overlap: twinUser
  reserved: [admin, anonymous, app, backlot, cassandra, system]
  grants:
    - {kind: database, access: [Read, Write, Own], workload: app,
       description: "All tables of a keyspace. Own creates it, and allows table DDL"}
    - {kind: tables, access: [Read, Write], patterns: true,
       description: "An existing table, such as shop.cart. The default keyspace is app"}
refusals:
  authentication: [password are incorrect, Password must not be null]
  authorization: [permission on]
  certificate: [certificate verify failed]
objects:
  keyspace: {description: "An additional keyspace for the user app, replicated like keyspace app"}
startup:
  maxSeconds: 3600 # Allows for commit log replay after a crash.
  # Checksum errors in the commit log; see logback.xml. A full volume can cause its other errors.
  corruptionMessages:
    - "FATAL org.apache.cassandra.db.commitlog.CommitLogReadHandler$CommitLogReadException:
      Mutation"
    - "FATAL org.apache.cassandra.db.commitlog.CommitLogReadHandler$CommitLogReadException:
      Encountered bad header"
stop: {sequence: [{signal: SIGTERM, seconds: 120}], okExitCodes: [143]}
security: {uid: 10001}
poll: {seconds: 15}
# Members take their snapshots table by table, so there is no common point in time.
backup:
  methods:
    - {name: sstables, scope: files, consistency: sample, containsSecrets: false}
  restorePhase: running
  restoreNeedsClientRestart: true # Drivers cache the cluster's name and its members' addresses.
import:
  modes: [Offline]
  options: [keyspaces, readConsistency, resetUnreadableTtls, skipWriteCheck]
resize: [cpu]
maintenance:
  - {name: repair,
     description: Runs a full repair of each member's primary ranges. Reads all data}
  - {name: cleanup, description: Removes data that a member no longer owns. Rewrites SSTables}
  - {name: upgradesstables, description: Rewrites SSTables that use an older format}
verbs:
  found: {timeoutSeconds: 600} # It runs a temporary server.
  render: {timeoutSeconds: 120} # It starts a JVM to validate pass-through settings.
  # These limit the time without progress.
  backup: {timeoutSeconds: 1800}
  restore: {engine: running, timeoutSeconds: 1800}
links:
  instead:
    Mirror: Cassandra has no read-only replicas. Restore a backup in the other cluster
    Peer: Two Cassandra rings that contain data cannot be merged. Write to both from the application
config:
  heap: {type: bytes, minimum: 134217728, default: "half of (memory minus 432Mi), at most 16Gi",
    description: JVM heap size. At most the member's memory minus 432Mi.}
  logLevel: {type: string, enum: [ERROR, WARN, INFO, DEBUG], default: INFO,
    description: Server log level.}
  num_tokens: {type: integer, apply: immutable, minimum: 1, maximum: 256, default: 16,
    description: Number of token ranges (vnodes) per member.}
  concurrent_reads: {type: integer, minimum: 2, default: 32, example: "12",
    description: Maximum number of concurrent reads.}
  default_keyspace_rf: {type: integer, minimum: 1, default: 3,
    description: Replication factor of new keyspaces that do not specify one.}
  # `reconfigure` applies these through JMX.
  max_hint_window: {type: native, apply: live, default: 3h, example: 6h,
    description: How long hints are collected for a member that is down.}
  compaction_throughput: {type: native, apply: live, default: 64MiB/s, example: 48MiB/s,
    description: Compaction rate limit. 0MiB/s means unlimited.}
  stream_throughput_outbound: {type: native, apply: live, default: 24MiB/s, example: 48MiB/s,
    description: Outbound streaming limit for joins and repairs. 0MiB/s means unlimited.}
  concurrent_compactors: {type: integer, apply: live, minimum: 1, default: 2,
    description: Maximum number of concurrent compactions.}
  read_request_timeout: {type: native, apply: live, default: 5s, example: 8s,
    description: Timeout for reads.}
  range_request_timeout: {type: native, apply: live, default: 10s, example: 20s,
    description: Timeout for range scans.}
  write_request_timeout: {type: native, apply: live, default: 2s, example: 4s,
    description: Timeout for writes.}
  tombstone_warn_threshold: {type: integer, apply: live, minimum: 1, default: 1000,
    description: Number of scanned tombstones above which a read logs a warning.}
  tombstone_failure_threshold: {type: integer, apply: live, minimum: 1000, default: 100000,
    description: Number of scanned tombstones above which a read fails.}
# Other keys of cassandra.yaml. A dot selects a nested key. Each section with a reserved or
# restricted key is listed too, because its value can be a map.
passThrough:
  reserved: [
    # Identity, addresses, ports and paths.
    cluster_name, "partitioner*", "endpoint_snitch*", "seed_provider*", initial_token,
    "allocate_tokens_*", auto_bootstrap, "listen_*", "broadcast_*", rpc_address, "rpc_interface*",
    "*storage_port", "native_transport_port*", start_native_transport, "*_directory",
    "*_directories", "*_dir", heap_dump_path,
    # Authentication and TLS.
    "authenticator*", "authorizer*", "role_manager*", "internode_authenticator*",
    "auth_*_consistency_level", "server_encryption_options*", client_encryption_options,
    client_encryption_options.enabled, client_encryption_options.optional,
    "client_encryption_options.*store*", "client_encryption_options.require_*",
    "client_encryption_options.ssl_context_factory*", client_encryption_options.algorithm,
    # Former names of the live settings.
    max_hint_window_in_ms, compaction_throughput_mb_per_sec, read_request_timeout_in_ms,
    stream_throughput_outbound_megabits_per_sec, range_request_timeout_in_ms,
    write_request_timeout_in_ms,
    # The image schedules repairs.
    "auto_repair*"]
  restricted: [
    # These load classes, run code or write files.
    "*user_defined_function*", "allow_*insecure_udfs", "crypto_provider*", failure_detector,
    row_cache_class_name, "back_pressure_*", audit_logging_options, "audit_logging_options.logger*",
    "*.archive_command", "*.allow_nodetool_archive_command", full_query_logging_options,
    "transparent_data_encryption_options*", "startup_checks*", dump_heap_on_uncaught_exception,
    # These change access control, or can lock out the verbs.
    "network_authorizer*", "cidr_authorizer*", traverse_auth_from_root,
    "client_encryption_options.*", table_properties_disallowed,
    native_transport_allow_older_protocols,
    # These break backups, restores or the removal of members.
    compact_tables_enabled, "*transient_replication*", use_deterministic_table_id,
    drop_keyspace_enabled, "*_replication_factor_fail_threshold", "cdc_*", incremental_backups,
    sstable, "sstable.selected_format",
    # Members must change this in stages, and it prevents a rollback.
    storage_compatibility_mode]
  examples: {batch_size_fail_threshold: 100KiB, materialized_views_enabled: "true",
    sai_options.segment_write_buffer_size: 64MiB, write_consistency_levels_warned: "[ANY, ONE]"}
