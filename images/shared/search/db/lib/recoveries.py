"""Measures the progress of shard recoveries, which include relocations and restores."""

from collections import Counter

from member import Refused


def active_recoveries(call):
    """A metadata block on any index denies the recovery API, but not the nodes' statistics."""
    columns = "index,shard,bytes_recovered,translog_ops_recovered"
    options = "active_only=true&expand_wildcards=all&bytes=b&format=json"
    try:
        return call(f"/_cat/recovery?{options}&h={columns}")
    except Refused:
        return [
            {
                "index": index,
                "shard": str(number),
                "bytes_recovered": store_bytes(stats),
                "translog_ops_recovered": stats.get("seq_no", {}).get("local_checkpoint"),
            }
            for index, number, stats in sorted(shard_stats(call, "_all"), key=lambda it: it[:2])
            if stats["routing"]["state"] == "INITIALIZING"
        ]


def shard_stats(call, nodes):
    """Yields the index, number and statistics of each shard copy on the selected nodes."""
    fields = "**.store.size_in_bytes,**.routing.primary,**.routing.state,**.local_checkpoint"
    stats = call(f"/_nodes/{nodes}/stats/indices/store?level=shards&filter_path={fields}")
    for node in stats.get("nodes", {}).values():
        for index, shards in node["indices"].get("shards", {}).items():
            yield from ((index, int(number), it) for one in shards for number, it in one.items())


def store_bytes(stats):
    return stats.get("store", {}).get("size_in_bytes", 0)


def shard_sizes(call):
    """Returns the size of each shard's largest copy, by index and shard number."""
    sizes = Counter()
    for index, number, stats in shard_stats(call, "_all"):
        sizes[index, number] = max(sizes[index, number], store_bytes(stats))
    return sizes


def remaining_bytes(call, copies):
    """Returns the size of these shard copies, less what has already been transferred."""
    sizes, remaining = shard_sizes(call), Counter()
    for one in copies:
        remaining[one["index"], one["shard"]] += sizes[one["index"], one["shard"]]
    for one in active_recoveries(call):
        remaining[one["index"], int(one["shard"])] -= int(one["bytes_recovered"])
    return sum(max(it, 0) for it in remaining.values())
