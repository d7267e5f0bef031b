standard: "0.13"
engine: elasticsearch
version: 8.19.21
# The leader is the elected master. Data nodes are master-eligible if `master` has no members.
# `data` is the hot tier if `warm` or `cold` has members.
components:
  - {name: master, minimumMemoryBytes: 603979776, ids: {min: 1001, max: 1999},
     members: {min: 0, default: 0, max: 999, odd: true}}
  - {name: data, minimumMemoryBytes: 603979776, ids: {min: 1, max: 999}, joins: master,
     members: {min: 1, default: 3, max: 999}}
  - {name: warm, minimumMemoryBytes: 603979776, ids: {min: 2001, max: 2999}, joins: data,
     members: {min: 0, default: 0, max: 999}}
  - {name: cold, minimumMemoryBytes: 603979776, ids: {min: 3001, max: 3999}, joins: data,
     members: {min: 0, default: 0, max: 999}}
elections: engine
# A write is flushed to every in-sync copy of its shard. Quorum also requires two active copies, so
# the server then rejects number_of_replicas: 0.
durability: [{level: Async, confirms: flushed}, {level: Quorum, confirms: flushed}]
membership: {change: one, start: serial, quorum: true}
ports:
  - {name: client, port: 9280, purpose: client}
  - {name: tls, port: 9200, purpose: client}
  - {name: peer, port: 9300, purpose: peer}
  - {name: metrics, port: 9114, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Indexed documents, metric: elasticsearch_indices_indexing_index_total, rate: true}
    - {title: Queries, metric: elasticsearch_indices_search_query_total, rate: true}
    - {title: Index size, metric: elasticsearch_indices_store_size_bytes, unit: bytes}
    - {title: JVM memory, metric: elasticsearch_jvm_memory_used_bytes, unit: bytes}
volumes: [{name: data, path: /data}]
secrets:
  [{name: app, rotation: cutover}, {name: admin, rotation: cutover}, {name: metrics}, {name: peer}]
binding:
  type: elasticsearch
  component: data
  port: client
  username: app
  passwordSecret: app
  uri: "http://{username}:{password}@{host}:{port}"
  extra: {hosts: "{hosts}"}
  shell: [/db/lib/console]
  example: |
    cd /bindings/db
    curl --fail "$(cat uri)/_cat/indices" $(test -e ca.crt && echo --cacert ca.crt)
tls:
  port: tls
  uri: "https://{username}:{password}@{host}:{port}"
  restarts: [Allowed] # The server chooses between TLS and plaintext at startup.
accounts:
  overlap: twinUser
  reserved: [admin, app, metrics]
  grants:
    - {kind: indices, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "An index, alias or prefix ending in *. Own can create and delete indices"}
refusals:
  authentication: ["Denied: 401", "401 b'"]
  authorization: [is unauthorized]
  plaintext: [Connection refused] # the plaintext port is closed
  certificate: [certificate verify failed]
objects:
  template:
    description: A composable index template, applied to indices created later
    config:
      index_patterns: {type: string, description: "Comma-separated patterns. Defaults to NAME-*"}
      priority: {type: integer, minimum: 0,
        description: Only the matching template with the highest priority applies}
    # Index settings, with or without the prefix `index.`.
    passThrough: {reserved: ["*.0"], restricted: ["*translog.durability"]}
upgrade:
  ranges:
    - from: "8.18"
      pointOfNoReturn: firstMember
      why: The new version upgrades the data directory at startup. Older versions cannot open it.
  order: [cold, warm, data, master]
  forbids: [membership]  # shards do not move from a newer member to an older one
startup: {maxSeconds: 900}
stop: {sequence: [{signal: SIGTERM, seconds: 60}], okExitCodes: [143]}
security: {uid: 10001, scratch: [/tmp]}  # the server attaches its security agent through /tmp
poll: {seconds: 20} # Each poll starts Python and opens TLS connections.
backup:
  methods:
    - {name: snapshot, scope: files, consistency: perShard, containsSecrets: false,
       excludes: "system indices other than synonym sets, and cluster settings"}
  restorePhase: running
verbs:
  found: {engine: running}
  backup: {timeoutSeconds: 1800}
  restore: {engine: running, timeoutSeconds: 1800}
import: {modes: [Offline], options: [assumeUnrestrictedUser]}
links:
  instead:
    Mirror: Cross-cluster replication needs a paid license. Restore a backup at the other site
config:
  heap: {type: bytes, minimum: 134217728, default: half of the memory or less,
    example: 192Mi, description: "JVM heap size. At most 80% of (memory limit - 320Mi)."}
  cluster.max_shards_per_node: {type: integer, apply: live, minimum: 10, default: 1000,
    example: "500", description: Maximum primary and replica shards per data node.}
# Other settings of elasticsearch.yml. Dynamic settings are applied without a restart.
passThrough:
  apply: live
  reserved: [
    # The server reads KEY.0 as the first element of the list KEY.
    "*.0",
    # Paths, addresses, identity and membership.
    "path.*", pidfile, "network.*host", "http.*host", "http.*port", "http.type*",
    "transport.*host", "transport.*port", "transport.type*", "transport.profiles.*",
    cluster.name, "cluster.initial_*", "cluster.metadata.*",
    cluster.auto_shrink_voting_configuration,
    "discovery.seed_*", discovery.type, "discovery.zen.*", discovery.initial_state_timeout,
    node.name, "node.id.*", node.roles, node.attr.zone, node.portsfile, "gateway.*",
    "cluster.routing.allocation.exclude._id", "cluster.routing.allocation.awareness.*",
    "resource.reload.*",
    # Authentication and TLS.
    xpack.security.enabled, "xpack.security.autoconfiguration.*", "xpack.security.enrollment.*",
    "xpack.security.authc.reserved_realm.*", "xpack.security.authc.realms.file.*",
    "xpack.security.authc.realms.native.*", "xpack.security.transport.*",
    xpack.security.http.ssl.enabled, "xpack.security.http.ssl.key*",
    "xpack.security.http.ssl.cert*", "xpack.security.http.ssl.trust*",
    xpack.security.http.ssl.client_authentication, "xpack.security.fips_mode.*"]
  restricted: [
    # These connect to other hosts.
    "reindex.*", "cluster.remote.*", "repositories.*", "*.client.*",
    # These can block writes, scaling or recovery, or weaken durability.
    "cluster.blocks.*", "cluster.no_*", "cluster.routing.allocation.enable",
    "cluster.routing.allocation.exclude.*", "cluster.routing.allocation.include.*",
    "cluster.routing.allocation.require.*", cluster.routing.allocation.disk.threshold_enabled,
    # These change access control, open ports, or send data to other hosts.
    "xpack.security.*", "remote_cluster*", "readiness.*", "xpack.http.*", "xpack.notification.*",
    "xpack.monitoring.exporters.*", "xpack.ml.model_repository", "ingest.geoip.downloader.endpoint",
    "telemetry.*", "tracing.*"]
  examples: {indices.recovery.max_bytes_per_sec: 80mb, search.max_buckets: "20000"}
