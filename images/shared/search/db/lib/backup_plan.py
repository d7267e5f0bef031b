"""Selects the indices of a backup, and describes them for the restore."""

import re
from collections import defaultdict

import engine
from analyzers import FILE_SETTING
from cluster_state import AUTO_EXPAND, REPLICAS, WAIT, is_managed
from restore_settings import REPLACED, SHARDS
from retention import ORIGIN
from snapshots import call


def read_catalog():
    """Returns the metadata of all indices, and the names of each data stream's indices."""
    fields = [f"metadata.indices.*.{it}" for it in ("state", "system", "mappings.*._meta.backup")]
    fields = ",".join([*fields, "metadata.data_stream"])
    state = call(f"/_cluster/state/metadata?expand_wildcards=all&filter_path={fields}")
    metadata = state.get("metadata", {})
    streams = metadata.get("data_stream", {}).get("data_stream", {})
    parts = {
        name: {it["index_name"] for it in one["indices"] + one.get("failure_indices", [])}
        for name, one in streams.items()
    }
    return metadata.get("indices", {}), parts


def is_system(name, index):
    return index.get("system") or name in engine.UNFLAGGED_SYSTEM_INDICES


def never_allocated(shards):
    """Returns the indices that cannot contain data. Any client could otherwise fail all backups."""
    empty, others = set(), set()
    for one in shards:
        if one["primary"]:
            source = one["state"] == "UNASSIGNED" and one["recovery_source"]["type"]
            (empty if source == "EMPTY_STORE" else others).add(one["index"])
    return empty - others


def select(shards):
    """Returns the indices and data streams to back up, the omitted indices that can contain user
    data by a description of the reason, and the partial indices.

    The server includes a data stream with all its indices. One that would otherwise be omitted is
    partial if it has an unassigned primary shard. The snapshot skips that shard."""
    (indices, streams), empty = read_catalog(), never_allocated(shards)
    names, omitted = set(), defaultdict(list)
    for name, index in sorted(indices.items()):
        mapping = next(iter(index.get("mappings", {}).values()), {})
        if re.fullmatch(engine.INTERNAL_INDICES, name):
            continue
        if is_system(name, index):
            omitted["system indices"].append(name)
        elif mapping.get("_meta", {}).get("backup") is False:
            omitted["indices that set _meta.backup to false"].append(name)
        elif name in empty:
            omitted["empty indices that no member has accepted"].append(name)
        else:
            names.add(name)
    unassigned = {it["index"] for it in shards if it["primary"] and it["state"] == "UNASSIGNED"}
    partial = set()
    for stream, parts in streams.items():
        if parts & names:
            partial |= (parts - names) & unassigned
            names |= {stream, *parts}
    omitted = {why: [it for it in group if it not in names] for why, group in omitted.items()}
    return sorted(names), {why: group for why, group in omitted.items() if group}, sorted(partial)


def incompleteness(snapshot, plan):
    """Describes why a finished snapshot does not fulfill its plan, or returns None."""
    failures = [it for it in snapshot["failures"] if it["index"] not in plan["partial"]]
    if failures or snapshot["state"] not in ("SUCCESS", "PARTIAL"):
        return f"its state is {snapshot['state']}: {str(failures)[:300]}"
    if not plan["partial"]:
        return None
    # The server does not prevent these changes during a partial snapshot.
    if deleted := plan["indices"].keys() - set(snapshot["indices"]):
        return f"index {min(deleted)} was deleted during the backup"
    for stream, parts in read_catalog()[1].items():
        if stream in snapshot["data_streams"] and not parts <= set(snapshot["indices"]):
            return f"data stream {stream} was rolled over during the backup"
    return None


def describe(state, name, is_closed, is_in_stream):
    """Returns what a restore needs to adapt an index to another cluster."""
    index, defaults = state.indices[name], state.template.get("settings", {})
    needed = ("index.uuid", SHARDS, REPLICAS, WAIT, AUTO_EXPAND, ORIGIN)
    pattern = f"{REPLACED}|{FILE_SETTING}"
    return {
        "settings": {k: it for k, it in index.items() if k in needed or re.fullmatch(pattern, k)},
        "closed": is_closed,
        "inDataStream": is_in_stream,
        "defaultReplicas": state.has_default_copies(index),
        "defaultWait": is_managed(index) and index[WAIT] == defaults.get(WAIT),
    }
