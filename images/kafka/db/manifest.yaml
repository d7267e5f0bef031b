standard: "0.13"
engine: kafka
version: 4.4.0 # The build reads the version from the engine.
# Without `controller` members, each `data` member is both a broker and a controller. The leader is
# the active controller.
components:
  - {name: controller, minimumMemoryBytes: 335544320, ids: {min: 10001, max: 10999},
     members: {min: 0, default: 0, max: 999, odd: true}}
  - {name: data, minimumMemoryBytes: 335544320, ids: {min: 1, max: 9999}, joins: controller,
     members: {min: 1, default: 3, max: 999}}
  - {name: mirror, minimumMemoryBytes: 335544320, ids: {min: 20001, max: 20999}, joins: data,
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
  uri: "kafka://{username}:{password}@{host}:{port}"
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    for key in security.protocol sasl.mechanism sasl.jaas.config; do
      echo "$key=$(cat $key)"
    done > /tmp/client.properties
    if [ -e ca.crt ]; then
      printf 'ssl.truststore.%s\n' type=PEM location="$PWD/ca.crt" >> /tmp/client.properties
    fi
    kafka-topics.sh --bootstrap-server "$(cat bootstrap.servers)" \
      --command-config /tmp/client.properties --list
  extra:
    bootstrap.servers: "{host}:{port}"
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
  uri: "kafka+ssl://{username}:{password}@{host}:{port}"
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
       description: "A topic name, or a prefix pattern such as shop.*. Own can also create,
         alter and delete topics and delete records"}
    - {kind: groups, access: [Write], patterns: true,
       description: "Consumer groups that the account can join and commit offsets for"}
    - {kind: transactions, access: [Write], patterns: true, description: Transactional IDs}
    - {kind: cluster, access: [Own],
       description: "Administration of the cluster and all its data. The name is ignored"}
objects:
  topic:
    description: "A topic. Other keys are Kafka's topic configs"
    config:
      partitions: {type: integer, minimum: 1, maximum: 10000,
                   description: "Number of partitions. It can only increase, which changes how keys
                     map to partitions"}
      replicationFactor: {type: integer, minimum: 1, maximum: 999,
                          description: "Number of replicas of each partition. A change starts
                            to copy or delete replicas"}
    passThrough:
      reserved: ["*.replication.throttled.replicas", remote.*]
links:
  mirror: {mechanism: MirrorMaker 2, port: 9097, lagUnit: records, worker: mirror, selects: topics}
  instead:
    Peer: Give each site its own writable Database, and a mirror of the other site's Database.
# Startup includes waiting for the controller quorum and, after a crash, log recovery.
startup: {maxSeconds: 3600}
# A large broker needs minutes to flush its logs. lib/shutdown.py stops one without a quorum sooner.
stop: {sequence: [{signal: SIGTERM, seconds: 600}], okExitCodes: [143]}
security: {uid: 10001}
poll: {seconds: 15}
backup:
  # Transactions are complete across partitions. Other writes are cut per partition (ADR 52).
  methods:
    - {name: records, scope: files, consistency: perShard, containsSecrets: false,
       excludes: the original offsets of compacted and transactional topics}
  restorePhase: running
  restoreNeedsClientRestart: true # Leader epochs start again at zero.
import: {modes: [Live, Offline], lagUnit: records}
refusals:
  authentication: [Authentication failed, sasl.password must be set]
  authorization: [authorization failed]
upgrade:
  ranges:
    - {from: "4.3", pointOfNoReturn: upgradeStep,
       why: "metadata.version is raised, so Kafka 4.3 can no longer read the cluster metadata"}
  order: [controller, data, mirror]
  forbids: [membership] # a new volume is formatted for the new version
resize: [cpu]
verbs:
  found: {engine: running, timeoutSeconds: 60, long: true}
  link-seed: {engine: running}
  backup: {timeoutSeconds: 1800}
  restore: {engine: running, timeoutSeconds: 1800}
passThrough:
  examples: {replica.fetch.max.bytes: "2097152", log.retention.hours: "72"}
  reserved: [
    node.id, broker.id, broker.rack, process.roles, log.dir, log.dirs, metadata.log.dir,
    cordoned.log.dirs, listeners, advertised.listeners, early.start.listeners,
    listener.security.protocol.map, listener.name.peer.*, listener.name.controller.*,
    listener.name.link.*, inter.broker.listener.name, security.inter.broker.protocol,
    controller.listener.names, controller.quorum.voters, controller.quorum.bootstrap.servers,
    controller.quorum.auto.join.enable, config.providers*, authorizer.class.name, super.users,
    "*principal.builder.class", "*ssl.principal.mapping.rules", "*ssl.client.auth",
    "*ssl.keystore.*", "*ssl.key.password", "*ssl.truststore.*", ssl.allow.*,
    ssl.endpoint.identification.algorithm, sasl.mechanism.*, "*sasl.jaas.config",
    "*sasl.server.callback.handler.class", "*sasl.enabled.mechanisms", delete.topic.enable,
    unstable.*]
  restricted: [
    allow.everyone.if.no.acl.found, unclean.leader.election.enable, "*.class", "*.class.name",
    "*.class.path", "*.reporters", "*security.providers", "*ssl.provider", "*sasl.oauthbearer.*",
    "*sasl.kerberos.*", delegation.token.*, remote.*, rsm.*, rlmm.*, controlled.shutdown.enable,
    log.cleaner.enable, transaction.partition.verification.enable, transaction.two.phase.*]
config:
  heap: {type: bytes, minimum: 100663296, default: half of the memory less 48Mi,
    description: "JVM heap size, at most the memory limit minus 192Mi. Remaining memory is used
      for the page cache."}
  logLevel: {type: string, enum: [error, warn, info, debug], default: info,
    description: "Server log level."}
  restore.keepExpired: {type: boolean, apply: live, default: false,
    description: "Whether restored topics get retention.ms=-1, so that expired records are kept."}
  restore.maxPaddingRecords: {type: integer, apply: live, minimum: 0, default: 1000000000,
    description: "Number of empty records that a restore can write and delete, in total, so that
      partitions start at their original offsets."}
  rebalance.bytesPerSecond: {type: bytes, apply: live, minimum: 0, default: 52428800,
    description: "Rate at which each broker sends and receives the existing records of partitions
      that move. 0 removes the limit."}
  # Backlot's defaults for these settings differ from Kafka's.
  sasl.enabled.mechanisms: {type: string, enum: [SCRAM-SHA-512, "SCRAM-SHA-512,PLAIN"],
    default: "SCRAM-SHA-512,PLAIN", description: "SASL mechanisms for clients. PLAIN sends the
      password itself to the broker."}
  min.insync.replicas: {type: integer, apply: live, minimum: 2, default: 2,
    description: "Replicas that must have a write with acks=all. Topics can set a lower value."}
  default.replication.factor: {type: native, default: "3, or the number of brokers if smaller",
    description: "Replication factor of a topic that is created without one."}
  sasl.server.max.receive.size: {type: integer, default: 4096,
    description: "Largest request that an unauthenticated connection can send, in bytes."}
  replica.selector.class: {type: native, default: reads from the leader,
    example: org.apache.kafka.common.replica.RackAwareReplicaSelector,
    description: "Lets consumers with client.rack read from a replica in their zone."}
  offsets.topic.num.partitions: {type: integer, apply: immutable, minimum: 1, default: 12,
    description: "Number of partitions of the __consumer_offsets topic."}
  transaction.state.log.num.partitions: {type: integer, apply: immutable, minimum: 1, default: 12,
    description: "Number of partitions of the __transaction_state topic."}
  # These have Kafka's defaults, and are declared so that they change without a restart.
  log.retention.ms: {type: native, apply: live, default: "604800000", example: "259200000",
    description: Age at which records are deleted.}
  log.retention.bytes: {type: native, apply: live, default: "-1",
    description: "Partition size above which the oldest records are deleted."}
  log.segment.bytes: {type: native, apply: live, default: "1073741824",
    description: "Size of a log segment. Retention deletes whole segments."}
  log.roll.ms: {type: native, apply: live, default: "604800000",
    description: "Age at which a new log segment is started."}
  log.cleanup.policy: {type: native, apply: live, default: delete,
    description: "Whether old records are deleted, compacted or both."}
  compression.type: {type: native, apply: live, default: producer,
    description: Compression codec for stored records.}
  message.max.bytes: {type: native, apply: live, default: "1048588",
    description: "Maximum size of a record batch."}
  # The limit also applies to controllers, and cannot be reverted once it has broken their quorum.
  max.connections: {type: integer, apply: live, minimum: 100, default: no limit,
    description: "Maximum number of connections per broker, and separately per controller."}
  num.partitions: {type: native, default: "1", example: "2",
    description: "Default number of partitions for a new topic."}
