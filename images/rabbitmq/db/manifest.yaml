standard: "0.11"
engine: rabbitmq
version: 3.10.8
components:
  - {name: data, leader: none, members: {min: 1, default: 3, max: 9, odd: true},
     minimumMemoryBytes: 402653184}
# Of publisher confirms on quorum queues, the default type. README.md tells of others.
durability: [{level: Quorum, confirms: flushed}]
membership: {quorum: true}
ports:
  - {name: amqp, port: 5672, purpose: client}
  - {name: amqps, port: 5671, purpose: client}
  - {name: management, port: 15671, purpose: admin} # and 15672 while clear text is taken
  - {name: metrics, port: 15692, purpose: metrics}
  - {name: epmd, port: 4369, purpose: peer}
  - {name: distribution, port: 25672, purpose: peer}
metrics:
  port: metrics
  panels:
    - {title: Published, metric: rabbitmq_global_messages_received_total, rate: true}
    - {title: Messages that wait, metric: rabbitmq_queue_messages_ready}
    - {title: Unacknowledged, metric: rabbitmq_queue_messages_unacked}
    - {title: Connections, metric: rabbitmq_connections}
    - {title: Memory, metric: rabbitmq_process_resident_memory_bytes, unit: bytes}
volumes: [{name: data, path: /data}]
secrets: [{name: app, rotation: overlap}, {name: admin, rotation: overlap}, {name: cookie}]
binding:
  type: rabbitmq
  port: amqp
  username: app
  passwordSecret: app
  database: /
  uri: "amqp://{username}:{password}@{host}:{port}/%2F"
  extra: {hosts: "{hosts}"}
tls:
  port: amqps
  uri: "amqps://{username}:{password}@{host}:{port}/%2F"
  # To replace a link between two members that run would be a partition.
  restarts: [Preferred]
accounts:
  overlap: native
  reserved: [admin, app, guest]
  grants:
    - {kind: exchanges, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "In /, such as shop.*. Read binds from them, Write publishes, Own declares"}
    - {kind: queues, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "In /, such as shop.*. Read consumes and purges, Write binds, Own declares"}
    - {kind: database, access: [Read, Write, Own],
       description: Another virtual host with all its exchanges and queues. Own makes it}
refusals:
  authentication: [Login was refused]
  authorization: [refused for user]
  certificate: [certificate verify failed]
objects:
  vhost:
    description: One more virtual host of the user app, whose queues are quorum queues by default
    config:
      max-connections: {type: integer, minimum: -1, description: Of all members; -1 is any number}
      max-queues: {type: integer, minimum: -1, description: Most queues; -1 is any number}
  policy:
    description: "Settings of queues, named NAME in / or VHOST.NAME. Needs pattern and a setting"
    config:
      pattern: {type: string, description: Regular expression that names of queues match}
      priority: {type: integer, description: "Of those that match, only the highest holds"}
      message-ttl: {type: duration, description: Older messages go}
      max-length: {type: integer, minimum: 0, description: Most messages that wait}
      max-length-bytes: {type: bytes, description: "Most bytes that wait, also of streams"}
      overflow: {type: string, enum: [drop-head, reject-publish],
                 description: Whether a full queue drops its oldest message or refuses new ones}
      delivery-limit: {type: integer, minimum: 0,
                       description: How often a quorum queue delivers a message again}
      dead-letter-exchange: {type: string, description: Gets the messages that go or are rejected}
# Waiting for the other members is a start that goes on.
startup: {maxSeconds: 3600}
stop: {sequence: [{signal: SIGTERM, seconds: 60}]}
security: {uid: 10001}
# A shard is a queue or a stream.
backup:
  methods: [{name: messages, consistency: perShard, containsSecrets: false}]
  restoreSpaceFactor: 2
verbs: {found: {engine: running, long: true}, pre-stop: {timeoutSeconds: 60}}
links:
  peer: {mechanism: exchange federation, port: 5673, lagUnit: messages, selects: exchanges}
  instead:
    Mirror: RabbitMQ cannot copy what was consumed. Use Peer, and limit the stand-by's queues.
    Stretch: A cluster of RabbitMQ needs a local network. Use Peer.
config:
  vm_memory_high_watermark.absolute: {type: bytes, apply: live, minimum: 201326592,
    default: three fifths of the memory,
    description: "Memory in use from which publishers wait. At most 70 % of the member's."}
  disk_free_limit.absolute: {type: bytes, apply: live, minimum: 16777216,
    default: "a tenth of the volume, at most 2Gi; more for large logs",
    description: "Free space below which publishers wait. At most half of the volume."}
  heartbeat: {type: integer, apply: live, default: 60, example: "30", minimum: 0, maximum: 3600,
    description: Seconds between heartbeats that are proposed to clients; 0 is none.}
  channel_max: {type: integer, apply: live, default: 2047, minimum: 1, maximum: 65535,
    description: Channels of a connection.}
  frame_max: {type: integer, apply: live, default: 131072, minimum: 4096, maximum: 1048576,
    description: Largest frame in bytes.}
  max_message_size: {type: bytes, apply: live, default: 128Mi, minimum: 1024, maximum: 536870912,
    description: Largest message.}
  consumer_timeout: {type: duration, apply: live, default: 30min, minimum: 60000,
    description: Time to acknowledge a delivery. Then the channel is closed.}
  connection_max: {type: integer, default: no limit, minimum: 100, maximum: 60000,
    description: Connections of a member.}
  tcp_listen_options.backlog: {type: integer, default: 128, example: "256", minimum: 16,
    maximum: 65535, description: Connections that may wait to be accepted.}
  queue_leader_locator: {type: string, default: balanced, enum: [client-local, balanced],
    description: "Where the leader of a new queue is: on its client's member, or where fewest are."}
  raft.wal_max_size_bytes: {type: bytes, minimum: 1048576, maximum: 1073741824,
    default: "a sixteenth of the memory, at most 512Mi",
    description: Log of quorum queues that is kept in memory too. At most a quarter of that.}
  raft.segment_max_entries: {type: integer, default: 4096, minimum: 128, maximum: 65535,
    description: Messages in a file of a quorum queue. Fewer where messages are large.}
  collect_statistics_interval: {type: duration, default: 5s, minimum: 1000, maximum: 300000,
    description: Time between two collections of statistics.}
  prometheus.return_per_object_metrics: {type: boolean, default: false,
    description: "Metrics of each queue and connection. With thousands of them, scrapes are slow."}
  log.console.level: {type: string, default: info, enum: [error, warning, info],
    description: Level of the log.}
  log.connection.level: {type: string, default: info, enum: [error, warning, info],
    description: Level at which connections that come and go are logged.}
  plugins: {type: string, default: "", description: "Besides management and prometheus, with commas:
    consistent_hash_exchange, event_exchange, federation, federation_management,
    jms_topic_exchange, random_exchange, recent_history_exchange, sharding, shovel,
    shovel_management, top."}
