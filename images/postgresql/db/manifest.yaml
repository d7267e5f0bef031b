# The agents elect the leader. PostgreSQL always starts read-only.
standard: "0.13"
engine: postgresql
version: "18" # The build writes the exact version.
components:
  - {name: data, leader: one, members: {min: 1, default: 3}, minimumMemoryBytes: 134217728}
  - {name: pooler, stateless: true, dependsOn: [data], members: {min: 0, default: 0},
     minimumMemoryBytes: 134217728, proxy: {bindingKeys: [host, uri, jdbc-url]}}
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
  example: |
    export PGSSLROOTCERT=/bindings/db/ca.crt
    psql "$(cat /bindings/db/uri)" -c 'select version()'
  # Most drivers accept only one host and no libpq options.
  uri: "postgresql://{username}:{password}@{host}:{port}/{database}"
  extra:
    # The Service is first because it routes to the leader. Each unreachable member costs a timeout.
    multi-host-uri: "postgresql://{username}:{password}@{host}:{port},{hosts}/{database}\
      ?target_session_attrs=read-write&connect_timeout=2"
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
  uri: "postgresql://{username}:{password}@{host}:{port}/{database}?sslmode=verify-full"
  extra:
    multi-host-uri: "postgresql://{username}:{password}@{host}:{port},{hosts}/{database}\
      ?target_session_attrs=read-write&connect_timeout=2&sslmode=verify-full"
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
      encoding: {type: native, description: "Character set, such as UTF8; cannot be changed"}
      icu_locale: {type: native, description: "ICU locale, such as de-DE; cannot be changed"}
      locale: {type: native, description: "LC_COLLATE and LC_CTYPE, such as C; cannot be changed"}
      locale_provider: {type: string, enum: [libc, icu, builtin],
                        description: "Provider of the default collation; cannot be changed"}
  extension: {description: "An extension in a database, named like app.pg_trgm or app.vector"}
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
    Peer: "PostgreSQL supports only one primary. Use a Mirror link and switch over when needed"
import: {modes: [Live, Offline], lagUnit: bytes, sourceConfig: {logical_replication: "true"},
         blueGreenConfig: {blue_green_source: "true"}, fenceSetting: allowed_clients}
upgrade:
  ranges:
    - {from: "17", strategy: offline, pointOfNoReturn: upgradeStep,
       why: "pg_upgrade converts the data in place, so PostgreSQL 17 can no longer open it"}
resize: [cpu]
maintenance:
  - {name: vacuum, runsOn: leader,
     description: "Runs VACUUM and ANALYZE on all databases; I/O-intensive, and blocks DDL"}
verbs:
  maintain: {timeoutSeconds: 86400} # VACUUM cannot be resumed
  can-disrupt: {runsOn: leader}
  acks: {timeoutSeconds: 120} # the first rule waits for a checkpoint
  clone: {timeoutSeconds: 3600} # The source runs a checkpoint before it sends data.
  rotate-log: {timeoutSeconds: 45} # competes with queries for CPU time
  link-status: {timeoutSeconds: 120} # may download one WAL segment (ADR 46)
  pre-stop: {timeoutSeconds: 60}
  forget: {runsOn: leader}
  upgrade-step: {runsOn: leader, timeoutSeconds: 1800} # runs ANALYZE
passThrough:
  apply: live
  reserved: [
    # Files, programs and the directives of postgresql.conf
    "include*", "*_file", "*_directory", "*_directories", "*_command", "*.command",
    archive_library, archive_mode, "basic_archive.*", dynamic_library_path, extension_control_path,
    extension_destdir, jit_provider, krb_server_keyfile, ssl_crl_dir,
    # Listeners
    "bonjour*", listen_addresses, port, ssl, "unix_socket_*",
    # Replication and recovery
    hot_standby, "primary_*", recovery_min_apply_delay, "recovery_target*", restart_after_crash,
    sync_replication_slots, synchronized_standby_slots, synchronous_standby_names, wal_level,
    wal_receiver_create_temp_slot, wal_retrieve_retry_interval,
    # The image reads the log and the process titles.
    cluster_name, lc_messages, log_destination, log_hostname, log_line_prefix, logging_collector,
    update_process_title,
    # Session state, obsolete aliases and the image's own names
    role, seed, session_authorization, transaction_deferrable, transaction_isolation,
    transaction_read_only, sort_mem, vacuum_mem, "backlot.*", "pooler.*", app_role.superuser]
  restricted: [
    # Durability and integrity
    "allow_in_place_*", allow_system_table_mods, data_sync_retry, fsync, full_page_writes,
    "ignore_*", session_replication_role, synchronous_commit, wal_init_zero, wal_recycle,
    wal_sync_method, zero_damaged_pages,
    # Availability and failover
    "*_auth_delay", "*shared_memory_type", "debug_discard_*", "debug_io_*",
    default_transaction_read_only, "huge_page*", idle_replication_slot_timeout, "send_abort_*",
    session_preload_libraries, ssl_ecdh_curve, ssl_groups, ssl_max_protocol_version,
    ssl_tls13_ciphers, superuser_reserved_connections, track_counts, "wal_receiver_*",
    # Isolation
    app_role.createrole, cron.host, "gss_*", lo_compat_privileges, local_preload_libraries,
    oauth_validator_libraries, output_plugin_libraries, "plperl*", "pltcl.*",
    postgis.enable_outdb_rasters, "postgis.gdal_*"]
  fileSettings: [ident_file, ssl_ca_file, ssl_crl_file]
  examples: {checkpoint_completion_target: "0.8", wal_compression: lz4}
