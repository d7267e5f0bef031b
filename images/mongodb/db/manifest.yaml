standard: "0.13"
engine: mongodb
version: 8.0.0 # The build replaces this with the engine's version.
components:
  - {name: data, leader: one, members: {min: 1, default: 3, max: 7, odd: true},
     minimumMemoryBytes: 805306368}
durability: [{level: Quorum, confirms: flushed}]
membership: {change: one, start: serial, quorum: true, ids: {min: 1, max: 255}}
ports:
  - {name: mongodb, port: 27017, purpose: client}
  - {name: metrics, port: 9216, purpose: metrics}
metrics:
  port: metrics
  panels:
    - {title: Queries, metric: mongodb_ss_metrics_commands_find_total, rate: true}
    - {title: Inserts, metric: mongodb_ss_metrics_commands_insert_total, rate: true}
    - {title: Updates, metric: mongodb_ss_metrics_commands_update_total, rate: true}
    - {title: Sessions, metric: mongodb_ss_logicalSessionRecordCache_activeSessionsCount}
    - {title: Cache, metric: mongodb_ss_wt_cache_bytes_currently_in_the_cache, unit: bytes}
# Not /data: the vendor's image declares a VOLUME at /data/db, which would hide the persistent one.
volumes: [{name: data, path: /var/lib/mongodb}]
secrets:
  - {name: app, rotation: cutover}
  - {name: system, rotation: cutover}
  - {name: peer, generate: {length: 128}}
discovery: {by: advertised, port: mongodb, needsTls: true}
binding:
  type: mongodb
  port: mongodb
  username: app
  passwordSecret: app
  database: app
  shell: [/db/lib/shell]
  example: |
    cd /bindings/db
    mongosh "$(cat uri)" $(test -e ca.crt && echo --tlsCAFile ca.crt) \
      --eval 'db.getCollectionNames()'
  # The Service still resolves after a move or a restore has replaced every member. With several
  # hosts, drivers discover the replica set without its name, which a restore changes.
  uri: "mongodb://{username}:{password}@{host}:{port},{hosts}/{database}?authSource=admin\
    &authMechanism=SCRAM-SHA-256&w=majority"
tls: # Pass the path of the binding's ca.crt to the driver as tlsCAFile.
  port: mongodb
  uri: "mongodb://{username}:{password}@{host}:{port},{hosts}/{database}?authSource=admin\
    &authMechanism=SCRAM-SHA-256&w=majority&tls=true"
  # A running server cannot enable TLS or return to an earlier mode.
  restarts: [Allowed, Preferred, Required]
