"""Tests the retention of restored and mirrored topics.

`extra` runs it in a broker's container, while the cluster has `log.retention.ms: 10d`.
"""

import os
import re
from collections import defaultdict
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from time import sleep, time
from unittest.mock import Mock

import backup
import restore
from journal import Cluster, batch_of, outlasts_default
from kafka import Client, Refused

BROKER = int(re.search(r"node\.id=(\d+)", Path("/run/db/server.properties").read_text())[1])
TOPIC, TEN_DAYS = "retained", {"retention.ms": "864000000"}


class PinnedClient(Client):
    """Creates topics on this broker, which is the only one in a real restore."""

    def call(self, api, /, **request):
        if api == "CreateTopics":
            assignments = [{"index": 0, "replicas": [BROKER]}]
            request["topics"][0].update(partitions=-1, copies=-1, assignments=assignments)
        return super().call(api, **request)


def retry(action):
    for _ in range(60):
        with suppress(BlockingIOError, Refused):
            return action()
        sleep(0.5)
    return action()


def delete_topic():
    cluster.refresh()
    cluster.delete([TOPIC])
    while os.path.exists(f"{restore.DATA}/{TOPIC}-0"):
        sleep(0.2)


def restored(settings, days_later=0):
    """Returns the topic's configuration, and whether the restore warned."""
    delete_topic()
    restore.warn, restore.time = Mock(), lambda: time() + days_later * 86400
    restore.receive(BytesIO(saved.getvalue()))
    restore.finish()
    retry(lambda: restore.load(client, defaultdict(lambda: None, settings)))
    os.rmdir(restore.LOADED)
    return cluster.configs([TOPIC])[TOPIC], restore.warn.called


client = PinnedClient(seconds=20)
restore.create(client, TOPIC, 1, {})
topics = [{"name": TOPIC, "partitions": [{"index": 0, "records": batch_of([(b"", b"record")])}]}]
retry(lambda: client.call("Produce", transaction=None, acks=-1, timeout=3000, topics=topics))
cluster = Cluster({"id": "retention"}, client, Client)

mirror_without_settings = Mock(describe=lambda *_: {"": []})
assert cluster.configs_for(mirror_without_settings, [TOPIC]) == {TOPIC: TEN_DAYS}
assert cluster.configs_for(cluster, [TOPIC]) == {TOPIC: {}}
assert not outlasts_default("retention.ms", "1000") and not outlasts_default("retention.bytes", "9")

catalog = [it for it in cluster.catalog()[0] if it["name"] == TOPIC], {}
cluster.catalog, saved = lambda: catalog, BytesIO()
backup.write(cluster, saved)

restore.pending, restore.record = Mock(side_effect=BlockingIOError), Mock()
restore.ARRIVING, restore.WAITING, restore.LOADED = (f"/data/test-{it}" for it in range(3))
assert restored({}) == (TEN_DAYS, False)
assert restored({}, days_later=11) == (TEN_DAYS, True)
assert restored({"log.retention.ms": 10**9}, days_later=11) == ({}, False)
assert restored({"restore.keepExpired": True}, days_later=11) == ({"retention.ms": "-1"}, False)
delete_topic()
