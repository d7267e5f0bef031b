# Redis elects nobody, so the members' agents do. The engine always starts without taking writes.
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
    - {kind: channels, access: [Write], patterns: true, description: To publish and to subscribe}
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
    Stretch: Members elect within one site. Use a Mirror
    Peer: Redis takes writes in one place only. Use a Mirror, and switch over
resize: [cpu, memory]
verbs:
  can-disrupt: {runsOn: leader}
  fence: {timeoutSeconds: 5} # waits for an engine that loads
  found: {engine: running}
  prepare: {timeoutSeconds: 3600} # loads the data after a failed start
config:
  active-expire-effort: {type: integer, apply: live, default: 1, minimum: 1, maximum: 10,
    description: How hard to look for keys that have expired}
  appendfsync: {type: string, apply: live, default: everysec, enum: [always, everysec],
    description: When a write is flushed to the volume}
  auto-aof-rewrite-percentage: {type: integer, apply: live, default: 100, minimum: 10, maximum: 200,
    description: Growth of the append-only files after which they are written anew}
  busy-reply-threshold: {type: duration, apply: live, default: 5s, minimum: 100, maximum: 10000,
    description: Time after which a script is called busy and can be killed}
  databases: {type: integer, apply: immutable, default: 16, minimum: 1, maximum: 1024,
    description: Number of databases}
  hash-max-listpack-entries: {type: integer, apply: live, default: 128, minimum: 0, maximum: 10000,
    description: Fields up to which a hash is kept in its small form}
  hash-max-listpack-value: {type: bytes, apply: live, default: 64, minimum: 0, maximum: 65536,
    description: Size of a field up to which a hash is kept in its small form}
  io-threads: {type: integer, apply: restart, default: 1, minimum: 1, maximum: 16, example: 2,
    description: Threads for network input and output}
  latency-monitor-threshold: {type: duration, apply: live, default: 0, minimum: 0,
    description: Time from which events are noted for the command LATENCY; 0 is never}
  lazyfree-lazy-eviction: {type: boolean, apply: live, default: false,
    description: Free the memory of evicted keys in the background}
  lazyfree-lazy-expire: {type: boolean, apply: live, default: false,
    description: Free the memory of expired keys in the background}
  lazyfree-lazy-user-del: {type: boolean, apply: live, default: false, description: DEL is UNLINK}
  lazyfree-lazy-user-flush: {type: boolean, apply: live, default: false,
    description: FLUSHALL and FLUSHDB free memory in the background}
  lfu-decay-time: {type: integer, apply: live, default: 1, minimum: 0, maximum: 65535,
    description: Minutes after which a key counts as used less often}
  lfu-log-factor: {type: integer, apply: live, default: 10, minimum: 0, maximum: 1000,
    description: How slowly the counter of a key's uses grows}
  maxclients: {type: integer, apply: live, default: 10000, minimum: 10, maximum: 100000,
    description: Most client connections; never less than 100}
  maxmemory: {type: bytes, apply: live, default: half of the memory limit, minimum: 1048576,
    example: 24MB, description: "Memory for data; never less than 8Mi. At most three quarters of the
      memory limit are used, because a copy for a follower needs some besides"}
  maxmemory-clients: {type: bytes, apply: live, default: no limit, minimum: 8388608,
    description: Memory of all client connections; the largest are closed first}
  maxmemory-policy: {type: string, apply: live, default: noeviction, enum: [noeviction, allkeys-lru,
      allkeys-lfu, allkeys-random, volatile-lru, volatile-lfu, volatile-random, volatile-ttl],
    description: What to do when maxmemory is reached}
  maxmemory-samples: {type: integer, apply: live, default: 5, minimum: 1, maximum: 64,
    description: Keys that are compared to evict one}
  notify-keyspace-events: {type: string, apply: live, default: "",
    description: "Classes of events to publish, such as Ex"}
  repl-backlog-size: {type: bytes, apply: live, default: 16Mi, minimum: 16384,
    description: "Memory for writes that a follower missed while it was away; never less than 1Mi,
      and at most a quarter of maxmemory, of which it is part"}
  repl-timeout: {type: integer, apply: live, default: 60, minimum: 30, maximum: 3600,
    description: Seconds of silence after which leader and follower give each other up}
  slowlog-log-slower-than: {type: integer, apply: live, default: 10000, minimum: -1,
    description: Microseconds from which a command is noted in the slow log; -1 is never}
  slowlog-max-len: {type: integer, apply: live, default: 128, minimum: 0, maximum: 100000,
    description: Length of the slow log}
  stream-node-max-bytes: {type: bytes, apply: live, default: 4096, minimum: 1024, maximum: 1048576,
    description: Size up to which entries of a stream share a node}
  stream-node-max-entries: {type: integer, apply: live, default: 100, minimum: 1, maximum: 10000,
    description: Entries of a stream that share a node}
  tcp-keepalive: {type: integer, apply: live, default: 300, minimum: 0, maximum: 7200,
    description: Seconds after which a silent connection is probed}
  timeout: {type: integer, apply: live, default: 0, minimum: 0, maximum: 2147483647,
    description: Seconds until an idle client is closed; 0 is never}
  zset-max-listpack-entries: {type: integer, apply: live, default: 128, minimum: 0, maximum: 10000,
    description: Members up to which a sorted set is kept in its small form}
  zset-max-listpack-value: {type: bytes, apply: live, default: 64, minimum: 0, maximum: 65536,
    description: Size of a member up to which a sorted set is kept in its small form}
