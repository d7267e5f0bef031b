"""Backs up all topics by fetching committed batches from the partition leaders.

It leaves no consumer group or fetch session on the brokers. Failed requests are retried against the
current leader."""

from collections import defaultdict
from time import monotonic, sleep

from kafka import EARLIEST, LATEST, LINK_TOPIC_PREFIX, Client, Refused
from replicas import intended_factor
from stream import HEAD, MARKER, TRANSACTIONAL, BackupError, Writer, head

RETRY_SECONDS = 120  # long enough for a failover
FETCH_BYTES = 1 << 20  # a larger batch is still returned in full


def inherited_retention(configs):
    """The retention settings that a topic inherits from spec.config, given its DescribeConfigs.

    A copy in a cluster without these settings would delete records that the source keeps.
    """
    cluster_default = 3
    keys = "cleanup.policy", "retention.ms", "retention.bytes"
    inherited = (it for it in configs if it["source"] == cluster_default)
    return {it["name"]: it["value"] for it in inherited if it["name"] in keys}


class RecordsDeleted(Exception):
    """Records were deleted before they were read."""


class Source:
    """The cluster to read from. A key is a topic name and a partition index."""

    def __init__(self, connect, transaction_seconds):
        self.connect, self.transaction_seconds = connect, transaction_seconds
        self.clients, self.brokers, self.topics = {}, {}, {}

    def persist(self, ask, *arguments):
        deadline = monotonic() + RETRY_SECONDS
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
        """Returns the application topics and the consumer groups."""
        # Each broker lists only the groups that it coordinates, so every __consumer_offsets
        # partition needs a leader that does not change meanwhile.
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

        # A lagging broker may not know a topic for which another has acknowledged writes.
        if any(outline(self.broker(it).topics()) != outline(self.topics) for it in self.brokers):
            raise Refused(
                "topic metadata differs between brokers; a recent topic change may still be "
                "propagating"
            )
        client, topics = self.broker(min(self.brokers)), []
        registered = len(client.brokers(True))
        for name, topic in sorted(self.topics.items()):
            if not topic["internal"] and not name.startswith(LINK_TOPIC_PREFIX):
                request = [{"kind": 2, "name": name, "keys": None}]
                reply = client.call(
                    "DescribeConfigs", resources=request, synonyms=False, docs=False
                )
                configs = reply["results"][0]["configs"]
                policy = next(it["value"] for it in configs if it["name"] == "cleanup.policy")
                # Topic-level overrides (source 1), except those that contain broker IDs.
                own = {it["name"]: it["value"] for it in configs if it["source"] == 1}
                own = {key: it for key, it in own.items() if "throttled.replicas" not in key}
                # A partition that is being moved has additional replicas.
                factor = min(len(it["replicas"]) for it in topic["partitions"].values())
                topic["factor"] = intended_factor(factor, registered)
                topic["inherited"] = inherited_retention(configs)
                topics.append({**topic, "configs": own, "compacted": "compact" in policy})
        return topics, groups

    def settle(self, ends):
        """Waits for transactions that began before `ends`. Returns the last stable offsets."""
        deadline = monotonic() + self.transaction_seconds + RETRY_SECONDS
        while True:
            stable = self.persist(self.offsets, ends, LATEST, True)
            if not (late := [key for key in ends if stable[key] < ends[key]]):
                return stable
            if monotonic() > deadline:
                raise BackupError(
                    f"partition {late[0][1]} of topic {late[0][0]} has a hanging transaction, "
                    "which blocks the backup. Commit or abort the transaction"
                )
            sleep(0.2)

    def cut(self, keys):
        """Returns each partition's stable offset and end offset. The ends are read twice, because a
        commit is acknowledged before its markers are written."""
        stable = self.settle(self.persist(self.offsets, keys, LATEST))
        ends = self.persist(self.offsets, keys, LATEST)
        self.settle(ends)
        return {key: (stable[key], ends[key]) for key in keys}

    def fetch(self, topic, index, offset, max_bytes=FETCH_BYTES):
        key = topic["name"], index
        part = dict(index=index, epoch=-1, offset=offset, last=-1, start=-1, most=max_bytes)
        request = dict(replica=-1, wait=500, least=1, most=max_bytes, committed=True, rack="")
        request |= dict(topics=[{"id": topic["id"], "partitions": [part]}], forgotten=[])
        reply = self.leader(key).call("Fetch", session=0, epoch=-1, **request)
        reply = reply["topics"][0]["partitions"][0]
        if reply["fault"] == 1 and self.offsets([key], EARLIEST)[key] > offset:
            raise RecordsDeleted
        if reply["fault"] or len(reply["records"]) < HEAD.size:
            raise Refused(
                f"cannot fetch offset {offset} of partition {key[1]} of topic {key[0]}: Kafka "
                f"error {reply['fault']}"
            )
        return reply["records"], sorted((it["first"], it["producer"]) for it in reply["aborted"])

    def batches(self, topic, index, offset, end):
        """Yields each batch, its header and whether it was aborted."""
        while offset < end:
            records, aborts = self.persist(self.fetch, topic, index, offset)
            at, aborting, before = 0, set(), offset
            while at + HEAD.size <= len(records):
                it = head(records, at)
                batch = records[at : at + it.size + 12]
                if it.magic != 2 or not HEAD.size <= len(batch) == it.size + 12:
                    break  # a response can end in the middle of a batch
                if it.first >= end:
                    return
                at, offset = at + len(batch), it.first + it.span + 1
                while aborts and aborts[0][0] < offset:
                    aborting.add(aborts.pop(0)[1])
                if it.flags & MARKER:
                    aborting.discard(it.producer)
                yield batch, it, it.flags & TRANSACTIONAL and it.producer in aborting
            if offset <= before:
                raise BackupError(
                    f"partition {index} of topic {topic['name']} is corrupt at offset {before}"
                )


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
    # If compaction removes a record, the later record that replaces it must be in the backup.
    for _ in range(5 * topic["compacted"]):
        offset, before = copy(offset, stable, {}), end
        if source.persist(source.offsets, [key], LATEST)[key] == before:
            break
        stable, end = source.cut([key])[key]
    # Skip all records of transactions that are still open at the end offset.
    unfinished = {}
    for _, it, _ in source.batches(topic, index, max(offset, stable), end):
        if it.flags & MARKER:
            unfinished.pop(it.producer, None)
        elif it.flags & TRANSACTIONAL:
            unfinished.setdefault(it.producer, it.first)
    out.put(b"E", end=copy(offset, end, unfinished))


def write(source, file):
    """Writes the backup and returns a human-readable summary."""
    # Read groups first, so that no committed offset is ahead of the records.
    topics, groups = source.persist(source.catalog)
    cuts = source.cut([(it["name"], index) for it in topics for index in it["partitions"]])
    out = Writer(file)
    for topic in topics:
        count = len(topic["partitions"])
        fields = {key: topic[key] for key in ("name", "configs", "inherited", "factor")}
        out.put(b"T", partitions=count, **fields)
        for index in range(count):
            while True:  # terminates at the latest when the log start offset passes the cut
                try:
                    copy_partition(source, out, topic, index, cuts[topic["name"], index])
                    break
                except RecordsDeleted:
                    pass
    for name, positions in sorted(groups.items()):
        if kept := sorted(it for it in positions if it[:2] in cuts):
            out.put(b"G", name=name, positions=kept)
    out.end()
    return f"{len(topics)} topics, {len(cuts)} partitions"
