"""Converts settings to Java options and lines of zoo.cfg.

ZooKeeper reads most settings from system properties, where it ignores unknown keys and uses the
default in place of a malformed value. This module reports both.
"""

import re

from member import OUTSIDE_HEAP, minimum_memory
from sdk import env, fail, memory, settings, warn

# Properties without the prefix `zookeeper.`, which zoo.cfg cannot set.
JAVA_PROPERTY = r"logLevel|jute\.maxbuffer|znode\.container\..*|(leader|follower)\.nodelay"

INTEGERS = """
    autopurge.snapRetainCount bitHashCacheSize clientPortListenBacklog cnxTimeout commitLogCount
    commitProcessor.maxCommitBatchSize commitProcessor.maxReadBatchSize
    commitProcessor.numWorkerThreads connectToLearnerMasterLimit connection_throttle_fill_count
    connection_throttle_fill_time connection_throttle_freeze_time
    connection_throttle_global_session_weight connection_throttle_local_session_weight
    connection_throttle_renew_session_weight connection_throttle_tokens electionAlg
    electionPortBindRetry fastleader.maxNotificationInterval fastleader.minNotificationInterval
    globalOutstandingLimit intBufferStartingSizeBytes jute.maxbuffer.extrasize largeRequestMaxBytes
    largeRequestThreshold leader.ackLoggingFrequency leader.maxConcurrentDiffSyncs
    leader.maxConcurrentSnapSyncs leaderConnectDelayDuringRetryMs maxBatchSize maxCnxns
    maxGetChildrenResponseCacheSize maxInProcessingDeadWatchers maxResponseCacheSize
    maxSessionTimeout messageTracker.BufferSize minSessionTimeout
    multiAddress.reachabilityCheckTimeoutMs netty.server.outstandingHandshake.limit
    nio.directBufferBytes nio.numSelectorThreads nio.numWorkerThreads nio.sessionlessCnxnTimeout
    observerMaster.sizeLimit pathStats.maxDepth pathStats.slotCapacity pathStats.slotDuration
    pathStats.topPathMax quorum.cnxn.threads.size quorumCnxnTimeoutMs request_throttle_max_requests
    request_throttle_stall_time request_throttler.shutdownTimeout snapCount throttled_op_wait_time
    watcherCleanIntervalInSeconds watcherCleanThreadsNum watcherCleanThreshold
    znode.container.checkIntervalMs znode.container.maxPerMinute""".split()
LONGS = """
    commitProcessor.shutdownTimeout flushDelay fsync.warningthresholdms jvm.pause.info-threshold.ms
    jvm.pause.sleep.time.ms jvm.pause.warn-threshold.ms maxWriteQueuePollTime nio.shutdownTimeout
    observer.election.DelayMs observer.reconnectDelayMs pathStats.delay pathStats.initialDelay
    preAllocSize snapSizeLimitInKb txnLogSizeLimitInKb
    znode.container.maxNeverUsedIntervalMs""".split()
DECIMALS = """
    connection_throttle_decrease_ratio connection_throttle_drop_decrease
    connection_throttle_drop_increase pathStats.sampleRate snapshotSizeFactor""".split()
BOOLEANS = """
    DigestAuthenticationProvider.enabled IPAuthenticationProvider.usexforwardedfor audit.enable
    clientTcpKeepAlive closeSessionTxn.enabled connection_throttle_weight_enabled
    emulate353TTLNodes enableEagerACLCheck enforceQuota follower.nodelay
    follower.skipLearnerRequestToNextProcessor forceSnapshotSync
    forward_learner_requests_to_commit_processor_disabled jmx.log4j.disable jvm.pause.monitor
    leader.nodelay learner.asyncSending localSessionsEnabled localSessionsUpgradingEnabled
    messageTracker.Enabled multiAddress.reachabilityCheckEnabled netty.advancedFlowControl.enabled
    netty.server.earlyDropSecureConnectionHandshakes observer.syncEnabled pathStats.enabled
    request_stale_connection_check request_stale_latency_check request_throttle_drop_stale
    syncEnabled tcpKeepAlive""".split()
YES_OR_NO = ("forceSync", "skipACL")
OTHERS = """
    4lw.commands.whitelist DigestAuthenticationProvider.digestAlg audit.impl.class
    autopurge.purgeInterval ensembleAuthName extendedTypesEnabled initLimit jute.maxbuffer
    leader.maxTimeToWaitForEpoch logLevel maxClientCnxns snapshot.compression.method syncLimit
    tickTime watchManagerName""".split()
