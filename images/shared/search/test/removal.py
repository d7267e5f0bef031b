"""Tests how unassigned shards affect `leave`, `forget` and `rebalance`, with a simulated server."""

import os
import runpy
import sys
from collections import defaultdict
from unittest.mock import Mock, patch

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env = defaultdict(str, os.environ, DB_SELF_ID="db-2", DB_SELF_COMPONENT="data")
sdk.request, sdk.run = lambda: {"members": []}, lambda *_, **__: None
sdk.done, sdk.pending = lambda *_: sys.exit("done"), lambda *_: sys.exit("pending")
sys.modules["account_store"] = Mock()  # it needs packages that only the image has
verbs = runpy.run_path(f"{sys.argv[1]}/cluster")["leave"].__globals__


def leave(*observations):
    """Returns the result of `leave` if successive reads of the cluster state show these shards."""
    remaining = list(observations)

    class Server(verbs["State"]):
        set = adapt = exclude_voter = Mock()

        def __init__(self):
            self.shards, self.members, self.reach = remaining.pop(0), {"db-2": "node-2"}, {}

    real = verbs["State"]
    verbs.update(State=Server, connect=lambda _: Server())
    try:
        verbs["leave"]()
    except SystemExit as end:
        return end.code
    finally:
        verbs["State"] = real


def shard(state, node=None, source="EXISTING_STORE"):
    fields = {"index": "logs", "shard": 0, "primary": True, "recovery_source": {"type": source}}
    return [{**fields, "state": state, "node": node}]


moved, offline = shard("STARTED", "node-1"), shard("UNASSIGNED")
never_allocated = shard("UNASSIGNED", source="EMPTY_STORE")
assert leave(moved, moved) == "done"
assert leave(offline, offline) == "pending", "the leader has not located the shards yet"
assert leave(moved, offline) == "pending", "the leader restarted during the call"
assert leave(never_allocated, never_allocated) == "done", "an index without data blocks nothing"
arriving = [shard("RELOCATING", "node-1")[0] | {"relocating_node": "node-2"}]
assert leave(arriving, arriving) == "pending", "a shard is moving to the member"
sdk.env["DB_SELF_COMPONENT"] = "master"
assert leave(offline, offline) == "done", "a dedicated master has no shards"
for name in verbs["engine"].BOOTSTRAP_INDICES:
    needed = [offline[0] | {"index": name}]
    assert leave(needed, needed) == "pending", "except those that the bootstrap creates"
sdk.env["DB_SELF_COMPONENT"] = "data"


def outcome(verb, server):
    """Returns how a verb ends if every read of the cluster state returns `server`."""
    ends = {"refuse": lambda *_: sys.exit("refused"), "fail": lambda *error: sys.exit(error[-1])}
    fakes = {"connect": lambda: server, "State": lambda **_: server, "time": Mock(), **ends}
    with patch.dict(verbs, fakes):
        try:
            verbs[verb]()
        except SystemExit as end:
            return end.code


sdk.env["DB_SUBJECT_ID"] = "lost"
server = Mock(members={"lost": "node"}, voters={"node"}, nodes={}, offline_indices=lambda: ["logs"])
for component, expected in ("data", "refused"), ("warm", "refused"), ("master", "done"):
    with patch.dict(verbs["known"], lost={"component": component}):
        assert outcome("forget", server) == expected, component

server = Mock(shards=offline, indices={"logs": {}}, reach={}, adapt=lambda: {"index logs"})
assert outcome("rebalance", server).startswith("no member accepts a shard of logs")
server.is_settled = lambda: False
assert outcome("rebalance", server) == "pending", "the shard may still be assigned"

# The remaining bytes are the size of the member's shards, less what has been transferred.
stats = {"indices": {"shards": {"logs": [{"0": {"store": {"size_in_bytes": 900}}}]}}}
recoveries = [{"index": it, "shard": "0", "bytes_recovered": "200"} for it in ("logs", "other")]
verbs["State"].call = Mock(side_effect=[{"nodes": {"node-2": stats}}, recoveries])
verbs["pending"] = lambda _, remaining_bytes: sys.exit(remaining_bytes)
moving = shard("RELOCATING", "node-2")
assert leave(moving, moving) == 700


def exclusion_requests(excluded, nodes, voters):
    """Returns the HTTP methods with which `node-2` is excluded from voting."""
    state = Mock(excluded_voters=excluded, nodes=dict.fromkeys(nodes), voters=voters)
    verbs["State"].exclude_voter(state, "node-2")
    return [request.args[1] for request in state.call.call_args_list]


# Exclusions of removed members must not accumulate up to the engine's limit.
assert exclusion_requests({"node-3"}, {"node-2"}, {"node-2"}) == ["DELETE", "POST"]
assert exclusion_requests({"node-3"}, {"node-2", "node-3"}, {"node-2"}) == ["POST"], "connected"
assert exclusion_requests({"node-3"}, {"node-2"}, {"node-2", "node-3"}) == ["POST"], "still votes"
assert exclusion_requests({"node-2"}, set(), set()) == [], "a repeated call changes nothing"
