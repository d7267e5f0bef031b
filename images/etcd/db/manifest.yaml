standard: "0.10"
engine: etcd
version: 3.4.23
components:
  - name: data
    leader: one
    members: {min: 1, default: 3, max: 7, odd: true}
    minimumMemoryBytes: 134217728
elections: engine
durability: [{level: Quorum, confirms: flushed}]
# serial: etcd 3.4 allows one learner at a time.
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
  uri: "{members}"
  member: "http://{host}:{port}"
  shell: [/db/lib/shell]
# etcd configures its listeners only at startup.
tls: {port: tls, uri: "https://{host}:{port}", restarts: [Allowed, Required]}
accounts:
  overlap: twinUser
  reserved: [app, root]
  grants:
    - {kind: keys, access: [Read, Write], patterns: true, workload: "record-*",
       description: "A key, or a key prefix such as /shop/*"}
refusals:
  authentication: [invalid user ID or password]
  authorization: [permission denied]
  certificate: [certificate verify failed, failed to verify the legitimacy]
# For a build of this folder with etcd 3.5.
upgrade:
  ranges:
    - from: "3.4"
      pointOfNoReturn: lastMember
      why: Once all members run 3.5, etcd raises the cluster version and 3.4 can no longer start.
  forbids: [membership]
# A restarted member opens its client port only when it has found a quorum.
startup:
  maxSeconds: 900
  corruptionMessages: ["crc mismatch", "wal: max entry size limit exceeded", "invalid database"]
stop: {sequence: [{signal: SIGTERM, seconds: 30}]}
security: {uid: 10001}
# Snapshots contain the users' password hashes.
backup:
  methods: [{name: snapshot, consistency: exact, containsSecrets: true}]
  restoreSpaceFactor: 2
  restoreNeedsClientRestart: true # A watch misses all changes up to its last seen revision.
verbs:
  found: {timeoutSeconds: 900} # It may have to load a backup.
  link-seed: {engine: running}
links:
  mirror: {mechanism: revision log, port: 2383, lagUnit: revisions, sameLine: true}
  instead:
    Stretch: Spread one Database over the zones of a region, and mirror it to another region.
    Peer: Give each site a Database that it writes to, and a mirror of the other site's.
# etcd flags. Limits are in bytes and milliseconds.
config:
  auto-compaction-retention:
    type: duration
    default: 1h
    minimum: 60000
    maximum: 31536000000
    description: How long old key revisions are retained. Lower it if keys change frequently.
  election-timeout:
    type: duration
    default: 1s
    minimum: 1000
    # The heartbeat interval is a tenth of this, so it stays below any member's timeout.
    maximum: 5000
    description: >-
      How long a follower waits for a heartbeat before it starts an election. Use at least ten times
      the round-trip time between members.
  log-level:
    type: string
    default: info
    enum: [debug, info, warn, error]
    description: Minimum severity of logged messages.
  max-request-bytes:
    type: bytes
    default: 1536Ki
    minimum: 1572864
    maximum: 10485760
    description: Maximum size of a client request.
  max-txn-ops:
    type: integer
    default: 128
    minimum: 128
    maximum: 10000
    description: Maximum number of operations in a transaction.
  quota-backend-bytes:
    type: bytes
    default: 2Gi
    minimum: 16777216
    maximum: 8589934592
    description: >-
      Database size at which etcd rejects writes. The volume should be twice this size plus 1Gi.
  snapshot-count:
    type: integer
    default: 10000 # The default since etcd 3.6. All of these entries are kept in memory.
    example: "20000"
    minimum: 1000
    maximum: 1000000
    description: Number of transactions between Raft snapshots. Lower values use less memory.
