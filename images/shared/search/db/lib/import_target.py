"""The local cluster as the target of an import.

Everything from the source is written as `app`. The administrator only updates two persistent
cluster settings: the import's state, and the objects that it may delete."""

import json
import os
from hashlib import sha256

import member
from documents import url
from import_catalog import CODE_KINDS, DATA_KINDS, TEMPLATE_KINDS, index_names, list_objects
from import_client import Server, positions, retry
from member import Busy, Refused, dial, login_of
from sdk import env, members

RECORD = "cluster.metadata.import."
TEMPLATE_PREFIX, TOP_PRIORITY = "backlot-import-", (1 << 63) - 2


def copies():
    return min(len(members("data")), 3)


def path_of(kind, name):
    return url(name) if kind == "index" else f"/_{kind}{url(name)}"


class Target(Server):
    def __init__(self):
        super().__init__("the Database", dial, login_of("app", "current"), retry_seconds=120)
        self.owner = None
        self.metadata("cluster_uuid")  # waits until the settings have been recovered
        self.state = self.read_record("state") or {}

    def read_record(self, key):
        value = self.call("GET", f"/_cluster/settings?filter_path=persistent.{RECORD}{key}")
        for part in f"persistent.{RECORD}{key}".split("."):
            value = value.get(part, {})
        return json.loads(value or "null")

    def write_record(self, **values):
        settings = {RECORD + key: json.dumps(it) if it else None for key, it in values.items()}

        def update():
            self.require_ownership()
            member.call("/_cluster/settings", "PUT", {"persistent": settings}, seconds=70)
            if any(self.read_record(key) != it for key, it in values.items()):
                raise Busy("the Database has not stored the state of the import yet")

        retry(update, self.retry_seconds)

    def created(self):
        return set(map(tuple, self.read_record("objects") or []))

    def take_over(self):
        """Stops a call that is still running on a former leader, and invalidates any result."""
        if (self.read_record("state") or {}).get("opened"):
            raise Refused("the import has already completed")
        self.state = {"id": env["DB_PARAM_ID"], "owner": os.urandom(8).hex()}
        self.write_record(state=self.state)
        self.owner = self.state["owner"]

    def require_ownership(self):
        if self.owner and (self.read_record("state") or {}).get("owner") != self.owner:
            raise Refused("another member has taken over the import")

    def exchange(self, method, *request):
        if method != "GET":
            self.require_ownership()
        return super().exchange(method, *request)

    def discard(self):
        """Deletes the objects that an unfinished import has recorded before it created them."""
        existing = list_objects(self)
        order = *DATA_KINDS, *reversed(CODE_KINDS + TEMPLATE_KINDS)
        for key in sorted(self.created() & existing.keys(), key=lambda it: order.index(it[0])):
            for name in index_names(*key, existing[key]):
                self.call("PUT", f"{url(name)}/_settings", {"index.blocks.read_only": False})
            self.call("DELETE", path_of(*key))
        self.write_record(objects=None)

    def fingerprint(self, min_copies):
        """Returns a checksum that changes if an imported object or a shard's data is lost."""
        existing, state = list_objects(self), []
        for key in sorted(self.created() & existing.keys()):
            state.append(key)
            for name in index_names(*key, existing[key]):
                index = self.call("GET", f"{url(name)}/_settings")[name]["settings"]["index"]
                primaries = self.primaries(name, int(index["number_of_shards"]), min_copies)
                state += index["uuid"], positions(primaries)
        return sha256(json.dumps(state).encode()).hexdigest()
