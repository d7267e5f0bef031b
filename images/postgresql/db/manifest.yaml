# The agents elect the leader. PostgreSQL always starts read-only.
standard: "0.12"
engine: postgresql
version: "15"
components:
  - {name: data, leader: one, members: {min: 1, default: 3, max: 9}, minimumMemoryBytes: 134217728}
elections: agent
membership: {relocatable: true}
durability: [{level: Quorum, confirms: flushed}, {level: Async, confirms: flushed}]
ports:
  - {name: postgresql, port: 5432, purpose: client}
  - {name: metrics, port: 9187, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Commits, metric: pg_stat_database_xact_commit, rate: true}
    - {title: Connections, metric: pg_stat_database_numbackends}
    - {title: Blocks not found in the cache, metric: pg_stat_database_blks_read, rate: true}
    - {title: Locks, metric: pg_locks_count}
volumes: [{name: data, path: /data}]
secrets: [{name: app, rotation: cutover}, {name: replication, rotation: cutover}]
binding:
  type: postgresql
  port: postgresql
  username: app
  passwordSecret: app
  database: app
  shell: [/db/lib/shell]
  # The Service is first because it routes to the leader. Each unreachable member costs a timeout.
  uri: "postgresql://{username}:{password}@{host}:{port},{hosts}/{database}\
    ?target_session_attrs=read-write&connect_timeout=2"
  extra:
    # For libpq: finds the leader by itself, and gives up on a dead node. The timeout also ends a
    # COPY whose server reads nothing for that long, so it must not be short (ADR 41).
    dsn: "host={host},{hostnames} port={port},{ports} dbname={database} user={username} \
      password={password} target_session_attrs=read-write connect_timeout=2 keepalives_idle=5 \
      keepalives_interval=2 keepalives_count=3 tcp_user_timeout=30000"
    jdbc-url: "jdbc:postgresql://{host}:{port},{hosts}/{database}\
      ?targetServerType=primary&connectTimeout=2&tcpKeepAlive=true"
    read-uri: "postgresql://{username}:{password}@{hosts},{host}:{port}/{database}\
      ?target_session_attrs=prefer-standby&connect_timeout=2"
tls: # libpq finds the binding's ca.crt by PGSSLROOTCERT, JDBC by the property sslrootcert.
  port: postgresql
  sharedAuthority: true # members authenticate by SCRAM channel binding
  uri: "postgresql://{username}:{password}@{host}:{port},{hosts}/{database}\
    ?target_session_attrs=read-write&connect_timeout=2&sslmode=verify-full"
  extra:
    dsn: "host={host},{hostnames} port={port},{ports} dbname={database} user={username} \
      password={password} target_session_attrs=read-write connect_timeout=2 keepalives_idle=5 \
      keepalives_interval=2 keepalives_count=3 tcp_user_timeout=30000 sslmode=verify-full"
    jdbc-url: "jdbc:postgresql://{host}:{port},{hosts}/{database}\
      ?targetServerType=primary&connectTimeout=2&tcpKeepAlive=true&sslmode=verify-full"
    read-uri: "postgresql://{username}:{password}@{hosts},{host}:{port}/{database}\
      ?target_session_attrs=prefer-standby&connect_timeout=2&sslmode=verify-full"
    sslmode: verify-full
    sslrootcert: ca.crt
accounts:
  overlap: twinUser
  reserved: [app, postgres, replication, public, none]
  grants:
    - {kind: database, access: [Read, Write, Own], workload: app,
       description: "All current tables and the owner's future tables; Own creates the database"}
refusals:
  authentication: [password authentication failed, no password supplied, not permitted to log in]
  authorization: [permission denied]
  plaintext: [no encryption]
  certificate: [certificate verify failed]
  readOnly: [read-only transaction, session is read-only]
objects:
  database:
    description: An additional database owned by the user app
    config:
      connection_limit: {type: integer, minimum: -1, maximum: 100000,
                         description: Maximum concurrent connections; -1 means no limit}
  extension: {description: "A trusted extension in a database, named like app.pg_trgm"}
startup: {maxSeconds: 3600} # replay of WAL after a crash
stop:
  sequence: # fast shutdown, then immediate shutdown. SIGTERM would wait for clients.
    - {signal: SIGINT, seconds: 60}
    - {signal: SIGQUIT, seconds: 5}
security: {uid: 999, scratch: [/tmp], sharedMemoryBytes: 268435456} # shared by parallel queries
poll: {seconds: 10} # more often would take over 1 % of a slow core
backup:
  methods: [{name: basebackup, consistency: exact, containsSecrets: true}]
  volumeSnapshots: true
  spool: /data/spool
  segmentNames: {segment: "@@@@@@@@########000000##", history: "@@@@@@@@.history"}
  masks: SQL
