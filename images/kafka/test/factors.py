"""Tests replication factors through scaling, against a simulated controller. Run by `extra`."""

import os
import sys
import tempfile
from unittest.mock import Mock

scratch = tempfile.TemporaryDirectory()
os.environ.update(DB_RESULT=f"{scratch.name}/result")
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/../db/lib")
import objects
import replicas
from replicas import reassign
from state import CONFIGS, TOPIC, State

settings = {"rebalance.bytesPerSecond": "0"}
replicas.settings = lambda typed: settings


class Records(State):
    def __init__(self, cluster):
        self.cluster, self.values = cluster, cluster.state

    def read(self):
        return {key: it for key, it in self.values.items() if it is not None}

    def write(self, values):
        if values and (own := self.cluster.partitions().get((TOPIC, 0))):
            assert len(own["isr"]) >= min(2, len(own["replicas"])), "too few in-sync replicas"
        self.values.update(values)


objects.State = replicas.State = Records
replicas.throttle, replicas.Usage.directories = Mock(), Mock(return_value=[])


class Cluster:
    def __init__(self, size, *factors, **state):
        self.size, self.state, self.lost = size, state, set()
        self.replicas = {f"t{index}": list(range(it)) for index, it in enumerate(factors)}
        self.scale(size)

    def brokers(self):
        return {node: {"rack": None} for node in range(9)}

    def topics(self):
        return {name: {"id": name} for name in self.replicas}

    def partitions(self):
        return {
            (name, 0): {"replicas": it, "isr": [node for node in it if node not in self.lost]}
            for name, it in self.replicas.items()
        }

    def reassignments(self):
        return {}

    def call(self, _, **request):
        for topic in request.get("Topics", []):
            self.replicas[topic["Topic"]] = topic["Partitions"][0]["Replicas"]

    def scale(self, size, verb="rebalance"):
        """Returns the factors afterwards, or the result of a refusal."""
        os.environ["DB_VERB"] = verb
        states = dict.fromkeys(range(self.size if verb == "leave" else 0), "leaving")
        for _ in range(10):
            try:
                reassign(self, states | dict.fromkeys(range(size), "joined"))
            except SystemExit as end:
                if end.code == 10:
                    continue
                with open(os.environ["DB_RESULT"], encoding="utf-8") as file:
                    return file.read()
            self.size = size
            return [len(it) for it in self.replicas.values()]


cluster = Cluster(3, 1, 2, 3)
assert cluster.scale(4) == [1, 2, 3]
assert cluster.scale(3, "leave") == [1, 2, 3]
assert "its replication factor is 2, but only 1" in cluster.scale(1, "leave")
assert cluster.scale(2) == [1, 2, 2], "a broker is lost"
assert cluster.scale(3) == [1, 2, 3], "and replaced"

default = Cluster(1, 1)
assert [default.scale(3), default.scale(1, "leave"), default.scale(5)] == [[3], [1], [3]]

restored = Cluster(1, 1, 1, 1, **{"factor t0": 1, "factor t1": 2, "factor t2": 5})
assert [restored.scale(3), restored.scale(5)] == [[1, 2, 3], [1, 2, 5]]
assert Records(restored).read().keys() == {"default"}

assert Cluster(1, 1, **{"declared t0": 1}).scale(3) == [1]
assert "its replication factor is 3" in Cluster(3, 3, **{"declared t0": 3}).scale(2, "leave")

# A declaration outlives its DatabaseObject, but does not revert an administrator's change.
for size in 2, 3:
    retained = Cluster(size, 1, **{"declared t0": 1})
    retained.replicas["t0"] = [0, 1]
    assert retained.scale(size) == [2]

declared = Cluster(3, 3, **{"declared t0": 3})
assert [declared.scale(2), declared.scale(3)] == [[2], [3]], "a broker is lost and replaced"
assert declared.scale(2) == [2]
objects.record_factor(declared, {"id": "t0"}, 2)
assert declared.scale(3) == [2]

# The state topic rejects writes with one of two replicas, so it is repaired first.
assert CONFIGS["min.insync.replicas"] == "2"
degraded = Cluster(2, 2)
degraded.replicas[TOPIC], degraded.lost = [0, 1], {1}
assert degraded.scale(1) == [1, 1]

settings["default.replication.factor"] = "2"
configured = Cluster(2, 2)
assert configured.scale(3) == [2]
assert "setting default.replication.factor" in configured.scale(1, "leave")
