"""Tests the mirror's reaction to a rollback of its source. `extra` runs it in a broker's container.

One real cluster is both ends of the link, and MirrorMaker is simulated. A rollback is simulated
by recreating the topic and writing its new ID to the journal.
"""

from contextlib import suppress
from time import monotonic, sleep

import mirror
from continuity import is_same_batch
from journal import SEEDED, Cluster, batch_of, key_of
from kafka import Client, Refused
from stream import head

LINK = {"id": "rollback", "role": "Mirror", "include": ["orders"]}
CONNECTOR = "records-0"


class Maker:
    task = None

    def run(self, _, connector, excluded):
        self.task = connector, excluded

    def stop(self, *_):
        self.task = None

    def is_ready(self):
        return True


def retry(action):
    """Waits for metadata to reach all brokers."""
    for _ in range(60):
        with suppress(Refused, KeyError):
            cluster.refresh()
            return action()
        sleep(0.5)
    return action()


def replace_source(*values):
    cluster.delete(cluster.selected)
    sleep(2)
    topic = dict(name="orders", partitions=1, copies=3, assignments=[], configs=[])
    cluster.client.call("CreateTopics", topics=[topic], timeout=15000, check=False)
    for value in values:
        produce(value)
    notes = {key_of("id", of=CONNECTOR, topic="orders"): cluster.topics["orders"]["id"]}
    retry(lambda: cluster.write(notes | {mirror.DIVERGED: ""}))


def produce(value):
    topics = [{"name": "orders", "partitions": [{"index": 0, "records": batch_of([(b"", value)])}]}]
    request = dict(transaction=None, acks=-1, timeout=3000, topics=topics)
    retry(lambda: cluster.leader(("orders", 0)).call("Produce", **request))


def start_worker(expected_flow):
    worker, deadline = mirror.Worker(Maker()), monotonic() + 30
    while (status := worker.answer("link-status", LINK, ["localhost"]))["flow"] == "Connecting":
        assert monotonic() < deadline, status
        sleep(0.5)
    assert status["flow"] == expected_flow, status
    if expected_flow == "Diverged":
        assert "lost records of topic orders" in status["message"], status
        assert worker.maker.task is None
    return worker


class Leaderless(Client):
    topic = "orders"

    def topics(self):
        topics = super().topics()
        topics[self.topic]["partitions"][0]["leader"] = -1
        return topics


def unreachable(_):
    raise ConnectionRefusedError


# Compaction is not a rollback.
saved = head(batch_of([(b"a", b"1"), (b"b", b"2")]))
assert not is_same_batch(saved, saved._replace(crc=0))
assert not is_same_batch(saved, saved._replace(crc=0, count=1, span=0))
assert is_same_batch(saved, saved._replace(crc=0, count=1))
assert is_same_batch(saved, saved._replace(crc=0, flags=saved.flags | 64))
assert is_same_batch(saved, saved._replace(crc=0, first=2))

mirror.dial, mirror.acls = Client, lambda _: {mirror.COPIES}
cluster = Cluster(LINK, Client(seconds=20), Client)
cluster.create_journal()
replace_source(b"first", b"second")
cluster.write({mirror.FOLLOWS: SEEDED, mirror.offset_key(CONNECTOR, "orders", 0): 1})
start_worker("Replicating")
restarted = start_worker("Replicating")

# The mirror itself has lost a record.
end = key_of("end", of=CONNECTOR, partition=0, topic=cluster.topics["orders"]["id"])
cluster.read()
assert cluster.noted(end) == 2
cluster.write({end: 3})
start_worker("Diverged")
cluster.write({end: 2, mirror.DIVERGED: ""})

# An offline topic does not stop the others, and is verified before it is copied again.
mirror.dial, mirror.OFFLINE_SECONDS = Leaderless, 1
partial = start_worker("Stalled")
assert partial.maker.task == (CONNECTOR, ["orders"])
assert partial.progress.configured > 0, "topic configurations were not copied"
mirror.dial, partial.peer.client = Client, Client()
replace_source(b"first", b"other")
assert partial.tend()["flow"] == "Diverged"

# Producers have reached the copied offset again.
replace_source(b"first", b"other")
start_worker("Diverged")
replace_source(b"first")
start_worker("Diverged")

# MirrorMaker does not run when an unreachable source returns.
cluster.write({mirror.DIVERGED: ""})
mirror.dial, restarted.peer = unreachable, None
sleep(5)
assert restarted.maker.task
assert restarted.tend()["flow"] == "Connecting"
assert restarted.maker.task is None

# The same applies to a source that answers, but whose journal is offline.
mirror.dial, Leaderless.topic = Leaderless, cluster.journal
restarted.maker.run(None, CONNECTOR, [])
assert restarted.tend()["flow"] == "Connecting"
assert restarted.maker.task is None
cluster.delete(["orders", cluster.journal])
