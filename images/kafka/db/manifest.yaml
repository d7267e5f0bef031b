standard: "0.10"
engine: kafka
version: 4.1.2
# Without members of `controller`, those of `data` are both. The leader is the active controller.
components:
  - {name: controller, minimumMemoryBytes: 335544320, ids: {min: 1001, max: 1999},
     members: {min: 0, default: 0, max: 5, odd: true}}
  - {name: data, minimumMemoryBytes: 335544320, ids: {min: 1, max: 999}, joins: controller,
     members: {min: 1, default: 3, max: 9}}
  - {name: mirror, minimumMemoryBytes: 335544320, ids: {min: 2001, max: 2999}, joins: data,
     stateless: true, members: {min: 0, default: 0, max: 1}}
elections: engine
# Voters are the copies of a partition: three, or as many as there are members.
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
    - {title: Partitions that lack copies, metric: kafka_under_replicated_partitions}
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
  # A broker registers its listeners at its start: `tls` opens, `outside` changes, `client` closes.
  restarts: [Allowed, Preferred, Required]
  sharedAuthority: true # members have a key of their own
accounts:
  overlap: twinUser
  reserved: [app, peer]
  grants:
    - {kind: topics, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "A topic, or all that begin alike: shop.*. Own may create them"}
    - {kind: groups, access: [Write], patterns: true,
       description: Consumer groups to join and to keep positions in}
    - {kind: transactions, access: [Write], patterns: true, description: Transactional ids}
objects:
  topic:
    description: A topic with as many copies as the cluster gives by default
    config:
      partitions: {type: integer, minimum: 1, maximum: 10000,
                   description: Can only rise; keys then go to other partitions}
      retention.ms: {type: integer, minimum: -1, description: Older records go; -1 keeps all}
      retention.bytes: {type: integer, minimum: -1, description: Of one partition; -1 keeps all}
      cleanup.policy: {type: string, enum: [delete, compact, "compact,delete"],
                       description: What becomes of old records}
      max.message.bytes: {type: bytes, minimum: 1024, maximum: 104857600,
                          description: Largest batch of records}
links:
  mirror: {mechanism: MirrorMaker 2, port: 9097, lagUnit: records, worker: mirror, selects: topics}
  instead:
    Stretch: Spread one Database over the zones of a region, and mirror it to another region.
    Peer: Give each site a Database that it writes to, and a mirror of the other site's.
# A member waits for a majority and reads all logs after a crash before it is up.
startup: {maxSeconds: 3600}
# Without a majority the server waits for it in vain, and is killed.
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
       why: "metadata.version is raised, and Kafka 4.0 cannot read the cluster's metadata any more"}
  order: [controller, data, mirror]
  forbids: [membership] # a new volume is formatted for the new version
resize: [cpu]
verbs:
  found: {engine: running, timeoutSeconds: 60, long: true}
  link-seed: {engine: running}
