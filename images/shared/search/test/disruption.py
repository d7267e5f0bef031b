"""Tests which restarts `can-disrupt` allows with Async, with a simulated server."""

import os
import runpy
import sys
from collections import Counter, defaultdict
from unittest.mock import Mock

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env = defaultdict(str, os.environ, DB_SELF_ID="db-0", DB_DURABILITY="Async")
sdk.request, sdk.run = lambda: {"members": []}, Mock()
sdk.done = lambda output, blockers: sys.exit(output["allowed"])
sys.modules["account_store"] = Mock()  # it needs packages that only the image has
verbs = runpy.run_path(f"{sys.argv[1]}/cluster")["can_disrupt"].__globals__
from cluster_state import REPLICAS, WAIT, State


def inactive(state="UNASSIGNED", **info):
    source = {"type": "EXISTING_STORE"}
    return {"state": state, "node": None, "unassigned_info": info, "recovery_source": source}


def may_restart(members, replicas, active, reason="NODE_LEFT", primary=None, offline=0, **health):
    """Whether db-0 may restart while one of a shard's `active` copies is on it. The other copies
    are unassigned for `reason`. `primary` belongs to another shard."""
    state = State.__new__(State)
    state.members = {f"db-{it}": it for it in range(members)}
    state.data_members, state.tier_sizes = lambda *_: state.members, Counter
    state.settings, state.template = {}, {"settings": {REPLICAS: str(members - 1)}}
    state.indices = {"logs": {"index.uuid": "logs", REPLICAS: str(replicas), WAIT: "1"}}
    state.nodes, state.call = range(members - offline), lambda _: defaultdict(int, health)
    shard = {"index": "logs", "shard": 0, "state": "STARTED", "primary": False}
    state.shards = [{**shard, "node": it, "primary": it == 0} for it in range(active)]
    state.shards += [shard | inactive(reason=reason)] * (replicas + 1 - active)
    if primary:
        state.shards.append({**shard, **primary, "shard": 1, "primary": True})
    verbs["State"] = lambda: state
    try:
        verbs["can_disrupt"]()
    except SystemExit as end:
        return end.code == ["db-0"]


assert may_restart(members=3, replicas=2, active=3)
assert not may_restart(members=3, replicas=2, active=2), "the previous member is still recovering"
assert may_restart(members=2, replicas=1, active=2)
assert may_restart(members=1, replicas=0, active=1)
assert may_restart(members=2, replicas=2, active=2), "the third copy can never be allocated"
assert may_restart(members=1, replicas=1, active=1), "the only data member"

last_copy = {"members": 3, "replicas": 1, "active": 1}
assert may_restart(**last_copy, reason="INDEX_CREATED"), "no member accepts the replica"
assert not may_restart(**last_copy, reason="INDEX_CREATED", initializing_shards=1)
assert not may_restart(**last_copy, reason="CLUSTER_RECOVERED", number_of_in_flight_fetch=1)
assert not may_restart(**last_copy, reason="CLUSTER_RECOVERED", offline=1)
assert not may_restart(**last_copy, reason="ALLOCATION_FAILED"), "a bad change must not spread"

failed = inactive(reason="ALLOCATION_FAILED", allocation_status="deciders_no")
assert may_restart(members=1, replicas=0, active=1, primary=failed), "may repair the red index"
assert may_restart(members=3, replicas=2, active=2, reason="ALLOCATION_FAILED", primary=failed)
assert not may_restart(members=3, replicas=2, active=2, primary=failed, initializing_shards=1)
assert not may_restart(**last_copy, primary=failed)
for recovering in inactive("INITIALIZING"), inactive(allocation_status="fetching_shard_data"):
    assert not may_restart(members=3, replicas=2, active=3, primary=recovering)

# `reconfigure` retries failed shards, so that they can recover without a restart.
server = State.__new__(State)
server.shards, server.call = [inactive(failed_attempts=5)], Mock()
unchanged = Mock(apply=lambda *_: (False, None))
verbs.update(State=lambda: server, tls=unchanged, settings=unchanged, done=Mock())
verbs["engine"].REFRESH_SEEDS = False
verbs["reconfigure"]()
assert "retry_failed" in server.call.call_args.args[0]
