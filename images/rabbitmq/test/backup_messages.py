"""Tests of the messages in backups. `extra` appends this file to member_client.py."""

import glob
import gzip
import hashlib
import os
import random
import subprocess
import sys
import threading
import time

sys.path.insert(0, "/db/lib")
os.environ.update(DB_TLS="Required", DB_SECRETS="/run/db/secrets")
import batches
import queue_files

VHOST, COUNT = "messages", 60
BUSY = {"busy-classic": "classic", "busy-quorum": "quorum", "busy-stream": "stream"}
FULL = {"x-max-length": COUNT - 5, "x-overflow": "reject-publish"}
LONG_NAME = "\u00e9" * 126  # 252 bytes
# The entries of each stream: a compressed batch (z), an AMQP message (m), bytes that are not
# AMQP (r) or a stored offset (o).
STREAMS = {"mixed-\u00e9": "zmrzzomromzo", "compressed": "zz", "tracking": "o"}
RAW_ENTRY, SMALL_ENTRY = b"\0\0\0\2{}", b"\0\0\0\6\0\x53\x75\xa0\1x"
CAPPED = {"x-max-length-bytes": 500000, "x-stream-max-segment-size-bytes": 50000}
DIGESTS = "/run/db/stream-digests.json"
HELD, DEAD_COUNT = 'held "\u00e9\\', 40
EXPIRED_COUNT = 3000
BOUNDS = "/run/db/busy-bounds.json"
# The members, starting with the local one.
HOSTS = sys.argv[1:]
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def connect(host="localhost"):
    return login("app", secret("app"), VHOST, host)


def body_of(number):
    """Classic queues store messages above 4 kB in a shared store, which is compacted."""
    size = (10, 3000, 9000, 60000)[number % 4]
    return b"%d " % number + random.Random(number).randbytes(size)


def read_all(channel, name, **options):
    channel.basic_qos(prefetch_count=200)
    # The count of a stream lags, and a quorum queue reports zero while it is busy.
    expected, timeouts = channel.queue_declare(name, passive=True).method.message_count or 1, 0
    for delivery, properties, body in channel.consume(name, inactivity_timeout=1, **options):
        if delivery is None:
            timeouts += 1
            if expected > 0 and timeouts < 30:
                continue
            channel.cancel()
            return
        expected -= 1
        number = int(body.split(b" ", 1)[0])
        assert body == body_of(number), (name, number)
        channel.basic_ack(delivery.delivery_tag)
        yield number, delivery, properties


def local_queues(position):
    """Queues whose only replica is on one member."""
    quorum = {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}
    return {
        f"classic-{position}": {},
        f"priority-{position}": {"x-max-priority": 3},
        f"quorum-{position}": quorum,
    }


def fill(channel, queues):
    for name, arguments in queues.items():
        channel.queue_declare(name, durable=True, arguments=arguments)
        channel.exchange_declare(name, "topic", durable=True)
        channel.queue_bind(name, name, "key.#")
        for number in range(COUNT):
            properties = pika.BasicProperties(delivery_mode=2, priority=number % 3)
            channel.basic_publish(name, f"key.{number}", body_of(number), properties)


def fill_unsupported_queues(channel):
    """A backup omits their messages. They must not prevent the restore of the other queues."""
    for name, kind in ("", "classic"), ("..", "classic"), (LONG_NAME, "quorum"):
        declared = channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
        channel.queue_bind(declared.method.queue, "amq.topic", "unsupported")
    channel.basic_publish("amq.topic", "unsupported", body_of(0), PERSISTENT)


def fill_delay_queues(channel):
    """Their messages expire between the backup and the restore, and must not be lost."""
    definition = {"dead-letter-exchange": "amq.direct", "message-ttl": 3600000}
    api("PUT", f"policies/{VHOST}/delay", {"pattern": "^delay-", "definition": definition})
    for kind in "classic", "quorum":
        channel.queue_declare(f"delay-{kind}", durable=True, arguments={"x-queue-type": kind})
        channel.queue_bind(f"delay-{kind}", "amq.topic", "delay")
    channel.basic_publish("amq.topic", "delay", body_of(7), PERSISTENT)


def batch_of(number):
    records = (b"\0\0\0\6\0\x53\x75\xa0\1" + bytes([number])) * 3  # AMQP 1.0 data sections
    data = gzip.compress(records, mtime=0)
    return batches.BATCH_HEADER.pack(0x90, 3, len(records), len(data)) + data


def stream_client(name):
    return batches.StreamClient({"vhost": VHOST, "name": name}, HOSTS[0])


