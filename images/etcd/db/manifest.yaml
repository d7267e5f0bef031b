standard: "0.13"
engine: etcd
version: 3.6.17
components:
  - name: data
    leader: one
    members: {min: 1, default: 3, odd: true}
    minimumMemoryBytes: 134217728
elections: engine
durability: [{level: Quorum, confirms: flushed}]
# serial: by default, etcd allows one learner at a time.
membership: {quorum: true, change: one, start: serial}
ports:
  - {name: client, port: 2379, purpose: client}
  - {name: tls, port: 2382, purpose: client}
  - {name: peer, port: 2380, purpose: peer}
  - {name: metrics, port: 2381, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Puts, metric: etcd_mvcc_put_total, rate: true}
    - {title: Reads, metric: etcd_mvcc_range_total, rate: true}
    - {title: Database, metric: etcd_mvcc_db_total_size_in_bytes, unit: bytes}
    - {title: Pending proposals, metric: etcd_server_proposals_pending}
    - {title: Leader changes, metric: etcd_server_leader_changes_seen_total}
volumes:
  - {name: data, path: /data}
secrets:
  - {name: app, rotation: cutover}
  - {name: root, rotation: cutover}
  - {name: peer}
binding:
  type: etcd
  port: client
  username: app
  passwordSecret: app
  uri: "http://{host}:{port}" # Unlike the members' names, the Service survives moves and restores.
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    ETCDCTL_USER="$(cat username):$(cat password)" etcdctl --endpoints "$(cat uri)" \
      $(test -e ca.crt && echo --cacert ca.crt) get greeting
# etcd configures its listeners only at startup.
tls: {port: tls, uri: "https://{host}:{port}", restarts: [Allowed, Required]}
accounts:
  overlap: twinUser
  reserved: [app, root]
  grants:
    - {kind: keys, access: [Read, Write], patterns: true, workload: "record-*",
       description: "A key, or a key prefix such as /shop/*. Grants restrict only access to keys.
         etcd trusts every account with the shared storage quota and with leases that have no keys"}
refusals:
  authentication: [invalid user ID or password]
  authorization: [permission denied]
  certificate: [certificate verify failed, failed to verify the legitimacy]
# A restarted member opens its client port only when it has found a quorum.
startup:
  maxSeconds: 900
  # etcd truncates a WAL at a damaged record length, and then panics with one of the last two.
  corruptionMessages: ["crc mismatch", "invalid database", "Page expected to be",
    "failed to recover v3 backend from snapshot", "cannot use none as id",
    "Was the raft log corrupted, truncated, or lost?"]
stop: {sequence: [{signal: SIGTERM, seconds: 30}]}
poll: {seconds: 10} # more often would take over 1 % of a slow core
security: {uid: 10001}
# Snapshots contain the users' password hashes.
backup:
  methods: [{name: snapshot, consistency: exact, containsSecrets: true}]
  restoreSpaceFactor: 2
  restoreNeedsClientRestart: true # Watches fail, and their clients must read all keys again.
maintenance:
  - {name: compact, runsOn: leader,
     description: Discards all old key revisions. Watches cannot resume from an earlier revision}
  - {name: defragment,
     description: "Shrinks each member's database file, and clears the NOSPACE alarm if it is below
       the quota. Requests to that member wait meanwhile"}
verbs:
  found: {timeoutSeconds: 900} # It may have to load a backup.
links:
  instead:
    Mirror: >-
      etcd has no resumable replication. Restore backups at the other site, or copy keys with
      etcdctl make-mirror
    Peer: Give each site its own Database, and copy selected keys with etcdctl make-mirror
import: {modes: [Offline]}
config:
  auto-compaction-retention:
    type: native
    default: 1h
    example: 30m
    description: >-
      How long old key revisions are retained, or how many if auto-compaction-mode is revision. 0
      disables compaction.
  quota-backend-bytes:
    type: bytes
    default: 2Gi or what fits the volume
    example: 128Mi
    minimum: 16777216
    description: >-
      Database size at which etcd rejects writes. The volume should be twice this size plus 1Gi.
# Other flags of etcd, without the leading dashes.
passThrough:
  reserved: [
    # Paths, addresses and membership.
    name, data-dir, wal-dir, "listen-*", "*advertise-*", "initial-cluster*", "discovery*",
    force-new-cluster, v2-deprecation,
    # Certificates. "*-file" includes config-file.
    "*-file", "client-cert-*", "peer-*", "experimental-peer-*", auto-tls, self-signed-cert-validity,
    # The verbs and the agent depend on these.
    enable-grpc-gateway, host-whitelist, logger, log-outputs, "*log-rotation*",
    # These make etcd exit, or are ignored.
    h, help, version, "cluster-*", config, force, max-result-buffer, max-retry-attempts,
    retry-interval, snapshot, "test.*", v, vv]
  restricted: [
    # These weaken durability or can block membership changes and logins.
    unsafe-no-fsync, strict-reconfig-check, max-learners, socket-reuse-port, bcrypt-cost,
    # These read key files, expose memory or send data to another host.
    auth-token, enable-pprof, "*distributed-tracing*"]
  examples: {election-timeout: "2000", heartbeat-interval: "200", max-txn-ops: "256",
    snapshot-count: "20000"}
