"""What brokers and the worker of a link share: a cluster's ends, and its journal.

The journal is the compacted topic in which MirrorMaker keeps how far it has copied. Beside that:
`promoted`, epoch and ends with which this cluster last became the writer; `follows`, the peer's
epoch of that kind, or SEEDED; `id`, of each of the peer's topics; `whole`; and `diverged`.
"""

import json
import re
from hashlib import sha256
from io import BytesIO
from struct import pack
from time import time

from backup import Source, inherited_retention
from kafka import EARLIEST, INTERNAL, LATEST, OF_LINKS, Refused, length, read_length
from restore import DEFAULT_RETENTION, crc
from stream import HEAD, Head

SEEDED = "seeded"
BATCH = 500
# Configs that speak of one cluster's brokers, or would change or refuse the times of copies.
LOCAL = re.compile(r"\.replicas$|^unclean\.|^message\.timestamp\.")


def pattern(include):
    """Of the topics that are mirrored; the same to Python and Java."""
    names = "|".join(re.escape(it).replace(r"\*", ".*") for it in include or ["*"])
    return f"(?!(?:{'|'.join(INTERNAL)})$|{OF_LINKS})(?:{names})".replace(",", r"\x2c")


def outlasts_default(key, value):
    """A shorter retention is not copied: it would delete a former writer's older records."""
    return value == "compact" or key == "retention.ms" and int(value) > DEFAULT_RETENTION


class Cluster(Source):
    """The own one or the peer. It waits for no failover: the caller asks again."""

    def __init__(self, link, client, dial):
        super().__init__(None, 0)
        self.link, self.client, self.dial = link, client, dial
        self.journal = OF_LINKS + link["id"]
        self.notes, self.journal_id, self.next = {}, None, 0
        self.refresh()

    def refresh(self):
        self.topics, self.brokers = self.client.topics(), self.client.brokers()
        wanted = re.compile(pattern(self.link.get("include")))
        self.selected = {name: it for name, it in self.topics.items() if wanted.fullmatch(name)}
        self.keys = [(name, at) for name, it in self.selected.items() for at in it["partitions"]]

    def persist(self, ask, *arguments):
        return ask(*arguments)

    def broker(self, number):
        if number not in self.clients:
            self.clients[number] = self.dial(self.brokers[number]["host"])
        return self.clients[number]

    def final_ends(self):
        """The ends of the logs, if consumers of committed records get that far."""
        stable = self.offsets(self.keys, LATEST, True)
        for key, end in self.offsets(self.keys, LATEST, None).items():
            if stable[key] != end:
                raise Refused(f"topic {key[0]} has an open transaction, or records without copies")
        return stable

    def token(self, ends):
        listed = sorted((self.topics[name]["id"], at, end) for (name, at), end in ends.items())
        return f"{sum(ends.values())}-{sha256(repr(listed).encode()).hexdigest()}"

    def describe(self, kind, names):
        resources = [{"kind": kind, "name": it, "keys": None} for it in names]
        reply = self.client.call("DescribeConfigs", resources=resources, synonyms=False, docs=False)
        return {it["name"]: it["configs"] for it in reply["results"]}

    def configs(self, names):
        """By topic (2), those that are its own (1) and are mirrored."""
        return {
            topic: {
                it["name"]: it["value"]
                for it in configs
                if it["source"] == 1 and not LOCAL.search(it["name"])
            }
            for topic, configs in self.describe(2, names).items()
        }

    def configs_for(self, mirror, names):
        """Like `configs`, plus inherited retention that the mirror's brokers (4) do not set."""
        explicit = {it["name"] for it in mirror.describe(4, [""])[""]}
        wanted = self.configs(names)
        for topic, configs in self.describe(2, names).items():
            for key, value in inherited_retention(configs).items():
                if f"log.{key}" not in explicit and outlasts_default(key, value):
                    wanted[topic][key] = value
        return wanted

    def delete(self, names):
        for name in names:
            topic = {"name": None, "id": self.topics[name]["id"]}
            self.client.call("DeleteTopics", topics=[topic], timeout=3000)

    def create_journal(self):
        configs = {"cleanup.policy": "compact", "compression.type": "uncompressed"}
        configs |= dict.fromkeys(["segment.bytes", "max.message.bytes"], str(4 << 20))
        configs = [{"name": key, "value": it} for key, it in configs.items()]
        topic = dict(name=self.journal, partitions=1, assignments=[], configs=configs)
        topic["copies"] = min(3, len(self.client.brokers(True)))
        self.client.call("CreateTopics", topics=[topic], timeout=3000, check=False)

    def read(self):
        """Brings `notes` to the journal's end."""
        topic, key = self.topics[self.journal], (self.journal, 0)
        if topic["id"] != self.journal_id:
            self.next = self.offsets([key], EARLIEST)[key]
            self.notes, self.journal_id = {}, topic["id"]
        for batch, it, _ in self.batches(topic, 0, self.next, self.offsets([key], LATEST)[key]):
            data = BytesIO(batch[HEAD.size :])
            for _ in range(it.count):
                record = BytesIO(field(data))
                for _ in "flags", "time", "offset":
                    read_length(record)
                name = field(record)
                self.notes[name] = field(record)
            self.next = it.first + it.span + 1

    def noted(self, key, default=None):
        return json.loads(self.notes[key])["offset"] if self.notes.get(key) else default

    def write(self, notes):
        """In this order."""
        pairs = [(key, json.dumps({"offset": it}).encode()) for key, it in notes.items()]
        for at in range(0, len(pairs), BATCH):
            part = {"index": 0, "records": batch_of(pairs[at : at + BATCH])}
            topics = [{"name": self.journal, "partitions": [part]}]
            leader = self.leader((self.journal, 0))
            leader.call("Produce", transaction=None, acks=-1, timeout=3000, topics=topics)
        self.notes.update(pairs)


def key_of(name, **more):
    """To the byte as Kafka Connect writes that of a connector's offset."""
    return json.dumps([name, more], separators=(",", ":")).encode()


def field(data):
    size = read_length(data)  # twice the size, or 1 for nothing
    return data.read(size >> 1)


def batch_of(pairs):
    def sized(data):
        return length(2 * len(data)) + data

    records = b"".join(
        sized(pack("xx") + length(2 * at) + sized(key) + sized(value) + pack("x"))
        for at, (key, value) in enumerate(pairs)
    )
    now, size, count = int(time() * 1000), HEAD.size - 12 + len(records), len(pairs)
    head = Head(0, size, -1, 2, 0, 0, count - 1, now, now, -1, -1, -1, count)
    checksum = crc(HEAD.pack(*head)[21:] + records, 0xFFFFFFFF) ^ 0xFFFFFFFF
    return HEAD.pack(*head._replace(crc=checksum)) + records
