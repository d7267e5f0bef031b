"""Reads all topics from their leaders as a consumer of committed records does, but batch by batch.
Brokers keep nothing for it: no group, no session. Whatever fails is asked again, of the new leader.
"""

from collections import defaultdict
from time import monotonic, sleep

from kafka import EARLIEST, LATEST, OF_LINKS, Client, Refused
from replicas import intended_factor
from stream import HEAD, MARKER, TRANSACTIONAL, Unfit, Writer, head

PATIENCE_SECONDS = 120  # for a failover
FETCH_BYTES = 1 << 20  # a larger batch comes whole


def inherited_retention(configs):
    """The retention settings that a topic inherits from spec.config, given its DescribeConfigs.

    A copy in a cluster without these settings would delete records that the source keeps.
    """
    cluster_default = 3
    keys = "cleanup.policy", "retention.ms", "retention.bytes"
    inherited = (it for it in configs if it["source"] == cluster_default)
    return {it["name"]: it["value"] for it in inherited if it["name"] in keys}


class Overtaken(Exception):
    """Records were deleted before they were read."""


class Source:
    """The cluster. A key is a topic's name and a partition's index."""

    def __init__(self, connect, transaction_seconds):
        self.connect, self.transaction_seconds = connect, transaction_seconds
        self.clients, self.brokers, self.topics = {}, {}, {}

    def persist(self, ask, *arguments):
        deadline = monotonic() + PATIENCE_SECONDS
        while True:
            try:
                if not self.brokers:
                    client, _ = self.connect()
                    self.topics, self.brokers = client.topics(), client.brokers()
                return ask(*arguments)
            except (OSError, Refused):
                if monotonic() > deadline:
                    raise
                self.clients, self.brokers = {}, {}
                sleep(1)

    def broker(self, number):
        if number not in self.clients:
            self.clients[number] = Client(self.brokers[number]["host"], seconds=20)
        return self.clients[number]

    def leader(self, key):
        if key[0] not in self.topics:
            raise Refused(f"topic {key[0]} was deleted during the backup")
        partition = self.topics[key[0]]["partitions"].get(key[1])
        if not partition or partition["leader"] not in self.brokers:
            raise Refused(f"partition {key[1]} of topic {key[0]} has no leader")
        return self.broker(partition["leader"])

    def offsets(self, keys, time, committed=False):
        led, found = defaultdict(list), {}
        for key in keys:
            led[self.leader(key)].append(key)
        for client, own in led.items():
            found |= client.offsets(own, time, committed)
        return found

    def catalog(self):
        """The topics and groups of applications."""
        # Each broker tells only its own groups: their partitions must be led, and stay there.
        homes = self.topics.get("__consumer_offsets", {"partitions": {}})["partitions"]
        self.offsets([("__consumer_offsets", index) for index in homes], LATEST)
        groups = {}
        for client in map(self.broker, self.brokers):
            for group in client.call("ListGroups")["groups"]:
                groups[group["name"]] = client.positions(group["name"])

        def outline(topics):
            moves = topics.get("__consumer_offsets", {"partitions": {}})["partitions"].items()
            sizes = {it["id"]: len(it["partitions"]) for it in topics.values()}
            return sizes, {index: it["epoch"] for index, it in moves}

        # A broker that lags may not know a topic to which another has confirmed writes.
        if any(outline(self.broker(it).topics()) != outline(self.topics) for it in self.brokers):
            raise Refused("the brokers do not agree on the topics")
        client, topics = self.broker(min(self.brokers)), []
        registered = len(client.brokers(True))
        for name, topic in sorted(self.topics.items()):
            if not topic["internal"] and not name.startswith(OF_LINKS):
                asked = [{"kind": 2, "name": name, "keys": None}]
                told = client.call("DescribeConfigs", resources=asked, synonyms=False, docs=False)
                configs = told["results"][0]["configs"]
                policy = next(it["value"] for it in configs if it["name"] == "cleanup.policy")
                # The topic's own (1), without those that name the brokers of this cluster.
                own = {it["name"]: it["value"] for it in configs if it["source"] == 1}
                own = {key: it for key, it in own.items() if "throttled.replicas" not in key}
                # A partition that is being moved has additional replicas.
                factor = min(len(it["replicas"]) for it in topic["partitions"].values())
                topic["factor"] = intended_factor(factor, registered)
                topic["inherited"] = inherited_retention(configs)
                topics.append({**topic, "configs": own, "compacted": "compact" in policy})
        return topics, groups

    def settle(self, ends):
        """Waits for the transactions that began before these offsets; then where they are open."""
        deadline = monotonic() + self.transaction_seconds + PATIENCE_SECONDS
        while True:
            stable = self.persist(self.offsets, ends, LATEST, True)
            if not (late := [key for key in ends if stable[key] < ends[key]]):
                return stable
            if monotonic() > deadline:
                raise Unfit(f"a transaction hangs in partition {late[0][1]} of topic {late[0][0]}")
            sleep(0.2)

    def cut(self, keys):
        """For each partition an end, and an offset before which no transaction is open there.
        A commit is confirmed before its markers are written, so the first ends do not suffice."""
        stable = self.settle(self.persist(self.offsets, keys, LATEST))
        ends = self.persist(self.offsets, keys, LATEST)
        self.settle(ends)
        return {key: (stable[key], ends[key]) for key in keys}

    def fetch(self, topic, index, offset, max_bytes=FETCH_BYTES):
        key = topic["name"], index
        part = dict(index=index, epoch=-1, offset=offset, last=-1, start=-1, most=max_bytes)
        asked = dict(replica=-1, wait=500, least=1, most=max_bytes, committed=True, rack="")
        asked |= dict(topics=[{"id": topic["id"], "partitions": [part]}], forgotten=[])
        told = self.leader(key).call("Fetch", session=0, epoch=-1, **asked)
        told = told["topics"][0]["partitions"][0]
        if told["fault"] == 1 and self.offsets([key], EARLIEST)[key] > offset:
            raise Overtaken
        if told["fault"] or len(told["records"]) < HEAD.size:
            raise Refused(f"no records at {offset} of {key}: Kafka error {told['fault']}")
        return told["records"], sorted((it["first"], it["producer"]) for it in told["aborted"])

    def batches(self, topic, index, offset, end):
        """Each with its head, and whether it was aborted."""
        while offset < end:
            records, aborts = self.persist(self.fetch, topic, index, offset)
            at, aborting, before = 0, set(), offset
            while at + HEAD.size <= len(records):
                it = head(records, at)
                batch = records[at : at + it.size + 12]
                if it.magic != 2 or not HEAD.size <= len(batch) == it.size + 12:
                    break  # an answer may end within a batch
                if it.first >= end:
                    return
                at, offset = at + len(batch), it.first + it.span + 1
                while aborts and aborts[0][0] < offset:
                    aborting.add(aborts.pop(0)[1])
                if it.flags & MARKER:
                    aborting.discard(it.producer)
                yield batch, it, it.flags & TRANSACTIONAL and it.producer in aborting
            if offset <= before:
                raise Unfit(f"partition {index} of topic {topic['name']} is damaged at {before}")


