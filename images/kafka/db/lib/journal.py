"""Link state that the brokers and the worker share: end offsets and the journal.

The journal is the compacted topic in which MirrorMaker stores its offsets. It has additional keys.
`promoted` is the epoch and end offsets at which this cluster last became the writer. `follows` is
the peer's promotion epoch, or SEEDED. `id` is the ID of each of the peer's topics. `whole` marks
the initial copy as complete. `diverged` is the reason for a divergence."""

import json
import re
from hashlib import sha256
from io import BytesIO
from struct import pack
from time import time

from backup import Source, inherited_retention
from kafka import EARLIEST, INTERNAL, LATEST, LINK_TOPIC_PREFIX, Refused, length, read_length
from restore import DEFAULT_RETENTION, crc
from stream import HEAD, Head

SEEDED = "seeded"
BATCH = 500
# Configs that are specific to one cluster's brokers, or would alter or reject mirrored timestamps.
LOCAL = re.compile(r"\.replicas$|^unclean\.|^message\.timestamp\.")


def pattern(include):
    """Returns a regex for the mirrored topics that works in both Python and Java."""
    names = "|".join(re.escape(it).replace(r"\*", ".*") for it in include or ["*"])
    return f"(?!(?:{'|'.join(INTERNAL)})$|{LINK_TOPIC_PREFIX})(?:{names})".replace(",", r"\x2c")


def outlasts_default(key, value):
    """A shorter retention is not copied: it would delete a former writer's older records."""
    return value == "compact" or key == "retention.ms" and int(value) > DEFAULT_RETENTION


class Cluster(Source):
    """The local or the peer cluster. It does not wait for failovers; the caller retries."""

    def __init__(self, link, client, dial):
        super().__init__(None, 0)
        self.link, self.client, self.dial = link, client, dial
        self.journal = LINK_TOPIC_PREFIX + link["id"]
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
        """Returns the log end offsets. Raises Refused unless they equal the last stable offsets."""
        stable = self.offsets(self.keys, LATEST, True)
        for key, end in self.offsets(self.keys, LATEST, None).items():
            if stable[key] != end:
                raise Refused(
                    f"topic {key[0]} has records that are not yet committed or fully replicated"
                )
        return stable

    def token(self, ends):
        listed = sorted((self.topics[name]["id"], at, end) for (name, at), end in ends.items())
        return f"{sum(ends.values())}-{sha256(repr(listed).encode()).hexdigest()}"

    def describe(self, kind, names):
        resources = [{"kind": kind, "name": it, "keys": None} for it in names]
        reply = self.client.call("DescribeConfigs", resources=resources, synonyms=False, docs=False)
        return {it["name"]: it["configs"] for it in reply["results"]}

    def configs(self, names):
        """Returns the mirrored topic-level overrides (source 1) by topic (resource type 2)."""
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
        """Reads new journal records into `notes`."""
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
        """Appends the notes to the journal in the given order."""
        pairs = [(key, json.dumps({"offset": it}).encode()) for key, it in notes.items()]
        for at in range(0, len(pairs), BATCH):
            part = {"index": 0, "records": batch_of(pairs[at : at + BATCH])}
            topics = [{"name": self.journal, "partitions": [part]}]
            leader = self.leader((self.journal, 0))
            leader.call("Produce", transaction=None, acks=-1, timeout=3000, topics=topics)
        self.notes.update(pairs)


def key_of(name, **more):
    """Returns a key that is byte-identical to Kafka Connect's connector offset keys."""
    return json.dumps([name, more], separators=(",", ":")).encode()


def field(data):
    size = read_length(data)  # zigzag encoded: twice the size, or 1 for null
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
