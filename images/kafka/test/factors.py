"""Tests replication factors through scaling, against a simulated controller. Run by `extra`."""

import os
import sys
import tempfile

scratch = tempfile.TemporaryDirectory()
os.environ.update(DB_CLUSTER_UID="uid", DB_RESULT=f"{scratch.name}/result")
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/../db/lib")
from accounts import Acl
from replicas import reassign, record


class Cluster:
    def __init__(self, size, *factors):
        self.size, self.acls = size, set()
        self.replicas = {f"t{index}": list(range(it)) for index, it in enumerate(factors)}
        self.scale(size)

    def brokers(self):
        return {node: {"rack": None} for node in range(9)}

    def topics(self):
        return {name: {"id": name} for name in self.replicas}

    def partitions(self):
        return {(name, 0): {"replicas": it} for name, it in self.replicas.items()}

    def call(self, api, acls=(), topics=None, **_):
        entries = {Acl(**it) for it in acls}
        self.acls = self.acls - entries if api == "DeleteAcls" else self.acls | entries
        self.replicas |= {it["name"]: it["partitions"][0]["replicas"] for it in topics or []}
        listed = [it._asdict() | {"acls": [dict(zip(it._fields[3:], it[3:]))]} for it in self.acls]
        return {"topics": [], "resources": listed}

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

restored = Cluster(1, 1, 1, 1)
restored.acls.clear()  # a restore records the factors before the first rebalance
record(restored, {"t0": 1, "t1": 2, "t2": 5})
assert [restored.scale(3), restored.scale(5)] == [[1, 2, 3], [1, 2, 5]]
assert len(restored.acls) == 1, "only the default remains recorded"