def fill_streams(channel):
    for name, entries in STREAMS.items():
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
        with stream_client(name) as stream:
            stream.connect()
            for number, kind in enumerate(entries):
                if kind == "z":
                    stream.publish(batch_of(number))
                elif kind == "r":
                    stream.publish(RAW_ENTRY)
                elif kind == "m":
                    channel.basic_publish("", name, body_of(number))
                else:
                    stream.run(stream.client.store_offset(stream.name, "reader", number))
                    time.sleep(0.3)  # Otherwise the offset shares a chunk with the next message.
    channel.queue_declare("capped", durable=True, arguments={"x-queue-type": "stream", **CAPPED})
    with stream_client("capped") as stream:
        stream.publish(SMALL_ENTRY * 20000)
    channel.queue_declare("filtered", durable=True, arguments={"x-queue-type": "stream"})
    channel.basic_publish("", "filtered", bytes(3 << 20))  # exceeds the default frame size
    for number, value in enumerate("aba"):
        properties = pika.BasicProperties(headers={"x-stream-filter-value": value})
        channel.basic_publish("", "filtered", body_of(number), properties)
    with open(DIGESTS, "w") as file:
        json.dump(stream_digests(), file)


def stream_digests():
    counts = {name: len(it) - it.count("o") + 2 * it.count("z") for name, it in STREAMS.items()}
    digests = {}
    for name, count in (counts | {"capped": 20000, "filtered": 4}).items():
        with stream_client(name) as stream:
            chunks = list(stream.read(end=1 << 60))
        assert sum(it.num_records for it in chunks) == count, name
        digests[name] = hashlib.sha256(b"".join(it.data for it in chunks)).hexdigest()
    return digests


def verify_streams(channel):
    with open(DIGESTS) as file:
        assert stream_digests() == json.load(file)
    channel.basic_qos(prefetch_count=9)
    arguments = {"x-stream-offset": "first", "x-stream-filter": "b"}
    for _, _, body in channel.consume("filtered", arguments=arguments, inactivity_timeout=30):
        assert body is not None, "the filter value is lost"
        if body == body_of(1):
            break


def fill_held_queues(channel):
    """Creates dead letters without a route, and messages that a cancelled consumer holds."""
    definition = {"dead-letter-exchange": "amq.direct", "dead-letter-strategy": "at-least-once"}
    definition |= {"overflow": "reject-publish", "max-length": COUNT}
    api("PUT", f"policies/{VHOST}/held", {"pattern": "^held", "definition": definition})
    channel.confirm_delivery()
    fill(channel, {name: {"x-queue-type": "quorum"} for name in (HELD, "cancelled")})
    for _ in range(DEAD_COUNT):
        channel.basic_reject(channel.basic_get(HELD)[0].delivery_tag, requeue=False)
    channel.basic_qos(prefetch_count=1)
    next(channel.consume("cancelled"))
    channel.cancel()


def fill_expired_queue(channel):
    """Creates dead letters without a route that expire again while they are restored."""
    arguments = {"x-queue-type": "quorum", "x-message-ttl": 0, "x-overflow": "reject-publish"}
    arguments |= {"x-dead-letter-exchange": "absent", "x-dead-letter-strategy": "at-least-once"}
    channel.queue_declare("expired", durable=True, arguments=arguments)
    for _ in range(EXPIRED_COUNT - 1):
        channel.basic_publish("", "expired", b"", PERSISTENT)
    channel.confirm_delivery()
    channel.basic_publish("", "expired", b"", PERSISTENT)


def verify_held_queues(channel):
    assert sorted(it[0] for it in read_all(channel, "cancelled")) == list(range(COUNT))
    assert [it[0] for it in read_all(channel, HELD)] == list(range(DEAD_COUNT, COUNT))
    channel.queue_declare("dead", durable=True)
    channel.queue_bind("dead", "amq.fanout")
    policy = api("GET", f"policies/{VHOST}/held")
    policy["definition"]["dead-letter-exchange"] = "amq.fanout"
    api("PUT", f"policies/{VHOST}/held", policy)
    keys = set()
    while len(keys) < DEAD_COUNT and (messages := list(read_all(channel, "dead"))):
        keys |= {(number, delivery.routing_key) for number, delivery, _ in messages}
    assert keys == {(number, f"key.{number}") for number in range(DEAD_COUNT)}, keys


class Load(threading.Thread):
    """Publishes to a queue, and consumes all but the latest messages."""

    def __init__(self, name, host):
        super().__init__(name=name, daemon=True)
        self.channel, self.confirmed, self.consumed, self.is_over = connect(host), 0, 0, False
        self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": BUSY[name]})

    def run(self):
        while not self.is_over:
            self.channel.basic_publish("", self.name, body_of(self.confirmed), PERSISTENT)
            self.confirmed += 1
            if self.confirmed > 100:  # Leave CPU time for the backup.
                time.sleep(0.2)
            if BUSY[self.name] != "stream" and self.confirmed % 4 == 0 and self.confirmed > 20:
                self.consumed += 1
                self.channel.basic_get(self.name, auto_ack=True)


