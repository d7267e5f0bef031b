"""Tests that a restore pauses lifecycle management until the user resumes it, with a simulated
server. The test fixtures have no lifecycle modules."""

import sys
from unittest.mock import Mock

sys.path.insert(0, sys.argv[1])
import retention
from retention import FUTURE, ORIGIN, PAUSED, POLICY


def pause(planned, stream=None):
    """Returns the held indices, whether ILM was stopped, and the record."""
    streams = {"logs": {"indices": [{"index_name": it} for it in planned], **(stream or {})}}
    call = Mock(return_value={"metadata": {"data_stream": {"data_stream": streams}}})
    planned = {name: {"settings": it} for name, it in planned.items()}
    held = retention.pause(call, planned)
    is_stopped = any(it.args == ("/_ilm/stop", "POST") for it in call.call_args_list)
    return held, is_stopped, call.call_args.args[2]["persistent"][PAUSED]


policy, lifecycle = {POLICY: "logs"}, {"lifecycle": {"data_retention": "1d"}}
assert pause({"a": {}}) == (set(), False, None)
assert pause({"a": {}}, {"lifecycle": {"enabled": False}}) == (set(), False, None)
assert pause({"a": policy}) == (set(), True, "ilm")
assert pause({"a": policy, "b": {}}, lifecycle) == ({"a", "b"}, True, "ilm streams")
assert pause({"a": {}}, {"failure_indices": [{"index_name": "a"}]}) == ({"a"}, False, "streams")


def warnings(kinds, *responses):
    return list(retention.warnings(Mock(side_effect=responses), {PAUSED: kinds}))


assert warnings("") == [] and warnings("ilm", {"operation_mode": "RUNNING"}) == []
assert "/_ilm/start" in warnings("ilm", {"operation_mode": "STOPPED"})[0]
assert ".ds-a" in warnings("streams", {".ds-a": {"settings": {ORIGIN: str(FUTURE)}}})[0]
assert warnings("streams", {".ds-a": {"settings": {ORIGIN: "5"}}}) == []

assert retention.used_ism({"indices": {}, "omitted": {"system": [".opendistro-ism-config"]}})
assert not retention.used_ism({"indices": {"orders": {}}, "omitted": {}})