config:
  allowed_clients: {type: string, apply: live,
    description: "If set, only these comma-separated IP addresses can connect, and poolers pause"}
  app_role.bypassrls: {type: boolean, apply: live, default: false,
    description: Let the role app bypass row-level security}
  app_role.createdb: {type: boolean, apply: live, default: false,
    description: Let the role app create databases}
  blue_green_source: {type: boolean, apply: live, default: false,
    description: "Set by a blue/green upgrade: lets the new members stream the changes"}
  effective_cache_size: {type: native, apply: live, default: 5/8 of memory,
    description: "The planner's estimate of the available disk cache"}
  encoding: {type: native, apply: immutable, default: UTF8, description: Default character set}
  icu_locale: {type: native, apply: immutable,
    description: "Default ICU locale, such as de-DE; requires locale_provider: icu"}
  jit: {type: native, apply: live, default: "off",
    description: "JIT compilation; has an effect only if the image contains the compiler"}
  locale: {type: native, apply: immutable, default: C.UTF-8,
    description: "Default locale: C, C.UTF-8, en_US.UTF-8 or another that the image contains"}
  locale_provider: {type: string, apply: immutable, default: libc, enum: [libc, icu, builtin],
    description: Provider of the default collation}
  logical_replication: {type: boolean, apply: live, default: false,
    description: "Let the role app stream changes, and synchronize its slots to the followers"}
  maintenance_work_mem: {type: native, apply: live, default: 1/16 of memory,
    description: Memory for VACUUM and CREATE INDEX}
  max_connections: {type: integer, apply: restart, default: 100, minimum: 10, maximum: 262143,
    raiseFirstOn: followers, description: Maximum number of client connections}
  max_locks_per_transaction: {type: integer, apply: restart, default: 64, minimum: 10,
    raiseFirstOn: followers,
    description: Average number of object locks per transaction}
  max_prepared_transactions: {type: integer, apply: restart, default: 0, minimum: 0,
    raiseFirstOn: followers,
    description: Maximum number of transactions prepared for two-phase commit}
  max_replication_slots: {type: integer, apply: restart, default: 20, minimum: 20,
    minimumAboveMembers: 11,
    description: "Maximum number of replication slots. Backlot needs one per member, plus one"}
  max_slot_wal_keep_size: {type: native, apply: live, default: 1/4 of the volume,
    description: WAL that a replication slot may retain before it is invalidated}
  max_wal_senders: {type: integer, apply: restart, default: 20, minimum: 20,
    minimumAboveMembers: 11, raiseFirstOn: followers,
    description: Maximum number of replication connections}
  max_wal_size: {type: native, apply: live, default: 1/8 of the volume,
    description: WAL size that triggers a checkpoint}
  max_worker_processes: {type: integer, apply: restart, default: 8, minimum: 4,
    raiseFirstOn: followers, description: Maximum number of background workers}
  min_wal_size: {type: native, apply: live, default: 128MB,
    description: WAL that is recycled instead of removed}
  pooler.default_pool_size: {type: integer, apply: live, default: 20, minimum: 1, maximum: 10000,
    description: "Server connections of each pooler, for each pair of user and database"}
  pooler.ignore_startup_parameters: {type: string, apply: live, default: extra_float_digits,
    description: "Comma-separated connection parameters to ignore instead of rejecting the client"}
  pooler.log_connections: {type: boolean, apply: live, default: false,
    description: Log each login to a pooler with the client's address}
  pooler.max_client_conn: {type: integer, apply: live, default: 1000, minimum: 10, maximum: 100000,
    description: Maximum number of client connections of each pooler}
  pooler.max_db_connections: {type: integer, apply: live, default: 0, minimum: 0, maximum: 100000,
    description: "Server connections of each pooler to one database; 0 means no limit"}
  pooler.max_prepared_statements: {type: integer, apply: live, default: 200, minimum: 0,
    maximum: 10000, description: Prepared statements that are cached on each server connection}
  pooler.min_pool_size: {type: integer, apply: live, default: 1, minimum: 1, maximum: 10000,
    description: Server connections that stay open while a pool has clients}
  pooler.pool_mode: {type: string, apply: live, default: transaction,
    enum: [transaction, session, statement],
    description: How long a client keeps a server connection}
  pooler.query_wait_timeout: {type: duration, apply: live, default: 10min,
    description: "Maximum wait for a server connection, also during a pause; 0 means no limit"}
  pooler.server_idle_timeout: {type: duration, apply: live, default: 10min,
    description: "Time after which an unused server connection is closed; 0 means never"}
  pooler.server_lifetime: {type: duration, apply: live, default: 1h, minimum: 1000,
    description: Age at which a server connection is replaced}
  protect_unlogged_tables: {type: boolean, apply: live, default: true,
    description: "Make planned leader changes and node drains wait while unlogged tables have data"}
  random_page_cost: {type: native, apply: live, default: "1.1",
    description: "The planner's cost of a nonsequential page read"}
  shared_buffers: {type: native, apply: restart, default: 1/4 of memory, example: 40MB,
    description: Size of the shared buffer cache}
  shared_preload_libraries: {type: native, apply: restart, default: pg_stat_statements,
    example: "pg_stat_statements,auto_explain", description: Libraries to load at server start}
  temp_file_limit: {type: native, apply: live, default: 1/10 of the volume,
    description: "Maximum size of a session's temporary files; at least 64MB, or -1"}
  wal_keep_size: {type: native, apply: live, default: 1/16 of the volume,
    description: WAL that is retained for followers after a failover}
  wal_segment_size: {type: string, apply: immutable, default: 16MB, enum: [16MB, 32MB, 64MB],
    description: Size of WAL files}
  work_mem: {type: native, apply: live, default: 1/4 of memory shared by max_connections,
    example: 8MB, description: Memory for one sort or hash}