config:
  heap: {type: bytes, minimum: 100663296, default: half of the memory less 48Mi,
    description: "Java's heap, at most the memory less 192Mi. The rest caches files."}
  logLevel: {type: string, enum: [error, warn, info, debug], default: info,
    description: Level of the server's log.}
  restore.keepExpired: {type: boolean, apply: live, default: false,
    description: "Whether restored topics get retention.ms=-1, so that old records stay."}
  sasl.enabled.mechanisms: {type: string, enum: [SCRAM-SHA-512, "SCRAM-SHA-512,PLAIN"],
    default: "SCRAM-SHA-512,PLAIN", description: How clients log in. PLAIN shows the password.}
  # Of topics whose creator says nothing else.
  num.partitions: {type: integer, minimum: 1, maximum: 1000, default: 1, example: "2",
    description: Partitions of a new topic.}
  auto.create.topics.enable: {type: boolean, default: false,
    description: Whether a topic is created when a client first asks for it.}
  # The retention defaults are Kafka's own and not values, so that a copy sees which ones are unset.
  log.retention.ms: {type: duration, apply: live, minimum: 1000, maximum: 3153600000000,
    default: one week, example: 3d, description: Age at which records are deleted.}
  log.retention.bytes: {type: bytes, apply: live, minimum: 1048576, default: no limit,
    description: Size of a partition from which its oldest records are deleted.}
  log.segment.bytes: {type: bytes, apply: live, minimum: 1048576, maximum: 2147483647, default: 1Gi,
    description: Size of a log file. Records are deleted by whole files.}
  log.roll.ms: {type: duration, apply: live, minimum: 60000, maximum: 3153600000000, default: 7d,
    description: Age at which a new log file is begun.}
  log.cleanup.policy: {type: string, apply: live, enum: [delete, compact, "compact,delete"],
    default: deletion, description: What becomes of old records.}
  log.cleaner.delete.retention.ms: {type: duration, apply: live, maximum: 3153600000000,
    default: 1d, description: How long compacted topics show that a key was deleted.}
  log.message.timestamp.type: {type: string, apply: live, enum: [CreateTime, LogAppendTime],
    default: CreateTime, description: Whether a record's time is its producer's or the broker's.}
  compression.type: {type: string, apply: live, default: producer, description: Of stored records.,
    enum: [producer, uncompressed, gzip, lz4, snappy, zstd]}
  message.max.bytes: {type: bytes, apply: live, minimum: 1024, maximum: 104857600, default: 1048588,
    description: Largest batch of records.}
  max.connections: {type: integer, apply: live, minimum: 100, maximum: 1000000, default: no limit,
    description: Connections per member.}
  max.connections.per.ip: {type: integer, apply: live, minimum: 100, maximum: 1000000,
    default: no limit, description: Connections per client address and member.}
  max.connection.creation.rate: {type: integer, apply: live, minimum: 10, maximum: 1000000,
    default: no limit, description: New connections per second and member.}
  connections.max.idle.ms: {type: duration, minimum: 60000, maximum: 86400000, default: 10min,
    description: Idle time after which a connection is closed.}
  connections.max.reauth.ms: {type: duration, minimum: 60000, maximum: 2592000000, default: 1h,
    description: Time after which a connection must log in again or ends.}
  offsets.retention.minutes: {type: integer, minimum: 1, maximum: 5256000, default: 10080,
    description: Minutes after which the positions of an empty consumer group are forgotten.}
  group.initial.rebalance.delay.ms: {type: duration, maximum: 300000, default: 3s,
    description: How long a new consumer group waits for further members.}
  group.max.session.timeout.ms: {type: duration, minimum: 6000, maximum: 86400000, default: 30min,
    description: Longest session timeout of a consumer.}
  transaction.max.timeout.ms: {type: duration, minimum: 1000, maximum: 86400000, default: 15min,
    description: Longest transaction.}
  offsets.topic.num.partitions: {type: integer, apply: immutable, minimum: 1, maximum: 200,
    default: 12, description: Partitions of the consumer groups' positions.}
  transaction.state.log.num.partitions: {type: integer, apply: immutable, minimum: 1, maximum: 200,
    default: 12, description: Partitions of the transactions' state.}
  num.network.threads: {type: integer, minimum: 1, maximum: 64, default: 3,
    description: Threads that read requests.}
  num.io.threads: {type: integer, minimum: 1, maximum: 128, default: 8,
    description: Threads that answer requests.}
  num.replica.fetchers: {type: integer, minimum: 1, maximum: 16, default: 1,
    description: Threads per other member that copy its partitions.}
  num.recovery.threads.per.data.dir: {type: integer, minimum: 1, maximum: 32, default: 2,
    description: Threads that read the logs after a crash.}
  replica.lag.time.max.ms: {type: duration, minimum: 5000, maximum: 600000, default: 30s,
    description: How long a copy may lag behind before writes stop to wait for it.}
