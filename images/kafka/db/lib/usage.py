"""Measures the replicas and the free space of the brokers."""

from kafka import Client

MAX_RESERVE_BYTES = 10 << 30


class Usage:
    def __init__(self, client):
        self.partitions = client.partitions()
        # The largest replica of each partition, and each replica's size by (partition, broker).
        self.sizes, self.stored = {}, {}
        # The bytes that each broker can receive. A tenth of its volume stays free for writes.
        self.room = {}
        for node, directory in self.directories(client):
            reserve = min(directory["TotalBytes"] // 10, MAX_RESERVE_BYTES)
            self.room[node] = directory["UsableBytes"] - reserve
            for topic in directory["Topics"]:
                for it in topic["Partitions"]:
                    key = topic["Topic"], it["Partition"]
                    self.stored[key, node] = it["Size"]
                    self.sizes[key] = max(it["Size"], self.sizes.get(key, 0))

    @staticmethod
    def directories(client):
        for node, broker in client.brokers().items():
            described = Client(broker["host"], seconds=10).call("DescribeLogDirs", Topics=None)
            yield from ((node, it) for it in described["Dirs"])

    def missing(self, key, node):
        """Returns the bytes that a broker must copy to have an in-sync replica of a partition."""
        if node in self.partitions.get(key, {}).get("isr", ()):
            return 0
        return max(0, self.sizes.get(key, 0) - self.stored.get((key, node), 0))
