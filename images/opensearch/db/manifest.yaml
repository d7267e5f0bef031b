standard: "0.13"
engine: opensearch
version: 2.19.4
# The leader is the elected cluster manager. Data nodes are eligible if `manager` has no members.
# `data` is the hot tier if `warm` or `cold` has members.
components:
  - {name: manager, minimumMemoryBytes: 671088640, ids: {min: 1001, max: 1999},
     members: {min: 0, default: 0, max: 999, odd: true}}
  - {name: data, minimumMemoryBytes: 671088640, ids: {min: 1, max: 999}, joins: manager,
     members: {min: 1, default: 3, max: 999}}
  - {name: warm, minimumMemoryBytes: 671088640, ids: {min: 2001, max: 2999}, joins: data,
     members: {min: 0, default: 0, max: 999}}
  - {name: cold, minimumMemoryBytes: 671088640, ids: {min: 3001, max: 3999}, joins: data,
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
  type: opensearch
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
  authorization: [security_exception]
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
    - from: "2.11"
      pointOfNoReturn: firstMember
      why: The new version upgrades the data directory at startup. Older versions cannot open it.
  order: [cold, warm, data, manager]
  forbids: [membership]  # shards do not move from a newer member to an older one
startup: {maxSeconds: 900}
stop: {sequence: [{signal: SIGTERM, seconds: 60}], okExitCodes: [143]}
security: {uid: 10001, scratch: [/tmp]}  # native libraries are unpacked there
poll: {seconds: 20} # Each poll starts Python and opens TLS connections.
backup:
  methods:
    - {name: snapshot, scope: files, consistency: perShard, containsSecrets: false,
       excludes: "system indices, which include ISM policies, and cluster settings"}
  restorePhase: running
verbs:
  found: {engine: running}
  backup: {timeoutSeconds: 1800}
  restore: {engine: running, timeoutSeconds: 1800}
import: {modes: [Offline], options: [assumeUnrestrictedUser]}
links:
  instead:
    Mirror: Backlot does not manage the replication plugin. Restore a backup at the other site
config:
  heap: {type: bytes, minimum: 201326592, default: half of the memory or less,
    example: 224Mi, description: "JVM heap size. At most 80% of (memory limit - 272Mi)."}
  action.destructive_requires_name: {type: boolean, apply: live, default: true,
    description: Whether deleting indices requires explicit names instead of wildcards.}
  cluster.max_shards_per_node: {type: integer, apply: live, minimum: 10, default: 1000,
    example: "500", description: Maximum primary and replica shards per data node.}
# Other settings of opensearch.yml. Dynamic settings are applied without a restart.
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
    node.name, "node.id.*", node.roles, node.attr.zone, node.attr.temp, node.portsfile,
    "gateway.*", cluster.routing.allocation.exclude.temp,
    "cluster.routing.allocation.exclude._id", "cluster.routing.allocation.awareness.*",
    "resource.reload.*",
    node.master, node.data, node.ingest, node.remote_cluster_client, node.local_storage,
    node.max_local_storage_nodes, "node.attr.remote_*", "cluster.remote_*", "aux.*",
    # Authentication and TLS. The prefix opendistro_security is an alias of plugins.security.
    "opendistro_security.*", plugins.security.disabled, "plugins.security.ssl*",
    "plugins.security.allow_*", "plugins.security.nodes_dn*", "plugins.security.authcz.*",
    "plugins.security.restapi.*", plugins.security.config_index_name]
  restricted: [
    # These connect to other hosts.
    "reindex.*", "cluster.remote.*", "repositories.*", "*.client.*",
    # These can block writes, scaling or recovery, or weaken durability.
    "cluster.blocks.*", "cluster.no_*", "cluster.routing.allocation.enable",
    "cluster.routing.allocation.exclude.*", "cluster.routing.allocation.include.*",
    "cluster.routing.allocation.require.*", cluster.routing.allocation.disk.threshold_enabled,
    # These change access control, load code, or send data to other hosts.
    "plugins.security.*", "opensearch.experimental.*", "telemetry.*", "*deny_list", "*denylist",
    "plugins.ml_commons.allow_*", "plugins.ml_commons.trusted_*", "*.private_ip_enabled"]
  examples: {indices.recovery.max_bytes_per_sec: 80mb, search.max_buckets: "20000"}
