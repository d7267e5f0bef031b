"""Tests replica counts through a restore and scaling, with a simulated server. Run by `extra`."""

import os
import runpy
import sys
from collections import defaultdict
from unittest.mock import Mock

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env = defaultdict(str, os.environ, DB_PLAN_TARGET="3", DB_DURABILITY="Quorum")
sdk.request, sdk.run = lambda: {"members": []}, lambda *_, **__: None
sys.modules["account_store"] = Mock()  # it needs packages that only the image has
import backup
from backup import REPLICAS, WAIT


class Server(runpy.run_path(f"{sys.argv[1]}/cluster")["State"]):
    def __init__(self):
        self.indices, self.settings, self.template, self.shards = {}, {}, {}, []
        self.set_zone_awareness = lambda: False

    def call(self, path, method, body=None):
        name = path.split("/")[1]
        if name == "_cluster":
            self.settings |= body["persistent"]
        elif name == "_template":
            self.template = body
        elif name in self.indices:
            self.indices[name] |= {key: str(it) for key, it in (body or {}).items()}
            return {name: {"settings": self.indices[name]}}

    def scale(self, *sizes):
        for size in sizes:
            self.data_members = lambda: range(size)
            self.adapt()
        return [int(it[REPLICAS]) for it in self.indices.values()]


server = Server()
backup.call_json = lambda method, path, body=None: server.call(path, method, body)
backup.source_default = lambda: "2"
for count in "0124":
    server.indices[count] = {"index.uuid": count, **backup.SINGLE}
    backup.restore_settings(count, {REPLICAS: count, WAIT: "1"})
assert server.scale(1) == [0, 1, 0, 4], "only the default follows the member count"
assert server.scale(2, 3) == [0, 1, 2, 4]
server.indices["new"] = {"index.uuid": "new", REPLICAS: "1", WAIT: "2"}
assert server.scale(2, 3) == [0, 1, 2, 4, 1], "the default equalled a user's count for a while"
