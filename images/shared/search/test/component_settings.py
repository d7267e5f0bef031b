"""Tests settings that differ between components. Runs on a member, and acts as the members of two
other components. The real component's record is not involved."""

import json
import os
import sys
import tempfile
import time
from collections import defaultdict
from threading import Timer

sys.path.insert(0, "/db/lib")
import sdk

sdk.env = defaultdict(str, os.environ, DB_SECRETS="/run/db/secrets", DB_TLS="Disabled")
sdk.request = lambda: {"members": []}
sdk.members = lambda: [{"component": it} for it in components]
import member
import settings
from cluster_state import State

RATE, WEIGHT = "indices.recovery.max_bytes_per_sec", "cluster.routing.allocation.balance.shard"
components, folder = ["warm", "cold"], tempfile.mkdtemp()
settings.COMPONENT, settings.OWNED = "cluster.metadata.test.config.", "cluster.metadata.test.owned"
settings.STARTED_FILE = f"{folder}/started"
State.call = lambda _, *request: member.call(*request, seconds=40)


def act_as(component, wanted):
    sdk.env["DB_SELF_COMPONENT"] = component
    settings.desired, member.settings = lambda: wanted, lambda typed: wanted
    settings.LIVE_FILE = member.LIVE_FILE = f"{folder}/{component}"


def apply(component, wanted, started=None):
    """Returns the keys that need a restart."""
    act_as(component, wanted)
    with open(settings.STARTED_FILE, "w", encoding="utf-8") as file:
        json.dump(started or {}, file)
    return settings.apply(State())[1]


def in_cluster(key):
    return State().settings.get(key)


# A change that reaches the components at different times needs no restart.
assert apply("warm", {}) == apply("cold", {}) == []
record = json.dumps({"settings": {RATE: "70mb"}, "changed": time.time()})
Timer(2, lambda: State().set({settings.COMPONENT + "cold": record})).start()
assert apply("warm", {RATE: "70mb"}) == [] and in_cluster(RATE) == "70mb"
assert member.withdrawn_settings() == []

# Different values move to the configuration files, also of the component that has not changed.
settings.AGREEMENT_SECONDS = 0
assert apply("cold", {RATE: "20mb"}) == [RATE] and in_cluster(RATE) is None
act_as("warm", {RATE: "70mb"})
assert member.withdrawn_settings() == [RATE]
for component, wanted in ("warm", {RATE: "70mb"}), ("cold", {RATE: "20mb"}):
    assert apply(component, wanted, started=wanted) == [] and in_cluster(RATE) is None
    assert member.withdrawn_settings() == []

# A setting of the whole cluster cannot differ.
try:
    apply("cold", {RATE: "70mb", WEIGHT: "0.5"})
    raise AssertionError("the setting was accepted")
except settings.Conflict as conflict:
    assert WEIGHT in str(conflict) and not (in_cluster(WEIGHT) or in_cluster(RATE))

# A component without members no longer counts.
components.remove("cold")
assert apply("warm", {RATE: "80mb"}) == [] and in_cluster(RATE) == "80mb"
assert apply("warm", {}) == [] and in_cluster(RATE) is None
