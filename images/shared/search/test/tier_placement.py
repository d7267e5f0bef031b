"""Tests node roles and the tiers of indices, with a simulated server."""

import os
import runpy
import sys
from collections import Counter, defaultdict
from tempfile import NamedTemporaryFile
from unittest.mock import Mock

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env, sdk.run = defaultdict(str, os.environ), Mock()
sdk.request, sdk.refuse = lambda: {"members": []}, lambda it: sys.exit(it[0])
sys.modules["account_store"] = Mock()  # it needs packages that only the image has
import engine
import tiers
from cluster_state import REPLICAS, WAIT, State

vacate_tier = runpy.run_path(f"{sys.argv[1]}/cluster")["vacate_tier"]


def on(tier, **others):
    placed = {key: it for key, it in engine.tier_settings(tier).items() if it}
    return {"index.uuid": tier, REPLICAS: "2", WAIT: "1", **placed, **others}


def cluster(indices, **sizes):
    state = State.__new__(State)
    state.indices, state.settings, state.shards = indices, {}, []
    state.template = {"settings": {REPLICAS: "2"}}
    state.tier_sizes, state.data_members = lambda: Counter(sizes), lambda: range(sizes["data"])
    state.set_zone_awareness, state.call = lambda: False, Mock()
    state.set_index = lambda name, settings: indices[name].update(settings)
    return state


# A restore keeps an index's tier if the target has it, and otherwise uses a warmer one.
everything = Counter(data=1, warm=1, cold=1)
for sizes, expected in (everything, "cold"), (Counter(data=1, warm=1), "warm"):
    assert tiers.tier_of(tiers.placement(on("cold"), sizes), sizes) == expected
assert "data" in engine.tiers_of(tiers.placement(on("cold"), Counter(data=1)))
assert tiers.placement({}, Counter(data=1)) == {}, "nothing changes in a cluster without tiers"
assert engine.tiers_of(tiers.placement({}, everything)) == ["data"]

# The last members of a tier hand their indices to the next warmer one.
indices = {it: on(it) for it in tiers.ALL}
vacate_tier(cluster(indices, data=3, warm=1), "cold")
assert [engine.tiers_of(it)[0] for it in indices.values()] == ["data", "warm", "warm"]
vacate_tier(cluster(indices, data=3, warm=2), "warm")
assert [engine.tiers_of(it) for it in indices.values()] == [["data"]] * 3
try:
    blocked = on("warm", **{"index.blocks.read_only": "true"})
    vacate_tier(cluster({"old": blocked}, data=3), "warm")
    raise AssertionError("the removal would wait forever")
except SystemExit as refusal:
    assert refusal.code == "index old"

# Scaling the hot tier does not drop replicas in other tiers. Indices without a tier stay hot.
indices = {"hot": on("data"), "warm": on("warm"), "any": {"index.uuid": "any", REPLICAS: "0"}}
cluster(indices, data=3).adapt()
assert not engine.tiers_of(indices["any"])
cluster(indices, data=1, warm=3).adapt()
assert [int(it[REPLICAS]) for it in indices.values()] == [0, 2, 0]
assert engine.tiers_of(indices["any"]) == ["data"]


def roles(component, *others):
    present = [{"component": it} for it in (component, *others)]
    sdk.env["DB_SELF_COMPONENT"] = component
    engine.members = lambda name=None: [it for it in present if name in (None, it["component"])]
    return engine.node_settings().get("node.roles")


def needs_restart(started_with):
    with NamedTemporaryFile("w") as file:
        print(started_with, file=file, flush=True)
        return bool(engine.pending_restart(file.name))


assert roles("data") is None and not needs_restart(""), "the server's default roles"
if engine.NAME == "elasticsearch":
    assert "master" not in roles("warm", "data") + roles("data", "master", "warm")
    hot = roles("data", "warm")
    assert {"master", "data_hot", "data_content"} <= set(hot.split(",")) and "data," not in hot
    assert needs_restart("") and not needs_restart(hot)
else:
    assert "cluster_manager" not in roles("warm", "data") + roles("data", "manager")
    assert roles("manager") == "cluster_manager"
    for zone in "ab":
        sdk.env["DB_SELF_ZONE"] = zone
        engine.request = lambda: {"members": [{"component": "data", "zone": "a"}]}
        assert needs_restart("cluster_manager,data") == (zone == "b")
        assert not needs_restart("cluster_manager")
    sdk.env["DB_FOUNDING"] = "true"
    assert roles("manager") == "cluster_manager,data"
