"""Tests that indices which cannot be read do not fail a backup. Runs in a member."""

import json
import os
import sys

sys.path.insert(0, "/db/lib")
os.environ.update(DB_SECRETS="/run/db/secrets", DB_MEMORY_BYTES="")
import backup
from backup import call_json

unreadable = {"omit-closed", "omit-read", "omit-metadata", "omit-source", "omit-deleted"}
for name in "omit-nothing", *unreadable:
    index = {"settings": backup.SINGLE, "aliases": {"all-omit": {}}}
    index["mappings"] = {"_source": {"enabled": name != "omit-source"}}
    call_json("PUT", f"/{name}", index)
    call_json("PUT", f"/{name}/_doc/1", {})
call_json("POST", "/omit-closed/_close")
for kind in "read", "metadata":
    call_json("PUT", f"/omit-{kind}/_settings", {f"index.blocks.{kind}": True})
metadata, names, omitted = backup.list_indices()
call_json("DELETE", "/omit-deleted")

records = [json.loads(it) for it in backup.lines(metadata, names, omitted) if it[:1] == b"["]
indices = {name: body for kind, name, body in records if kind == "index"}
assert "all-omit" in indices["omit-nothing"]["aliases"]
assert not unreadable & {name for _, name, _ in records}
assert unreadable <= set().union(*omitted.values()), omitted

call_json("PUT", "/omit-metadata/_settings", {"index.blocks.metadata": False})
call_json("DELETE", "/omit-nothing," + ",".join(unreadable - {"omit-deleted"}))
