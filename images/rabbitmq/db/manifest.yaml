standard: "0.13"
engine: rabbitmq
version: 4.2.5
components:
  - {name: data, leader: none, members: {min: 1, default: 3, odd: true},
     minimumMemoryBytes: 536870912}
# Describes the default queue type, classic, which has one replica. Quorum queues guarantee more.
durability: [{level: Async, confirms: received}]
membership: {quorum: true}
ports:
  - {name: amqp, port: 5672, purpose: client}
  - {name: amqps, port: 5671, purpose: client}
  - {name: mqtts, port: 8883, purpose: client} # and 1883 while plaintext is allowed
  - {name: stomps, port: 61614, purpose: client} # and 61613
  - {name: streams, port: 5551, purpose: client} # and 5552
  - {name: management, port: 15671, purpose: admin} # and 15672
  - {name: metrics, port: 15692, purpose: metrics}
  - {name: epmd, port: 4369, purpose: peer}
  - {name: distribution, port: 25672, purpose: peer}
  - {name: queue-files, port: 25673, purpose: peer} # for backups
metrics:
  port: metrics
  panels:
    - {title: Published, metric: rabbitmq_global_messages_received_total, rate: true}
    - {title: Ready messages, metric: rabbitmq_queue_messages_ready}
    - {title: Unacknowledged, metric: rabbitmq_queue_messages_unacked}
    - {title: Connections, metric: rabbitmq_connections}
    - {title: Memory, metric: rabbitmq_process_resident_memory_bytes, unit: bytes}
volumes: [{name: data, path: /data}]
secrets: [{name: app, rotation: cutover}, {name: admin, rotation: cutover}, {name: peer}]
binding:
  type: rabbitmq
  port: amqp
  username: app
  passwordSecret: app
  database: "%2F" # the virtual host /, as URIs encode it
  uri: "amqp://{username}:{password}@{host}:{port}/{database}"
  extra: {hosts: "{hosts}"}
  example: |
    SSL_CERT_FILE=/bindings/db/ca.crt python3 -c '
    import pika
    with pika.BlockingConnection(pika.URLParameters(open("/bindings/db/uri").read())) as connection:
        print(connection.channel())'
tls:
  port: amqps
  uri: "amqps://{username}:{password}@{host}:{port}/{database}"
  restarts: [Allowed, Required] # RabbitMQ opens its listeners at startup.
