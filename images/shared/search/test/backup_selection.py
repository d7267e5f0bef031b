"""Tests that a backup skips no user data without a warning, with a simulated server."""

import sys

sys.path.insert(0, sys.argv[1])
import backup
import engine


def treatment(name, settings=None, stream=None, **fields):
    index = {"state": "open", "settings": {"index": settings or {}}, **fields}
    streams = {stream: {"name": stream, "indices": [{"index_name": name}]}} if stream else {}
    metadata = {"indices": {name: index}, "data_stream": {"data_stream": streams}}
    backup.call_json = lambda *_: {"metadata": metadata}
    _, names, omitted = backup.list_indices()
    return "included" if names else "warning" if omitted else "silent"


assert treatment("orders", state="close") == "warning"
assert treatment("orders", {"blocks": {"write": "true"}}) == "included"
for settings in (
    {"blocks": {"read": "true"}},
    {"blocks": {"metadata": "true"}},
    {"mode": "time_series"},
    {"mapping": {"source": {"mode": "DISABLED"}}},
):
    assert treatment("orders", settings) == "warning", settings
for source in {"enabled": False}, {"excludes": ["vector"]}:
    assert treatment("orders", mappings={"_doc": {"_source": source}}) == "warning", source
expected = "warning" if engine.NAME == "elasticsearch" else "included"
assert treatment(".ds-logs-000001", stream="logs") == expected
for name in "orders", ".orders", "top_queries-2025", "top_queries-2025.03.07":
    assert treatment(name) == "included", name
assert treatment(".ds-ilm-history-orders-2025.03.07-000001") == "included"
assert treatment(".synonyms-2", system=True) == "warning"
if engine.NAME == "elasticsearch":
    assert treatment(".ds-.items-default-2025.03.07-000001") == "warning"
    for stream in "ilm-history-7", ".logs-elasticsearch.deprecation-default":
        assert treatment(f".ds-{stream}-2025.03.07-000001") == "silent", stream
else:
    assert treatment(".ql-datasources") == "warning"
    for name in ".opendistro_security", "top_queries-2025.03.07-21637":
        assert treatment(name) == "silent", name