def run_verb(verb, part="", **streams):
    variables = {"DB_VERB": verb, "DB_PARAM_PART": part, "DB_RESULT": "/run/db/result"}
    variables |= {"DB_SELF_NAME": HOSTS[0], "DB_MEMORY_BYTES": "0"}
    code = subprocess.call(f"/db/verbs/{verb}", env=os.environ | variables, **streams)
    result = json.load(open("/run/db/result"))
    assert code == 0, result
    return " ".join(result.get("warnings", []))


def back_up_and_restore():
    api("PUT", f"vhosts/{VHOST}", {})
    api("PUT", f"permissions/{VHOST}/app", {"configure": ".*", "write": ".*", "read": ".*"})
    for position, host in enumerate(HOSTS):
        fill(connect(host), local_queues(position))
    arguments = {"x-queue-type": "quorum", "x-single-active-consumer": True, "x-max-length": COUNT}
    fill(connect(HOSTS[-1]), {"replicated": arguments})
    fill_streams(connect())
    # A consumer holds unacknowledged messages during the backup.
    holder = connect(HOSTS[-1])
    holder.basic_qos(prefetch_count=20)
    for name in "replicated", "classic-0", "quorum-0":
        holder.basic_consume(name, lambda *_: None)
    # With its unacknowledged messages, this queue exceeds its limit.
    holder.queue_declare("full", durable=True, arguments=FULL)
    for number in range(COUNT):
        holder.basic_publish("", "full", body_of(number), PERSISTENT)
        if number < 5:
            holder.basic_get("full")
    holder.queue_declare("dropping", durable=True, arguments={"x-max-length": 1})
    for number in range(2):
        holder.basic_publish("", "dropping", body_of(number), PERSISTENT)
        holder.basic_get("dropping")
    fill_held_queues(holder.connection.channel())
    fill_expired_queue(connect().connection.channel())
    loads = [Load(name, HOSTS[-1]) for name in BUSY]
    for load in loads:
        load.start()
    while min(load.confirmed for load in loads) < 100:
        assert all(load.is_alive() for load in loads)
        holder.connection.sleep(0.2)
    fill_delay_queues(connect())
    fill_unsupported_queues(connect())
    # The virtual host is above its connection limit.
    api("PUT", f"vhost-limits/{VHOST}/max-connections", {"value": 2})
    confirmed = [load.confirmed for load in loads]
    with open("/data/backup", "wb") as file:
        warnings = run_verb("backup", stdout=file)
    assert "stored in stream mixed" in warnings and "compressed" not in warnings, warnings
    absent = [{"vhost": VHOST, "name": "a", "type": "classic"}]
    assert queue_files.without_files(absent, [b"VHOST: /\nQUEUE: a\nINDEX: v2\n"]) == absent
    for load in loads:
        assert load.is_alive()
        load.is_over = True
        load.join()
    assert api("GET", f"vhost-limits/{VHOST}")[0]["value"] == {"max-connections": 2}
    with open(BOUNDS, "w") as file:
        json.dump({it.name: (it.consumed, end) for it, end in zip(loads, confirmed)}, file)
    with open("/data/backup", "rb") as file:
        run_verb("restore", "backup", stdin=file)
    os.remove("/data/backup")
    # The restore runs two hours later.
    library = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0]
    os.environ.update(LD_PRELOAD=library, FAKETIME="+2h", FAKETIME_DISABLE_SHM="1")
    assert not run_verb("restore", "end")


def verify_restored():
    assert api("GET", f"vhost-limits/{VHOST}")[0]["value"] == {"max-connections": 2}
    channel = connect()
    names = [name for position in range(len(HOSTS)) for name in local_queues(position)]
    for name in *names, "replicated":
        messages, expected = list(read_all(channel, name)), list(range(COUNT))
        if name.startswith("priority"):
            expected.sort(key=lambda number: -(number % 3))
        assert [it[0] for it in messages] == expected, (name, [it[0] for it in messages])
        for number, delivery, properties in messages:
            assert (delivery.exchange, delivery.routing_key) == (name, f"key.{number}"), delivery
            assert (properties.priority, properties.delivery_mode) == (number % 3, 2), properties
            assert not properties.headers, properties
    assert [it[0] for it in read_all(channel, "full")] == list(range(COUNT))
    with open(BOUNDS) as file:
        for name, (consumed, confirmed) in json.load(file).items():
            arguments = {"x-stream-offset": "first"} if BUSY[name] == "stream" else None
            numbers = [it[0] for it in read_all(channel, name, arguments=arguments)]
            assert numbers == sorted(set(numbers)), (name, numbers)
            missing = set(range(consumed, confirmed)) - set(numbers)
            assert numbers and not missing, (name, sorted(missing))
    for name in "delay-classic", "delay-quorum":
        [(_, delivery, properties)] = read_all(channel, name)
        assert delivery.routing_key == "delay", delivery
        assert properties.headers["x-backlot-exchange"] == "amq.topic", properties
    verify_held_queues(channel)
    verify_streams(channel)
    assert api("GET", f"queues/{VHOST}/expired")["messages"] == EXPIRED_COUNT
    api("DELETE", f"vhosts/{VHOST}")
