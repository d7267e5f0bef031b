"""Link state that the brokers and the worker share: end offsets and the journal.

The journal is the compacted topic in which the worker saves MirrorMaker's offsets, and other keys.
`promoted` is the epoch and end offsets at which this cluster last became the writer. `follows` is
the peer's promotion epoch, or SEEDED. `id` is the ID of each of the peer's topics. `whole` marks
the initial copy as complete. `diverged` is the reason for a divergence."""

import json
import re
from collections import defaultdict
from hashlib import sha256

from kafka import CLUSTER_SOURCES, EARLIEST, INTERNAL, LATEST, LINK_TOPIC_PREFIX
from kafka import OFFSET_OUT_OF_RANGE, OWN_TOPIC_PREFIX, TOPIC_SOURCE, Refused
from state import State

SEEDED = "seeded"
DEFAULT_RETENTION = 7 * 24 * 3600 * 1000  # Kafka's, in milliseconds
# Configs that are specific to one cluster's brokers, or would alter or reject mirrored timestamps.
LOCAL = re.compile(r"\.replicas$|^unclean\.|^message\.timestamp\.")


class RecordsDeleted(Exception):
    """Records were deleted before they were read."""


def pattern(include):
    """Returns a regex for the mirrored topics that works in both Python and Java."""
    names = "|".join(re.escape(it).replace(r"\*", ".*") for it in include or ["*"])
    return f"(?!(?:{'|'.join(INTERNAL)})$|{OWN_TOPIC_PREFIX})(?:{names})".replace(",", r"\x2c")


def outlasts_default(key, value):
    """A shorter retention is not copied: it would delete a former writer's older records."""
    if key == "retention.ms":
        return not 0 <= int(value) <= DEFAULT_RETENTION
    return (key, value) == ("cleanup.policy", "compact")


class Cluster:
    """The local or the peer cluster. It does not wait for failovers; the caller retries."""

    def __init__(self, link, client, dial):
        self.clients, self.state = {}, State(client)
        self.link, self.client, self.dial = link, client, dial
        self.journal = LINK_TOPIC_PREFIX + link["id"]
        self.notes, self.journal_id, self.next = {}, None, 0
        self.refresh()

    def refresh(self):
        self.topics, self.brokers = self.client.topics(), self.client.brokers()
        wanted = re.compile(pattern(self.link.get("include")))
        self.selected = {name: it for name, it in self.topics.items() if wanted.fullmatch(name)}
        self.keys = [(name, at) for name, it in self.selected.items() for at in it["partitions"]]

    def broker(self, number):
        if number not in self.clients:
            self.clients[number] = self.dial(self.brokers[number]["host"])
        return self.clients[number]

    def leader(self, key):
        partition = self.topics.get(key[0], {"partitions": {}})["partitions"].get(key[1])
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

    def first_record(self, key, offset, **options):
        """Fetches once. Returns the first record, if there is one, and the next offset to fetch."""
        try:
            records, following = self.leader(key).read(
                self.topics[key[0]]["id"], key[1], offset, FirstOnly=True, **options
            )
        except Refused as error:
            if error.code == OFFSET_OUT_OF_RANGE and self.offsets([key], EARLIEST)[key] > offset:
                raise RecordsDeleted from None
            raise
        return records[0] if records else None, following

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

    def configs(self, names):
        """Returns the mirrored topic-level overrides by topic."""
        return {
            topic: {
                key: it["Value"]
                for key, it in configs.items()
                if it["Source"] == TOPIC_SOURCE and not LOCAL.search(key)
            }
            for topic, configs in self.client.configs("TOPIC", names).items()
        }

    def configs_for(self, mirror, names):
        """Like `configs`, plus inherited retention that the mirror's spec.config does not set."""
        explicit, wanted = mirror.client.cluster_retention(), self.configs(names)
        for topic, configs in self.client.configs("TOPIC", names).items():
            for key in {"cleanup.policy", "retention.ms"} - explicit.keys():
                it = configs[key]
                if it["Source"] in CLUSTER_SOURCES and outlasts_default(key, it["Value"]):
                    wanted[topic][key] = it["Value"]
        return wanted

    def delete(self, names):
        for name in names:
            self.client.delete_topic(self.topics[name]["id"])

    def create_journal(self):
        configs = {"cleanup.policy": "compact", "compression.type": "uncompressed"}
        configs |= dict.fromkeys(["segment.bytes", "max.message.bytes"], str(4 << 20))
        self.client.create_topic(self.journal, 1, min(3, len(self.client.brokers(True))), configs)

    def read(self):
        """Reads new journal records into `notes`."""
        topic_id = self.topics[self.journal]["id"]
        if topic_id != self.journal_id:
            self.notes, self.journal_id, self.next = {}, topic_id, None
        leader = self.leader((self.journal, 0))
        self.next = leader.read_table(self.journal, topic_id, self.notes, self.next)

    def noted(self, key, default=None):
        return json.loads(self.notes[key])["offset"] if self.notes.get(key) else default

    def write(self, notes):
        """Appends the notes to the journal in the given order."""
        pairs = [(key, json.dumps({"offset": it})) for key, it in notes.items()]
        if pairs:
            self.client.call("Append", Topic=self.journal, Records=pairs)
        self.notes.update(pairs)


def key_of(name, **more):
    """Returns a key of the journal."""
    return json.dumps([name, more], separators=(",", ":"))
