"""Tests the placement of replicas by size, against a simulated controller. Run by `extra`."""

import json
import os
import random
import sys
import tempfile
from collections import Counter
from unittest.mock import Mock

scratch = tempfile.TemporaryDirectory()
os.environ.update(DB_RESULT=f"{scratch.name}/result")
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)) + "/../db/lib")
import replicas
import throttle

GIB = 1 << 30
replicas.settings = lambda typed: {"rebalance.bytesPerSecond": "1000"}
replicas.throttle = Mock()
replicas.repair_state_topic = replicas.clear_factors = Mock()
replicas.wanted_factors = lambda cluster, *_: {"t": cluster.factor}
replicas.Usage.directories = staticmethod(lambda cluster: cluster.directories())


class Cluster:
    """One topic. `zones` has a letter for each broker, and sizes are in GiB."""

    def __init__(self, zones, sizes, placement, capacity=1000):
        self.zones, self.sizes, self.capacity = zones, sizes, capacity
        self.replicas, self.factor = [list(it) for it in placement], len(placement[0])
        self.moving, self.copied, self.remaining = {}, 0, []

    def brokers(self):
        return {node: {"rack": zone} for node, zone in enumerate(self.zones)}

    def partitions(self):
        return {("t", at): {"replicas": it, "isr": it} for at, it in enumerate(self.replicas)}

    def reassignments(self):
        return dict(self.moving)

    def call(self, _, Topics, **__):
        self.moving |= {("t", it["Partition"]): it["Replicas"] for it in Topics[0]["Partitions"]}

    def directories(self):
        stored = {node: [] for node in self.brokers()}
        for index, nodes in enumerate(self.replicas):
            for node in nodes:
                stored[node].append({"Partition": index, "Size": self.sizes[index] * GIB})
        for node, load in enumerate(self.loads()):
            space = {"TotalBytes": self.capacity * GIB, "UsableBytes": (self.capacity - load) * GIB}
            yield node, space | {"Topics": [{"Topic": "t", "Partitions": stored[node]}]}

    def loads(self):
        loads = [0] * len(self.zones)
        for size, nodes in zip(self.sizes, self.replicas):
            for node in nodes:
                loads[node] += size
        return loads

    def step(self, leaving=()):
        """Returns the verb's result, or None if it has succeeded."""
        os.environ["DB_VERB"] = "leave" if leaving else "rebalance"
        states = dict.fromkeys(self.brokers(), "joined") | dict.fromkeys(leaving, "leaving")
        try:
            return replicas.reassign(self, states)
        except SystemExit:
            with open(os.environ["DB_RESULT"], encoding="utf-8") as file:
                return json.load(file)

    def settle(self, leaving=()):
        """Finishes half of the moves between two calls. Returns the loads, or a refusal."""
        while (result := self.step(leaving)) and "progress" in result:
            self.remaining.append(result["progress"]["remainingBytes"] // GIB)
            assert len(self.remaining) < 100, "the moves do not end"
            copies = Counter()
            for number, ((_, index), nodes) in enumerate(list(self.moving.items())):
                added = set(nodes) - set(self.replicas[index])
                copies.update(added)
                if number % 2 == 0:
                    self.copied += self.sizes[index] * len(added)
                    self.replicas[index] = self.moving.pop(("t", index))
            assert max(copies.values(), default=0) <= replicas.MAX_COPIES
        return result or self.loads()


# Sizes count, and empty partitions are spread too.
assert Cluster("aa", [90, 30, 30, 30], [[0], [0], [1], [1]]).settle() == [90, 90]
empty = Cluster("aaa", [0] * 9, [[0]] * 9)
assert empty.settle() and Counter(it[0] for it in empty.replicas) == {0: 3, 1: 3, 2: 3}

# A new broker receives only its share, and the remaining bytes count down.
grown = Cluster("aaaa", [1] * 120, [[0, 1, 2]] * 120)
assert max(grown.settle()) <= 92 and grown.copied == grown.remaining[0] == grown.loads()[3]
assert grown.remaining == sorted(grown.remaining, reverse=True)
assert max(Counter(it[0] for it in grown.replicas).values()) <= 31
assert replicas.throttle.update.call_args.args[2:] == (1000, {}), "the throttles are removed"

# Replicas stay in different zones, or move there.
assert Cluster("abca", [10] * 6, [[0, 1, 2]] * 6).settle() == [30, 60, 60, 30]
assert Cluster("aab", [10, 10], [[0, 1]] * 2).settle() == [10, 10, 20]

# A broker receives only what fits beside its reserve.
full = Cluster("aaa", [50, 50, 45], [[0], [1], [2]], capacity=100)
assert "room for partition 2" in full.settle([2])["blockers"][0]["reason"] and not full.moving
assert Cluster("aaa", [50, 50, 30, 30], [[0], [1], [2], [2]], 100).settle([2]) == [80, 80, 0]
lacking = Cluster("aa", [60, 60], [[0], [1]], capacity=100)
lacking.factor = 2
assert lacking.settle()["error"]["code"] == "NoRoom"

# A new plan replaces the moves to a broker that now leaves.
replanned = Cluster("aaa", [10] * 6, [[0], [1]] * 3)
assert replanned.step() and replanned.moving
assert replanned.settle([2]) == [30, 30, 0] and not replanned.copied

# Large clusters end up even.
random.seed(1)
sizes = [int(random.expovariate(0.1)) for _ in range(1500)]
large = Cluster("abc" * 50, sizes, [[(3 * it + n) % 120 for n in range(3)] for it in range(1500)])
loads = large.settle()
assert max(loads) < 1.1 * sum(loads) / len(loads), sorted(loads)
assert large.copied < 0.3 * sum(loads), large.copied / sum(loads)
assert all(len({large.zones[node] for node in it}) == 3 for it in large.replicas)

# The throttle grows by the rate of writes, which retention does not hide.
throttle.time = iter([20, 20, 40, 40]).__next__
sample = throttle.sample_writes({"time": 0, "sizes": {"t 0": 0}, "rates": {}}, {"t 0": 60000})
assert throttle.sample_writes(sample, {"t 0": 5})["rates"] == sample["rates"] == {"t 0": 3000}
rates = throttle.broker_rates(1000, {("t", 0): ({1, 2}, {3})}, sample["rates"])
assert rates == {"1": 7000, "2": 7000, "3": 4000}

# A list of replicas that Kafka would reject as too long becomes a wildcard. An administrator's
# entries return afterwards, whether or not the verb crashed before it set the wildcard.
KEY = "follower.replication.throttled.replicas"
for count, expected in (1, ["7:7", "0:3"]), (9000, ["*"]):
    copies = {("t", index): ({1, 2}, {3}) for index in range(count)}
    needed = throttle.wanted_settings(copies, {})["TOPIC t"][KEY]
    merged, record = throttle.merge(KEY, ["7:7"], needed, [])
    assert merged == expected
    for current in merged, ["7:7"]:
        assert throttle.merge(KEY, current, needed, [record])[0] == expected
        assert throttle.merge(KEY, current, [], [record])[0] == ["7:7"]
# An administrator's wildcard, and an entry that a move also needs, stay too.
for theirs in ["*"], ["0:3"]:
    assert throttle.merge(KEY, theirs, ["0:3"], []) == (theirs, {"own": [], "replaced": []})

# A changed limit reaches the moves that continue in the background.
throttle.JOB, throttle.LIMIT = f"{scratch.name}/job", f"{scratch.name}/limit"
throttle.time, throttle.update = lambda: 0, Mock()
throttle.Client = throttle.Usage = Mock()
throttle.write_job({"limit": 1000})
throttle.set_limit("5000")
throttle.continue_job()
assert throttle.update.call_args.args[2] == 5000
