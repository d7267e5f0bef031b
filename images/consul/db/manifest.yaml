standard: "0.13"
engine: consul
version: 1.14.11
components:
  - name: data
    # Every member accepts requests and forwards them to the Raft leader.
    leader: none
    members: {min: 1, default: 3, odd: true}
    minimumMemoryBytes: 167772160
elections: engine
durability: [{level: Quorum, confirms: flushed}]
membership: {quorum: true, change: one}
ports:
  - {name: http, port: 8500, purpose: client}
  - {name: https, port: 8501, purpose: client}
  - {name: server, port: 18300, purpose: peer} # plus the member's ordinal
  - {name: gossip, port: 8301, purpose: peer}
  - {name: gossip-udp, port: 8301, protocol: UDP, purpose: peer}
  - {name: metrics, port: 9107, purpose: metrics}
metrics:
  port: metrics
  path: /cgi-bin/metrics
  panels:
    - {title: Raft transactions, metric: consul_raft_apply, rate: true}
    - {title: Queries, metric: consul_rpc_query, rate: true}
    - {title: Failed requests, metric: consul_rpc_request_error, rate: true}
    - {title: Blocking queries, metric: consul_rpc_queries_blocking}
    - {title: Heap, metric: consul_runtime_alloc_bytes, unit: bytes}
volumes:
  - {name: data, path: /data}
secrets:
  # Consul accepts only UUIDs as tokens. The passwords of accounts have the same format as `app`.
  - {name: app, generate: {format: uuid}}
  - {name: admin, generate: {format: uuid}}
  # 32 letters and digits are also base64: a key of 24 bytes.
  - {name: gossip}
  - {name: peer}
binding:
  type: consul
  port: http
  username: app
  passwordSecret: app
  uri: "http://{host}:{port}"
  extra:
    token: "{password}"
    hosts: "{hosts}"
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    consul catalog services -http-addr "$(cat uri)" -token-file token \
      $(test -e ca.crt && echo -ca-file ca.crt)
  sessionAffinity: true # Services and checks under /v1/agent belong to one member.
# Consul configures its listeners only at startup. Raft and gossip are encrypted in every stage.
tls: {port: https, uri: "https://{host}:{port}", restarts: [Allowed, Required],
  sharedAuthority: true}
accounts:
  overlap: native
  reserved: [app]
  grants:
    - {kind: keys, access: [Read, Write], patterns: true, workload: "workload/*",
       description: "A key, or a key prefix such as shop/*"}
    - {kind: services, access: [Read, Write], patterns: true,
       description: "A service name, or a prefix such as shop-*"}
    - {kind: nodes, access: [Read, Write], patterns: true,
       description: "A node name or prefix. Service discovery needs Read on the services' nodes"}
    - {kind: sessions, access: [Read, Write], patterns: true,
       description: "The nodes on which sessions are created. Locks need Write on *"}
refusals:
  # Requests without a token use the anonymous token, which Consul 1.14 names by its ID.
  authentication: [ACL not found, anonymous token, 00000000-0000-0000-0000-000000000002]
  authorization: [Permission denied]
  certificate: [SSL certificate problem, certificate verify failed]
startup:
  maxSeconds: 600
  corruptionMessages: [invalid database, invalid freelist page, Page expected to be, CRC mismatch]
# Consul exits with 1 after a signal.
stop: {sequence: [{signal: SIGTERM, seconds: 20}], okExitCodes: [1]}
poll: {seconds: 10} # more often would take over 1 % of a slow core
security: {uid: 10001}
backup:
  methods: [{name: snapshot, from: follower, consistency: exact, containsSecrets: true}]
  restoreSpaceFactor: 4
  restoreNeedsClientRestart: true # Indexes go back, and services under /v1/agent are removed.
verbs:
  # Consul exits after leaving, while the verb is still running.
  leave: {engine: any}
links:
  instead:
    Mirror: Consul does not replicate keys between datacenters. Restore a backup at the other site
import: {modes: [Offline], options: [parts]}
config:
  log_level: {type: native, apply: live, default: info, example: warn,
    description: "Minimum level of log messages: trace, debug, info, warn or error"}
  performance.raft_multiplier: {type: integer, default: 3, example: 4, minimum: 1, maximum: 10,
    description: "Scaling factor for Raft timeouts. 1 gives the fastest failover, but requires nodes
      that are never overloaded"}
# A key is a path in Consul's configuration file. db/lib/settings.jq refuses values that contain a
# section, so these lists do not need to name the parents of their entries.
passThrough:
  apply: live
  examples: {limits.http_max_conns_per_client: "400", raft_snapshot_interval: 1m}
  reserved: [
    # Identity, paths and listeners
    addresses.*, advertise_*, alt_domain, bind_addr, client_addr, data_dir, datacenter,
    disable_host_node_id, dns_config.*, domain, node_id, node_name, partition, pid_file, ports.*,
    recursors, segment*, serf_*, server_name, unix_sockets.*, enable_syslog, syslog_facility,
    log_file, log_rotate_*,
    # Membership. Consul reads autopilot.* only at bootstrap.
    autopilot.*, bootstrap*, leave_on_terminate, non_voting_server, primary_*, protocol,
    raft_protocol, read_replica, reconnect_timeout*, rejoin_after_leave, retry_join*, retry_max*,
    server, server_rejoin_age_max, skip_leave_on_interrupt, start_join*,
    # Credentials and encryption, with their deprecated names
    acl.enabled, acl.enable_token_*, acl.tokens.*, acl_*, auto_config.*, auto_encrypt.*, ca_file,
    ca_path, cert_file, disable_keyring_file, enable_acl_replication, encrypt*, key_file,
    tls.defaults.*, tls.grpc.*, tls.https.*_file, tls.https.ca_path, tls.https.use_auto_cert,
    tls.https.verify_*, tls.internal_rpc.*, tls_*, verify_*,
    # Behavior that the verbs depend on
    auto_reload_config, connect.*, http_config.block_endpoints, peering.*,
    # Accepted by Consul, but overridden or ignored
    ae_interval, build_date, check_deregister_interval_min, check_reap_interval, consul.*, revision,
    snapshot_agent*, sync_coordinate_*, version*]
  restricted: [
    # Run programs, or read or write files
    audit.*, check, check.*, checks*, disable_remote_exec, enable_local_script_checks,
    enable_script_checks, license_*, service, service.*, services*, ui_config.dir,
    ui_config.metrics_provider_files, ui_dir, watches*,
    # Weaken or bypass access control
    acl.default_policy, acl.down_policy, cloud.*, config_entries.*,
    disable_http_unprintable_char_filter, disable_kv_key_validation, enable_agent_tls_for_checks,
    enable_debug, ui_config.metrics_proxy.*,
    # Can block the verbs, replication or metrics, or change the storage format
    experiments, http_config.allow_write_http_from, limits.rpc_*, raft_logstore.backend,
    telemetry.disable, telemetry.prometheus_retention_time]