links:
  mirror: {mechanism: physical streaming, port: 5432, lagUnit: bytes, sameLine: true}
  instead:
    Stretch: "Members must be in one Kubernetes cluster. Spread them across zones and add a Mirror"
    Peer: "PostgreSQL supports only one primary. Use a Mirror link and switch over when needed"
resize: [cpu]
maintenance:
  - {name: vacuum, runsOn: leader,
     description: "Runs VACUUM and ANALYZE on all databases; I/O-intensive, and blocks DDL"}
verbs:
  maintain: {timeoutSeconds: 86400} # VACUUM cannot be resumed
  can-disrupt: {runsOn: leader}
  acks: {timeoutSeconds: 120} # the first rule waits for a checkpoint
  clone: {timeoutSeconds: 86400} # pg_basebackup cannot be resumed
  rotate-log: {timeoutSeconds: 45} # competes with queries for CPU time
  link-status: {timeoutSeconds: 120} # may download one WAL segment (ADR 46)
  pre-stop: {timeoutSeconds: 60}
  forget: {runsOn: leader}
config:
  auto_explain.log_min_duration: {type: duration, apply: live, maximum: 2147483647,
    description: "Log the plans of statements that run at least this long; requires auto_explain"}
  autovacuum: {type: boolean, apply: live, default: true, description: Enable autovacuum}
  autovacuum_analyze_scale_factor: {type: number, apply: live, default: 0.1, minimum: 0,
    maximum: 100, description: Fraction of changed rows that triggers ANALYZE}
  autovacuum_freeze_max_age: {type: integer, apply: restart, default: 200000000, minimum: 100000,
    maximum: 1000000000, description: Transaction ID age that forces a vacuum of a table}
  autovacuum_max_workers: {type: integer, apply: restart, default: 3, minimum: 1, maximum: 64,
    example: "5", description: Maximum number of autovacuum workers}
  autovacuum_naptime: {type: duration, apply: live, default: 1min, minimum: 1000, maximum: 86400000,
    description: Minimum delay between autovacuum runs on a database}
  autovacuum_vacuum_cost_delay: {type: duration, apply: live, default: 2ms, maximum: 100,
    description: Time that autovacuum sleeps when it reaches its cost limit}
  autovacuum_vacuum_cost_limit: {type: integer, apply: live, default: 200, minimum: 1,
    maximum: 10000, description: Accumulated cost at which autovacuum sleeps}
  autovacuum_vacuum_insert_scale_factor: {type: number, apply: live, default: 0.2, minimum: 0,
    maximum: 100, description: Fraction of inserted rows that triggers VACUUM}
  autovacuum_vacuum_scale_factor: {type: number, apply: live, default: 0.2, minimum: 0,
    maximum: 100, description: Fraction of changed rows that triggers VACUUM}
  checkpoint_timeout: {type: duration, apply: live, default: 5min, minimum: 30000,
    maximum: 86400000, description: Maximum time between checkpoints}
  deadlock_timeout: {type: duration, apply: live, default: 1s, minimum: 1, maximum: 600000,
    description: Time to wait for a lock before checking for a deadlock}
  default_statistics_target: {type: integer, apply: live, default: 100, minimum: 1, maximum: 10000,
    description: "Detail of the planner's statistics"}
  default_transaction_isolation: {type: string, apply: live, default: read committed,
    enum: [read committed, repeatable read], description: Default transaction isolation level}
  effective_cache_size: {type: bytes, apply: live, default: 5/8 of memory, minimum: 8192,
    maximum: 17592186036224, description: "The planner's estimate of the available disk cache"}
  effective_io_concurrency: {type: integer, apply: live, default: 1, minimum: 0, maximum: 1000,
    description: Number of concurrent reads that the storage handles efficiently}
  hot_standby_feedback: {type: boolean, apply: live, default: false,
    description: Prevent vacuum from removing rows that queries on followers need}
  idle_in_transaction_session_timeout: {type: duration, apply: live, default: "0",
    maximum: 2147483647, description: "Maximum idle time within a transaction; 0 means no limit"}
  idle_session_timeout: {type: duration, apply: live, default: "0", maximum: 2147483647,
    description: "Maximum idle time outside a transaction; 0 means no limit"}
  lock_timeout: {type: duration, apply: live, default: "0", maximum: 2147483647,
    description: "Maximum time that a statement waits for a lock; 0 means no limit"}
  log_autovacuum_min_duration: {type: duration, apply: live, default: 10min, maximum: 2147483647,
    description: Log autovacuum runs that take at least this long}
  log_connections: {type: boolean, apply: live, default: false, description: Log connections}
  log_disconnections: {type: boolean, apply: live, default: false, description: Log disconnections}
  log_lock_waits: {type: boolean, apply: live, default: false,
    description: Log lock waits longer than deadlock_timeout}
  log_min_duration_statement: {type: duration, apply: live, maximum: 2147483647,
    description: Log the text of statements that run at least this long}
  log_statement: {type: string, apply: live, default: none, enum: [none, ddl, mod, all],
    description: Types of statements to log}
  log_temp_files: {type: bytes, apply: live, maximum: 2199023254528,
    description: Log temporary files of at least this size}
  logical_replication: {type: boolean, apply: live, default: false,
    description: "Allow the user app to create replication slots and stream changes"}
  maintenance_work_mem: {type: bytes, apply: live, default: 1/16 of memory, minimum: 1048576,
    description: "Memory for VACUUM and CREATE INDEX; at most 1/4 of the member's memory"}
  max_connections: {type: integer, apply: restart, default: 100, minimum: 10, maximum: 10000,
    raiseFirstOn: followers,
    description: "Maximum client connections; at most 2 per MiB of memory, and never lowered"}
  max_locks_per_transaction: {type: integer, apply: restart, default: 64, minimum: 10,
    maximum: 65536, raiseFirstOn: followers,
    description: "Average number of object locks per transaction; limited to 1/16 of memory"}
  max_parallel_maintenance_workers: {type: integer, apply: live, default: 2, minimum: 0,
    maximum: 1024, description: Maximum parallel workers for CREATE INDEX and VACUUM}
  max_parallel_workers: {type: integer, apply: live, default: 8, minimum: 0, maximum: 1024,
    description: Maximum parallel workers for all queries}
  max_parallel_workers_per_gather: {type: integer, apply: live, default: 2, minimum: 0,
    maximum: 1024, description: Maximum parallel workers per Gather node}
  max_prepared_transactions: {type: integer, apply: restart, default: 0, minimum: 0, maximum: 10000,
    raiseFirstOn: followers,
    description: "Transactions prepared for two-phase commit; at most 2 per MiB of memory"}
  max_standby_streaming_delay: {type: duration, apply: live, default: 30s, maximum: 2147483647,
    description: Maximum replay delay before a follower cancels conflicting queries}
  max_wal_size: {type: bytes, apply: live, default: 1/8 of the volume, minimum: 134217728,
    description: "WAL size that triggers a checkpoint; at most 1/4 of the volume"}
  max_worker_processes: {type: integer, apply: restart, default: 8, minimum: 4, maximum: 1024,
    raiseFirstOn: followers, description: Maximum number of background workers}
  pg_stat_statements.max: {type: integer, apply: restart, default: 5000, minimum: 100,
    maximum: 100000, description: Maximum number of statements that pg_stat_statements tracks}
  pg_stat_statements.track: {type: string, apply: live, default: top, enum: [none, top, all],
    description: "Which statements to track; all includes statements inside functions"}
  random_page_cost: {type: number, apply: live, default: 1.1, minimum: 0, maximum: 1000,
    description: "The planner's cost of a nonsequential page read"}
  shared_buffers: {type: bytes, apply: restart, default: 1/4 of memory, minimum: 1048576,
    description: "Size of the shared buffer cache; at most 2/5 of the member's memory"}
  shared_preload_libraries: {type: string, apply: restart, default: pg_stat_statements,
    enum: ["", pg_stat_statements, auto_explain, "pg_stat_statements, auto_explain"],
    description: Libraries to load at server start}
  statement_timeout: {type: duration, apply: live, default: "0", maximum: 2147483647,
    description: "Time after which a statement is cancelled; 0 means no limit"}
  temp_file_limit: {type: bytes, apply: live, default: 1/10 of the volume, minimum: 1048576,
    description: "Maximum size of a session's temporary files; at most 1/4 of the volume"}
  timezone: {type: string, apply: live, default: UTC, description: Time zone of sessions}
  track_activity_query_size: {type: bytes, apply: restart, default: 1kB, minimum: 100,
    maximum: 1048576, description: Maximum length of the query text in pg_stat_activity}
  track_functions: {type: string, apply: live, default: none, enum: [none, pl, all],
    description: Functions whose calls are counted}
  track_io_timing: {type: boolean, apply: live, default: false, description: Collect I/O timings}
  wal_compression: {type: boolean, apply: live, default: false, description: Compress pages in WAL}
  wal_segment_size: {type: string, apply: immutable, default: 16MB, enum: [16MB, 32MB, 64MB],
    description: Size of WAL files}
  work_mem: {type: bytes, apply: live, default: 1/4 of memory shared by max_connections,
    minimum: 65536, example: 8MB,
    description: "Memory for one sort or hash; at most 1/4 of the member's memory"}
