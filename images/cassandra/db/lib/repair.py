"""Full repair in segments. A plan is a JSON value, so that it can be stored and resumed."""

import os
from time import time

import jmx

SEGMENT_BYTES = 512 << 20
SEGMENT_TIMEOUT = 6 * 3600  # a lost message would make a repair hang forever
TOKENS = 1 << 64


class Unfinished(jmx.Error):
    def __init__(self, keyspace, plan):
        super().__init__(f"the repair of keyspace {keyspace} is still running")
        self.remaining_bytes = sum(it["bytes"] for it in plan["pending"])


def load(path):
    try:
        with open(path, encoding="utf-8") as file:
            return jmx.loads(file.read())
    except (FileNotFoundError, ValueError):
        return {}


def store(path, value):
    from json import dumps

    with open(f"{path}.new", "w", encoding="utf-8") as file:
        file.write(dumps(value))
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)


def split(start, end, parts):
    """Splits a token range, which can wrap around, into ranges in the syntax of the JMX option."""
    width, lowest = (end - start) % TOKENS or TOKENS, -TOKENS // 2
    bounds = [(start + width * it // parts - lowest) % TOKENS + lowest for it in range(parts + 1)]
    return [f"{left}:{right}" for left, right in zip(bounds, bounds[1:])]


def segments(keyspace, only_primary):
    """Divides this member's ranges by the size of the data. A small keyspace is one segment."""
    import re

    from token_ranges import DESCRIPTION

    tokens, endpoint = jmx.read("Tokens"), jmx.own_endpoint()
    ranges = []
    for description in jmx.call("describeRingWithPortJMX", keyspace):
        start, end, replicas = re.search(DESCRIPTION, description).groups()
        replicas = replicas.split(", ")
        if len(replicas) > 1 and endpoint in replicas and (end in tokens or not only_primary):
            ranges.append((int(start), int(end)))
    if not ranges:
        return []
    metric = f"org.apache.cassandra.metrics:type=Keyspace,keyspace={keyspace},name="
    stored_bytes = jmx.read("Value", f"{metric}LiveDiskSpaceUsed")
    count = stored_bytes // SEGMENT_BYTES + 1
    parts = [it for start, end in ranges for it in split(start, end, -(-count // len(ranges)))]
    size = len(parts) // count
    groups = [",".join(parts[it : it + size]) for it in range(0, len(parts), size)]
    segment = {"keyspace": keyspace, "bytes": stored_bytes // len(groups), "failures": 0}
    return [segment | {"ranges": it} for it in groups]


def topology():
    """A value that changes whenever the ranges of a plan may have become invalid."""
    return " ".join(jmx.ring())


def plan(run, keyspaces, only_primary):
    ring = topology()
    pending = [it for name in keyspaces for it in segments(name, only_primary)]
    return {"run": run, "ring": ring, "pending": pending, "total": len(pending)}


def advance(plan):
    """Starts or polls the first pending segment. A failed one is retried after all others."""
    segment, server = plan["pending"][0], jmx.read("StartTime", "java.lang:type=Runtime")
    try:
        if segment.get("server") != server:  # command numbers restart with the server
            segment.update(command=start(segment), started=time(), server=server)
        status = ["COMPLETED"]
        if segment["command"]:
            status = jmx.call("getParentRepairStatus", segment["command"]) or ["IN_PROGRESS"]
    except jmx.Error as error:
        status = ["FAILED", str(error)]
    if status[0] == "IN_PROGRESS" and time() > segment["started"] + SEGMENT_TIMEOUT:
        jmx.call("forceTerminateAllRepairSessions")
        status = ["FAILED", f"a segment did not finish within {SEGMENT_TIMEOUT // 3600} hours"]
    if status[0] == "IN_PROGRESS":
        return
    plan["pending"].pop(0)
    if status[0] != "COMPLETED":
        error = f"the repair of keyspace {segment['keyspace']} failed: {' '.join(status[1:2])}"
        segment.update(server=None, error=error, failed=time(), failures=segment["failures"] + 1)
        plan["pending"].append(segment)


def start(segment):
    """Returns the command's number, or 0 if there is nothing to repair."""
    if segment["keyspace"] not in jmx.read("Keyspaces"):
        return 0
    options = {
        "ranges": segment["ranges"],
        "incremental": "false",
        "ignoreUnreplicatedKeyspaces": "true",
    }
    return jmx.call("repairAsync", segment["keyspace"], options)


def first_error(plan):
    return next((it["error"] for it in plan.get("pending", []) if it["failures"]), None)
