#!/usr/bin/python3 -IBS
"""Declared keyspaces. They have no settings: `settle` keeps the copies of one that is made here."""

import re
import sys

sys.path.insert(0, "/db/lib")
import accounts
from member import mode, soon
from sdk import done, env, fail, later, run


def object():
    name, act = env["DB_PARAM_NAME"], env["DB_PARAM_ACT"]
    if not re.fullmatch(r"\w{1,48}", name, re.ASCII):
        fail(20, "BadName", "the name of a keyspace has at most 48 letters, digits and _")
    if name == "app" or accounts.is_internal(name):
        fail(20, "Reserved", f"{name} is one of the type's own keyspaces. Choose another name")
    if mode() != "NORMAL":
        later("it is no member now")
    before = soon("keyspaceId", name, True)
    if act in ("create", "apply") and before == "":
        fail(20, "NotOfApp", f"keyspace {name} is somebody else's: have admin GRANT ALL to app")
    if act in ("create", "apply") and before is None:
        soon("makeKeyspace", name, True)
    if act == "drop" and before and before == env.get("DB_PARAM_ID"):
        soon("removeKeyspace", name)
    after = soon("keyspaceId", name, False)
    done(after != before, {"exists": after is not None, "id": after})


run(globals(), lost=OSError)
