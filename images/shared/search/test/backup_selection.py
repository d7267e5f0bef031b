"""Tests that a backup skips no user data without a warning, with a simulated server."""

import os
import sys
from collections import defaultdict

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env, sdk.request = defaultdict(str, os.environ), lambda: {"members": []}
import backup_plan
import engine


def treatment(name, *sources, **fields):
    """`sources` are the recovery sources of the primary shards. None means that one is active."""
    backup_plan.read_catalog = lambda: ({name: fields}, {})
    shard = {"index": name, "primary": True}
    shards = [
        shard | {"state": "UNASSIGNED" if it else "STARTED", "recovery_source": {"type": it}}
        for it in sources
    ]
    names, omitted, _ = backup_plan.select(shards)
    return "included" if names else "warning" if omitted else "silent"


excluded = {"mappings": {"_doc": {"_meta": {"backup": False}}}}
assert treatment("orders", state="close") == "included"
assert treatment("orders", **excluded) == "warning"
assert treatment("orders", "EMPTY_STORE", "EMPTY_STORE") == "warning"
assert treatment("orders", "EMPTY_STORE", None) == "included", "the backup must fail instead"
assert treatment("orders", "EXISTING_STORE") == "included", "the backup must fail instead"
for name in "orders", ".orders", "top_queries-2025", "top_queries-2025.03.07":
    assert treatment(name) == "included", name
assert treatment(".ds-ilm-history-orders-2025.03.07-000001") == "included"
assert treatment(".security-7", system=True) == "warning"
if engine.NAME == "elasticsearch":
    for stream in "ilm-history-7", ".logs-elasticsearch.deprecation-default":
        assert treatment(f".ds-{stream}-2025.03.07-000001") == "silent", stream
else:
    assert treatment(".ql-datasources") == "warning"
    for name in ".opendistro_security", "top_queries-2025.03.07-21637":
        assert treatment(name) == "silent", name

parts = {".ds-logs-1": {}, ".ds-logs-2": excluded}
backup_plan.read_catalog = lambda: (parts, {"logs": set(parts)})
assert backup_plan.select([]) == ([*parts, "logs"], {}, []), "a data stream keeps all its indices"


def partial_indices(name, source):
    shard = {"index": name, "primary": True, "state": "UNASSIGNED"}
    return backup_plan.select([shard | {"recovery_source": {"type": source}}])[2]


assert partial_indices(".ds-logs-2", "EXISTING_STORE") == [".ds-logs-2"]
assert partial_indices(".ds-logs-1", "EXISTING_STORE") == [], "the backup must fail instead"
parts[".ds-logs-2"] = {}
assert partial_indices(".ds-logs-2", "EMPTY_STORE") == [".ds-logs-2"]


def problem(failed=".ds-logs-2", state="PARTIAL", indices=tuple(parts)):
    snapshot = {"state": state, "failures": [{"index": failed}], "indices": indices}
    plan = {"indices": dict.fromkeys((".ds-logs-1", ".ds-logs-2")), "partial": [".ds-logs-2"]}
    return backup_plan.incompleteness(snapshot | {"data_streams": ["logs"]}, plan)


assert problem() is None
assert "PARTIAL" in problem(failed=".ds-logs-1") and "FAILED" in problem(state="FAILED")
assert "deleted" in problem(indices=[".ds-logs-2"])
parts[".ds-logs-3"] = {}
assert "rolled over" in problem()
