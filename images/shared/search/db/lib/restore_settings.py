"""Adapts the settings of a backup's indices to the cluster that restores them.

`index` is an entry of the backup's plan, and `sizes` is a Counter of members by component."""

import retention
import tiers
from analyzers import EMPTY_FILE, missing_files
from cluster_state import AUTO_EXPAND, REPLICAS, WAIT

SHARDS, SHARDS_PER_NODE = "index.number_of_shards", "index.routing.allocation.total_shards_per_node"
# The plugin removes these settings. They name the source's nodes, or would hinder the restore.
REPLACED = r"index\.(blocks\..*|routing\.(allocation|rebalance)\..*|lifecycle\.name)"


def tier_size(index, sizes):
    return sizes[tiers.tier_of(index["settings"], sizes)]


def initial_settings(index, sizes, is_quorum):
    """Returns the settings with which an index is created. Every copy must find a member, and
    writes must not wait for more copies than are guaranteed to exist."""
    source, most = index["settings"], tier_size(index, sizes) - 1
    settings, wait = tiers.placement(source, sizes), source.get(WAIT, "")
    if source.get(AUTO_EXPAND, "false") != "false":
        lower, upper = source[AUTO_EXPAND].split("-")
        replicas = min(int(lower), most)
        settings[AUTO_EXPAND] = f"{replicas}-{upper}"
    elif index["defaultReplicas"]:
        replicas = min(2, most)
        if is_quorum or index["defaultWait"]:
            wait = "2" if is_quorum else "1"
    else:
        replicas = min(int(source[REPLICAS]), most)
    if wait.isdigit():
        settings[WAIT] = str(min(int(wait), replicas + 1))
    if index.get("closed"):  # it is open only during the restore, and analyzes no text then
        settings |= dict.fromkeys(missing_files(source), EMPTY_FILE)
    return settings | retention.pause_settings(index) | {REPLICAS: str(replicas)}


def final_settings(index, sizes, stays_paused=False):
    """Returns the settings that are applied after all copies of an index have started."""
    source, members = index["settings"], tier_size(index, sizes)
    kept = {key for key in source if key.startswith("index.blocks.") or key == retention.POLICY}
    kept.discard("index.blocks.read_only_allow_delete")  # set because a disk of the source was full
    copies = min(3 if index["defaultReplicas"] else int(source[REPLICAS]) + 1, members)
    if int(source.get(SHARDS_PER_NODE, 0)) * members >= int(source[SHARDS]) * copies:
        kept.add(SHARDS_PER_NODE)
    if not stays_paused:
        kept.update(retention.pause_settings(index))
    return {key: source.get(key) for key in kept}


def has_lost_replicas(index, sizes):
    """Whether an index gets fewer replicas than its owner has chosen."""
    source = index["settings"]
    is_chosen = not index["defaultReplicas"] and source.get(AUTO_EXPAND, "false") == "false"
    return is_chosen and int(source[REPLICAS]) >= tier_size(index, sizes)