accounts:
  overlap: twinUser
  reserved: [app, backlot]
  grants:
    - {kind: database, access: [Read, Write, Own], workload: workload,
       description: "All collections in the database. Write can modify documents. Own can also
         manage indexes and drop collections or the database"}
    - {kind: cluster, access: [Own],
       description: "See and kill all operations, and set cluster parameters. The name is ignored"}
refusals:
  authorization: [not authorized]
  certificate: [certificate verify failed]
startup:
  maxSeconds: 3600
  corruptionMessages: [".wt: fatal read error", WT_TRY_SALVAGE]
poll: {seconds: 10}
security: {uid: 10001, scratch: [/tmp]}
backup:
  methods: [{name: files, consistency: exact, containsSecrets: true}]
  volumeSnapshots: true
  restoreNeedsClientRestart: true # Drivers ignore a primary with a lower electionId.
import: {modes: [Offline], options: [authSource, databases]}
upgrade:
  ranges:
    - {from: "7.0", pointOfNoReturn: upgradeStep,
       why: "featureCompatibilityVersion is raised, so MongoDB 7.0 can no longer open the data"}
verbs: {found: {engine: running}}
links:
  instead:
    Mirror: A replica set cannot replicate from another, and mongosync is proprietary. Restore a
      backup at the other site instead
    Peer: A replica set has only one primary. Use spec.exposure with TLS so that clients at the
      other site can write to it
config:
  storage.wiredTiger.engineConfig.cacheSizeGB: {type: number, minimum: 0.25, maximum: 10000,
    default: 40 % of the memory, example: "0.26", description: Size of the WiredTiger cache.}
  net.maxIncomingConnections: {type: integer, minimum: 100, default: 10000,
    description: "Maximum number of connections per member, including those of other members."}
  # mongod starts with a value such as ZSTD, but cannot create a collection with it.
  storage.wiredTiger.collectionConfig.blockCompressor: {type: string, default: snappy,
    enum: [none, snappy, zlib, zstd], description: Compression algorithm for new collections.}
  backup.maxWritePauseSeconds: {type: integer, apply: live, minimum: 0, default: 60,
    description: "A backup fails instead of blocking writes for longer than this. It blocks them
      only if no secondary can be spared, as with a single member. 0 disables the limit."}
  # The settings below are declared so that they apply without a restart.
  replication.oplogSizeMB: {type: integer, apply: live, minimum: 990, maximum: 1073741824,
    default: 5 % of the volume,
    description: "Size of the oplog, which determines how long a member can be offline and still
      catch up."}
  storage.oplogMinRetentionHours: {type: number, apply: live, minimum: 0, default: 0,
    description: "Minimum number of hours to retain oplog entries, even if the oplog exceeds its
      size. The volume must have enough free space."}
  systemLog.verbosity: {type: integer, apply: live, minimum: 0, maximum: 5, default: 0,
    description: Log verbosity.}
  systemLog.quiet: {type: boolean, apply: live, default: true,
    description: Whether to suppress log messages about opened and closed connections.}
  setParameter.ttlMonitorEnabled: {type: boolean, apply: live, default: true,
    description: Whether TTL indexes delete expired documents.}
  setParameter.notablescan: {type: boolean, apply: live, default: false,
    description: Whether to reject queries that require a collection scan.}
  setParameter.cursorTimeoutMillis: {type: integer, apply: live, default: 600000,
    description: Idle cursors are closed after this time.}
  setParameter.internalQueryMaxBlockingSortMemoryUsageBytes: {type: integer, apply: live,
    default: 104857600, description: Memory that a sort can use before it spills to disk or fails.}
  setParameter.transactionLifetimeLimitSeconds: {type: integer, apply: live, minimum: 1,
    default: 60, example: "90", description: Maximum duration of a transaction.}
  setParameter.maxTransactionLockRequestTimeoutMillis: {type: integer, apply: live, default: 5,
    description: How long a transaction waits for a lock.}
passThrough:
  examples:
    operationProfiling.slowOpThresholdMs: "200"
    setParameter.allowDiskUseByDefault: "false"
  reserved: [
    config*, setParameter, net.port, net.*Port, net.bindIp*, net.ipv6, net.unixDomainSocket.*,
    net.maxIncomingConnectionsOverride, net.ssl.*, net.tls.mode, net.tls.tlsOnNormalPorts,
    net.tls.*File*, net.tls.allow*, net.tls.weak*, net.tls.cluster*, net.tls.certificateSelector,
    processManagement.fork, processManagement.pidFilePath, replication.replSet*,
    replication.serverless, replication.enableMajorityReadConcern, sharding.*, security.auth*,
    security.cluster*, security.keyFile, security.transitionToAuth,
    security.enableLocalhostAuthBypass, security.sasl.*, storage.dbPath, storage.engine,
    storage.directoryPerDB, storage.groupCollections, storage.queryableBackupMode,
    storage.*.directoryForIndexes, storage.*.cacheSizePct, storage.*.journalCompressor,
    systemLog.destination, systemLog.path, setParameter.authenticationMechanisms,
    setParameter.authSchemaVersion, setParameter.cluster*Mode,
    setParameter.clusterIpSourceAllowlist, setParameter.enableLocalhostAuthBypass,
    setParameter.maxIncomingConnectionsOverride, setParameter.sslMode, setParameter.tlsMode,
    setParameter.*WithholdClientCertificate, setParameter.tlsCATrusts, setParameter.tlsUseSystemCA,
    setParameter.tlsClusterAuth*, setParameter.tlsX509ClusterAuth*, setParameter.sasl*,
    setParameter.featureCompatibilityVersion, setParameter.defaultStartupFCV,
    setParameter.internalValidateFeatures*, setParameter.multitenancySupport, setParameter.recover*,
    setParameter.startupRecovery*, setParameter.takeUnstableCheckpointOnShutdown,
    setParameter.*directoryperdb, setParameter.wiredTigerDirectoryForIndexes, setParameter.quiet,
    setParameter.logLevel, setParameter.logComponentVerbosity]
  # These load code, access files or other hosts, risk data, or can lock out Backlot's commands.
  restricted: [
    storage.*.configString, storage.syncPeriodSecs, processManagement.timeZoneInfo,
    net.tls.tlsCipherConfig, net.wireObjectCheck, setParameter.*unsafe*, setParameter.unsupported*,
    setParameter.enableTestCommands, setParameter.testing*, setParameter.*ForTest*,
    setParameter.failpoint.*, setParameter.featureFlag*, setParameter.skip*,
    setParameter.*SkipTableLogging*, setParameter.wiredTigerEngineRuntimeConfig,
    setParameter.wiredTigerStressConfig, setParameter.wiredTigerEvictionDebugMode,
    setParameter.syncdelay, setParameter.*Path, setParameter.*Directory,
    setParameter.externalPipeDir, setParameter.backtraceLogFile, setParameter.*Umask,
    setParameter.enableComputeMode, setParameter.mongotHost,
    setParameter.searchIndexManagementHostAndPort, setParameter.aws*, setParameter.openssl*,
    setParameter.ingress*, setParameter.preAuth*, setParameter.maxSessions,
    setParameter.maxBSONDepth, setParameter.allowDocumentsGreaterThanMaxUserSize,
    setParameter.createRollbackDataFiles, setParameter.forceRollbackViaRefetch,
    setParameter.rollbackTimeLimitSecs, setParameter.initialSyncMethod,
    setParameter.writePeriodicNoops, setParameter.periodicNoopIntervalSecs,
    setParameter.requireApiVersion]
