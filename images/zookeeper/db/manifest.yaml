standard: "0.13"
engine: zookeeper
version: 3.9.6
# Every voter that follows the elected leader serves reads and writes.
components:
  - {name: data, leader: none, members: {min: 1, default: 3, max: 253, odd: true},
     minimumMemoryBytes: 201326592}
elections: engine
durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: serial, quorum: true, ids: {min: 1, max: 254}}
roll: {order: leaderLast}
ports:
  - {name: client, port: 2181, purpose: client}
  - {name: tls, port: 2281, purpose: client}
  - {name: quorum, port: 2888, purpose: peer}
  - {name: election, port: 3888, purpose: peer}
  - {name: metrics, port: 7000, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Connections, metric: zookeeper_NumAliveConnections}
    - {title: Outstanding requests, metric: zookeeper_OutstandingRequests}
    - {title: Mean latency, metric: zookeeper_AvgRequestLatency, unit: milliseconds}
    - {title: Znodes, metric: zookeeper_NodeCount}
volumes: [{name: data, path: /data}]
secrets: [{name: app}, {name: super}, {name: peer}]
binding:
  type: zookeeper
  port: client
  username: app
  passwordSecret: app
  uri: "zookeeper://{username}:{password}@{host}:{port},{hosts}"
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    options="-Djava.security.auth.login.config=jaas.conf -Dzookeeper.ssl.trustStore.location=ca.crt"
    for key in zookeeper.*; do options="$options -D$key=$(cat "$key")"; done
    java $options org.apache.zookeeper.ZooKeeperMain -server "$(cat connectString)" ls /
  extra:
    # The Service still resolves after a move or a restore has replaced every member.
    connectString: "{host}:{port},{hosts}"
    zookeeper.fips-mode: "false" # Java clients from 3.9 otherwise refuse DIGEST-MD5.
    jaas.conf: >-
      Client { org.apache.zookeeper.server.auth.DigestLoginModule
      required username="{username}" password="{password}"; };
tls:
  port: tls
  uri: "zookeeper+ssl://{username}:{password}@{host}:{port},{hosts}"
  extra:
    zookeeper.client.secure: "true"
    zookeeper.clientCnxnSocket: org.apache.zookeeper.ClientCnxnSocketNetty
    zookeeper.ssl.trustStore.type: PEM
  # The server reads its client and quorum TLS settings only at startup.
  restarts: [Allowed, Preferred, Required]
refusals:
  certificate: [certificate verify failed]
# A member that waits for a quorum counts as starting, so the timeout is long.
startup:
  maxSeconds: 3600
  # The last one follows a crash during the synchronization with a new leader (ZOOKEEPER-2354).
  corruptionMessages: [CRC check failed, has invalid magic number, Not able to find valid snap,
    is older than the last zxid]
stop: {sequence: [{signal: SIGTERM, seconds: 20}], okExitCodes: [143]}
poll: {seconds: 10} # more often would take over 1 % of a slow core
security: {uid: 10001}
# Backups contain secrets, because ACLs hold the hashes of applications' `digest` identities.
backup:
  methods: [{name: files, consistency: exact, containsSecrets: true}]
  restoreNeedsClientRestart: true # A server rejects a client that has seen a later zxid.
# 3.8 and 3.9 use the same protocol, and read each other's files.
upgrade: {ranges: [{from: "3.8", pointOfNoReturn: none}]}
resize: [cpu]
links:
  instead:
    Mirror: An ensemble cannot replicate from another one. Restore its backups at the other site
    Peer: ZooKeeper sends all writes through one leader. Give each site its own Database
import: {modes: [Offline], options: [ttl-znodes]}
config:
  heap: {type: bytes, minimum: 50331648, default: 75% of the memory limit minus 64Mi,
    description: "Java heap size, which must fit all data. At most the memory limit minus 112Mi."}
  logLevel: {type: string, enum: [error, warn, info, debug], default: info,
    description: Server log level.}
  tickTime: {type: integer, minimum: 500, maximum: 60000, default: 2000,
    description: "Length of a tick in milliseconds. Other timeouts are measured in ticks."}
  initLimit: {type: integer, minimum: 2, maximum: 3600, default: 15,
    description: Time in ticks for a follower to connect and synchronize with the leader.}
  syncLimit: {type: integer, minimum: 2, maximum: 600, default: 5,
    description: Time in ticks that a follower may lag before the leader disconnects it.}
  # Without this, a leader whose followers have chosen another leader waits for initLimit.
  leader.maxTimeToWaitForEpoch: {type: integer, minimum: -1, maximum: 3600000, default: 10000,
    description: "Time in milliseconds that a new leader waits for a quorum once a member votes for
      another leader. With -1, it waits for initLimit."}
  maxClientCnxns: {type: integer, minimum: 0, maximum: 100000, default: 60, example: "77",
    description: Maximum connections from one client address to one member. 0 means unlimited.}
  4lw.commands.whitelist: {type: string, default: "srvr,mntr,conf,ruok,isro",
    description: "Four-letter commands that clients can run without authentication. Must include
      conf, mntr and ruok, or be *."}
  jute.maxbuffer: {type: bytes, minimum: 65536, maximum: 67108864, default: 1048575,
    description: Maximum size of a znode or request. Clients need the same value. Never set it
      below the size of an existing znode.}
  extendedTypesEnabled: {type: boolean, apply: immutable, default: false,
    description: Enables TTL nodes. Required to load data that contains them.}
  snapshot.compression.method: {type: string, enum: [gz], default: no compression,
    description: Compression method for snapshots. Backups cannot read other methods.}
  autopurge.purgeInterval: {type: integer, minimum: 0, maximum: 720, default: 1,
    description: "Interval in hours between purges of old snapshots and logs. With 0, they are kept
      until the volume is full."}
# Other keys of zoo.cfg. ZooKeeper turns a key that it does not parse into the system property
# zookeeper.KEY. db/lib/config.py validates the values.
passThrough:
  reserved: [
    # Paths, ports and membership.
    dataDir, dataLogDir, dynamicConfigFile, oraclePath, "*.autocreate", clientPort,
    clientPortAddress, "secureClientPort*", observerMasterPort, "admin.*", "server.*", "group*",
    "weight*", peerType, standaloneEnabled, reconfigEnabled, quorumListenOnAllIPs,
    multiAddress.enabled,
    # Authentication.
    "superUser*", "*AuthenticationProvider.super*", "authProvider.*", "enforce.auth.*",
    "quorum.auth.*", "sasl.*", "kerberos.*", "security.*", kinit, requireKerberosConfig,
    allowSaslFailedClients, sessionRequireClientSASLAuth, letAnySaslUserDoX, fips-mode,
    # TLS.
    "ssl*", portUnification, "client.*", serverCnxnFactory, "*.closeSocketAsync",
    # Health checks, backups and the detection of data loss depend on these.
    leaderServes, readonlymode.enabled, digest.enabled, snapshot.trust.empty,
    serializeLastProcessedZxid.enabled, "test*"]
  restricted: [
    # These load classes or open ports.
    "*class*", "metricsProvider.*", watchManagerName,
    # These change access control.
    skipACL, "*AuthenticationProvider.*", ensembleAuthName,
    # These weaken durability, or change what backups rely on.
    forceSync, "*syncEnabled", "localSessions*", closeSessionTxn.enabled, emulate353TTLNodes,
    learner.asyncSending]
  examples: {snapCount: "50000", maxSessionTimeout: "60000", enforceQuota: "true",
    znode.container.checkIntervalMs: "30000"}