def copy_partition(source, out, topic, index, cut):
    def copy(offset, end, unfinished):
        for batch, it, is_aborted in source.batches(topic, index, offset, end):
            is_open = it.flags & TRANSACTIONAL and it.first >= unfinished.get(it.producer, end)
            if it.count and not (it.flags & MARKER or is_aborted or is_open):
                out.put(b"B", batch)
        return max(offset, end)

    key, (stable, end) = (topic["name"], index), cut
    offset = source.persist(source.offsets, [key], EARLIEST)[key]
    out.put(b"P", index=index, start=offset)
    # Compaction removes a record for the sake of a later one, which must then be in the backup.
    for _ in range(5 * topic["compacted"]):
        offset, before = copy(offset, stable, {}), end
        if source.persist(source.offsets, [key], LATEST)[key] == before:
            break
        stable, end = source.cut([key])[key]
    # Of a transaction that goes on behind the end nothing is taken.
    unfinished = {}
    for _, it, _ in source.batches(topic, index, max(offset, stable), end):
        if it.flags & MARKER:
            unfinished.pop(it.producer, None)
        elif it.flags & TRANSACTIONAL:
            unfinished.setdefault(it.producer, it.first)
    out.put(b"E", end=copy(offset, end, unfinished))


def write(source, file):
    """Answers what was written, for people."""
    # Groups are read first: so none is ahead of the records.
    topics, groups = source.persist(source.catalog)
    cuts = source.cut([(it["name"], index) for it in topics for index in it["partitions"]])
    out = Writer(file)
    for topic in topics:
        count = len(topic["partitions"])
        fields = {key: topic[key] for key in ("name", "configs", "inherited", "factor")}
        out.put(b"T", partitions=count, **fields)
        for index in range(count):
            while True:  # ends, at the latest when the partition begins behind the cut
                try:
                    copy_partition(source, out, topic, index, cuts[topic["name"], index])
                    break
                except Overtaken:
                    pass
    for name, positions in sorted(groups.items()):
        if kept := sorted(it for it in positions if it[:2] in cuts):
            out.put(b"G", name=name, positions=kept)
    out.end()
    return f"{len(topics)} topics, {len(cuts)} partitions"
