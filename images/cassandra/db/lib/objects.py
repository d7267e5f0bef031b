#!/usr/bin/python3 -IBS
"""Keyspaces of DatabaseObjects. They have no settings; `settle` manages their replication."""

import re
import sys

sys.path.insert(0, "/db/lib")
import accounts
from member import mode, soon
from sdk import done, env, fail, later, run


def object():
    name, act = env["DB_PARAM_NAME"], env["DB_PARAM_ACT"]
    if not re.fullmatch(r"\w{1,48}", name, re.ASCII):
        fail(20, "BadName", "a keyspace name must be at most 48 letters, digits or underscores")
    if name == "app" or accounts.is_internal(name):
        fail(20, "Reserved", f"keyspace name {name} is reserved. Choose another name")
    if mode() != "NORMAL":
        later("waiting for this Cassandra node to reach mode NORMAL")
    before = soon("keyspaceId", name, True)
    if act in ("create", "apply") and before == "":
        fail(
            20,
            "NotOfApp",
            f"keyspace {name} is not owned by role app. Log in as admin and run "
            f"GRANT ALL ON KEYSPACE {name} TO app",
        )
    if act in ("create", "apply") and before is None:
        soon("makeKeyspace", name, True)
    if act == "drop" and before and before == env.get("DB_PARAM_ID"):
        soon("removeKeyspace", name)
    after = soon("keyspaceId", name, False)
    done(after != before, {"exists": after is not None, "id": after})


run(globals(), lost=OSError)
