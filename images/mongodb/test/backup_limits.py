"""Checks when a backup gives up its lock, with simulated members. Runs in the image."""

import os
import sys
from unittest import mock

sys.path.insert(0, "/db/lib")
os.environ.update(DB_SELF_ID="self", DB_ENGINE_NAME="test")
import lock_limits

lock_limits.fail = lambda _code, name, _message: sys.exit(name)
lock_limits.later = lambda *_: sys.exit("Later")


def outcome(
    primary="first", state="SECONDARY", source="first", limit=60, estimate=0, held=0, start=100
):
    """Locks at time 1000 for `held` seconds, while the oplog's start moves from 100 to `start`."""
    hello = {"me": "self", "hosts": ["self", "first", "second"]}
    hello |= {"primary": primary} if primary else {}
    hello["isWritablePrimary"] = primary == "self"
    hello["lastWrite"] = {"opTime": {"ts": mock.Mock(time=1000)}}
    members = [
        {"name": "first", "stateStr": "PRIMARY"},
        {"name": "second", "stateStr": state, "syncSourceHost": source},
    ]
    replies = {"hello": hello, "replSetGetStatus": {"members": members, "writeMajorityCount": 2}}
    connect = mock.Mock()
    limits = lock_limits.LockLimits(mock.Mock(command=replies.get), connect, limit)
    lock_limits.oplog_entry_time = mock.Mock(side_effect=[100, 1000, start, 1000 + held])
    try:
        lock_limits.monotonic = lambda: 1000
        limits.check(estimate)
        lock_limits.monotonic = lambda: 1000 + held
        limits.check()
    except SystemExit as error:
        return error.code
    return connect().admin.command.call_args


assert outcome(estimate=9000, held=9000) is None
assert outcome(primary=None) == "Later"
assert outcome(primary="self", estimate=59, held=59) is None
assert outcome(primary="self", estimate=61) == "WritePauseTooLong"
assert outcome(primary="self", held=61) == "WritePauseTooLong"
assert outcome(primary="self", held=9000, limit=0) is None
assert outcome(state="RECOVERING", held=61) == "WritePauseTooLong"
assert outcome(held=400, start=500) is None
assert outcome(held=800, start=900) == "OplogTooSmall"
assert outcome(source="self") == mock.call("replSetSyncFrom", "first")
