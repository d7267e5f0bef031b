# The members' agents elect the leader; the engine always starts without taking writes.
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
  # The Service first: it leads to the leader, while names of lost members cost a time-out each.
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
  sharedAuthority: true # members prove their password with the channel bound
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
       description: "All its tables, also those that its owner makes later; Own makes a new one"}
refusals:
  authentication: [password authentication failed, no password supplied, not permitted to log in]
  authorization: [permission denied]
  plaintext: [no encryption]
  certificate: [certificate verify failed]
  readOnly: [read-only transaction, session is read-only]
objects:
  database:
    description: One more database of the user app
    config:
      connection_limit: {type: integer, minimum: -1, maximum: 100000,
                         description: Most sessions at once; -1 is any number}
  extension: {description: "A trusted extension in a database, named like app.pg_trgm"}
startup: {maxSeconds: 3600} # replay of WAL after a crash
stop:
  sequence: # fast shutdown; then as if the power failed. SIGTERM would wait for clients.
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
    Stretch: "Members elect within one Kubernetes cluster: spread them over zones, and add a Mirror"
    Peer: "PostgreSQL has one writer: use a Mirror, and switch over"
resize: [cpu]
maintenance:
  - {name: vacuum, runsOn: leader,
     description: "VACUUM and ANALYZE of all databases; reads much, and changes of tables wait"}
verbs:
  maintain: {timeoutSeconds: 86400} # VACUUM would begin anew
  can-disrupt: {runsOn: leader}
  acks: {timeoutSeconds: 120} # the first rule waits for a checkpoint
  clone: {timeoutSeconds: 86400} # pg_basebackup cannot be resumed
  rotate-log: {timeoutSeconds: 45} # competes with queries for CPU time
  link-status: {timeoutSeconds: 120} # may download one WAL segment (ADR 46)
  pre-stop: {timeoutSeconds: 60}
  forget: {runsOn: leader}
