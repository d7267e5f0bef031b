standard: "0.10"
engine: kafka
version: 4.1.2
# Without `controller` members, each `data` member is both a broker and a controller. The leader is
# the active controller.
components:
  - {name: controller, minimumMemoryBytes: 335544320, ids: {min: 1001, max: 1999},
     members: {min: 0, default: 0, max: 5, odd: true}}
  - {name: data, minimumMemoryBytes: 335544320, ids: {min: 1, max: 999}, joins: controller,
     members: {min: 1, default: 3, max: 9}}
  - {name: mirror, minimumMemoryBytes: 335544320, ids: {min: 2001, max: 2999}, joins: data,
     stateless: true, members: {min: 0, default: 0, max: 1}}
elections: engine
# The quorum consists of a partition's replicas: three, or one per broker if there are fewer.
durability: [{level: Quorum, confirms: received}]
membership: {change: one, start: serial, quorum: true}
ports:
  - {name: client, port: 9092, purpose: client}
  - {name: controller, port: 9093, purpose: peer}
  - {name: peer, port: 9094, purpose: peer}
  - {name: tls, port: 9095, purpose: client}
  - {name: outside, port: 9096, purpose: client}
  - {name: metrics, port: 9404, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Records written, metric: kafka_written_records_total, rate: true}
    - {title: Bytes written, metric: kafka_written_bytes_total, rate: true, unit: bytes}
    - {title: Bytes read, metric: kafka_read_bytes_total, rate: true, unit: bytes}
    - {title: Under-replicated partitions, metric: kafka_under_replicated_partitions}
volumes: [{name: data, path: /data}]
secrets: [{name: app, rotation: cutover}, {name: peer}]
binding:
  type: kafka
  component: data
  port: client
  username: app
  passwordSecret: app
  uri: "kafka://{username}:{password}@{hosts}"
  shell: [/db/lib/shell]
  extra:
    bootstrap.servers: "{hosts}"
    security.protocol: SASL_PLAINTEXT
    sasl.mechanism: SCRAM-SHA-512
    sasl.username: "{username}"
    sasl.password: "{password}"
    sasl.jaas.config: >-
      org.apache.kafka.common.security.scram.ScramLoginModule
      required username="{username}" password="{password}";
discovery: {by: advertised, port: outside}
tls:
  port: tls
  uri: "kafka+ssl://{username}:{password}@{hosts}"
  extra:
    security.protocol: SASL_SSL
    ssl.endpoint.identification.algorithm: https
    ssl.truststore.type: PEM
  # A broker registers its listeners only at startup. The three stages open `tls`, switch `outside`
  # to TLS and close `client`.
  restarts: [Allowed, Preferred, Required]
  sharedAuthority: true # members authenticate with a separate key
accounts:
  overlap: twinUser
  reserved: [app, peer]
  grants:
    - {kind: topics, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "A topic name, or a prefix pattern such as shop.*. Own can also create topics"}
    - {kind: groups, access: [Write], patterns: true,
       description: "Consumer groups that the account can join and commit offsets for"}
    - {kind: transactions, access: [Write], patterns: true, description: Transactional IDs}
