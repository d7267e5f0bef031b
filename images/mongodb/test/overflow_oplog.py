"""Writes until the unlocked members have truncated all earlier oplog entries. Runs on the primary.

MongoDB truncates an oplog as it grows, and only up to the last periodic checkpoint, which is taken
once a minute. `fsync` does not count. A fixed amount of data is therefore not enough: more writes
must follow such a checkpoint."""

import sys
import time

sys.path.insert(0, "/db/lib")
from driver import as_member

TLS = {"tls": True, "tlsInsecure": True}
primary = as_member(**TLS).admin
members = [as_member(host, **TLS) for host in primary.command("hello")["hosts"]]
members = [it for it in members if not it.admin.command("currentOp", active=True).get("fsyncLock")]


def write(size):
    note, majority = {"padding": bytes(size)}, {"w": "majority"}
    return primary.command("appendOplogNote", data=note, writeConcern=majority)["operationTime"]


first = write(0)
for turn in range(20):
    if turn >= 10:  # The oplog is full. Spread the remaining writes over more than a minute.
        time.sleep(10)
    for member in members:
        member.admin.command("replSetResizeOplog", 1, size=990.0)
    for _ in range(55):
        write(2 << 20)
    if all(it.local["oplog.rs"].find_one({}, {"ts": 1})["ts"] > first for it in members):
        sys.exit()
sys.exit("the oplog was not truncated after 2200 MiB of writes")
