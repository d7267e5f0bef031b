"""Keeps a restore from filling a volume, after which Cassandra would exit and not start again.

The members own unequal parts of the ring, so each volume is checked for its own data."""

import shutil
from collections import Counter

import jmx
import token_ranges
from backup import WORKING_SPACE
from sdk import env, fail

MAX_BATCH_BYTES = 1 << 30
RESERVED_BYTES = 64 << 20  # Cassandra does not compact with less than 50MiB
MIN_WORKING_BYTES = 16 << 20
# A merge writes the received data again, and Cassandra demands a margin of 5%.
MERGE_FACTOR = 2.1


def free_bytes():
    return shutil.disk_usage("/data").free


def volume_bytes():
    """The file system can be larger than the volume, if it is shared."""
    total = shutil.disk_usage("/data").total
    return min(total, int(env.get("DB_VOLUME_BYTES_DATA") or 0) or total)


def require(purpose, needed, free, member=None):
    """Ends the restore without a retry, because another attempt would need the same space."""
    if needed > free:
        message = (
            f"member {member or env['DB_SELF_ID']} needs {int(needed) >> 20} MiB {purpose}, but "
            f"its volume has {free >> 20} MiB free. Restore the backup with a larger "
            "spec.storage.size"
        )
        fail(20, "NoSpace", message)


def own_bytes(tables):
    """Estimates this member's data. Assumes that the data is spread evenly over the tokens."""
    sizes, endpoint, total = Counter(), jmx.own_endpoint(), 0
    for table in tables:
        if copies := token_ranges.copies(table.layout):
            sizes[table.keyspace] += table.bytes / copies
    for keyspace, size in sizes.items():
        for left, right, endpoints in token_ranges.replicas(keyspace):
            if endpoint in endpoints:
                total += size * token_ranges.fraction(left, right)
    return int(total)


def agree_on_batch_bytes(tables, progress):
    """Refuses a backup that does not fit on some member. Otherwise returns a batch size for which
    the fullest member has room: it can receive a batch from every member, and merges them."""
    own = {"data": own_bytes(tables), "free": free_bytes(), "volume": volume_bytes()}
    limits, count = [MAX_BATCH_BYTES], len(progress.members)
    for member, it in progress.exchange("restoreSpace", own).items():
        working = it["volume"] * WORKING_SPACE  # with less free space, Cassandra rejects writes
        needed = it["data"] + max(working, RESERVED_BYTES + MIN_WORKING_BYTES)
        require("for its part of the token ring", needed, it["free"], member)
        spare = it["free"] - it["data"] - RESERVED_BYTES
        limits.append(min(working, spare / MERGE_FACTOR) / (count + 1))
    return int(min(limits))


def check_staging(table, size):
    require(f"for a batch of {table}", size + RESERVED_BYTES, free_bytes())


def check_round(outgoing, progress):
    """Waits until all members have staged their batches, whose sizes are then known. Large
    partitions can make them much larger than planned. `outgoing` has the bytes by endpoint."""
    own = {"endpoint": jmx.own_endpoint(), "free": free_bytes(), "outgoing": outgoing}
    reports, incoming = progress.exchange("restoreRound", own), Counter()
    for it in reports.values():
        incoming.update(it["outgoing"])
    for member, it in reports.items():
        if size := incoming[it["endpoint"]]:
            needed = MERGE_FACTOR * size + RESERVED_BYTES
            require("to receive and merge more data", needed, it["free"], member)


def check_builds(stop_builds):
    """The size of indexes and views is unknown until they are built. Their builds would outlast
    the verb."""
    needed, free = max(RESERVED_BYTES, volume_bytes() * WORKING_SPACE / 2), free_bytes()
    if free < needed:
        stop_builds()
        require("to continue building indexes and views", needed, free)
