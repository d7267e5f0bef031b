# Redis has no leader election, so the agents elect the leader. Redis always starts read-only.
standard: "0.12"
engine: redis
version: 7.0.15
components:
  - {name: data, leader: one, members: {min: 1, default: 3, max: 7}, minimumMemoryBytes: 67108864}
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
  extra: {hosts: "{hosts}"}
  shell: [/db/lib/shell]
tls: {port: tls, uri: "rediss://{username}:{password}@{host}:{port}/0"}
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
    Stretch: Redis leader election works only within one site. Use a Mirror
    Peer: Redis accepts writes at only one site. Use a Mirror and switch over
resize: [cpu, memory]
verbs:
  can-disrupt: {runsOn: leader}
  fence: {timeoutSeconds: 5} # waits while Redis is loading
  found: {engine: running}
  prepare: {timeoutSeconds: 3600} # loads the data after a failed start
config:
  active-expire-effort: {type: integer, apply: live, default: 1, minimum: 1, maximum: 10,
    description: Effort spent on removing expired keys in the background}
  appendfsync: {type: string, apply: live, default: everysec, enum: [always, everysec],
    description: How often the append-only file is flushed to disk}
  auto-aof-rewrite-percentage: {type: integer, apply: live, default: 100, minimum: 10, maximum: 200,
    description: "Growth of the append-only files, in percent, that triggers a rewrite"}
  busy-reply-threshold: {type: duration, apply: live, default: 5s, minimum: 100, maximum: 10000,
    description: Script run time after which Redis replies BUSY and allows SCRIPT KILL}
  databases: {type: integer, apply: immutable, default: 16, minimum: 1, maximum: 1024,
    description: Number of databases}
  hash-max-listpack-entries: {type: integer, apply: live, default: 128, minimum: 0, maximum: 10000,
    description: Maximum number of fields in a listpack-encoded hash}
  hash-max-listpack-value: {type: bytes, apply: live, default: 64, minimum: 0, maximum: 65536,
    description: Maximum size of a field in a listpack-encoded hash}
  io-threads: {type: integer, apply: restart, default: 1, minimum: 1, maximum: 16, example: 2,
    description: Number of network I/O threads}
  latency-monitor-threshold: {type: duration, apply: live, default: 0, minimum: 0,
    description: Minimum latency that the latency monitor records; 0 disables it}
  lazyfree-lazy-eviction: {type: boolean, apply: live, default: false,
    description: Free the memory of evicted keys in the background}
  lazyfree-lazy-expire: {type: boolean, apply: live, default: false,
    description: Free the memory of expired keys in the background}
  lazyfree-lazy-user-del: {type: boolean, apply: live, default: false,
    description: "Make DEL free memory in the background, like UNLINK"}
  lazyfree-lazy-user-flush: {type: boolean, apply: live, default: false,
    description: FLUSHALL and FLUSHDB free memory in the background}
  lfu-decay-time: {type: integer, apply: live, default: 1, minimum: 0, maximum: 65535,
    description: Minutes after which the LFU counter of an idle key is decremented}
  lfu-log-factor: {type: integer, apply: live, default: 10, minimum: 0, maximum: 1000,
    description: Logarithmic factor of the LFU counter; higher values make it grow more slowly}
  maxclients: {type: integer, apply: live, default: 10000, minimum: 10, maximum: 100000,
    description: Maximum number of client connections; values below 100 are raised to 100}
  maxmemory: {type: bytes, apply: live, default: half of the memory limit, minimum: 1048576,
    example: 24MB,
    description: "Memory limit for data, at least 8Mi. Capped at three quarters of the container's
      memory limit, because a full resync needs additional memory"}
  maxmemory-clients: {type: bytes, apply: live, default: no limit, minimum: 8388608,
    description: Memory limit for all client connections; the largest are closed first}
  maxmemory-policy: {type: string, apply: live, default: noeviction, enum: [noeviction, allkeys-lru,
      allkeys-lfu, allkeys-random, volatile-lru, volatile-lfu, volatile-random, volatile-ttl],
    description: Eviction policy that applies when maxmemory is reached}
  maxmemory-samples: {type: integer, apply: live, default: 5, minimum: 1, maximum: 64,
    description: Number of keys sampled for each eviction}
  notify-keyspace-events: {type: string, apply: live, default: "",
    description: "Classes of events to publish, such as Ex"}
  repl-backlog-size: {type: bytes, apply: live, default: 16Mi, minimum: 16384,
    description: "Size of the replication backlog for partial resyncs. At least 1Mi, and at most a
      quarter of maxmemory, which includes it"}
  repl-timeout: {type: integer, apply: live, default: 60, minimum: 30, maximum: 3600,
    description: Timeout of replication connections in seconds}
  slowlog-log-slower-than: {type: integer, apply: live, default: 10000, minimum: -1,
    description: Slow log threshold in microseconds; -1 disables the slow log}
  slowlog-max-len: {type: integer, apply: live, default: 128, minimum: 0, maximum: 100000,
    description: Maximum number of slow log entries}
  stream-node-max-bytes: {type: bytes, apply: live, default: 4096, minimum: 1024, maximum: 1048576,
    description: Maximum size of a stream node}
  stream-node-max-entries: {type: integer, apply: live, default: 100, minimum: 1, maximum: 10000,
    description: Maximum number of entries in a stream node}
  tcp-keepalive: {type: integer, apply: live, default: 300, minimum: 0, maximum: 7200,
    description: Idle time in seconds before TCP keepalive probes are sent}
  timeout: {type: integer, apply: live, default: 0, minimum: 0, maximum: 2147483647,
    description: Seconds after which an idle client is disconnected; 0 disables the timeout}
  zset-max-listpack-entries: {type: integer, apply: live, default: 128, minimum: 0, maximum: 10000,
    description: Maximum number of members in a listpack-encoded sorted set}
  zset-max-listpack-value: {type: bytes, apply: live, default: 64, minimum: 0, maximum: 65536,
    description: Maximum size of a member in a listpack-encoded sorted set}
