"""Tests that a backup skips no user data without a warning, with a simulated server."""

import sys

sys.path.insert(0, sys.argv[1])
import backup
import engine


def treatment(name, is_system=False):
    backup.call_json = lambda *_: {"metadata": {"indices": {name: {"system": is_system}}}}
    _, names, _, excluded = backup.list_indices()
    return "included" if names else "warning" if excluded else "silent"


for name in "orders", ".orders", "top_queries-2025", "top_queries-2025.03.07":
    assert treatment(name) == "included", name
assert treatment(".ds-ilm-history-orders-2025.03.07-000001") == "included"
assert treatment(".synonyms-2", is_system=True) == "warning"
if engine.NAME == "elasticsearch":
    assert treatment(".ds-.items-default-2025.03.07-000001") == "warning"
    for stream in "ilm-history-7", ".logs-elasticsearch.deprecation-default":
        assert treatment(f".ds-{stream}-2025.03.07-000001") == "silent", stream
else:
    assert treatment(".ql-datasources") == "warning"
    for name in ".opendistro_security", "top_queries-2025.03.07-21637":
        assert treatment(name) == "silent", name