# ZooKeeper replaces lower values, or cannot serve clients with them.
MINIMUMS = {
    "autopurge.snapRetainCount": 3,
    "commitLogCount": 500,
    "globalOutstandingLimit": 1,
    "maxCnxns": 0,
    "preAllocSize": 1,
    "snapCount": 2,
}


def reject(key, problem):
    fail(20, "InvalidConfig", f"spec.config.{key} {problem}")


def validate(key, value):
    """Returns the value to pass to ZooKeeper."""
    # A backslash would continue the line, and the agent would expand `${secret:NAME}`.
    if not value.isascii() or "\\" in value or "${" in value:
        reject(key, "must be ASCII text that contains neither a backslash nor ${")
    if key.startswith("zookeeper."):
        reject(key, "must be written as in zoo.cfg, without the prefix `zookeeper.`")
    if key in INTEGERS or key in LONGS:
        highest = (1 << (31 if key in INTEGERS else 63)) - 1
        lowest = MINIMUMS.get(key, -1)
        if not re.fullmatch(r"0|-?[1-9]\d*", value) or not lowest <= int(value) <= highest:
            reject(key, f"must be an integer from {lowest} to {highest}, but is {value!r}")
    elif key in DECIMALS:
        if not re.fullmatch(r"-?\d*\.?\d+", value):
            reject(key, f"must be a decimal number, but is {value!r}")
    elif key in BOOLEANS:
        if value not in ("true", "false"):
            reject(key, f"must be true or false, but is {value!r}")
    elif key in YES_OR_NO:
        value = {"true": "yes", "false": "no"}.get(value, value)  # unquoted in YAML
        if value not in ("yes", "no"):
            reject(key, f"must be yes or no, but is {value!r}")
    elif key not in OTHERS and not key.startswith("metricsProvider."):
        warn(f"spec.config.{key} is not a known ZooKeeper setting and may have no effect")
    return value


def check_session_timeouts(given):
    def timeout(key, ticks):
        value = int(given.get(key, -1))
        return ticks * int(given["tickTime"]) if value == -1 else value

    lowest, highest = timeout("minSessionTimeout", 2), timeout("maxSessionTimeout", 20)
    if lowest > highest:
        reject("minSessionTimeout", f"is {lowest}, which exceeds maxSessionTimeout ({highest})")
    if highest < 1000:
        reject("maxSessionTimeout", "must be at least 1000, because it is in milliseconds")


def check_commands(given):
    allowed = {command.strip() for command in given["4lw.commands.whitelist"].split(",")}
    if "*" not in allowed and not allowed >= {"conf", "mntr", "ruok"}:
        reject("4lw.commands.whitelist", "must include conf, mntr and ruok for health checks")


def heap_bytes(requested):
    limit = memory(minimum_memory())
    default = min(limit * 3 // 4 - (64 << 20), limit - OUTSIDE_HEAP) if limit else 256 << 20
    heap = int(requested or default)
    if 0 < limit < minimum_memory(heap):
        highest = (limit - OUTSIDE_HEAP) >> 20
        reject("heap", f"exceeds {highest}Mi. Lower it, or raise spec.resources.limits.memory")
    return heap


def heap_options(requested):
    heap = heap_bytes(requested)
    small = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
    # On a single CPU, the JVM would select the serial collector for a large heap too.
    return [f"-Xmx{heap >> 10}k", *(small if heap < 256 << 20 else ["-XX:+UseG1GC"])]


def add_log_defaults(given):
    """Limits the amount of log between two snapshots. A purge keeps all logs since the third-newest
    snapshot, so with ZooKeeper's 4 GiB they would fill a small volume."""
    volume_kb = int(env["DB_VOLUME_BYTES_DATA"] or 0) >> 10
    limit_kb = min(volume_kb // 10, 4 << 20) or 4 << 20
    # Preallocated space counts as log. Near the limit, each transaction would cause a snapshot.
    preallocated_kb = int(given.setdefault("preAllocSize", min(limit_kb // 8, 64 << 10)))
    given.setdefault("snapSizeLimitInKb", max(limit_kb, 4 * preallocated_kb))


def render():
    """Returns the Java options and the lines of zoo.cfg."""
    given = settings(typed=False)
    java, lines = heap_options(given.pop("heap")), []
    given = {key: validate(key, value) for key, value in given.items() if value is not None}
    add_log_defaults(given)
    check_session_timeouts(given)
    check_commands(given)
    for key, value in given.items():
        if re.fullmatch(JAVA_PROPERTY, key):
            java.append(f"-D{key}={value}")
        else:
            lines.append(f"{key}={value}\n")
    return java, lines
