"""Tests replica counts through a restore and scaling, with a simulated server. Run by `extra`."""

import os
import sys
import time
from collections import Counter, defaultdict

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env = defaultdict(str, os.environ, DB_DURABILITY="Quorum")
sdk.request = lambda: {"members": []}
import engine
from cluster_state import AUTO_EXPAND, REPLICAS, WAIT, State, as_strings
from member import CHOSEN
from restore_settings import SHARDS, SHARDS_PER_NODE, final_settings, initial_settings


def restored(members, replicas, wait="1", default=False, is_quorum=False, **others):
    settings = {REPLICAS: str(replicas), WAIT: wait, **others}
    index = {"settings": settings, "defaultReplicas": default, "defaultWait": default}
    result = settings | initial_settings(index, Counter(data=members), is_quorum)
    return tuple(result[key] for key in (REPLICAS, WAIT, *others))


assert restored(1, 2, "2", default=True, is_quorum=True) == ("0", "1")
assert restored(5, 0, default=True, is_quorum=True) == ("2", "2")
assert restored(3, 2, "2", default=True) == ("2", "1"), "the target's durability applies"
assert restored(5, 0, is_quorum=True) == ("0", "1"), "a user's count is kept"
assert restored(5, 4, "all") == ("4", "all")
assert restored(2, 4, "3") == ("1", "2"), "every copy needs its own member"
assert restored(2, 4, "3", **{AUTO_EXPAND: "2-all"}) == ("1", "2", "1-all")

limited = {SHARDS: "4", REPLICAS: "1", SHARDS_PER_NODE: "2"}
full = {"index.blocks.read_only_allow_delete": "true"}
index = {"settings": limited | full, "defaultReplicas": False}
assert final_settings(index, Counter(data=4)) == {SHARDS_PER_NODE: "2"}
assert final_settings(index, Counter(data=3)) == {}

assert as_strings({"list": ["hot", "warm"], WAIT: None}) == {"list": "hot,warm"}

# A data stream's retention is paused during the restore, and afterwards if it has a lifecycle.
ORIGIN = "index.lifecycle.origination_date"
for own in ({}, {ORIGIN: "5"}) if engine.NAME == "elasticsearch" else ():
    index = {"settings": limited | own, "defaultReplicas": False, "inDataStream": True}
    assert int(initial_settings(index, Counter(data=3), False)[ORIGIN]) > time.time() * 2000
    assert final_settings(index, Counter(data=3)) == {ORIGIN: own.get(ORIGIN)}
    assert final_settings(index, Counter(data=3), stays_paused=True) == {}


class Server(State):
    def __init__(self):
        self.indices, self.settings, self.template, self.shards = {}, {}, {}, []
        self.set_zone_awareness, self.tier_sizes = lambda: False, Counter

    def call(self, path, method, body=None):
        name = path.split("/")[1]
        if name == "_cluster":
            self.settings |= body["persistent"]
        elif name == "_template":
            self.template = body
        elif name in self.indices:
            self.indices[name] |= {key: str(it) for key, it in body.items()}

    def scale(self, *sizes):
        for size in sizes:
            self.data_members = lambda: range(size)
            self.adapt()
        return [int(it[REPLICAS]) for it in self.indices.values()]


server = Server()
server.scale(3)
for count in "0124":
    server.indices[count] = {"index.uuid": count, REPLICAS: count, WAIT: "1"}
assert server.scale(1) == [0, 1, 0, 4], "only the default follows the member count"
assert server.scale(2, 3) == [0, 1, 2, 4]
server.indices["new"] = {"index.uuid": "new", REPLICAS: "1", WAIT: "2"}
assert server.scale(2, 3) == [0, 1, 2, 4, 1], "the default equalled a user's count for a while"
server.indices["restored"] = {"index.uuid": "restored", REPLICAS: "2", WAIT: "2"}
server.settings[CHOSEN + "restored"] = "2"
assert server.scale(1)[-1] == 2, "a restore records a user's count that equals the default"
