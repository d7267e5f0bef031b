standard: "0.9"
engine: opensearch
version: 2.19.4
components: [{name: data, minimumMemoryBytes: 671088640, members: {min: 1, default: 3, max: 9}}]
elections: engine
# Each shard has one copy per member, up to three. Writes require two active copies.
durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: serial, quorum: true}
ports:
  - {name: client, port: 9200, purpose: client}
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
  port: client
  username: app
  passwordSecret: app
  uri: "http://{username}:{password}@{host}:{port}"
  extra: {hosts: "{hosts}"}
  shell: [/db/lib/console]
tls: {port: client, uri: "https://{username}:{password}@{host}:{port}"}
accounts:
  overlap: twinUser
  reserved: [admin, app, metrics]
  grants:
    - {kind: indices, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "An index, alias or prefix ending in *. Own can create and delete indices"}
refusals:
  authentication: ["Denied: 401", "401 b'"]
  authorization: [security_exception]
  certificate: [certificate verify failed]
objects:
  template:
    description: A composable index template, applied to indices created later
    config:
      index_patterns: {type: string, description: "Comma-separated patterns. Defaults to NAME-*"}
      priority: {type: integer, minimum: 0, maximum: 1000000,
        description: Only the matching template with the highest priority applies}
      number_of_shards: {type: integer, minimum: 1, maximum: 1024, description: Shards per index}
      number_of_replicas: {type: integer, minimum: 1, maximum: 8,
        description: "Replicas per shard. With 1, writes wait while a copy is unavailable"}
upgrade:
  ranges:
    - from: "2.11"
      pointOfNoReturn: firstMember
      why: The new version upgrades the data directory at startup. Older versions cannot open it.
  forbids: [membership]  # shards do not move from a newer member to an older one
startup: {maxSeconds: 900}
stop: {sequence: [{signal: SIGTERM, seconds: 60}], okExitCodes: [143]}
security: {uid: 10001, scratch: [/tmp]}  # native libraries are unpacked there
poll: {seconds: 15}
backup: {methods: [{name: documents, consistency: perShard, containsSecrets: false}]}
verbs: {found: {engine: running, timeoutSeconds: 300, long: true}}  # it loads a backup
links:
  instead:
    Mirror: The image has no replication plugin. Restore a backup at the other site
config:
  heap: {type: bytes, minimum: 201326592, maximum: 33285996544, default: half of the memory or less,
    example: 224Mi, description: "JVM heap size. Capped at 80% of (memory limit - 272Mi)."}
  # Limits for applications.
  action.auto_create_index: {type: boolean, apply: live, default: true,
    description: Whether a write to an index that does not exist creates it.}
  action.destructive_requires_name: {type: boolean, apply: live, default: true,
    description: Whether deleting indices requires explicit names instead of wildcards.}
  cluster.max_shards_per_node: {type: integer, apply: live, minimum: 10, maximum: 100000,
    default: 1000, example: "500", description: Maximum primary and replica shards per data node.}
  http.max_content_length: {type: bytes, minimum: 1048576, maximum: 2147483647, default: 100Mi,
    description: Maximum HTTP request size. Capped at a quarter of the heap.}
  search.allow_expensive_queries: {type: boolean, apply: live, default: true,
    description: "Whether expensive queries such as script, wildcard and join are allowed."}
  search.default_allow_partial_results: {type: boolean, apply: live, default: true,
    description: Whether a search returns partial results when shards fail or time out.}
  search.default_search_timeout: {type: duration, apply: live, minimum: 1000, default: no limit,
    maximum: 86400000, description: Time after which a search returns the results collected so far.}
  search.max_buckets: {type: integer, apply: live, minimum: 1000, maximum: 10000000, default: 65536,
    description: Maximum number of aggregation buckets in one response.}
  # Memory and load. Sizes are capped at a quarter of the heap.
  indices.fielddata.cache.size: {type: bytes, minimum: 1048576, default: no limit,
    description: Maximum size of the field data cache.}
  indices.memory.index_buffer_size: {type: bytes, minimum: 4194304, default: a tenth of the heap,
    description: Size of the buffer for documents not yet written to a segment.}
  indices.queries.cache.size: {type: bytes, minimum: 1048576, default: a tenth of the heap,
    description: Size of the node query cache for filter results.}
  thread_pool.search.queue_size: {type: integer, minimum: 10, maximum: 100000, default: 1000,
    description: Maximum queued search requests. Further requests are rejected.}
  thread_pool.write.queue_size: {type: integer, minimum: 10, maximum: 100000, default: 10000,
    example: "5000", description: Maximum queued write requests. Further requests are rejected.}
  # Shard recovery.
  cluster.routing.allocation.node_concurrent_recoveries: {type: integer, apply: live, default: 2,
    minimum: 1, maximum: 100, description: Maximum concurrent shard recoveries per node.}
  indices.recovery.max_bytes_per_sec: {type: bytes, apply: live, minimum: 1048576, default: 40Mi,
    description: Maximum shard recovery traffic per node in bytes per second.}