accounts:
  overlap: twinUser
  reserved: [admin, app, backlot, guest]
  grants:
    - {kind: resources, access: [Read, Write, Own], patterns: true, workload: "workload*",
       description: "Exchanges and queues in the virtual host /, such as shop.*. Read consumes and
         purges, Write also publishes, Own also declares and deletes"}
    - {kind: publish, access: [Write], patterns: true,
       description: "Exchanges in the virtual host / to publish to, without access to any message"}
    - {kind: database, access: [Read, Write, Own],
       description: Another virtual host with all its exchanges and queues. Own creates it}
refusals:
  authentication: [Login was refused]
  authorization: [refused for user]
  certificate: [certificate verify failed]
objects:
  vhost:
    description: An additional virtual host for the user app
    config:
      default-queue-type: {type: string, enum: [classic, quorum, stream],
                           description: Type of queues that are declared without x-queue-type}
      max-connections: {type: integer, minimum: -1,
                        description: Cluster-wide connection limit; -1 means unlimited}
      max-queues: {type: integer, minimum: -1, description: Queue limit; -1 means unlimited}
  policy:
    description: A policy, named NAME (in /) or VHOST.NAME. Requires pattern and a policy key
    config:
      pattern: {type: string, description: Regular expression that matches queue or exchange names}
      priority: {type: integer, description: The matching policy with the highest priority applies}
      apply-to: {type: string, description: "Objects to match (default: queues)",
                 enum: [queues, classic_queues, quorum_queues, streams, exchanges, all]}
    passThrough: {}
# Startup includes waiting for the other members.
startup: {maxSeconds: 3600}
stop: {sequence: [{signal: SIGTERM, seconds: 60}]}
poll: {seconds: 10} # more often would take over 1 % of a slow core
security: {uid: 10001}
backup:
  # `sample`, because queues are copied one after another while clients use them (ADR 56).
  methods:
    - {name: definitions-and-messages, consistency: sample, containsSecrets: true,
       excludes: "non-durable and exclusive queues, non-persistent messages in classic queues,
         server-named queues, retained MQTT messages, the retain flag of queued ones, and the
         stored offsets, deduplication state and filter values of stream protocol clients"}
  restoreSpaceFactor: 2
import:
  modes: [Live, Offline]
  lagUnit: messages
  options: [management-port, stream-port, max-backlog-mib]
upgrade:
  ranges:
    - {from: "4.1", pointOfNoReturn: firstMember,
       why: RabbitMQ does not support downgrading a node after it has run a newer release series}
  forbids: [membership]
verbs:
  found: {engine: running, long: true, timeoutSeconds: 86400} # loads a restored backup
  join: {timeoutSeconds: 300}
  leave: {timeoutSeconds: 300}
  forget: {timeoutSeconds: 300}
  rebalance: {timeoutSeconds: 120}
  reconfigure: {timeoutSeconds: 90}
  post-start: {timeoutSeconds: 120}
  membership: {timeoutSeconds: 30}
  can-disrupt: {timeoutSeconds: 30}
links:
  instead:
    Mirror: RabbitMQ cannot replicate consumption. Use its federation or shovel plugin.
    Peer: Add rabbitmq_federation to the setting plugins, and define an upstream on each side.
config:
  default_queue_type: {type: native, default: classic, example: quorum,
    description: "Type of queues that are declared without x-queue-type: classic, quorum or stream.
      Classic queues are not replicated."}
  disk_free_limit.absolute: {type: native, apply: live, example: 64MiB,
    default: "a tenth of the volume, at most 2GiB; more for large WAL files",
    description: Free disk space below which publishers are blocked.}
  net_ticktime: {type: integer, default: 20,
    description: Seconds after which an unresponsive member is considered down.}
  plugins: {type: string, default: "rabbitmq_mqtt,rabbitmq_stomp,rabbitmq_stream",
    description: "Comma-separated plugins. Management, Prometheus and stream are always enabled."}
  raft.wal_max_size_bytes: {type: native, default: "a sixteenth of the memory, at most 512MiB",
    description: "Size of the quorum queue write-ahead log (WAL), which is also held in memory."}
  vm_memory_high_watermark.relative: {type: native, apply: live, default: "0.6", example: "0.5",
    description: Fraction of the memory limit above which publishers are blocked.}
passThrough:
  examples: {heartbeat: "30", max_message_size: "33554432"}
  reserved: [
    include, listeners.*, "*.listeners.*", distribution.*, erlang.*, cluster_formation.*,
    cluster_name, "*.data_dir", stream.replication.*, total_memory_available_override_value,
    disk_free_limit.relative, prevent_startup_if_node_was_reset, load_definitions, definitions.*,
    management.load_definitions, default_user, default_pass, default_vhost, default_user_tags.*,
    default_permissions.*, loopback_users*, ssl_options, ssl_options.cert, ssl_options.certfile,
    ssl_options.key*, ssl_options.password, ssl_options.bypass_pem_cache, tcp_listen_options,
    "*tcp_listen_options.port", "*tcp_listen_options.fd", management.listener.*,
    management.tcp.port, management.tcp.ip, management.ssl.port, management.ssl.ip,
    management.ssl.certfile, management.ssl.keyfile, management.ssl.password,
    management.path_prefix, management.disable_basic_auth, management.oauth_disable_basic_auth,
    management.restrictions.quorum_queue_replica_operations.*, prometheus.path,
    prometheus.tcp.listener, prometheus.tcp.port, prometheus.tcp.ip, prometheus.ssl.*,
    prometheus.authentication.*, log.console, log.dir, log.file*, log.*.file, log.journald*,
    management.http_log_dir, "*proxy_protocol", ssl_options.fail_if_no_peer_cert,
    management.ssl.fail_if_no_peer_cert, credential_validator.*]
  fileSettings: [ssl_options.cacertfile, ssl_options.dhfile, management.ssl.cacertfile, motd_file]
  restricted: [
    auth_*, http_dispatch.*, anonymous_login_*, default_users.*, "*ssl_cert_*", trust_store.*,
    mqtt.allow_anonymous, stomp.default_user, stomp.default_pass, stomp.implicit_connect,
    management.oauth_*, ssl_options.crl_*,
    ssl_allow_poodle_attack, log.syslog*, log.exchange*, cluster_partition_handling*,
    quorum_queue.continuous_membership_reconciliation.auto_remove, tracing.*, aws.*,
    management.http.max_body_size]
