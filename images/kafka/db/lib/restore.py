"""Makes log files of a backup, and gives them to the founder's broker. A producer could keep
neither the offsets nor the times that a broker gave. A broker that finds files in the folder of a
new partition checks and indexes them, as after a crash.
"""

import json
import os
import re
import subprocess
from functools import lru_cache
from shutil import copytree, rmtree
from time import time

from kafka import DATA, INTERNAL, LATEST, Refused, by_topic
from replicas import DEFAULT, record
from sdk import pending, warn
from stream import HEAD, TRANSACTIONAL, Head, Unfit, frames, head

# One folder is renamed to the next. The last stays, empty, and says that the data is Kafka's.
ARRIVING, WAITING, LOADED = "/data/restore", "/data/restored", "/data/loaded"
SEGMENT_BYTES = 128 << 20
DEFAULT_RETENTION = 7 * 24 * 3600 * 1000  # Kafka's, in milliseconds


def times(one, other):
    """The product of two polynomials of CRC-32C, in which 1 is the highest bit."""
    product = 0
    for bit in range(31, -1, -1):
        product ^= other * (one >> bit & 1)
        other = other >> 1 ^ 0x82F63B78 * (other & 1)
    return product


@lru_cache(1 << 14)
def zeros(count):
    """The factor by which so many further bytes of 0 change a CRC."""
    if count < 2:
        return 1 << 31 - 8 * count
    return times(zeros(count // 2), zeros(count - count // 2))


TABLE = [times(byte, zeros(1)) for byte in range(256)]


def crc(data, value=0):
    for byte in data:
        value = TABLE[value & 255 ^ byte] ^ value >> 8
    return value


def disown(batch):
    """The head without producer and leader's epoch: the new cluster gives these numbers anew, and
    would take a new producer's records for repetitions. Python has no fast CRC-32C, but a CRC is
    linear: it changes by that of the difference. So a damaged batch stays one, too."""
    old = head(batch)
    new = old._replace(leader=0, flags=old.flags & ~TRANSACTIONAL)
    new = new._replace(producer=-1, epoch=-1, sequence=-1)
    difference = crc(a ^ b for a, b in zip(HEAD.pack(*new)[21:], batch[21 : HEAD.size]))
    return HEAD.pack(*new._replace(crc=old.crc ^ times(difference, zeros(len(batch) - HEAD.size))))


class Log:
    """The files of a partition."""

    def __init__(self, folder, start):
        remove(folder)
        os.mkdir(folder)
        self.folder, self.base, self.next = folder, start, start
        self.file = open(f"{folder}/{start:020d}.log", "xb")

    def add(self, batch):
        it = head(batch)
        if it.size + 12 != len(batch) or it.first + it.span < self.next:
            raise Unfit(f"the backup is damaged at offset {self.next} of {self.folder}")
        # An index counts the offsets of its file in 31 bits.
        if self.file.tell() > SEGMENT_BYTES or it.first + it.span - self.base >= 1 << 31:
            self.file.close()
            self.base, self.file = it.first, open(f"{self.folder}/{it.first:020d}.log", "xb")
        self.file.writelines([disown(batch), memoryview(batch)[HEAD.size :]])
        self.next = it.first + it.span + 1

    def close(self, end):
        if self.next < end:
            # An empty batch, as compaction leaves one: it brings readers and copies to the end.
            empty = Head(end - 1, HEAD.size - 12, 0, 2, 0, 0, 0, -1, -1, -1, -1, -1, 0)
            checksum = crc(HEAD.pack(*empty)[21:], 0xFFFFFFFF) ^ 0xFFFFFFFF
            self.add(HEAD.pack(*empty._replace(crc=checksum)))
        self.file.close()
        return {"end": self.next, "bytes": size(self.folder)}


def size(folder):
    return sum(it.stat().st_size for it in os.scandir(folder))


def remove(*folders):
    for folder in filter(os.path.exists, folders):
        rmtree(folder)


def rename(old, new):
    """When all that was written is on the volume."""
    subprocess.run(["sync", "-f", "/data"], check=True)
    os.rename(old, new)
    subprocess.run(["sync", "/data"], check=True)


def receive(file):
    remove(WAITING, ARRIVING)
    os.mkdir(ARRIVING)
    topics, groups = [], []
    for kind, it in frames(file):
        if kind == b"T":
            if not re.fullmatch(r"[\w.-]{1,249}", it["name"], re.ASCII) or it["name"] in INTERNAL:
                raise Unfit(f"no topic can have the name {it['name']!r}")
            topics.append({**it, "logs": {}})
        elif kind == b"P":
            folder = f"{topics[-1]['name']}-{it['index']:d}"
            log = Log(f"{ARRIVING}/{folder}", it["start"])
        elif kind == b"B":
            log.add(it)
            if (timestamp := head(it).newest) > 0:
                topics[-1]["oldest"] = min(timestamp, topics[-1].get("oldest", timestamp))
        elif kind == b"E":
            topics[-1]["logs"][folder] = log.close(it["end"])
        elif kind == b"G":
            groups.append(it)
        else:
            raise Unfit("the backup is damaged")
    with open(f"{ARRIVING}/new.json", "w", encoding="utf-8") as plan:
        json.dump({"topics": topics, "groups": groups}, plan)
    os.rename(plan.name, f"{ARRIVING}/plan.json")


def finish():
    if os.path.exists(f"{ARRIVING}/plan.json"):
        rename(ARRIVING, WAITING)
    if not os.path.exists(f"{WAITING}/plan.json"):
        raise Unfit("no whole backup has arrived")


def create(client, name, partitions, configs):
    """With one copy, as there is one broker. `rebalance` makes the others."""
    configs = [{"name": key, "value": value} for key, value in configs.items()]
    topic = dict(name=name, partitions=partitions, copies=1, assignments=[], configs=configs)
    client.call("CreateTopics", topics=[topic], timeout=20000, check=False)


def restored_configs(topic, settings):
    """The topic's own configuration, and the source's retention unless this Database sets one."""
    inherited = topic.get("inherited", {}).items()
    configs = {key: value for key, value in inherited if settings[f"log.{key}"] is None}
    keep = {"retention.ms": "-1"} if settings["restore.keepExpired"] else {}
    return configs | topic["configs"] | keep


def has_expired_records(topic, settings):
    configs = restored_configs(topic, settings)
    policy = configs.get("cleanup.policy", settings["log.cleanup.policy"] or "delete")
    retention = int(configs.get("retention.ms", settings["log.retention.ms"] or DEFAULT_RETENTION))
    now = time() * 1000
    return "delete" in policy and 0 <= retention < now - topic.get("oldest", now)


def load_topics(client, topics, settings):
    known = client.topics()
    for topic in (it for it in topics if it["name"] not in known):
        # Links take no room, and leave the files for a new attempt.
        for folder in (it for it in topic["logs"] if not os.path.exists(f"{DATA}/{it}")):
            remove(f"{WAITING}/next")
            copytree(f"{WAITING}/{folder}", f"{WAITING}/next", copy_function=os.link)
            os.rename(f"{WAITING}/next", f"{DATA}/{folder}")
        create(client, topic["name"], topic["partitions"], restored_configs(topic, settings))
    logs = {folder: log for topic in topics for folder, log in topic["logs"].items()}
    # The broker writes this file when it has read a log. Until then a question would block it.
    if left := sum(not os.path.exists(f"{DATA}/{it}/partition.metadata") for it in logs):
        pending(f"{left} partitions are being read", 1 - left / len(logs))
    keys = [(topic["name"], index) for topic in topics for index in range(topic["partitions"])]
    for (name, index), end in client.offsets(keys, LATEST).items():
        # The broker cuts a file off where a batch has a wrong checksum.
        if logs[f"{name}-{index}"] != {"end": end, "bytes": size(f"{WAITING}/{name}-{index}")}:
            raise Unfit(f"partition {index} of topic {name} is damaged: restore another backup")
    known = client.topics()
    record(client, {known[it["name"]]["id"]: it.get("factor", DEFAULT) for it in topics})


def load_groups(client, groups, partitions):
    if groups and "__consumer_offsets" not in client.topics():
        # As Kafka would, but that waits for as many brokers as the cluster is to have.
        configs = {"cleanup.policy": "compact", "compression.type": "producer"}
        create(client, "__consumer_offsets", partitions, configs | {"segment.bytes": "104857600"})
    for group in groups:
        if missing := set(map(tuple, group["positions"])) - client.positions(group["name"]):
            topics = by_topic(
                (name, dict(index=index, offset=offset, epoch=-1, note=note))
                for name, index, offset, note in missing
            )
            nobody = dict(generation=-1, member="", instance=None)
            client.call("OffsetCommit", group=group["name"], topics=topics, **nobody)


def load(client, settings):
    """Returns when the broker has everything, for good."""
    if not os.path.exists(LOADED):
        if not os.path.exists(f"{WAITING}/plan.json"):
            raise Unfit("the restored data is gone from the volume: restore anew")
        with open(f"{WAITING}/plan.json", encoding="utf-8") as file:
            plan = json.load(file)
        if expired := [it["name"] for it in plan["topics"] if has_expired_records(it, settings)]:
            warn(
                f"Retention will delete old restored records from {len(expired)} topics, such as "
                f"{expired[0]}. To keep them, restore again with restore.keepExpired: true."
            )
        try:
            load_topics(client, plan["topics"], settings)
            load_groups(client, plan["groups"], settings["offsets.topic.num.partitions"])
        except Refused as error:
            # No partition, leader, coordinator or broker yet; or the topic is there already.
            if error.code not in (3, 5, 6, 14, 15, 16, 36, 38):
                raise
            pending(f"the broker takes the data: {error}", 0.9)
        rename(WAITING, LOADED)
    for it in os.scandir(LOADED):
        (rmtree if it.is_dir() else os.remove)(it.path)
