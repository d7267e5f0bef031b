standard: "0.11"
engine: rabbitmq
version: 3.10.8
components:
  - {name: data, leader: none, members: {min: 1, default: 3, max: 9, odd: true},
     minimumMemoryBytes: 402653184}
# Applies to publisher confirms on quorum queues, the default type. See README.md for other types.
durability: [{level: Quorum, confirms: flushed}]
membership: {quorum: true}
ports:
  - {name: amqp, port: 5672, purpose: client}
  - {name: amqps, port: 5671, purpose: client}
  - {name: management, port: 15671, purpose: admin} # and 15672 while plaintext is allowed
  - {name: metrics, port: 15692, purpose: metrics}
  - {name: epmd, port: 4369, purpose: peer}
  - {name: distribution, port: 25672, purpose: peer}
metrics:
  port: metrics
  panels:
    - {title: Published, metric: rabbitmq_global_messages_received_total, rate: true}
    - {title: Ready messages, metric: rabbitmq_queue_messages_ready}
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
  # Replacing a connection between two running members would cause a partition.
  restarts: [Preferred]
accounts:
  overlap: native
  reserved: [admin, app, guest]
  grants:
    - {kind: exchanges, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "Exchanges in /, such as shop.*. Read binds, Write publishes, Own declares"}
    - {kind: queues, access: [Read, Write, Own], patterns: true, workload: workload,
       description: "Queues in /, e.g. shop.*. Read consumes and purges, Write binds, Own declares"}
    - {kind: database, access: [Read, Write, Own],
       description: Another virtual host with all its exchanges and queues. Own creates it}
refusals:
  authentication: [Login was refused]
  authorization: [refused for user]
  certificate: [certificate verify failed]
objects:
  vhost:
    description: An additional virtual host for the user app. Its default queue type is quorum
    config:
      max-connections: {type: integer, minimum: -1,
                        description: Cluster-wide connection limit; -1 means unlimited}
      max-queues: {type: integer, minimum: -1, description: Queue limit; -1 means unlimited}
  policy:
    description: A queue policy, named NAME (in /) or VHOST.NAME. Requires pattern and a setting
    config:
      pattern: {type: string, description: Regular expression that matches queue names}
      priority: {type: integer, description: The matching policy with the highest priority applies}
      message-ttl: {type: duration, description: Time after which a message expires}
      max-length: {type: integer, minimum: 0, description: Maximum number of ready messages}
      max-length-bytes: {type: bytes, description: Maximum size of ready messages or of a stream}
      overflow: {type: string, enum: [drop-head, reject-publish],
                 description: Whether a full queue drops its oldest message or refuses new ones}
      delivery-limit: {type: integer, minimum: 0,
                       description: Maximum number of redeliveries from a quorum queue}
      dead-letter-exchange: {type: string, description: Exchange for dropped or rejected messages}
# Startup includes waiting for the other members.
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
    Mirror: RabbitMQ cannot replicate consumption. Use a Peer link and limit the standby's queues.
    Stretch: A RabbitMQ cluster requires a local network. Use a Peer link.
config:
  vm_memory_high_watermark.absolute: {type: bytes, apply: live, minimum: 201326592,
    default: three fifths of the memory,
    description: Memory use above which publishers are blocked. At most 70% of the member's memory.}
  disk_free_limit.absolute: {type: bytes, apply: live, minimum: 16777216,
    default: "a tenth of the volume, at most 2Gi; more for large logs",
    description: Free disk space below which publishers are blocked. At most half of the volume.}
  heartbeat: {type: integer, apply: live, default: 60, example: "30", minimum: 0, maximum: 3600,
    description: Heartbeat timeout proposed to clients in seconds. 0 disables heartbeats.}
  channel_max: {type: integer, apply: live, default: 2047, minimum: 1, maximum: 65535,
    description: Maximum number of channels per connection.}
  frame_max: {type: integer, apply: live, default: 131072, minimum: 4096, maximum: 1048576,
    description: Maximum frame size in bytes.}
  max_message_size: {type: bytes, apply: live, default: 128Mi, minimum: 1024, maximum: 536870912,
    description: Maximum message size.}
  consumer_timeout: {type: duration, apply: live, default: 30min, minimum: 60000,
    description: Time a consumer has to acknowledge a delivery before its channel is closed.}
  connection_max: {type: integer, default: no limit, minimum: 100, maximum: 60000,
    description: Maximum number of connections per member.}
  tcp_listen_options.backlog: {type: integer, default: 128, example: "256", minimum: 16,
    maximum: 65535, description: Maximum number of connections waiting to be accepted.}
  queue_leader_locator: {type: string, default: balanced, enum: [client-local, balanced],
    description: Places a new queue's leader on the client's member or the one with fewest leaders.}
  raft.wal_max_size_bytes: {type: bytes, minimum: 1048576, maximum: 1073741824,
    default: "a sixteenth of the memory, at most 512Mi",
    description: "Size of the quorum queue WAL, also held in memory. At most 25% of the memory."}
  raft.segment_max_entries: {type: integer, default: 4096, minimum: 128, maximum: 65535,
    description: Entries per quorum queue segment file. Lower it for large messages.}
  collect_statistics_interval: {type: duration, default: 5s, minimum: 1000, maximum: 300000,
    description: Interval between statistics collections.}
  prometheus.return_per_object_metrics: {type: boolean, default: false,
    description: Exports metrics per queue and connection. Scrapes are slow with thousands of them.}
  log.console.level: {type: string, default: info, enum: [error, warning, info],
    description: Server log level.}
  log.connection.level: {type: string, default: info, enum: [error, warning, info],
    description: Log level for connection events.}
  plugins: {type: string, default: "", description: "Comma-separated plugins to enable in addition
    to management and prometheus. Supported:
    consistent_hash_exchange, event_exchange, federation, federation_management,
    jms_topic_exchange, random_exchange, recent_history_exchange, sharding, shovel,
    shovel_management, top."}
