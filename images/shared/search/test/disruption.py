"""Tests that a rolling restart waits for replicas with Async, with a simulated server."""

import os
import runpy
import sys
from collections import defaultdict
from unittest.mock import Mock

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env = defaultdict(str, os.environ, DB_SELF_ID="db-0", DB_DURABILITY="Async")
sdk.request, sdk.run, sdk.done = lambda: {"members": []}, Mock(), Mock()
sys.modules["account_store"] = Mock()  # it needs packages that only the image has
verbs = runpy.run_path(f"{sys.argv[1]}/cluster")["can_disrupt"].__globals__
State, REPLICAS, WAIT = verbs["State"], verbs["REPLICAS"], verbs["WAIT"]


def may_restart(members, replicas, active):
    """Whether db-0 may restart while one of a shard's `active` copies is on it."""
    state = State.__new__(State)
    state.members = {f"db-{it}": it for it in range(members)}
    state.data_members = lambda: state.members
    state.settings, state.template = {}, {"settings": {REPLICAS: str(members - 1)}}
    state.indices = {"logs": {"index.uuid": "logs", REPLICAS: str(replicas), WAIT: "1"}}
    shard = {"index": "logs", "shard": 0, "state": "STARTED"}
    state.shards = [{**shard, "node": it} for it in range(active)]
    verbs["State"] = lambda: state
    verbs["can_disrupt"]()
    return sdk.done.call_args.kwargs["output"]["allowed"] == ["db-0"]


assert may_restart(members=3, replicas=2, active=3)
assert not may_restart(members=3, replicas=2, active=2), "the previous member is still recovering"
assert may_restart(members=2, replicas=1, active=2)
assert may_restart(members=1, replicas=0, active=1)
assert may_restart(members=2, replicas=2, active=2), "the third copy can never be allocated"
