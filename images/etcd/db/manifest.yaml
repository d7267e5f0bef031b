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
# serial: etcd 3.4 takes one learner at a time.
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
    - {title: Waiting proposals, metric: etcd_server_proposals_pending}
    - {title: Changes of leader, metric: etcd_server_leader_changes_seen_total}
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
# etcd opens and closes ports at its start only.
tls: {port: tls, uri: "https://{host}:{port}", restarts: [Allowed, Required]}
accounts:
  overlap: twinUser
  reserved: [app, root]
  grants:
    - {kind: keys, access: [Read, Write], patterns: true, workload: "record-*",
       description: "A key, or all that begin alike: /shop/*"}
refusals:
  authentication: [invalid user ID or password]
  authorization: [permission denied]
  certificate: [certificate verify failed, failed to verify the legitimacy]
# For a build of this folder with etcd 3.5.
upgrade:
  ranges:
    - from: "3.4"
      pointOfNoReturn: lastMember
      why: When all members run 3.5 the cluster raises its version by itself, and 3.4 refuses it.
  forbids: [membership]
# A restarted member opens its client port only when it has found a quorum.
startup:
  maxSeconds: 900
  corruptionMessages: ["crc mismatch", "wal: max entry size limit exceeded", "invalid database"]
stop: {sequence: [{signal: SIGTERM, seconds: 30}]}
security: {uid: 10001}
# Secrets: the hashes of the users' passwords.
backup:
  methods: [{name: snapshot, consistency: exact, containsSecrets: true}]
  restoreSpaceFactor: 2
  restoreNeedsClientRestart: true # A watch misses all changes up to the revision that it has seen.
verbs:
  found: {timeoutSeconds: 900} # It may have to load a backup.
  link-seed: {engine: running}
links:
  mirror: {mechanism: revision log, port: 2383, lagUnit: revisions, sameLine: true}
  instead:
    Stretch: Spread one Database over the zones of a region, and mirror it to another region.
    Peer: Give each site a Database that it writes to, and a mirror of the other site's.
# Options of etcd. Limits in bytes and milliseconds.
config:
  auto-compaction-retention:
    type: duration
    default: 1h
    minimum: 60000
    maximum: 31536000000
    description: How long earlier revisions of keys are kept. Less where keys change all the time.
  election-timeout:
    type: duration
    default: 1s
    minimum: 1000
    maximum: 5000 # Heartbeats are a tenth of it apart: never more than another member's minimum.
    description: >-
      How long members wait for their leader before they elect another one. Ten times the round trip
      between them, or more.
  log-level:
    type: string
    default: info
    enum: [debug, info, warn, error]
    description: The least important messages that are logged.
  max-request-bytes:
    type: bytes
    default: 1536Ki
    minimum: 1572864
    maximum: 10485760
    description: Size of the largest request.
  max-txn-ops:
    type: integer
    default: 128
    minimum: 128
    maximum: 10000
    description: Operations that a transaction may have.
  quota-backend-bytes:
    type: bytes
    default: 2Gi
    minimum: 16777216
    maximum: 8589934592
    description: >-
      Size of the database at which writes are refused. The volume should be twice as large, and
      1Gi more.
  snapshot-count:
    type: integer
    default: 10000 # As from etcd 3.6 on: all of them are kept in memory.
    example: "20000"
    minimum: 1000
    maximum: 1000000
    description: Transactions between two snapshots of the log. Less takes less memory.
