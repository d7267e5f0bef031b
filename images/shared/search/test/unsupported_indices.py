"""Tests which failures of an index a restore tolerates, with a simulated server."""

import os
import runpy
import sys
from collections import defaultdict
from unittest.mock import Mock

sys.path.insert(0, sys.argv[1])
import sdk

sdk.env, sdk.request = defaultdict(str, os.environ), lambda: {"members": []}
sdk.fail = lambda _, name, __: sys.exit(name)
sys.modules["blob_streams"] = Mock()
from member import Refused

Coordinator = runpy.run_path(f"{sys.argv[1]}/restore.py")["Coordinator"]
verb = Coordinator.run.__globals__


def coordinator():
    indices = {it: {"closed": it == "closed", "settings": {}} for it in ("open", "closed")}
    result = Coordinator({"members": [], "plan": {"indices": indices, "partial": []}}, None, "")
    result.polls = list
    return result


def after_rejection(name):
    restore, why = coordinator(), f"cannot restore index [{name}] because it cannot be upgraded"
    verb["call"] = Mock(side_effect=[Refused(why), {}])
    try:
        restore.start_indices()
    except Refused:
        return "failed"
    return verb["call"].call_args.args[2]["indices"]


def after_shard_failure(name, why):
    shard = {"index": name, "shard": 0, "primary": True, "recovery_source": {"type": "SNAPSHOT"}}
    state = Mock(shards=[shard | {"unassigned_info": {"details": why}}] * 2)
    restore, verb["call"], verb["read_state"] = coordinator(), Mock(), lambda: state
    try:
        restore.wait_for_primaries()
    except SystemExit:
        return "failed"
    return restore.unsupported


assert after_rejection("closed") == ["*", "-closed"] and after_rejection("open") == "failed"
UNKNOWN = "failed to create index, failure IllegalArgumentException[Unknown tokenizer type [icu]]"
assert after_shard_failure("closed", UNKNOWN) == ["closed"]
assert after_shard_failure("open", UNKNOWN) == "failed"
assert after_shard_failure("closed", "failed to create index, failure OutOfMemoryError") == "failed"
assert after_shard_failure("closed", "failed recovery: checksum failed") == "failed"
