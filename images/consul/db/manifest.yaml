standard: "0.3"
engine: consul
version: 1.22.7
components:
  - name: data
    # Every member accepts requests and forwards them to the Raft leader.
    leader: none
    members: {min: 1, default: 3, max: 7, odd: true}
    minimumMemoryBytes: 167772160
elections: engine
durability: [{level: Quorum, confirms: flushed}]
membership: {quorum: true, change: one}
ports:
  - {name: http, port: 8500, purpose: client}
  - {name: server, port: 18300, purpose: peer} # plus the member's ordinal
  - {name: gossip, port: 8301, purpose: peer}
  - {name: gossip-udp, port: 8301, protocol: UDP, purpose: peer}
  - {name: metrics, port: 9107, purpose: metrics}
metrics: {port: metrics, path: /cgi-bin/metrics}
volumes:
  - {name: data, path: /data}
secrets:
  - {name: app, generate: {format: uuid}}
  - {name: admin, generate: {format: uuid}}
  # 32 letters and digits are also base64: a key of 24 bytes.
  - {name: gossip}
  - {name: peer}
binding:
  type: consul
  port: http
  username: app
  passwordSecret: app
  uri: "http://{host}:{port}"
  extra:
    token: "{password}"
    hosts: "{hosts}"
startup: {maxSeconds: 600}
# Consul exits with 1 after a signal.
stop: {sequence: [{signal: SIGTERM, seconds: 20}], okExitCodes: [1]}
poll: {seconds: 10} # more often would take over 1 % of a slow core
security: {uid: 10001}
backup:
  methods: [{name: snapshot, from: follower, consistency: exact, containsSecrets: true}]
  restoreSpaceFactor: 4
verbs:
  # Consul exits after leaving, while the verb is still running.
  leave: {engine: any}
links:
  instead:
    Mirror: Consul does not replicate keys between datacenters. Restore a backup at the other site
config:
  default_query_time: {type: duration, default: 5min, example: 1min, minimum: 1000,
    maximum: 3600000, description: Default wait time of a blocking query}
  limits.http_max_conns_per_client: {type: integer, apply: live, default: 200, minimum: 10,
    maximum: 100000, description: Maximum number of HTTP connections per client address}
  limits.kv_max_value_size: {type: bytes, default: 512Ki, minimum: 1024, maximum: 16777216,
    description: Maximum size of a KV value. Large values can delay Raft heartbeats}
  limits.request_limits.mode: {type: string, apply: live, default: disabled,
    enum: [disabled, permissive, enforcing],
    description: "Whether requests above the rate limits are allowed, logged or rejected"}
  limits.request_limits.read_rate: {type: integer, apply: live, default: no limit, minimum: 500,
    maximum: 1000000, description: Maximum reads per second on each member}
  limits.request_limits.write_rate: {type: integer, apply: live, default: no limit, minimum: 100,
    maximum: 1000000, description: Maximum writes per second on each member}
  limits.txn_max_req_len: {type: bytes, default: 512Ki, minimum: 16384, maximum: 16777216,
    description: Maximum size of a transaction; never less than kv_max_value_size}
  log_level: {type: string, apply: live, default: info, example: warn,
    enum: [trace, debug, info, warn, error], description: Minimum level of log messages}
  max_query_time: {type: duration, default: 10min, minimum: 1000, maximum: 3600000,
    description: Maximum wait time of a blocking query}
  performance.raft_multiplier: {type: integer, default: 3, minimum: 1, maximum: 10,
    description: "Scaling factor for Raft timeouts. 1 gives the fastest failover, but requires nodes
      that are never overloaded"}
  raft_snapshot_interval: {type: duration, apply: live, default: 30s, minimum: 5000,
    maximum: 3600000, description: How often a member checks whether a Raft snapshot is due}
  raft_snapshot_threshold: {type: integer, apply: live, default: 16384, minimum: 1024,
    maximum: 10000000, description: Log entries between two snapshots}
  raft_trailing_logs: {type: integer, apply: live, default: 10240, minimum: 1024,
    maximum: 10000000, description: Log entries kept after a snapshot for members that lag behind}
  session_ttl_min: {type: duration, default: 10s, minimum: 1000, maximum: 3600000,
    description: Minimum session TTL. Locks in the Go client request 15s}
  ui_config.enabled: {type: boolean, default: false,
    description: "Serve the web interface, at /ui on the port of the API"}
