"""Converts a backup to log segments and loads them into the bootstrap broker.

A producer could not preserve offsets or broker timestamps. A broker that finds segments in the
directory of a new partition validates and indexes them, as it does after a crash."""

import json
import os
import re
import subprocess
from functools import lru_cache
from shutil import copytree, rmtree
from time import time

from kafka import DATA, INTERNAL, LATEST, Refused, by_topic
from replicas import record
from sdk import pending, warn
from stream import HEAD, TRANSACTIONAL, Head, BackupError, frames, head

# Each directory is renamed to the next. The last is kept, empty, to mark the data as loaded.
ARRIVING, WAITING, LOADED = "/data/restore", "/data/restored", "/data/loaded"
SEGMENT_BYTES = 128 << 20
DEFAULT_RETENTION = 7 * 24 * 3600 * 1000  # Kafka's, in milliseconds


def multiply(one, other):
    """Multiplies two CRC-32C polynomials. The highest bit represents 1."""
    product = 0
    for bit in range(31, -1, -1):
        product ^= other * (one >> bit & 1)
        other = other >> 1 ^ 0x82F63B78 * (other & 1)
    return product


@lru_cache(1 << 14)
def zeros(count):
    """Returns the factor by which appending `count` zero bytes changes a CRC."""
    if count < 2:
        return 1 << 31 - 8 * count
    return multiply(zeros(count // 2), zeros(count - count // 2))


TABLE = [multiply(byte, zeros(1)) for byte in range(256)]


def crc(data, value=0):
    for byte in data:
        value = TABLE[value & 255 ^ byte] ^ value >> 8
    return value


def anonymized_header(batch):
    """Returns the batch header without its producer ID and leader epoch.

    The new cluster reuses these numbers, and would treat a new producer's records as duplicates.
    Python has no fast CRC-32C, so the checksum is adjusted by the CRC of the difference, which
    works because CRCs are linear. A corrupt batch therefore still fails its checksum."""
    old = head(batch)
    new = old._replace(leader=0, flags=old.flags & ~TRANSACTIONAL)
    new = new._replace(producer=-1, epoch=-1, sequence=-1)
    difference = crc(a ^ b for a, b in zip(HEAD.pack(*new)[21:], batch[21 : HEAD.size]))
    return HEAD.pack(
        *new._replace(crc=old.crc ^ multiply(difference, zeros(len(batch) - HEAD.size)))
    )


class Log:
    """The log segments of a partition."""

    def __init__(self, folder, start):
        remove(folder)
        os.mkdir(folder)
        self.folder, self.base, self.next = folder, start, start
        self.file = open(f"{folder}/{start:020d}.log", "xb")

    def add(self, batch):
        it = head(batch)
        if it.size + 12 != len(batch) or it.first + it.span < self.next:
            raise BackupError(
                f"the backup is corrupt at offset {self.next} of the partition log {self.folder}"
            )
        # A segment's index stores relative offsets in 31 bits.
        if self.file.tell() > SEGMENT_BYTES or it.first + it.span - self.base >= 1 << 31:
            self.file.close()
            self.base, self.file = it.first, open(f"{self.folder}/{it.first:020d}.log", "xb")
        self.file.writelines([anonymized_header(batch), memoryview(batch)[HEAD.size :]])
        self.next = it.first + it.span + 1

    def close(self, end):
        if self.next < end:
            # An empty batch, like those left by compaction, advances consumers and replicas to the
            # end offset.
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
    """Flushes all writes to the volume, then renames durably."""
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
                raise BackupError(f"the backup contains an invalid topic name: {it['name']!r}")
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
            raise BackupError("the backup is corrupt: unknown frame type")
    with open(f"{ARRIVING}/new.json", "w", encoding="utf-8") as plan:
        json.dump({"topics": topics, "groups": groups}, plan)
    os.rename(plan.name, f"{ARRIVING}/plan.json")


def finish():
    if os.path.exists(f"{ARRIVING}/plan.json"):
        rename(ARRIVING, WAITING)
    if not os.path.exists(f"{WAITING}/plan.json"):
        raise BackupError("cannot finish the restore: no complete backup was received")


def create(client, name, partitions, configs):
    """Creates a topic with one replica, because there is one broker. `rebalance` adds the rest."""
    configs = [{"name": key, "value": value} for key, value in configs.items()]
    topic = dict(name=name, partitions=partitions, copies=1, assignments=[], configs=configs)
    client.call("CreateTopics", topics=[topic], timeout=20000, check=False)


def restored_configs(topic, settings):
    """The topic's own configuration, and the source's retention unless this Database sets one."""
    inherited = topic["inherited"].items()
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
        # Hard links use no space, and preserve the files for a retry.
        for folder in (it for it in topic["logs"] if not os.path.exists(f"{DATA}/{it}")):
            remove(f"{WAITING}/next")
            copytree(f"{WAITING}/{folder}", f"{WAITING}/next", copy_function=os.link)
            os.rename(f"{WAITING}/next", f"{DATA}/{folder}")
        create(client, topic["name"], topic["partitions"], restored_configs(topic, settings))
    logs = {folder: log for topic in topics for folder, log in topic["logs"].items()}
    # The broker writes this file after loading a log. An earlier request would block the broker.
    if left := sum(not os.path.exists(f"{DATA}/{it}/partition.metadata") for it in logs):
        pending(f"the broker is loading {left} restored partitions", 1 - left / len(logs))
    keys = [(topic["name"], index) for topic in topics for index in range(topic["partitions"])]
    for (name, index), end in client.offsets(keys, LATEST).items():
        # The broker truncates a segment at the first batch with an invalid checksum.
        if logs[f"{name}-{index}"] != {"end": end, "bytes": size(f"{WAITING}/{name}-{index}")}:
            raise BackupError(
                f"the restored partition {index} of topic {name} is corrupt. Restore another backup"
            )
    known = client.topics()
    record(client, {known[it["name"]]["id"]: it["factor"] for it in topics})


def load_groups(client, groups, partitions):
    if groups and "__consumer_offsets" not in client.topics():
        # Kafka would create this topic itself, but only once enough brokers have joined.
        configs = {"cleanup.policy": "compact", "compression.type": "producer"}
        create(client, "__consumer_offsets", partitions, configs | {"segment.bytes": "104857600"})
    for group in groups:
        if missing := set(map(tuple, group["positions"])) - client.positions(group["name"]):
            topics = by_topic(
                (name, dict(index=index, offset=offset, epoch=-1, note=note))
                for name, index, offset, note in missing
            )
            no_member = dict(generation=-1, member="", instance=None)
            client.call("OffsetCommit", group=group["name"], topics=topics, **no_member)


def load(client, settings):
    """Returns once the broker has durably loaded all restored data."""
    if not os.path.exists(LOADED):
        if not os.path.exists(f"{WAITING}/plan.json"):
            raise BackupError(
                "the restored data is missing from the volume. Restore the backup again"
            )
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
            pending(f"the broker is still loading the restored data: {error}", 0.9)
        rename(WAITING, LOADED)
    for it in os.scandir(LOADED):
        (rmtree if it.is_dir() else os.remove)(it.path)
