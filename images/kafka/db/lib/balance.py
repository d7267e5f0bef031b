"""Chooses the brokers for each partition, by size, zone and free space. It does not call Kafka."""

from collections import Counter

MIN_WEIGHT = 1 << 20
# A replica moves only if two brokers differ by this many times its weight, and by this share of the
# average load. The margins keep growing logs from moving back and forth.
MIN_GAIN, TOLERANCE = 1.5, 0.05


class Balance:
    """An assignment of replicas, which its methods improve."""

    def __init__(self, assignment, racks, usage):
        """`racks` has the brokers that stay, and `usage` is a Usage."""
        self.targets = {key: list(nodes) for key, nodes in assignment.items()}
        self.racks, self.usage = racks, usage
        self.room, self.load = Counter(usage.room), Counter()
        # Empty partitions must be spread too, so each counts as a tenth of the average at least.
        least = max(MIN_WEIGHT, sum(usage.sizes.values()) // (10 * len(assignment) or 1))
        weights = {key: max(least, usage.sizes.get(key, 0)) for key in assignment}
        self.weights = dict(sorted(weights.items(), key=lambda it: -it[1]))
        for key, nodes in assignment.items():
            for node in nodes:
                self.account(key, node, 1)

    def account(self, key, node, sign):
        """A replica frees its space only after the move, so that space does not count."""
        self.load[node] += sign * self.weights[key]
        self.room[node] -= sign * self.usage.missing(key, node)

    def add(self, key, node):
        self.targets[key].append(node)
        self.account(key, node, 1)

    def remove(self, key, node):
        self.targets[key].remove(node)
        self.account(key, node, -1)

    def choose(self, key, others):
        """Returns the best broker for a replica beside the others, or None if it has no room.
        Only the zones with the fewest replicas qualify."""
        used = Counter(self.racks[node] for node in others)
        free = [node for node in self.racks if node not in others]
        fewest = min(used[zone] for zone in {self.racks[node] for node in free})
        for node in sorted(free, key=self.load.__getitem__):
            is_spread = used[self.racks[node]] == fewest
            if is_spread and self.usage.missing(key, node) <= max(0, self.room[node]):
                return node
        return None

    def resize(self, key, factor):
        """Gives a partition its factor on the brokers that stay. Returns False if they have no room
        for it, and leaves it unchanged."""
        old = list(self.targets[key])
        factor = min(factor, len(self.racks))
        # After a move, a broker's metadata can still list the removed replicas, at the end.
        new = [node for node in old if node in self.racks][:factor]
        while len(new) < factor:
            if (node := self.choose(key, new)) is None:
                return False
            new.append(node)
        for node in set(old) - set(new):
            self.remove(key, node)
        for node in new:
            if node not in old:
                self.add(key, node)
        return True

    def improve(self, key, source, tolerance):
        """Moves a replica if that spreads the partition over more zones, or evens the load."""
        others = [node for node in self.targets[key] if node != source]
        target = self.choose(key, others)
        if target in (None, source):
            return
        zones = [self.racks[node] for node in others]
        is_crowded = zones.count(self.racks[source]) > zones.count(self.racks[target])
        difference = self.load[source] - self.load[target]
        if is_crowded or difference >= max(MIN_GAIN * self.weights[key], tolerance):
            self.remove(key, source)
            self.add(key, target)

    def spread(self, frozen):
        """Offers each replica once: always the largest one of the broker with the most load."""
        queues = {node: [] for node in self.racks}
        for key in reversed(self.weights):
            for node in self.targets[key] if key not in frozen else []:
                queues[node].append(key)
        tolerance = TOLERANCE * sum(self.load.values()) / len(self.racks)
        while sources := [node for node, queue in queues.items() if queue]:
            source = max(sources, key=self.load.__getitem__)
            self.improve(queues[source].pop(), source, tolerance)

    def spread_leaders(self, frozen):
        """The first replica is the preferred leader. It changes only if that evens their number."""
        leaders = Counter(nodes[0] for nodes in self.targets.values())
        for key, nodes in self.targets.items():
            if key not in frozen:
                leaders[nodes[0]] -= 1
                nodes.insert(0, nodes.pop(nodes.index(min(nodes, key=leaders.__getitem__))))
                leaders[nodes[0]] += 1