objects:
  topic:
    description: "A topic with the cluster's default replication factor"
    config:
      partitions: {type: integer, minimum: 1, maximum: 10000,
                   description: "Number of partitions. It can only increase, which changes how keys
                     map to partitions"}
      retention.ms: {type: integer, minimum: -1,
                     description: Age at which records are deleted; -1 means no limit}
      retention.bytes: {type: integer, minimum: -1,
                        description: Maximum size of each partition; -1 means no limit}
      cleanup.policy: {type: string, enum: [delete, compact, "compact,delete"],
                       description: "Whether old records are deleted, compacted or both"}
      max.message.bytes: {type: bytes, minimum: 1024, maximum: 104857600,
                          description: "Maximum size of a record batch"}
links:
  mirror: {mechanism: MirrorMaker 2, port: 9097, lagUnit: records, worker: mirror, selects: topics}
  instead:
    Stretch: Spread one Database across the zones of a region, and mirror it to another region.
    Peer: Give each site its own writable Database, and a mirror of the other site's Database.
# Startup includes waiting for the controller quorum and, after a crash, log recovery.
startup: {maxSeconds: 3600}
# Without a controller quorum, a controlled shutdown never finishes and the server is killed.
stop: {sequence: [{signal: SIGTERM, seconds: 45}], okExitCodes: [143]}
security: {uid: 10001}
poll: {seconds: 15}
backup:
  methods: [{name: batches, consistency: perShard, containsSecrets: false}]
  restoreNeedsClientRestart: true # librdkafka ignores lower leader epochs (its issue 4898).
refusals:
  authentication: [Authentication failed, sasl.password must be set]
  authorization: [authorization failed]
upgrade:
  ranges:
    - {from: "4.0", pointOfNoReturn: upgradeStep,
       why: "metadata.version is raised, so Kafka 4.0 can no longer read the cluster metadata"}
  order: [controller, data, mirror]
  forbids: [membership] # a new volume is formatted for the new version
resize: [cpu]
verbs:
  found: {engine: running, timeoutSeconds: 60, long: true}
  link-seed: {engine: running}
config:
  heap: {type: bytes, minimum: 100663296, default: half of the memory less 48Mi,
    description: "JVM heap size. Capped at the memory limit minus 192Mi. Remaining memory is used
      for the page cache."}
  logLevel: {type: string, enum: [error, warn, info, debug], default: info,
    description: "Server log level."}
  restore.keepExpired: {type: boolean, apply: live, default: false,
    description: "Whether restored topics get retention.ms=-1, so that expired records are kept."}
  sasl.enabled.mechanisms: {type: string, enum: [SCRAM-SHA-512, "SCRAM-SHA-512,PLAIN"],
    default: "SCRAM-SHA-512,PLAIN", description: "SASL mechanisms for clients. PLAIN sends the
      password itself to the broker."}
  # Defaults for topics that are created without these settings.
  num.partitions: {type: integer, minimum: 1, maximum: 1000, default: 1, example: "2",
    description: "Default number of partitions for a new topic."}
  auto.create.topics.enable: {type: boolean, default: false,
    description: Whether a topic is created when a client first asks for it.}
  # The retention defaults are descriptions of Kafka's defaults, not values, so that a restore or
  # mirror can detect which settings are unset.
  log.retention.ms: {type: duration, apply: live, minimum: 1000, maximum: 3153600000000,
    default: one week, example: 3d, description: Age at which records are deleted.}
  log.retention.bytes: {type: bytes, apply: live, minimum: 1048576, default: no limit,
    description: "Partition size above which the oldest records are deleted."}
  log.segment.bytes: {type: bytes, apply: live, minimum: 1048576, maximum: 2147483647, default: 1Gi,
    description: "Size of a log segment. Retention deletes whole segments."}
  log.roll.ms: {type: duration, apply: live, minimum: 60000, maximum: 3153600000000, default: 7d,
    description: "Age at which a new log segment is started."}
  log.cleanup.policy: {type: string, apply: live, enum: [delete, compact, "compact,delete"],
    default: deletion, description: "Whether old records are deleted, compacted or both."}
  log.cleaner.delete.retention.ms: {type: duration, apply: live, maximum: 3153600000000,
    default: 1d, description: "How long compacted topics retain tombstones."}
  log.message.timestamp.type: {type: string, apply: live, enum: [CreateTime, LogAppendTime],
    default: CreateTime, description: "Whether the producer or the broker sets record timestamps."}
  compression.type: {type: string, apply: live, default: producer,
    description: Compression codec for stored records.,
    enum: [producer, uncompressed, gzip, lz4, snappy, zstd]}
  message.max.bytes: {type: bytes, apply: live, minimum: 1024, maximum: 104857600, default: 1048588,
    description: "Maximum size of a record batch."}
  max.connections: {type: integer, apply: live, minimum: 100, maximum: 1000000, default: no limit,
    description: "Maximum number of connections per broker."}
  max.connections.per.ip: {type: integer, apply: live, minimum: 100, maximum: 1000000,
    default: no limit, description: "Maximum connections per client IP address on each broker."}
  max.connection.creation.rate: {type: integer, apply: live, minimum: 10, maximum: 1000000,
    default: no limit, description: "Maximum new connections per second on each broker."}
  connections.max.idle.ms: {type: duration, minimum: 60000, maximum: 86400000, default: 10min,
    description: Idle time after which a connection is closed.}
  connections.max.reauth.ms: {type: duration, minimum: 60000, maximum: 2592000000, default: 1h,
    description: "Time after which a connection must reauthenticate or is closed."}
  offsets.retention.minutes: {type: integer, minimum: 1, maximum: 5256000, default: 10080,
    description: "Minutes to retain the committed offsets of an empty consumer group."}
  group.initial.rebalance.delay.ms: {type: duration, maximum: 300000, default: 3s,
    description: "How long a new consumer group waits for more consumers before it rebalances."}
  group.max.session.timeout.ms: {type: duration, minimum: 6000, maximum: 86400000, default: 30min,
    description: "Maximum session timeout that a consumer can request."}
  transaction.max.timeout.ms: {type: duration, minimum: 1000, maximum: 86400000, default: 15min,
    description: "Maximum transaction timeout that a producer can request."}
  offsets.topic.num.partitions: {type: integer, apply: immutable, minimum: 1, maximum: 200,
    default: 12, description: "Number of partitions of the __consumer_offsets topic."}
  transaction.state.log.num.partitions: {type: integer, apply: immutable, minimum: 1, maximum: 200,
    default: 12, description: "Number of partitions of the __transaction_state topic."}
  num.network.threads: {type: integer, minimum: 1, maximum: 64, default: 3,
    description: "Number of threads that receive requests and send responses."}
  num.io.threads: {type: integer, minimum: 1, maximum: 128, default: 8,
    description: "Number of threads that process requests."}
  num.replica.fetchers: {type: integer, minimum: 1, maximum: 16, default: 1,
    description: "Number of threads that replicate from each source broker."}
  num.recovery.threads.per.data.dir: {type: integer, minimum: 1, maximum: 32, default: 2,
    description: "Number of threads for log recovery after a crash."}
  replica.lag.time.max.ms: {type: duration, minimum: 5000, maximum: 600000, default: 30s,
    description: "How long a follower can lag before it is removed from the in-sync replicas."}
