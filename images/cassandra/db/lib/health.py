"""The verb `health`. It is polled, so it imports only modules that are cheap to load."""

import jmx
import maintenance
import relocation
import sdk
from sdk import settings, warn
from sizing import minimum_memory


def report(*args, **fields):
    """Exits `health`. The operator refuses to lower the memory limit below the reported minimum."""
    sdk.report(
        *args, **fields, minimumMemoryBytes=minimum_memory(settings(typed=False).get("heap"))
    )


def lacks_quorum():
    try:
        return not jmx.has_quorum("app", jmx.read("LiveNodesWithPort"))
    except jmx.Error:  # The keyspace was dropped.
        return False


def health():
    try:
        mode = jmx.mode()
    except TimeoutError:
        report("unknown", "NoAnswer", "Cassandra is not responding", "hung")
    if mode == "STARTING":
        report("unknown", "Loading", "Cassandra is still loading its data", "starting")
    if mode != "NORMAL" or not jmx.read("NativeTransportRunning"):
        message = f"Cassandra is not accepting clients (operation mode: {mode.lower()})"
        report("unknown", "NotServing", message, ready=False)
    if not jmx.read("GossipRunning"):  # its view of the ring is frozen, and the others see it down
        report("unknown", "NotServing", "gossip is disabled; run nodetool enablegossip")
    relocation.record_addresses()
    for warning in maintenance.warnings():
        warn(warning)
    up = list(jmx.ring().values())
    message = f"only {sum(up)} of {len(up)} members are up"
    if sum(up) <= len(up) // 2:  # requests that need fewer replicas still succeed
        report("noQuorum", "MembersMissing", message, ready=True)
    if up.count(False) > 1 and lacks_quorum():
        report("partlyLost", "MembersMissing", f"{message}, so some token ranges lack a quorum")
    schemas_differ = any(jmx.read("OutstandingSchemaVersionsWithPort").values())
    # An intact ring stays "ok", because adding a member is one remedy.
    if jmx.is_disk_full(jmx.own_endpoint()):
        cluster = "ok" if all(up) and not schemas_differ else "degraded"
        report(cluster, "WritesBlocked", "the volume is nearly full; raise spec.storage.size")
    if not all(up):
        report("degraded", "MembersMissing", message)
    if schemas_differ:
        report("degraded", "SchemasDiffer", "members have not reached schema agreement yet")
    report("ok")
