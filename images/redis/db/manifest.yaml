# Redis has no leader election, so the agents elect the leader. Redis always starts read-only.
# The build sets `engine` and `version`, because Valkey uses this manifest too.
standard: "0.13"
engine: redis
version: 8.8.0
components:
  - {name: data, leader: one, members: {min: 1, default: 3}, minimumMemoryBytes: 67108864}
elections: agent
membership: {relocatable: true}
durability: [{level: Async, confirms: received}]
ports:
  - {name: client, port: 6379, purpose: client}
  - {name: tls, port: 6380, purpose: client}
  - {name: metrics, port: 9121, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Commands, metric: redis_commands_processed_total, rate: true}
    - {title: Connections, metric: redis_connected_clients}
    - {title: Memory, metric: redis_memory_used_bytes, unit: bytes}
    - {title: Evicted keys, metric: redis_evicted_keys_total, rate: true}
volumes: [{name: data, path: /data}]
secrets:
  - {name: app, rotation: overlap}
  - {name: admin, rotation: overlap}
  - {name: metrics, rotation: overlap}
  - {name: replication, rotation: overlap}
binding:
  type: redis
  port: client
  username: app
  passwordSecret: app
  uri: redis://{username}:{password}@{host}:{port}/0
  extra: {hosts: "{hosts}", base-uri: "redis://{username}:{password}@{host}:{port}/0"}
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    redis-cli -e -u "$(cat base-uri)" $(test -e ca.crt && echo --cacert ca.crt) ping
tls:
  port: tls
  # Celery needs the parameter to verify the certificate. go-redis rejects it, and uses `base-uri`.
  uri: rediss://{username}:{password}@{host}:{port}/0?ssl_cert_reqs=required
  extra: {base-uri: "rediss://{username}:{password}@{host}:{port}/0"}
accounts:
  overlap: native
  reserved: [admin, app, default, metrics, replication]
  grants:
    - {kind: keys, access: [Read, Write], patterns: true, workload: "record:*",
       description: "Keys such as cart:*"}
    - {kind: channels, access: [Write], patterns: true, description: Pub/Sub channels}
refusals:
  authentication: [WRONGPASS, NOAUTH]
  authorization: [NOPERM]
  plaintext: [Connection refused] # the plaintext port is closed
  certificate: [certificate verify failed]
  readOnly: [READONLY]
startup: {maxSeconds: 3600} # a minute or more for each 10 GB
stop: {sequence: [{signal: SIGTERM, seconds: 30}]}
poll: {seconds: 10} # more often would take over 1 % of a slow core
security: {uid: 10001}
backup: {methods: [{name: rdb, consistency: exact}]}
links:
  mirror: {mechanism: REPLICAOF, port: 6381, lagUnit: bytes, sameLine: true}
  instead:
    Peer: Only one site can accept writes. Use a Mirror and switch over
upgrade:
  ranges: # For Valkey. See README.md before adding a range.
    - {from: "9.0", pointOfNoReturn: lastMember,
       why: "Applications can write commands to the append-only files that Valkey 9.0 cannot load"}
import: {modes: [Live, Offline], lagUnit: seconds}
resize: [cpu, memory]
verbs:
  can-disrupt: {runsOn: leader}
  fence: {timeoutSeconds: 5} # waits while Redis is loading
  found: {engine: running}
  prepare: {timeoutSeconds: 3600} # loads the data after a failed start
config:
  appendfsync: {type: string, apply: live, default: everysec, enum: [always, everysec],
    description: How often the append-only file is flushed to disk}
  auto-aof-rewrite-percentage: {type: integer, apply: live, default: 100, minimum: 10, maximum: 200,
    description: "Growth of the append-only files, in percent, that triggers a rewrite"}
  busy-reply-threshold: {type: integer, apply: live, default: 5000, minimum: 100, maximum: 10000,
    description: Milliseconds after which a running script causes BUSY replies and can be killed}
  client-output-buffer-limit: {type: native, apply: live,
    default: a quarter of the memory limit for replicas,
    description: Output buffer limits. Classes of clients that you omit keep their defaults}
  databases: {type: integer, apply: immutable, default: 16, minimum: 1, maximum: 1024,
    description: Number of databases}
  io-threads: {type: integer, apply: restart, default: 1, minimum: 1, maximum: 16, example: 2,
    description: Number of network I/O threads}
  maxclients: {type: integer, apply: live, default: 10000, minimum: 100, maximum: 100000,
    description: "Maximum number of connections, including those of replicas and health checks"}
  maxmemory: {type: native, apply: live, default: half of the memory limit, example: 24mb,
    description: "Memory limit for data. At least 8mb, and at most three quarters of the container's
      memory limit after subtracting 32Mi, because a full resync needs additional memory"}
  repl-backlog-size: {type: native, apply: live, example: 2mb,
    default: 16mb or a quarter of maxmemory if that is less,
    description: "Size of the replication backlog for partial resyncs. At least 1mb, and at most a
      quarter of maxmemory, which includes it"}
  repl-timeout: {type: integer, apply: live, default: 60, minimum: 30, maximum: 3600,
    description: Timeout of replication connections in seconds}
passThrough:
  apply: live
  reserved: [
    # Directives, processes and listeners
    include, loadmodule, rename-command, sentinel, enable-*, daemonize, supervised, pidfile,
    logfile, syslog-*, bind, bind-source-addr, port, unixsocket*, rdma-*, cluster-*,
    # Authentication and TLS
    aclfile, acl-pubsub-default, protected-mode, requirepass, user, tls-port, tls-*-file*,
    tls-ca-cert-dir, tls-auth-*, tls-auto-reload-interval, tls-cluster, tls-replication,
    # Persistence
    dir, dbfilename, save, appendonly, appenddirname, appendfilename, aof-load-*,
    aof-timestamp-enabled, rdb-del-sync-files, shutdown-*,
    # Replication
    replicaof, slaveof, master*, primary*, min-replicas-*, min-slaves-*, replica-announce*,
    slave-announce*, replica-ignore-*, slave-ignore-*, replica-read-only, slave-read-only,
    replica-serve-stale-data, slave-serve-stale-data, repl-backlog-ttl, repl-diskless-*,
    repl-ping-*, repl-rdb-channel, dual-channel-replication-enabled, import-mode,
    # The former name of busy-reply-threshold
    lua-time-limit]
  restricted: [aof-use-rdb-preamble, auto-aof-rewrite-min-size, no-appendfsync-on-rewrite,
    propagation-error-behavior, rdb-version-check, rdbchecksum, tls-ciphers, tls-ciphersuites,
    tls-protocols, "*cpulist", "*mptcp", oom-score-adj*, socket-mark-id]
  examples: {hz: "20", maxmemory-policy: allkeys-lru, notify-keyspace-events: Ex}
