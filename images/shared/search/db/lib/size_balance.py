"""Balances the data size of a tier's members, if the server balances only their shard counts.

A step swaps a large shard of a full member with a small shard of an emptier one. The shard counts
stay the same, so the server's balancer has no reason to move the shards back."""

from collections import Counter, namedtuple
from itertools import islice, product
from zlib import crc32

from member import Invalid
from recoveries import shard_sizes

REBALANCE = "routing.rebalance.enable"
MINIMUM_GAP_BYTES, TOLERANCE = 16 << 20, 0.1
MAX_SWAPS = 100  # per rebalance
MAX_NODES, MAX_CANDIDATES = 10, 30  # limit the work of one step

Copy = namedtuple("Copy", "size index shard node")


def fingerprint(copy):
    return f"{crc32(f'{copy.index}/{copy.shard}'.encode()):08x}"


class Layout:
    """The started shard copies on the nodes of one tier."""

    def __init__(self, state, nodes, sizes):
        self.state, self.copies = state, {node: [] for node in nodes}
        for one in state.shards:
            if one["node"] in self.copies:
                shard = one["index"], one["shard"]
                self.copies[one["node"]].append(Copy(sizes[shard], *shard, one["node"]))
        self.bytes = {node: sum(it.size for it in self.copies[node]) for node in nodes}
        copies = [it for node in nodes for it in self.copies[node]]
        self.counts = Counter((it.index, it.node) for it in copies)
        self.in_zone = {(it.index, it.shard, self.zone(it.node)) for it in copies}

    def zone(self, node):
        return self.state.nodes[node].get("zone")

    def movable(self, source, target):
        """Returns the copies that can move without making their index less evenly spread."""
        present, zone = {(it.index, it.shard) for it in self.copies[target]}, self.zone(target)
        return sorted(
            it
            for it in self.copies[source]
            if self.counts[it.index, source] > self.counts[it.index, target]
            and (it.index, it.shard) not in present
            and (zone == self.zone(source) or (it.index, it.shard, zone) not in self.in_zone)
            and self.state.indices[it.index].get(f"index.{REBALANCE}", "all").lower() == "all"
        )

    def swaps(self, moved):
        """Yields pairs of a large and a small copy, starting with the widest gap between nodes."""
        nodes = sorted(self.bytes, key=self.bytes.get)
        pairs = product(nodes[-MAX_NODES:], nodes[:MAX_NODES])
        gaps = [(self.bytes[full] - self.bytes[empty], full, empty) for full, empty in pairs]
        for gap, full, empty in sorted(gaps, reverse=True):
            if gap < max(MINIMUM_GAP_BYTES, TOLERANCE * self.bytes[full]):
                continue
            larger = [it for it in self.movable(full, empty) if fingerprint(it) not in moved]
            remaining = [
                (abs(gap - 2 * (large.size - small.size)), large, small)
                for large, small in product(larger, self.movable(empty, full)[:3])
                if large.size >= 2 * small.size and large.size - small.size >= gap / 100
            ]
            yield from (it[1:] for it in sorted(remaining)[:3] if it[0] < 0.99 * gap)


def start_swap(call, large, small):
    """Returns whether the server accepts both moves. It would also accept a move that it has
    throttled, such as of a shard that a backup is reading, so a dry run comes first."""
    commands = [
        {"move": {"index": it.index, "shard": it.shard, "from_node": it.node, "to_node": to.node}}
        for it, to in ((large, small), (small, large))
    ]
    path, body = "/_cluster/reroute?metric=none", {"commands": commands}
    try:
        explanations = call(f"{path}&dry_run=true&explain=true", "POST", body)["explanations"]
        if any(it["decision"] != "YES" for one in explanations for it in one["decisions"]):
            return False
        call(path, "POST", body)
    except Invalid:  # the shards have changed since the state was read
        return False
    return True


def is_enabled(call):
    levels = call("/_cluster/settings?flat_settings=true&include_defaults=true").values()
    return all(it.get(f"cluster.{REBALANCE}", "all").lower() == "all" for it in levels)


def step(state, component, moved):
    """Starts one swap and returns its two copies, or None. `moved` has the fingerprints of the
    large shards of earlier swaps. None moves twice, so the rebalance always ends."""
    nodes = [state.members[it] for it in state.data_members((component,))]
    if len(nodes) < 2 or len(moved) >= MAX_SWAPS or not state.nodes.keys() >= set(nodes):
        return None
    swaps = list(islice(Layout(state, nodes, shard_sizes(state.call)).swaps(moved), MAX_CANDIDATES))
    if not swaps or not is_enabled(state.call):
        return None
    return next((it for it in swaps if start_swap(state.call, *it)), None)
