"""Backs up and restores the cluster as a mover would, but runs the calls of all brokers in this
process. `extra` copies it into a broker's container for restores.py and increments.py.
"""

import json
import os
import re
import socket
import tempfile
from contextlib import suppress
from pathlib import Path
from threading import Thread

from confluent_kafka import Consumer, TopicPartition

import backup
import restore
import sdk
from kafka import DATA, KEY, RENUMBERED, UNRESTORED, Client
from state import State

MEMBER = {"bootstrap.servers": "localhost:9094", "security.protocol": "SSL", "log_level": 0}
MEMBER |= {f"ssl.{it}.location": KEY for it in ("ca", "certificate", "key")}
MEMBER["ssl.endpoint.identification.algorithm"] = "none"
MEMBER["allow.auto.create.topics"] = False

client, scratch = Client(seconds=30), Path(tempfile.mkdtemp(dir="/run/db"))
own_node = re.search(r"node\.id=(\d+)", Path(DATA, "meta.properties").read_text("utf-8"))[1]
brokers = [f"m{node}" for node in sorted(client.brokers())]
config = {"restore.keepExpired": "false", "restore.maxPaddingRecords": "100000"}
rows = [f"{it}\t{it[1:]}\t-\t-\tdata\t0\t0\tjoined\n" for it in brokers]
(scratch / "members").write_text("".join(rows))
(scratch / "settings").write_text("")
os.environ.update(DB_SCRATCH=str(scratch), DB_RESULT=f"{scratch}/result")
os.environ.update(DB_MEMBERS=f"{scratch}/members", DB_SETTINGS=f"{scratch}/settings")
os.environ.update(DB_SELF_NUMERIC_ID=own_node)
assert backup.checkpoint_millis(client) > 60000
restore.checkpoint_millis = lambda _: 0  # no broker crashes in these tests
backup.settings = restore.settings = lambda typed: config


class Failed(Exception):
    pass


def call(verb, part, member, request, respond):
    """Returns the verb's result. `respond` is the other end of its standard input and output."""
    os.environ.update(DB_PARAM_PART=part, DB_SELF_NUMERIC_ID=member[1:])
    os.environ["DB_SELF_COMPONENT"] = "data" if member in brokers else "controller"
    ours, theirs = socket.socketpair()

    def serve():
        with ours, ours.makefile("rb") as output, suppress(ConnectionError):
            ours.sendall(json.dumps(request).encode() + b"\n")
            respond(output, ours)

    (server := Thread(target=serve)).start()
    saved = os.dup(0), os.dup(1)
    for descriptor in 0, 1:
        os.dup2(theirs.fileno(), descriptor)
    theirs.close()
    sdk._notices.clear()
    try:
        with suppress(SystemExit):
            verb()
    finally:
        for descriptor, original in enumerate(saved):
            os.dup2(original, descriptor)
            os.close(original)
        server.join()
    result = json.loads((scratch / "result").read_text("utf-8"))
    if "error" in result:
        raise Failed(result["error"]["message"])
    return result


class Backup:
    """A backup set. A dedicated controller takes part in it."""

    def __init__(self, previous=None, after_plan=None, before_commit=None):
        os.environ["DB_PARAM_SET"] = os.urandom(8).hex()
        self.members, self.files, self.contents, self.copied = [*brokers, "m10001"], [], {}, {}
        known = {it["name"]: it for it in previous.files} if previous else {}
        request = {"previous": previous and {"plan": previous.plan, "files": previous.files}}
        self.plan = json.loads(self.part("begin", brokers[0], **request)[0])
        if after_plan:
            after_plan(self)
        for member in self.members:
            for it in json.loads(self.part("list", member, plan=self.plan, **request)[0]):
                name = it["name"]
                if it.get("reuse"):
                    self.store(name, member, previous.contents[name], known[name]["attributes"])
                    continue
                self.copied[name], result = self.part("file", member, **it)
                self.store(name, member, self.copied[name], it["attributes"] | result["output"])
        if before_commit:
            before_commit(self)
        request = {"plan": self.plan, "files": list(self.files)}
        for member in reversed(self.members):
            name = f"commit.{member}"
            self.copied[name], self.result = self.part("commit", member, **request)
            self.store(name, member, self.copied[name], {})

    def part(self, part, member, **request):
        data = []
        request["members"] = self.members
        result = call(backup.back_up, part, member, request, lambda it, _: data.append(it.read()))
        return data[0], result

    def store(self, name, member, data, attributes):
        assert name not in self.contents and re.fullmatch(r"[\w.-]{1,200}", name), name
        self.contents[name] = data
        self.files.append({"name": name, "member": member, "bytes": len(data)})
        self.files[-1]["attributes"] = attributes

    def restore_part(self, part, member=brokers[0]):
        def respond(requests, responses):
            for line in filter(bytes.strip, requests):
                name, start, length = line.decode().split()
                responses.sendall(self.contents[name][int(start) : int(start) + int(length)])

        request = {"members": self.members, "plan": self.plan, "files": self.files}
        return call(restore.restore, part, member, request, respond)

    def begin_restore(self):
        State(client).write({"restore": {"phase": "creating"}})  # permits a restore in place
        self.restore_part("begin")

    def restore(self):
        """Returns the warnings."""
        self.begin_restore()
        for member in self.members:
            self.restore_part("load", member)
        return self.restore_part("end").get("warnings", [])


def consumer(group):
    options = {"group.id": group, "enable.auto.commit": False, "enable.partition.eof": True}
    return Consumer(MEMBER | options | {"queued.max.messages.kbytes": 1024})


def read(topic, partitions=1):
    """Returns the records that the topic has now. A busy topic never reports its end."""
    reader, messages = consumer("reader"), []
    assigned = [TopicPartition(topic, index, -2) for index in range(partitions)]
    reader.assign(assigned)
    ends = {it.partition: reader.get_watermark_offsets(it, 60)[1] for it in assigned}
    while ends:
        message = reader.poll(60)
        error, index = message.error(), message.partition()
        if not error and message.offset() < ends.get(index, 0):
            messages.append(message)
        elif not error or error.code() == error._PARTITION_EOF:
            ends.pop(index, None)
    reader.close()
    return messages


def clean_up(prefix):
    os.remove(RENUMBERED)
    os.remove(UNRESTORED)
    State(client).write({"restore": None})
    for name, topic in client.topics().items():
        if name.startswith(prefix):
            client.delete_topic(topic["id"])
