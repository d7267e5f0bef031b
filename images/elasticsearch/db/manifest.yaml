standard: "0.9"
engine: elasticsearch
version: 8.19.21
# The leader is the elected master. Without members of `master`, those of `data` are eligible.
# Those of `coordinating` hold nothing: they take requests and merge answers.
components:
  - {name: master, minimumMemoryBytes: 469762048, ids: {min: 1001, max: 1999},
     members: {min: 0, default: 0, max: 5, odd: true}}
  - {name: data, minimumMemoryBytes: 469762048, ids: {min: 1, max: 999}, joins: master,
     members: {min: 1, default: 3, max: 9}}
  - {name: coordinating, minimumMemoryBytes: 469762048, ids: {min: 2001, max: 2999}, joins: data,
     members: {min: 0, default: 0, max: 9}}
elections: engine
# Voters are the copies of a shard: three, or as many as there are members. Two must be there.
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
    - {title: Size of indices, metric: elasticsearch_indices_store_size_bytes, unit: bytes}
    - {title: Java's memory, metric: elasticsearch_jvm_memory_used_bytes, unit: bytes}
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
tls: {port: client, uri: "https://{username}:{password}@{host}:{port}"}
accounts:
  overlap: twinUser
  reserved: [admin, app, metrics]
  grants:
    - {kind: indices, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "An index or alias, or a beginning and *. Own may create and delete them"}
refusals:
  authentication: ["Denied: 401", "401 b'"]
  authorization: [is unauthorized]
  certificate: [certificate verify failed]
objects:
  template:
    description: A composable index template, for indices that are made afterwards
    config:
      index_patterns: {type: string, description: "Names with *, by commas; at first NAME-*"}
      priority: {type: integer, minimum: 0, maximum: 1000000,
        description: Of the templates that match an index only the highest counts}
      number_of_shards: {type: integer, minimum: 1, maximum: 1024, description: Of each index}
      number_of_replicas: {type: integer, minimum: 1, maximum: 8,
        description: "Until members change; with 1, writes wait while a copy is away"}
upgrade:
  ranges:
    - from: "8.18"
      pointOfNoReturn: firstMember
      why: A member marks its volume at its first start, and older versions refuse that volume.
  order: [data, coordinating, master]
  forbids: [membership]  # shards do not move from a newer member to an older one
startup: {maxSeconds: 900}
stop: {sequence: [{signal: SIGTERM, seconds: 60}], okExitCodes: [143]}
security: {uid: 10001, scratch: [/tmp]}  # the server loads its own guard over a socket there
poll: {seconds: 15}
backup: {methods: [{name: documents, consistency: perShard, containsSecrets: false}]}
verbs: {found: {engine: running, timeoutSeconds: 300, long: true}}  # it loads a backup
links:
  instead:
    Mirror: Its replication needs a paid licence. Restore its backups at the other site
config:
  heap: {type: bytes, minimum: 134217728, maximum: 33285996544, default: half of the memory or less,
    example: 192Mi, description: "Java's heap, at most four fifths of the memory less 208Mi."}
  logger._root: {type: string, apply: live, enum: [error, warn, info, debug], default: info,
    description: Level of the server's log.}
  node.store.allow_mmap: {type: boolean, default: true,
    description: "Indices are mapped into memory, where the machine's vm.max_map_count is 262144."}
  # What applications may do.
  action.auto_create_index: {type: boolean, apply: live, default: true,
    description: Whether a write to an index that does not exist creates it.}
  action.destructive_requires_name: {type: boolean, apply: live, default: true,
    description: Whether indices can be deleted by name only.}
  cluster.max_shards_per_node: {type: integer, apply: live, minimum: 10, maximum: 100000,
    default: 1000, example: "500", description: Copies of shards per member.}
  http.max_content_length: {type: bytes, minimum: 1048576, maximum: 2147483647, default: 100Mi,
    description: Largest request; at most a quarter of the heap.}
  search.allow_expensive_queries: {type: boolean, apply: live, default: true,
    description: "Whether scripts, wildcards, joins and the like are allowed in searches."}
  search.default_allow_partial_results: {type: boolean, apply: live, default: true,
    description: Whether a search answers although some shards do not.}
  search.default_search_timeout: {type: duration, apply: live, minimum: 1000, default: no limit,
    maximum: 86400000, description: Time after which a search answers with what it has.}
  search.max_buckets: {type: integer, apply: live, minimum: 1000, maximum: 10000000, default: 65536,
    description: Buckets in the answer to one search.}
  # Memory and load. Sizes are lowered to a quarter of the heap.
  indices.breaker.total.limit: {type: integer, apply: live, minimum: 70, maximum: 95, default: 95,
    description: Percent of the heap from which requests are refused.}
  indices.fielddata.cache.size: {type: bytes, minimum: 1048576, default: no limit,
    description: Memory for field data.}
  indices.memory.index_buffer_size: {type: bytes, minimum: 4194304, default: a tenth of the heap,
    description: Memory for documents that are not in a segment yet.}
  indices.queries.cache.size: {type: bytes, minimum: 1048576, default: a tenth of the heap,
    description: Memory for the results of filters.}
  thread_pool.search.queue_size: {type: integer, minimum: 10, maximum: 100000, default: 1000,
    description: Searches that wait for a thread before more are refused.}
  thread_pool.write.queue_size: {type: integer, minimum: 10, maximum: 100000, default: 10000,
    example: "5000", description: Writes that wait for a thread before more are refused.}
  # Copies.
  cluster.routing.allocation.cluster_concurrent_rebalance: {type: integer, apply: live, default: 2,
    minimum: 1, maximum: 100, description: Shards that move at the same time to even out the load.}
  cluster.routing.allocation.node_concurrent_recoveries: {type: integer, apply: live, default: 2,
    minimum: 1, maximum: 100, description: Shards that a member copies at the same time.}
  indices.recovery.max_bytes_per_sec: {type: bytes, apply: live, minimum: 1048576, default: 40Mi,
    description: Bytes per second with which a member copies shards.}