config:
  auto_explain.log_min_duration: {type: duration, apply: live, maximum: 2147483647,
    description: "Plans of statements that take this long are logged, with auto_explain loaded"}
  autovacuum: {type: boolean, apply: live, default: true, description: Remove dead rows}
  autovacuum_analyze_scale_factor: {type: number, apply: live, default: 0.1, minimum: 0,
    maximum: 100, description: Changed part of a table that triggers ANALYZE}
  autovacuum_freeze_max_age: {type: integer, apply: restart, default: 200000000, minimum: 100000,
    maximum: 1000000000, description: Transactions until a table is vacuumed in any case}
  autovacuum_max_workers: {type: integer, apply: restart, default: 3, minimum: 1, maximum: 64,
    example: "5", description: Tables vacuumed at the same time}
  autovacuum_naptime: {type: duration, apply: live, default: 1min, minimum: 1000, maximum: 86400000,
    description: Pause between looks for work in one database}
  autovacuum_vacuum_cost_delay: {type: duration, apply: live, default: 2ms, maximum: 100,
    description: Pause of autovacuum at its cost limit}
  autovacuum_vacuum_cost_limit: {type: integer, apply: live, default: 200, minimum: 1,
    maximum: 10000, description: Work of autovacuum between two pauses}
  autovacuum_vacuum_insert_scale_factor: {type: number, apply: live, default: 0.2, minimum: 0,
    maximum: 100, description: Inserted part of a table that triggers VACUUM}
  autovacuum_vacuum_scale_factor: {type: number, apply: live, default: 0.2, minimum: 0,
    maximum: 100, description: Changed part of a table that triggers VACUUM}
  checkpoint_timeout: {type: duration, apply: live, default: 5min, minimum: 30000,
    maximum: 86400000, description: Longest time between two checkpoints}
  deadlock_timeout: {type: duration, apply: live, default: 1s, minimum: 1, maximum: 600000,
    description: Wait for a lock before deadlocks are looked for}
  default_statistics_target: {type: integer, apply: live, default: 100, minimum: 1, maximum: 10000,
    description: "Detail of the planner's statistics"}
  default_transaction_isolation: {type: string, apply: live, default: read committed,
    enum: [read committed, repeatable read], description: Isolation where none is named}
  effective_cache_size: {type: bytes, apply: live, default: 5/8 of memory, minimum: 8192,
    maximum: 17592186036224, description: "The planner's guess of the memory that caches files"}
  effective_io_concurrency: {type: integer, apply: live, default: 1, minimum: 0, maximum: 1000,
    description: Parallel reads that the storage does well}
  hot_standby_feedback: {type: boolean, apply: live, default: false,
    description: Keep rows on the leader that queries on followers read}
  idle_in_transaction_session_timeout: {type: duration, apply: live, default: "0",
    maximum: 2147483647, description: "End sessions whose transaction idles so long; 0 is never"}
  idle_session_timeout: {type: duration, apply: live, default: "0", maximum: 2147483647,
    description: "End sessions that idle for so long; 0 is never"}
  lock_timeout: {type: duration, apply: live, default: "0", maximum: 2147483647,
    description: "Wait for a lock until the statement is cancelled; 0 is never"}
  log_autovacuum_min_duration: {type: duration, apply: live, default: 10min, maximum: 2147483647,
    description: Runs of autovacuum that take this long are logged}
  log_connections: {type: boolean, apply: live, default: false, description: Log connections}
  log_disconnections: {type: boolean, apply: live, default: false, description: Log disconnections}
  log_lock_waits: {type: boolean, apply: live, default: false,
    description: Log waits for locks that are longer than deadlock_timeout}
  log_min_duration_statement: {type: duration, apply: live, maximum: 2147483647,
    description: Statements that take this long are logged with their text}
  log_statement: {type: string, apply: live, default: none, enum: [none, ddl, mod, all],
    description: Statements that are logged}
  log_temp_files: {type: bytes, apply: live, maximum: 2199023254528,
    description: Temporary files from this size on are logged}
  logical_replication: {type: boolean, apply: live, default: false,
    description: "The application may make replication slots and read changes from them"}
  maintenance_work_mem: {type: bytes, apply: live, default: 1/16 of memory, minimum: 1048576,
    description: "Memory of VACUUM and CREATE INDEX; at most 1/4 of the member's"}
  max_connections: {type: integer, apply: restart, default: 100, minimum: 10, maximum: 10000,
    raiseFirstOn: followers,
    description: "Client connections; raised to at most 2 for each Mi of memory, never lowered"}
  max_locks_per_transaction: {type: integer, apply: restart, default: 64, minimum: 10,
    maximum: 65536, raiseFirstOn: followers,
    description: "Tables locked by a transaction, on average; at most what 1/16 of memory holds"}
  max_parallel_maintenance_workers: {type: integer, apply: live, default: 2, minimum: 0,
    maximum: 1024, description: Parallel processes of CREATE INDEX and VACUUM}
  max_parallel_workers: {type: integer, apply: live, default: 8, minimum: 0, maximum: 1024,
    description: Parallel processes of all queries}
  max_parallel_workers_per_gather: {type: integer, apply: live, default: 2, minimum: 0,
    maximum: 1024, description: Parallel processes of one step of a query}
  max_prepared_transactions: {type: integer, apply: restart, default: 0, minimum: 0, maximum: 10000,
    raiseFirstOn: followers,
    description: "Transactions prepared for two-phase commit; at most 2 for each Mi of memory"}
  max_standby_streaming_delay: {type: duration, apply: live, default: 30s, maximum: 2147483647,
    description: Time that a follower gives its readers}
  max_wal_size: {type: bytes, apply: live, default: 1/8 of the volume, minimum: 134217728,
    description: "WAL between two checkpoints; at most 1/4 of the volume"}
  max_worker_processes: {type: integer, apply: restart, default: 8, minimum: 4, maximum: 1024,
    raiseFirstOn: followers, description: Background processes}
  pg_stat_statements.max: {type: integer, apply: restart, default: 5000, minimum: 100,
    maximum: 100000, description: Statements that pg_stat_statements tells apart}
  pg_stat_statements.track: {type: string, apply: live, default: top, enum: [none, top, all],
    description: "Statements that it counts; all: those in functions, too"}
  random_page_cost: {type: number, apply: live, default: 1.1, minimum: 0, maximum: 1000,
    description: "The planner's cost of a page read out of order"}
  shared_buffers: {type: bytes, apply: restart, default: 1/4 of memory, minimum: 1048576,
    description: "PostgreSQL's own cache; at most 2/5 of the member's memory"}
  shared_preload_libraries: {type: string, apply: restart, default: pg_stat_statements,
    enum: ["", pg_stat_statements, auto_explain, "pg_stat_statements, auto_explain"],
    description: Libraries loaded at the start}
  statement_timeout: {type: duration, apply: live, default: "0", maximum: 2147483647,
    description: "Time after which a statement is cancelled; 0 is never"}
  temp_file_limit: {type: bytes, apply: live, default: 1/10 of the volume, minimum: 1048576,
    description: "Temporary files of one session; at most 1/4 of the volume"}
  timezone: {type: string, apply: live, default: UTC, description: Time zone of sessions}
  track_activity_query_size: {type: bytes, apply: restart, default: 1kB, minimum: 100,
    maximum: 1048576, description: Length of the texts in pg_stat_activity}
  track_functions: {type: string, apply: live, default: none, enum: [none, pl, all],
    description: Functions whose calls are counted}
  track_io_timing: {type: boolean, apply: live, default: false, description: Time reads and writes}
  wal_compression: {type: boolean, apply: live, default: false, description: Compress pages in WAL}
  wal_segment_size: {type: string, apply: immutable, default: 16MB, enum: [16MB, 32MB, 64MB],
    description: Size of WAL files}
  work_mem: {type: bytes, apply: live, default: 1/4 of memory shared by max_connections,
    minimum: 65536, example: 8MB,
    description: "Memory of one sort or hash; at most 1/4 of the member's"}
